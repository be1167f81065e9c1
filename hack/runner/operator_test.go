package runner

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/cairn-os/cairn/pkg/build/child"
)

// operator runs command lines on the build machine, with the kubectl and the kubeconfig that Access has left for a machine.
// In emulation each start of kubectl takes many seconds.
type operator struct{ *VM }

// kubectlTimeout matches the two timeouts of client-go that no flag sets: 10 s for a handshake, and 15 s for the answer to a ping.
var kubectlTimeout = regexp.MustCompile(`TLS handshake timeout|http2: client connection lost`)

// Run repeats the line while kubectl times out, until ctx ends, so the line must be idempotent. The build machine's clock is not
// slowed like the machine's, and a busy emulated server misses those timeouts. A refused connection is an error at once.
func (o operator) Run(ctx context.Context, line string) (out string, err error) {
	retriable := func(err error) bool { return kubectlTimeout.MatchString(err.Error()) }
	err = repeatWhile(ctx, 0, retriable, func(ctx context.Context) (err error) {
		cmd := exec.CommandContext(ctx, "sh", "-c", line)
		cmd.Env = []string{"HOME=" + o.o.Dir, "KUBECONFIG=" + filepath.Join(o.o.Dir, "kubeconfig"), "PATH=" + o.o.Dir + ":" + os.Getenv("PATH")}
		out, err = child.Output(cmd)
		return err
	})
	return out, err
}

func TestOperatorRepeatsOnlyTimeouts(t *testing.T) {
	for complaint, repeats := range map[string]bool{
		"net/http: TLS handshake timeout": true,
		"http2: client connection lost":   true,
		"connect: connection refused":     false,
	} {
		desk := operator{&VM{o: VMOptions{Dir: t.TempDir()}}}
		_, err := desk.Run(t.Context(), "cd; [ -e failed ] || { touch failed; echo "+complaint+" >&2; exit 1; }")
		if repeated := err == nil; repeated != repeats {
			t.Errorf("after %q: repeated = %v, want %v", complaint, repeated, repeats)
		}
	}
}
