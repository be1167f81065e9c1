package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/linux/table"
)

// manualDir holds the pages of the manual on a machine. A page about a command has the command's name.
const manualDir = "usr/share/doc/cairn"

// page is a page of the manual: its file name without .md, its heading and all of its text.
type page struct{ name, title, text string }

// manual reads the pages below root. A workstation has none.
func manual(root string) ([]page, error) {
	files, err := filepath.Glob(filepath.Join(root, manualDir, "*.md")) // sorted
	if err != nil {
		return nil, err
	}
	var all []page
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		title, _, _ := strings.Cut(strings.TrimPrefix(string(data), "# "), "\n")
		all = append(all, page{strings.TrimSuffix(filepath.Base(file), ".md"), title, string(data)})
	}
	return all, nil
}

// helpCommand replaces cobra's: it shows pages of the manual besides the help of commands.
func helpCommand(root string) *cobra.Command {
	return &cobra.Command{
		Use:   "help [TOPIC | COMMAND...]",
		Short: "Show a page of the manual, or the help of a command",
		Long: "Show a page of the manual, or the help of a command that has no page. Without arguments, list both.\n" +
			"The pages are in /" + manualDir + " on every machine.",
		Example: "  cairnctl help\n  cairnctl help upgrade | less\n  cairnctl help store restore",
		ValidArgsFunction: func(cmd *cobra.Command, args []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
			return completeHelp(cmd.Root(), root, args), cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(cmd *cobra.Command, args []string) error { return showHelp(cmd.Root(), root, args) },
	}
}

func showHelp(top *cobra.Command, root string, args []string) error {
	pages, err := manual(root)
	if err != nil {
		return err
	}
	out := top.OutOrStdout()
	cmd, rest, err := top.Find(args)
	found := err == nil && len(rest) == 0
	if i := slices.IndexFunc(pages, func(p page) bool { return slices.Equal(args, []string{p.name}) }); i >= 0 {
		_, err := io.WriteString(out, pages[i].text)
		if err == nil && found {
			_, err = fmt.Fprintf(out, "\nAll flags and subcommands: %s --help\n", cmd.CommandPath())
		}
		return err
	}
	if !found {
		return usageError{fmt.Errorf("no help for %q; see '%s help'", strings.Join(args, " "), top.Name())}
	}
	cmd.InitDefaultHelpFlag() // cobra does so only for the command that runs
	if err := cmd.Help(); err != nil || len(args) > 0 || len(pages) == 0 {
		return err
	}
	fmt.Fprintf(out, "\nThe manual, by \"%s help TOPIC\":\n", top.Name())
	t := table.New(out)
	for _, p := range pages {
		table.Printf(t, "  %s\t%s\n", p.name, p.title)
	}
	return t.Flush()
}

// completeHelp offers what may follow args: the pages first, and the commands without one.
func completeHelp(top *cobra.Command, root string, args []string) []cobra.Completion {
	var all []cobra.Completion
	offered := map[string]bool{}
	if pages, err := manual(root); err == nil && len(args) == 0 {
		for _, p := range pages {
			all = append(all, cobra.CompletionWithDesc(p.name, p.title))
			offered[p.name] = true
		}
	}
	cmd, rest, err := top.Find(args)
	if err != nil || len(rest) > 0 {
		return all
	}
	for _, c := range cmd.Commands() {
		if c.IsAvailableCommand() && !offered[c.Name()] {
			all = append(all, cobra.CompletionWithDesc(c.Name(), c.Short))
		}
	}
	return all
}
