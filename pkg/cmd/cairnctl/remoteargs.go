package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// The workstation reads a command line for --node without cobra: the machine may have commands and flags that this build lacks. Nor
// can it ask the machine which arguments are files: a site would then choose which of the workstation's files it gets.

// remoteFlags are the flags that the workstation keeps for itself.
var remoteFlags = []struct{ name, usage string }{
	{"node", "run the command on the cluster's machine `NAME`, or on all"},
	{"site", "run the command at the hub's site `NAME`, or at all that a label selector matches"},
	{"kubeconfig", "kubeconfig `FILE` for --node, --site and fleet (default: as kubectl)"},
	{"context", "the kubeconfig's context `NAME` for --node, --site and fleet"},
}

// describeRemoteFlags adds remoteFlags to the help.
func describeRemoteFlags(root *cobra.Command) {
	for _, f := range remoteFlags {
		root.PersistentFlags().String(f.name, "", f.usage)
	}
}

// refuseRemoteFlags returns an error if one of remoteFlags has reached a command that runs here, and has no use for it.
func refuseRemoteFlags(cmd *cobra.Command) error {
	logsIn := false
	for c := cmd; c != nil; c = c.Parent() {
		logsIn = logsIn || c.Annotations[usesKubeconfig] != ""
	}
	for _, f := range remoteFlags {
		if used := logsIn && f.name != "node" && f.name != "site"; !used && cmd.Root().PersistentFlags().Changed(f.name) {
			return usageError{fmt.Errorf("--%s works only in the form: cairnctl [--site NAME] [--node NAME] [--kubeconfig FILE] [--context NAME] COMMAND", f.name)}
		}
	}
	return nil
}

// splitRemote takes remoteFlags out of args. It returns nil if they have neither --node nor --site.
func splitRemote(args []string) (to *destination, rest commandLine, err error) {
	all := commandLine(args)
	rest = all.without("--kubeconfig").without("--context").without("--site")
	site, hasSite := all.find("--site")
	node, hasNode := rest.find("--node")
	if rest.is("token create") || rest.is("fleet ssh") { // which have a --node of their own
		node, hasNode = flagAt{}, false
	}
	switch {
	case !hasSite && !hasNode || strings.HasPrefix(args[0], cobra.ShellCompRequestCmd):
		return nil, all, nil
	case hasNode && !all.names("--node"):
		return nil, nil, usageError{errors.New("--node needs the name of a machine, or all")}
	case hasSite && !all.names("--site"):
		return nil, nil, usageError{errors.New("--site needs the name of a site, or a label selector")}
	case hasNode:
		rest = rest.without("--node")
	}
	return &destination{site: site.value, node: strings.ToLower(node.value), kubeconfig: all.value("--kubeconfig"), context: all.value("--context")}, rest, nil
}

// commandLine is the arguments for a machine's cairnctl. Its methods do not change it.
type commandLine []string

// flagAt is a flag with a value, which takes the arguments from start up to end.
type flagAt struct {
	start, end int
	value      string
}

// find returns the first flag that has one of the names, as "NAME VALUE" or "NAME=VALUE".
func (c commandLine) find(names ...string) (flagAt, bool) {
	for i, arg := range c {
		name, value, joined := strings.Cut(arg, "=")
		switch {
		case arg == "--":
			return flagAt{}, false
		case !slices.Contains(names, name):
		case joined || i+1 == len(c):
			return flagAt{i, i + 1, value}, true
		default:
			return flagAt{i, i + 2, c[i+1]}, true
		}
	}
	return flagAt{}, false
}

// value returns the value of a flag, or "".
func (c commandLine) value(names ...string) string {
	at, _ := c.find(names...)
	return at.value
}

// names reports whether a flag has a value that is no other flag.
func (c commandLine) names(flag string) bool {
	value := c.value(flag)
	return strings.TrimSpace(value) != "" && !strings.HasPrefix(value, "-")
}

func (c commandLine) without(names ...string) commandLine {
	at, _ := c.find(names...)
	return slices.Concat(c[:at.start], c[at.end:])
}

// is reports whether the line begins with the words of command.
func (c commandLine) is(command string) bool {
	words := strings.Fields(command)
	return len(c) >= len(words) && slices.Equal([]string(c[:len(words)]), words)
}

func (c commandLine) wantsHelp() bool {
	return slices.Contains(c, "--help") || slices.Contains(c, "-h")
}

// follows reports whether the command prints until somebody interrupts it. -f may begin a group of short flags.
func (c commandLine) follows() bool {
	return c.is("logs") && slices.ContainsFunc(c, func(arg string) bool { return strings.HasPrefix(arg, "-f") || strings.HasPrefix(arg, "--follow") })
}

func (c commandLine) wantsJSON() bool {
	return c.value("--output", "-o") == "json" || slices.Contains(c, "-ojson")
}

// inputFlags name files that a command reads, by the command.
var inputFlags = map[string][][]string{
	"machines approve": {{"--config"}},
	"volumes recover":  {{"--key-file", "-i"}, {"--config"}},
	"restore":          {{"--key-file", "-i"}, {"--config"}},
	"backup":           {{"--key-file", "-i"}, {"--passphrase-file"}, {"--recipients-file", "-R"}, {"--config"}},
}

// withInput replaces the name of the file that the workstation sends by "-". file is "-" for the workstation's standard input, and
// empty if the command reads none. Config files and key files are sent; all other paths are the machine's.
func (c commandLine) withInput() (line commandLine, file string, err error) {
	line = slices.Clone(c)
	var files []string
	for command, flags := range inputFlags {
		for _, names := range flags {
			if at, found := line.find(names...); found && line.is(command) {
				files = append(files, at.value)
				line = slices.Replace(line, at.start, at.end, names[0]+"="+standardStream)
			}
		}
	}
	takesConfig := line.is("config apply") || line.is("config check") || line.is("config migrate")
	for i := 1; i < len(line); i++ {
		isValue := slices.Contains([]string{"--try", "--output", "-o", "--output-file", "--file"}, line[i-1])
		isConfig := takesConfig && i > 1 && !strings.HasPrefix(line[i], "-")
		if !isValue && (isConfig || line[i] == standardStream) {
			files, line[i] = append(files, line[i]), standardStream
		}
	}
	switch len(files) {
	case 0:
		return line, "", nil
	case 1:
		return line, files[0], nil
	}
	return nil, "", usageError{fmt.Errorf("--node can send one file, not %s", strings.Join(files, " and "))}
}

// withOutput has a command write its file to standard output, and returns the name under which the workstation saves that. The
// name is empty for a command that only prints. bundle is the name of a support bundle for which the line has none.
func (c commandLine) withOutput(bundle string) (line commandLine, file string) {
	var flag string
	switch {
	case c.wantsHelp():
		return c, ""
	case c.is("support"):
		flag, file = "--file", bundle
	case c.is("backup") && !c.is("backup fetch"):
		flag = "--output-file"
	default:
		return c, ""
	}
	if at, found := c.find(flag); found {
		file = at.value
	}
	if file == "" || file == standardStream {
		return c, ""
	}
	return append(c.without(flag), flag+"="+standardStream), file
}
