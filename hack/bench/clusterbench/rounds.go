package clusterbench

import (
	"context"
	"fmt"

	"github.com/cairn-os/cairn/hack/bench"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// podRounds is how often pods come and go in the part "rounds".
const podRounds = 10

// rounds measures whether a server's memory levels off while pods come and go, and comes back afterwards.
func (r *run) rounds(ctx context.Context) error {
	r.notes = append(r.notes, fmt.Sprintf("rounds of pods: the peer is the same server earlier; it has no pods then, and has rested for %s", r.Plan.Settle))
	return r.alone(ctx, "rounds", func(m *machine, _ owner) error {
		api, err := m.client(ctx)
		if err != nil {
			return err
		}
		if err := m.awaitAccount(ctx, api); err != nil {
			return err
		}
		var rested []float64 // MiB: before the first round, after half of them, and after all
		for round := 0; ; round++ {
			if round%(podRounds/2) == 0 {
				r.step.Update(fmt.Sprintf("rest after %d rounds", round))
				used, err := r.rested(ctx, m)
				if err != nil {
					return err
				}
				rested = append(rested, mebibytes(used.total().anonymous))
				r.notes = append(r.notes, fmt.Sprintf("after %d rounds, MiB anonymous/PSS: %s", round, used))
			}
			if round == podRounds {
				break
			}
			r.step.Update(fmt.Sprintf("round %d/%d", round+1, podRounds))
			if _, err := m.deploy(ctx, api, r.Plan.Pods, r.Built.HelloTag); err != nil {
				return err
			}
			if _, err := m.remove(ctx, api); err != nil {
				return err
			}
		}
		label := fmt.Sprintf("%d rounds of %d pods: anonymous, beside that ", podRounds, r.Plan.Pods)
		r.add(label+"after half of them", "MiB", bench.AtMostPeer(levelGoal), rested[2], rested[1])
		r.add(label+"before the first", "MiB", bench.AtMostPeer(backGoal), rested[2], rested[0])
		return nil
	})
}

// rested leaves a machine alone, and then returns what it uses.
func (r *run) rested(ctx context.Context, m *machine) (account, error) {
	if err := retry.Pause(ctx, r.Plan.Settle); err != nil {
		return nil, err
	}
	return m.account()
}
