package control

import (
	"context"
	"regexp"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// poll is how often the server checks the state of its apiserver while that starts.
	poll = 100 * time.Millisecond
	// startPatience is how long the apiserver, and then the controllers, may take to start before that counts as a problem.
	startPatience = 2 * time.Minute
)

// failedCheck finds the names of the failed checks in an answer of /readyz.
var failedCheck = regexp.MustCompile(`(?m)^\[-\](\S+) failed`)

// awaitServer waits until the apiserver says that it is ready.
func awaitServer(ctx context.Context, client kubernetes.Interface, board *problem.Board) error {
	defer board.Set(apiserverName)
	begin := time.Now()
	return retry.Poll(ctx, poll, func(ctx context.Context) bool {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		answer, err := client.Discovery().RESTClient().Get().AbsPath("/readyz").DoRaw(ctx)
		var failed []string
		for _, check := range failedCheck.FindAllSubmatch(answer, -1) {
			failed = append(failed, string(check[1]))
		}
		if len(failed) > 0 && time.Since(begin) > startPatience {
			board.Set(apiserverName, problem.APIServerNotReady.New("API server", "these checks fail: %s", strings.Join(failed, ", ")))
		}
		return err == nil
	})
}

// awaitDefaults waits for the object that the controllers of a new cluster create, and that all pods need.
func awaitDefaults(ctx context.Context, client kubernetes.Interface) error {
	return retry.Poll(ctx, poll, func(ctx context.Context) bool {
		_, err := client.CoreV1().ServiceAccounts(metav1.NamespaceDefault).Get(ctx, "default", metav1.GetOptions{})
		return err == nil
	})
}

// awaitControllers waits until another server leads, or until this one does and its controllers work. If they cannot, it reports that
// and returns, so that the operator gets a server to mend them with. A release on trial must show that its controllers work.
func (p *plane) awaitControllers(ctx context.Context) error {
	const topic = "start of the controllers"
	select {
	case <-p.leadership.settled:
		return nil
	case <-p.leadership.refused:
	case <-time.After(startPatience):
		p.options.Problems.Set(topic, problem.ControllersNotRunning.New("controllers", "they have not started yet"))
		go func() {
			<-p.leadership.settled
			p.options.Problems.Set(topic)
		}()
	case <-ctx.Done():
		return ctx.Err()
	}
	if p.isNew.Load() || p.options.Trial.fails(ctx) {
		return p.leadership.awaitSettled(ctx)
	}
	return nil
}
