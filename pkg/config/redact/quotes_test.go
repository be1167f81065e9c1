package redact

import (
	"io"
	"strings"
	"testing"
)

func TestLog(t *testing.T) {
	for _, c := range []struct{ name, log, want string }{
		{
			"a command that does not exist",
			`E0108 "Error syncing pod, skipping" err="failed with \"runc create failed: unable to start container process: error during container init: ` +
				`exec: \\\"redis --requirepass planted\\\": executable file not found in $PATH\"" pod="shop/db" podUID="1-2"` + "\n",
			`E0108 "Error syncing pod, skipping" err="failed with \"runc create failed: unable to start container process: (secret): ` +
				`executable file not found pod="shop/db" podUID="1-2"` + "\n",
		},
		{
			"the same with crun",
			"E0108 err=\"OCI runtime create failed: executable file `redis planted` not found in $PATH: No such file\" pod=\"shop/db\"\n",
			`E0108 err="OCI runtime create failed: (secret): executable file not found pod="shop/db"` + "\n",
		},
		{
			"a directory that is none",
			"E0108 err=\"OCI runtime exec failed: chdir to `/planted`: Not a directory\"\n",
			`E0108 err="OCI runtime exec failed: (secret): chdir to, Not a directory` + "\n",
		},
		{
			"the command of a probe",
			`E0108 "ExecSync cmd from runtime service failed" err="timeout" containerID="ab" cmd=["redis-cli","-a","plan]ted"]` + "\n",
			`E0108 "ExecSync cmd from runtime service failed" err="timeout" containerID="ab" cmd= (secret)` + "\n",
		},
		{
			"the output of a hook",
			"E0108 \"PreStop hook failed\" err=<\n\tcommand '/bin/sh -c x' exited with 1: planted\n\tplanted\n > pod=\"shop/db\"\nnext\n",
			"E0108 \"PreStop hook failed\" (secret)\n > pod=\"shop/db\"\nnext\n",
		},
		{
			"a quote that begins inside of a long value",
			"E0108 \"Unhandled Error\" err=<\n\tfirst\n\tExec lifecycle hook ([x planted]) failed\n\tplanted\n >\n",
			"E0108 \"Unhandled Error\" err=<\n\tfirst\n\tExec lifecycle hook (secret)\n >\n",
		},
		{
			"a field's value",
			`E0108 "Unhandled Error" err="Pod \"a\" is invalid: spec.containers[0].env[0].name: Invalid value: \"A=planted\"" logger="UnhandledError"`,
			`E0108 "Unhandled Error" err="Pod \"a\" is invalid: spec.containers[0].env[0].name: Invalid value: (secret) logger="UnhandledError"` + "\n",
		},
		{"a variable in a path", "err=\"error SubPath `/planted` must not be an absolute path\"\n", "err=\"error SubPath (secret)\n"},
		{"a log that begins in a quote", "2027-01-08T16:00:00.022Z \tplanted\n >\n", " >\n"},
		{"a line that was split", "command '" + strings.Repeat("x", splitLength) + "\nplanted\nnext\n", "command ' (secret)\nnext\n"},
		{"a stack", "goroutine 1 [running]:\nmain.run()\n\tmain.go:12\n", "goroutine 1 [running]:\nmain.run()\n\tmain.go:12\n"},
	} {
		var out strings.Builder
		w := Log(&out)
		for _, piece := range strings.SplitAfter(c.log, "plan") {
			io.WriteString(w, piece)
		}
		if err := w.Close(); err != nil || out.String() != c.want {
			t.Errorf("%s: got %q, %v; want %q", c.name, out.String(), err, c.want)
		}
	}
}
