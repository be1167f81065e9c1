package runner

import (
	"errors"
	"net/url"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
)

// failingOnce returns a cluster that carries out the first request of a verb, and then answers it with err.
func failingOnce(verb string, err error) *Cluster {
	server, failed := fake.NewSimpleClientset(), false
	server.PrependReactor(verb, "*", func(request clienttesting.Action) (bool, runtime.Object, error) {
		if failed {
			return false, nil, nil
		}
		failed = true
		_, _, refusal := clienttesting.ObjectReaction(server.Tracker())(request)
		return true, nil, errors.Join(err, refusal)
	})
	return &Cluster{server}
}

func TestRequestsAreRepeatedAfterATimeout(t *testing.T) {
	for _, timeout := range []error{
		&url.Error{Op: "Post", Err: os.ErrDeadlineExceeded},
		errors.New("http2: client connection lost"),
		apierrors.NewTimeoutError("request did not complete", 0),
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx := within(t, time.Minute)
			c := failingOnce("create", timeout)
			must(t, c.DeployHello(ctx, "hello:1"))
			_, err := c.CoreV1().Services(namespace).Get(ctx, helloName, metav1.GetOptions{})
			must(t, err)

			c = failingOnce("create", timeout)
			must(t, c.createPod(ctx, "plug", "hello:1"))
			if err := c.createPod(ctx, "plug", "hello:1"); !apierrors.IsAlreadyExists(err) {
				t.Errorf("creating the pod again: error %v, want that it exists", err)
			}

			c = failingOnce("delete", timeout)
			must(t, c.createPod(ctx, "plug", "hello:1"))
			must(t, c.deletePod(ctx, "plug"))
			if err := c.deletePod(ctx, "plug"); !apierrors.IsNotFound(err) {
				t.Errorf("deleting the pod again: error %v, want that it is not found", err)
			}
		})
	}
}

func TestARefusedRequestIsNotRepeated(t *testing.T) {
	c := failingOnce("create", &url.Error{Op: "Post", Err: syscall.ECONNREFUSED})
	if err := c.DeployHello(t.Context(), "hello:1"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("error %v, want the refused connection", err)
	}
	c = failingOnce("create", &url.Error{Op: "Post", Err: syscall.ECONNREFUSED})
	if err := c.createPod(t.Context(), "plug", "hello:1"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("creating a pod: error %v, want the refused connection", err)
	}
}

func TestAPodWaitsForAdmission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, admitted := fake.NewSimpleClientset(), time.Now().Add(10*time.Second)
		server.PrependReactor("create", "pods", func(request clienttesting.Action) (bool, runtime.Object, error) {
			refusal := apierrors.NewForbidden(request.GetResource().GroupResource(), "plug", errors.New("violates PodSecurity"))
			return time.Now().Before(admitted), nil, refusal
		})
		c := &Cluster{server}
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "plug"}}
		must(t, c.addPod(within(t, time.Minute), namespace, pod))
		_, err := c.CoreV1().Pods(namespace).Get(t.Context(), "plug", metav1.GetOptions{})
		must(t, err)
		if err := c.addPod(within(t, time.Minute), namespace, pod); !apierrors.IsAlreadyExists(err) {
			t.Errorf("adding the pod again: error %v, want that it exists", err)
		}
	})
}
