package childerror

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

var errBusy, errFull = New("Busy", "it is busy"), New("Full", "it is full")

// TestMain makes the test's program the child.
func TestMain(m *testing.M) {
	role := os.Getenv("CHILD")
	if role == "" {
		os.Exit(m.Run())
	}
	parent := FindParent()
	var err error
	switch role {
	case "succeeds":
		os.Exit(0)
	case "is killed":
		err = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	case "wraps a code":
		err = fmt.Errorf("send: %w", errBusy)
	case "has the same words":
		err = errors.New(errBusy.Error())
	case "says much":
		err = errors.New(strings.Repeat("a", 200_000))
	case "has a child":
		out, _ := exec.Command("/bin/sh", "-c", `echo "$`+variable+`"; test ! -e /dev/fd/3 || echo open`).Output()
		err = fmt.Errorf("it sees %q", strings.TrimSpace(string(out)))
	}
	parent.Send(err)
	os.Exit(1)
}

func TestRun(t *testing.T) {
	for role, want := range map[string]struct {
		text string
		busy bool
	}{
		"succeeds":           {text: "<nil>"},
		"is killed":          {text: "signal: killed"},
		"wraps a code":       {text: "send: it is busy", busy: true},
		"has the same words": {text: "it is busy"},
		"says much":          {text: strings.Repeat("a", 200_000)},
		"has a child":        {text: `it sees ""`},
	} {
		cmd := exec.Command(os.Args[0])
		cmd.Env = []string{"CHILD=" + role}
		err := Run(cmd)
		if fmt.Sprint(err) != want.text || errors.Is(err, errBusy) != want.busy || errors.Is(err, errFull) {
			t.Errorf("a child that %s: %.80v, busy %v; want %.80q, %v", role, err, errors.Is(err, errBusy), want.text, want.busy)
		}
	}
	if err := Run(exec.Command(t.TempDir() + "/absent")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a program that is missing: %v; want %v", err, fs.ErrNotExist)
	}
	if FindParent().Send(errBusy) {
		t.Error("a process whose parent has not asked could send its error")
	}
}
