package offline

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

// Why a command refuses. A store that does not answer gives no reason: the commands exist for stores that do not start.
var (
	// ErrOthersRun says that other members would go on with the old data, beside the new store.
	ErrOthersRun = errors.New("the store runs")
	// ErrQuorum says that the store works, and a recovery would split it.
	ErrQuorum = errors.New("the store has a quorum")
	// ErrOnlyVoter says that no other member has the data for certain.
	ErrOnlyVoter = errors.New("this server is the store's only voter")
)

func checkRestore(s storeapi.Status) error {
	if online := s.OthersOnline(); len(online) > 0 {
		return refuse("%w on %s too, and would continue there without this server: stop it there first (cairnctl stop store)",
			ErrOthersRun, strings.Join(online, ", "))
	}
	return nil
}

func checkRecover(s storeapi.Status, dryRun bool) error {
	if s.Quorum {
		return refuse("%w (%s), there is nothing to recover; remove a lost member with 'cairnctl store remove'", ErrQuorum, s.VotersText())
	}
	if online := s.OthersOnline(); len(online) > 0 && !dryRun {
		return refuse("%w on %s too: find out with 'cairnctl store recover --dry-run' which server has seen most, then "+
			"stop the store on all others (cairnctl stop store)", ErrOthersRun, strings.Join(online, ", "))
	}
	return nil
}

func checkRejoin(s storeapi.Status) error {
	hasOtherVoter := slices.ContainsFunc(s.Members, func(m storeapi.Member) bool { return m.ID != s.ID && m.Role == "voter" })
	if s.Quorum && !hasOtherVoter {
		return refuse("%w, so there is nobody to join; run the command on the others", ErrOnlyVoter)
	}
	return nil
}

func refuse(format string, args ...any) error {
	return fmt.Errorf("nothing was changed: "+format, args...)
}
