package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/fleet/client"
	"github.com/cairn-os/cairn/pkg/fleet/overview"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

const fleetRolloutLong = `Bring sites to a release, wave by wave. A rollout stops by itself at failures, and sites that are offline catch up.
"cairnctl help waves" on any machine explains the rules.`

const fleetRolloutStartLong = `Start a rollout of a release. Each site gets it from its own cairn.upgrade.source, and restarts in its own window.

If a rollout has the name already, it begins again with this version. It keeps its sites, unless you give others. Waves and limits
are those of this command, or the defaults.`

// defaultRollout is the name of the rollout of releases.
const defaultRollout = "release"

func fleetRolloutCommand() *cobra.Command {
	resume := rolloutChange("resume", "Go on with a rollout that is paused", func(fleet.Rollout) client.Fields { return client.Fields{"pause": false} })
	resume.Flags().Int("max-failed", 0, "also go on with up to `N` sites that have failed")
	resume.Example += "\n  cairnctl fleet rollout resume release --max-failed 3"
	return group("rollout", "Bring sites to a release in waves", fleetRolloutLong,
		fleetRolloutStartCommand(), fleetRolloutStatusCommand(),
		rolloutChange("pause", "Take back the orders that have not begun", func(fleet.Rollout) client.Fields { return client.Fields{"pause": true} }),
		resume,
		rolloutChange("retry", "Have the sites that failed try again", func(r fleet.Rollout) client.Fields {
			return client.Fields{"attempt": r.Spec.Attempt + 1}
		}),
		fleetRolloutRemoveCommand())
}

// rolloutFlags are the plan of a rollout.
type rolloutFlags struct {
	cmd           *cobra.Command
	at            fleet.Metadata
	selector      string
	waves         []string
	soak, timeout time.Duration
	maxFailed     int
	wait          bool
}

func addRolloutFlags(cmd *cobra.Command, name string) *rolloutFlags {
	f, set := &rolloutFlags{cmd: cmd}, cmd.Flags()
	set.StringVar(&f.at.Name, "name", name, "the rollout's `NAME`")
	set.StringVarP(&f.at.Namespace, "namespace", "n", "", "only the sites of this `NAMESPACE` (default: all; that takes a role in "+fleet.Everywhere+")")
	set.StringVarP(&f.selector, "selector", "l", "", "only the sites whose labels match `SELECTOR`; '' is all")
	set.StringArrayVar(&f.waves, "wave", nil, "the next `WAVE`: a selector, or a share such as 10%; repeat it (default: 1%, 10%, 100%)")
	set.DurationVar(&f.soak, "soak", 0, "the time between two waves (default: 1h)")
	set.DurationVar(&f.timeout, "timeout", 0, "how long a wave waits for a site that is not done (default: 48h)")
	set.IntVar(&f.maxFailed, "max-failed", 0, "stop when more than `N` sites have failed (default: 0)")
	set.BoolVar(&f.wait, "wait", false, "wait until the rollout is done or has stopped")
	return f
}

// fields returns what the flags change. Only the selector outlasts a start: one hasty rollout must not leave the next without waves.
func (f *rolloutFlags) fields() (client.Fields, error) {
	all, given := client.Fields{"pause": false}, f.cmd.Flags().Changed
	if given("selector") {
		all["selector"] = fleet.Selector{}
	}
	var err error
	if f.selector != "" {
		if all["selector"], err = fleet.ParseSelector(f.selector); err != nil {
			return nil, usageError{err}
		}
	}
	waves, err := client.ParseWaves(f.waves)
	if err != nil {
		return nil, usageError{err}
	}
	for _, flag := range []struct {
		name, field string
		value       any
	}{{"wave", "waves", waves}, {"soak", "soak", f.soak.String()}, {"timeout", "timeout", f.timeout.String()}, {"max-failed", "maxFailed", f.maxFailed}} {
		if all[flag.field] = nil; given(flag.name) { // the API server fills in the default
			all[flag.field] = flag.value
		}
	}
	return all, nil
}

// place returns the name and the namespace of the rollout.
func (f *rolloutFlags) place() fleet.Metadata {
	return fleet.Metadata{Name: strings.ToLower(f.at.Name), Namespace: cmp.Or(f.at.Namespace, fleet.Everywhere)}
}

// await returns a rollout that was just started, or with --wait how it has ended. One without sites is a failure.
func (f *rolloutFlags) await(r fleet.Rollout, err error) (fleet.Rollout, error) {
	if refusal, ok := errors.AsType[*client.Refusal](err); ok && refusal.Code == http.StatusForbidden && f.at.Namespace == "" {
		return r, fmt.Errorf("%w. For the sites of one region, give --namespace", err)
	}
	if err == nil && f.wait && r.Status.Total().Sites() > 0 {
		return awaitRollout(f.cmd, r)
	}
	return r, findingIf(r.Status.Phase == fleet.RolloutStopped || r.Status.Total().Sites() == 0, err)
}

func fleetRolloutStartCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "start VERSION", Short: "Start a rollout of a release", Long: fleetRolloutStartLong,
		Example: "  cairnctl fleet rollout start 1.4.2\n  cairnctl fleet rollout start 1.4.2 --wave ring=pilot --wave 10% --soak 24h --max-failed 2\n" +
			"  cairnctl fleet rollout start 1.4.2 --namespace north",
		Args: usage(cobra.ExactArgs(1)),
	}
	flags := addRolloutFlags(cmd, defaultRollout)
	downgrade := cmd.Flags().Bool("downgrade", false, "also take back the sites that run a newer release")
	return show(cmd, func(_ context.Context, args []string) (fleet.Rollout, error) {
		fields, err := flags.fields()
		if err != nil {
			return fleet.Rollout{}, err
		}
		fields["version"], fields["downgrade"] = strings.TrimPrefix(args[0], "v"), *downgrade
		return flags.await(askHub(cmd, func(c client.Client, ctx context.Context) (fleet.Rollout, error) {
			return c.StartRollout(ctx, flags.place(), fields)
		}))
	}, printRollout)
}

// namedRollout returns a command about the rollout that its argument names, and a function that asks the hub for that.
func namedRollout(verb, short string) (*cobra.Command, func(args []string) (fleet.Rollout, error)) {
	cmd := &cobra.Command{
		Use: verb + " NAME", Short: short, Example: "  cairnctl fleet rollout " + verb + " " + defaultRollout, Args: usage(cobra.ExactArgs(1)),
	}
	namespace := cmd.Flags().StringP("namespace", "n", "", "the rollout's `NAMESPACE`, if two have its name")
	return cmd, func(args []string) (fleet.Rollout, error) {
		return askHub(cmd, func(c client.Client, ctx context.Context) (fleet.Rollout, error) {
			return c.Rollout(ctx, *namespace, strings.ToLower(args[0]))
		})
	}
}

func rolloutChange(verb, short string, change func(fleet.Rollout) client.Fields) *cobra.Command {
	cmd, find := namedRollout(verb, short)
	return show(cmd, func(_ context.Context, args []string) (fleet.Rollout, error) {
		r, err := find(args)
		if err != nil {
			return r, err
		}
		fields := change(r)
		if cmd.Flags().Changed("max-failed") {
			fields["maxFailed"], _ = cmd.Flags().GetInt("max-failed") // it is one
		}
		r, err = askHub(cmd, func(c client.Client, ctx context.Context) (fleet.Rollout, error) {
			return c.ChangeRollout(ctx, r.Metadata.Metadata, fields)
		})
		return r, findingIf(r.Status.Phase == fleet.RolloutStopped, err)
	}, printRollout)
}

func fleetRolloutRemoveCommand() *cobra.Command {
	cmd, find := namedRollout("remove", "Delete a rollout; its sites keep what they run")
	return show(cmd, func(_ context.Context, args []string) (fleet.Metadata, error) {
		r, err := find(args)
		if err != nil {
			return fleet.Metadata{}, err
		}
		m := r.Metadata.Metadata
		return askHub(cmd, func(c client.Client, ctx context.Context) (fleet.Metadata, error) { return m, c.RemoveRollout(ctx, m) })
	}, func(w io.Writer, m fleet.Metadata) error {
		table.Printf(w, "Rollout %s is removed. Its sites keep what they run, and no others catch up.\n", m.Name)
		return nil
	})
}

func fleetRolloutStatusCommand() *cobra.Command {
	cmd, find := namedRollout("status", "Show how far the rollouts are, or all about one")
	cmd.Use, cmd.Args = "status [NAME]", usage(cobra.MaximumNArgs(1))
	cmd.Long = "List the rollouts. With NAME, show that one's waves, and the sites that are not done. The exit code is 1 if one has stopped."
	cmd.Example = "  cairnctl fleet rollout status\n  cairnctl fleet rollout status release --wait"
	wait := cmd.Flags().Bool("wait", false, "wait until the rollout is done or has stopped")
	type answer struct {
		*fleet.Rollout
		Rollouts []fleet.Rollout `json:"rollouts,omitzero"`
	}
	return show(cmd, func(_ context.Context, args []string) (answer, error) {
		if len(args) == 0 && (*wait || cmd.Flags().Changed("namespace")) {
			return answer{}, usageError{errors.New("--wait and --namespace need the name of a rollout")}
		}
		if len(args) == 0 {
			all, err := askHub(cmd, client.Client.Rollouts)
			return answer{Rollouts: append([]fleet.Rollout{}, all...)}, findingIf(overview.AnyStopped(all), err)
		}
		r, err := find(args)
		if err == nil && *wait {
			r, err = awaitRollout(cmd, r)
		}
		return answer{Rollout: &r}, findingIf(r.Status.Phase == fleet.RolloutStopped, err)
	}, func(w io.Writer, a answer) error {
		if a.Rollout != nil {
			return printRollout(w, *a.Rollout)
		}
		return printRollouts(w, a.Rollouts)
	})
}

// awaitRollout prints each change of r to standard error, until it is done or has stopped. It outlasts a restart of the hub.
func awaitRollout(cmd *cobra.Command, r fleet.Rollout) (fleet.Rollout, error) {
	told := ""
	for !r.Judged() || r.Status.Phase != fleet.RolloutDone && r.Status.Phase != fleet.RolloutStopped {
		_ = retry.Pause(cmd.Context(), 2*time.Second) // the request below ends too
		next, err := askHub(cmd, func(c client.Client, ctx context.Context) (fleet.Rollout, error) {
			return c.Rollout(ctx, r.Metadata.Namespace, r.Metadata.Name)
		})
		text := next.Status.Summary
		switch {
		case cmd.Context().Err() != nil:
			return r, errors.New("interrupted; the rollout goes on")
		case errors.Is(err, remote.ErrUnreachable):
			text = "the hub does not answer; trying again"
		case err != nil:
			return r, err
		case next.Spec.Target() != r.Spec.Target():
			return r, fmt.Errorf("somebody has started the rollout anew, with %q", next.Spec.Target())
		default:
			r = next
		}
		if text != told {
			table.Printf(cmd.ErrOrStderr(), "%s\n", text)
		}
		told = text
	}
	return r, findingIf(r.Status.Phase == fleet.RolloutStopped, nil)
}
