package waves

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"math"
	"slices"
	"strconv"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/cairn-os/cairn/pkg/fleet"
)

// member is a site that follows a Rollout.
type member struct {
	*Site
	turn fleet.Turn // zero before its order
	wave int        // its index
	rank [2]int64
}

func (m *member) hasTurn() bool { return m.turn.Rollout != "" }

func (m *member) state(open bool) fleet.TurnState {
	switch {
	case m.hasTurn():
		return m.turn.State
	case open && !m.online():
		return fleet.TurnOffline
	}
	return fleet.TurnWaiting
}

// assign finds and judges the Rollout's sites, and fills its waves. After an error the sites that it returns are in no wave.
func (r *run) assign(sites []*Site) ([]*member, error) {
	selector, err := compile(r.Spec.Selector)
	if err != nil {
		return nil, fmt.Errorf("invalid selector: %w", err)
	}
	var all []*member
	for _, s := range sites {
		inScope := r.Metadata.Namespace == fleet.Everywhere || r.Metadata.Namespace == s.Namespace
		if inScope && selector.Matches(labels.Set(s.Labels)) && r.claim(s) {
			all = append(all, r.memberOf(s))
		}
	}
	for _, m := range all {
		r.judge(m)
	}
	slices.SortFunc(all, func(a, b *member) int {
		return cmp.Or(slices.Compare(a.rank[:], b.rank[:]), cmp.Compare(a.Name, b.Name))
	})
	rest := all
	for i, w := range r.Spec.Waves {
		var wave []*member
		if wave, rest, err = split(w, rest, len(all)); err != nil {
			r.waves = nil
			return all, fmt.Errorf("invalid selector of wave %d: %w", i+1, err)
		}
		for _, m := range wave {
			m.wave = i
		}
		r.waves = append(r.waves, wave)
	}
	return all, nil
}

// claim makes s follow this Rollout, unless another one decides its release or its bundle, and this one would too.
func (r *run) claim(s *Site) bool {
	var slots []*string
	if r.Spec.Version != "" {
		slots = append(slots, &s.upgradedBy)
	}
	if r.Spec.Bundle != "" {
		slots = append(slots, &s.bundledBy)
	}
	for _, by := range slots {
		if *by != "" {
			r.taken, r.takenBy = r.taken+1, max(r.takenBy, *by)
			return false
		}
	}
	for _, by := range slots {
		*by = r.id
	}
	return true
}

// memberOf ranks a site for the waves with a share. Those that have had their turn keep their places. Sites that are online come next, so
// that no small wave waits for a shop that is closed. The lot depends on the target, so that not always the same shops are first.
func (r *run) memberOf(s *Site) *member {
	m := &member{Site: s, wave: math.MaxInt}
	if i := slices.IndexFunc(s.Status.Turns, func(t fleet.Turn) bool { return t.Rollout == r.id && t.Target == r.target }); i >= 0 {
		m.turn = s.Status.Turns[i]
	}
	m.rank = [2]int64{math.MaxInt64, int64(crc32.ChecksumIEEE([]byte(r.target + s.Name)))}
	switch {
	case m.hasTurn():
		m.rank[0] = m.turn.Since.Unix()
	case s.online():
		m.rank[0]--
	}
	return m
}

// split takes the members of a wave from those that are in none yet.
func split(w fleet.Wave, free []*member, total int) (wave, rest []*member, err error) {
	if w.Selector == nil {
		percent, _ := strconv.Atoi(strings.TrimSuffix(w.Share, "%")) // the API server has checked it
		n := max((total*percent+99)/100-(total-len(free)), 0)
		for i := 0; i < n && n < len(free); i++ {
			if free[i].turn.State == fleet.TurnRefused { // it tries nothing, so another site must
				n++
			}
		}
		return free[:n], free[n:], nil
	}
	selector, err := compile(w.Selector)
	if err != nil {
		return nil, nil, err
	}
	for _, m := range free {
		if selector.Matches(labels.Set(m.Labels)) {
			wave = append(wave, m)
		} else {
			rest = append(rest, m)
		}
	}
	return wave, rest, nil
}

func compile(s *fleet.Selector) (labels.Selector, error) {
	if s == nil {
		return labels.Everything(), nil
	}
	out := metav1.LabelSelector{MatchLabels: s.MatchLabels}
	for _, e := range s.MatchExpressions {
		out.MatchExpressions = append(out.MatchExpressions,
			metav1.LabelSelectorRequirement{Key: e.Key, Operator: metav1.LabelSelectorOperator(e.Operator), Values: e.Values})
	}
	return metav1.LabelSelectorAsSelector(&out)
}
