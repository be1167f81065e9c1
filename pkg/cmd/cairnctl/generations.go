//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/config/generation"
	"github.com/cairn-os/cairn/pkg/linux/table"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// generations returns the configurations that the machine keeps, the newest first. It warns of damaged ones.
func (n node) generations(warnings io.Writer) (generation.History, error) {
	s := generation.Store{Dir: filepath.Join(n.root, generation.Dir), Release: release.Version, Schema: release.ConfigSchema}
	h, err := s.History()
	switch {
	case errors.Is(err, fs.ErrPermission):
		return h, explain(err)
	case err != nil:
		fmt.Fprintln(warnings, "warning:", err)
	case len(h.All) == 0:
		return h, errors.New("this machine keeps no configurations; run cairnctl on the node itself, or give --node NAME")
	}
	return h, nil
}

// generationNumbers returns the generations' numbers.
func (n node) generationNumbers(context.Context) (numbers []string) {
	h, _ := n.generations(io.Discard) // none: no names
	for _, g := range h.All {
		numbers = append(numbers, strconv.Itoa(g.Number))
	}
	return numbers
}

// listed is a line of "config generations".
type listed struct {
	Generation int       `json:"generation"`
	Since      time.Time `json:"since"`
	Release    string    `json:"release"`
	Schema     int       `json:"schema"`
	Changes    string    `json:"changes"`
	InUse      bool      `json:"in_use"`
}

func generationsCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "generations",
		Short:   "List the configurations that the machine ran with",
		Example: "  cairnctl config generations\n  cairnctl config generations --output json",
		Args:    usage(cobra.NoArgs),
	}
	return show(cmd, func(ctx context.Context, _ []string) ([]listed, error) {
		h, err := n.generations(cmd.ErrOrStderr())
		if err != nil {
			return nil, err
		}
		used := 0
		if st, err := n.status(ctx); err == nil && st.Config != nil {
			used = st.Config.Generation
			if st.Config.Problem != "" {
				fmt.Fprintf(cmd.ErrOrStderr(), "The present configuration is wrong:\n%s\n\n", st.Config.Problem)
			}
		}
		var lines []listed
		for _, g := range h.All {
			lines = append(lines, listed{g.Number, g.Kept, g.Release, g.Schema, h.Changes(g.Number), g.Number == used})
		}
		return lines, nil
	}, printGenerations)
}

func printGenerations(w io.Writer, all []listed) error {
	t := table.New(w)
	fmt.Fprintln(t, "GENERATION\tSINCE\tRELEASE\tSCHEMA\tCHANGES")
	for _, g := range all {
		state := g.Changes
		if g.InUse {
			state += "; in use"
		}
		table.Printf(t, "%d\t%s\t%s\t%d\t%s\n", g.Generation, g.Since.Format(time.DateTime), known(g.Release), g.Schema, state)
	}
	return t.Flush()
}

// current returns the number of the generation in use. If the machine does not answer, that is the newest.
func (n node) current(ctx context.Context, h generation.History) int {
	if st, err := n.status(ctx); err == nil && st.Config != nil {
		return h.Current(st.Config.Generation)
	}
	return h.Current(0)
}

// pick returns the configuration of the generation that the first of args names, or else of the one with that number.
func pick(h generation.History, args []string, number int) (_ *config.Config, err error) {
	if len(args) > 0 {
		if number, err = strconv.Atoi(args[0]); err != nil {
			return nil, usageError{fmt.Errorf("%q is not a generation; see 'cairnctl config generations'", args[0])}
		}
	}
	return h.Config(number)
}

func showConfigCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use:               "show [GENERATION]",
		Short:             "Show a configuration without its secrets, by default the one in use",
		Example:           "  cairnctl config show\n  cairnctl config show 7",
		Args:              usage(cobra.MaximumNArgs(1)),
		ValidArgsFunction: completeArgument(n.generationNumbers),
	}
	return show(cmd, func(ctx context.Context, args []string) ([]config.Setting, error) {
		h, err := n.generations(cmd.ErrOrStderr())
		if err != nil {
			return nil, err
		}
		c, err := pick(h, args, n.current(ctx, h))
		if err != nil {
			return nil, err
		}
		return c.Settings(), nil
	}, printLines)
}

func diffConfigCommand(n node) *cobra.Command {
	cmd := &cobra.Command{
		Use:               "diff [FROM [TO]]",
		Short:             "Show what changed between two generations, by default the newest change",
		Example:           "  cairnctl config diff\n  cairnctl config diff 5 7",
		Args:              usage(cobra.MaximumNArgs(2)),
		ValidArgsFunction: completeArgument(n.generationNumbers),
	}
	return show(cmd, func(ctx context.Context, args []string) ([]string, error) {
		h, err := n.generations(cmd.ErrOrStderr())
		if err != nil {
			return nil, err
		}
		from, err := pick(h, args, h.BeforeNewest())
		if err != nil {
			return nil, err
		}
		to, err := pick(h, args[min(1, len(args)):], n.current(ctx, h))
		if err != nil {
			return nil, err
		}
		return append([]string{}, config.Difference(from, to)...), nil
	}, printLines)
}
