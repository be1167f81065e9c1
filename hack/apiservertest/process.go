package apiservertest

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// childVariable names the test that a process was started for.
const childVariable = "CAIRN_OWN_PROCESS"

// Delegated runs the top-level test t in a process of its own, and returns true. In that process it returns false. A process can hold only
// one API server, so each further test of a package that calls Start begins with
//
//	if apiservertest.Delegated(t) {
//		return
//	}
func Delegated(t *testing.T) bool {
	t.Helper()
	if os.Getenv(childVariable) == t.Name() {
		return false
	}
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), childVariable+"="+t.Name())
	if out, err := child.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()+" ") {
		t.Errorf("in its own process it has not passed: %v\n%s", err, out)
	}
	return true
}
