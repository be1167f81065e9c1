package offline

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/cairn-os/cairn/pkg/store/storeapi"
)

var (
	self       = storeapi.Member{ID: 1, Name: "a", Role: "voter", Online: true}
	voter      = storeapi.Member{ID: 2, Name: "b", Role: "voter", Online: true}
	deadVoter  = storeapi.Member{ID: 3, Name: "c", Role: "voter"}
	deadVoter2 = storeapi.Member{ID: 4, Name: "d", Role: "voter"}
	standby    = storeapi.Member{ID: 5, Name: "e", Role: "standby", Online: true}
	witness    = storeapi.Member{ID: 6, Name: "w", Role: "voter", Witness: true, Online: true}
)

func statusOf(quorum bool, members ...storeapi.Member) storeapi.Status {
	return storeapi.Status{ID: self.ID, Quorum: quorum, Members: members}
}

func TestChecks(t *testing.T) {
	for _, tt := range []struct {
		name                             string
		status                           storeapi.Status
		restore, recover, dryRun, rejoin error
	}{
		{"it does not answer", storeapi.Status{}, nil, nil, nil, nil},
		{"a single server", statusOf(true, self), nil, ErrQuorum, ErrQuorum, ErrOnlyVoter},
		{"a voter and a standby", statusOf(true, self, standby), ErrOthersRun, ErrQuorum, ErrQuorum, ErrOnlyVoter},
		{"two of three", statusOf(true, self, voter, deadVoter), ErrOthersRun, ErrQuorum, ErrQuorum, nil},
		{"with a witness", statusOf(true, self, witness, deadVoter), ErrOthersRun, ErrQuorum, ErrQuorum, nil},
		{"one of three", statusOf(false, self, deadVoter, deadVoter2), nil, nil, nil, nil},
		{"two of four", statusOf(false, self, voter, deadVoter, deadVoter2), ErrOthersRun, ErrOthersRun, nil, nil},
		{"one of three, and a standby", statusOf(false, self, standby, deadVoter, deadVoter2), ErrOthersRun, ErrOthersRun, nil, nil},
		{"it was removed", statusOf(false), nil, nil, nil, nil},
	} {
		for command, got := range map[string][2]error{
			"restore": {checkRestore(tt.status), tt.restore}, "recover": {checkRecover(tt.status, false), tt.recover},
			"recover --dry-run": {checkRecover(tt.status, true), tt.dryRun}, "rejoin": {checkRejoin(tt.status), tt.rejoin},
		} {
			if !errors.Is(got[0], got[1]) {
				t.Errorf("%s: %s: %v; want %v", tt.name, command, got[0], got[1])
			}
		}
	}
}

func TestRejoin(t *testing.T) {
	errNo, errBusy := errors.New("the operator says no"), errors.New("the store does not stop")
	for _, tt := range []struct {
		name          string
		status        storeapi.Status
		confirm, stop error
		noData        bool
		want          error
	}{
		{name: "it was removed", status: statusOf(false)},
		{name: "a second time", noData: true},
		{name: "the only voter", status: statusOf(true, self), want: ErrOnlyVoter},
		{name: "not confirmed", confirm: errNo, want: errNo},
		{name: "the store keeps running", stop: errBusy, want: errBusy},
	} {
		dir := t.TempDir()
		if !tt.noData {
			if err := errors.Join(os.Mkdir(dir+"/member", 0o700), os.WriteFile(dir+"/member/data", nil, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		err := Member{
			Dir: dir, Out: io.Discard, Confirm: func() error { return tt.confirm },
			Status: func(context.Context) (storeapi.Status, error) { return tt.status, nil },
			WhileStopped: func(_ context.Context, startStore bool, f func() error) error {
				if !startStore {
					t.Errorf("%s: a store that was stopped would not join", tt.name)
				}
				if tt.stop != nil {
					return tt.stop
				}
				return f()
			},
		}.Rejoin(t.Context())
		inPlace, _ := filepath.Glob(dir + "/member/data")
		aside, _ := filepath.Glob(dir + "/damaged/member-*/data")
		if !errors.Is(err, tt.want) || (len(inPlace) == 1) != (tt.want != nil) || (len(aside) == 1) != (tt.want == nil && !tt.noData) {
			t.Errorf("%s: %v, the data are at %q and %q; want %v, and that only a success moves them", tt.name, err, inPlace, aside, tt.want)
		}
	}
}

func TestToolIsMissing(t *testing.T) {
	if err := (Tool{Program: t.TempDir() + "/cairn-store"}).Verify(t.Context(), "f"); !errors.Is(err, ErrNoTool) {
		t.Errorf("Verify = %v; want %v", err, ErrNoTool)
	}
}
