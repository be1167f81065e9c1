package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/cairn-os/cairn/pkg/usertext"
)

// lowerCaseFlags take a machine's name or role, which have no capitals.
var lowerCaseFlags = []string{"node", "hostname", "replace", "role"}

// acceptForms lets the flags of cmd and of all commands below it take what a config file takes: days in a duration, and capitals in a name.
func acceptForms(cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		switch kind := f.Value.Type(); {
		case kind == "duration":
			f.Value = durationValue{f.Value}
			if f.DefValue == "0s" {
				f.DefValue = "0" // pflag leaves that out of the help for a type that is not its own
			}
		case kind == "string" && slices.Contains(lowerCaseFlags, f.Name):
			f.Value = lowerCaseValue{f.Value}
		}
	})
	for _, below := range cmd.Commands() {
		acceptForms(below)
	}
}

type durationValue struct{ pflag.Value }

func (v durationValue) Set(text string) error {
	d, err := usertext.ParseDuration(text)
	if err != nil {
		return err
	}
	return v.Value.Set(d.String())
}

type lowerCaseValue struct{ pflag.Value }

func (v lowerCaseValue) Set(text string) error { return v.Value.Set(strings.ToLower(text)) }
