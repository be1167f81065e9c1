package control

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/client-go/kubernetes/fake"
)

func TestOnlyTheFirstStartWaitsForDefaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := fake.NewClientset()
		var calls atomic.Int32
		said := make(chan string, 10)
		hook := onlyFirstWaits(client, slog.New(slog.DiscardHandler), func(text string) { said <- text }, func(genericapiserver.PostStartHookContext) error {
			time.Sleep(time.Second)
			if calls.Add(1) <= 2 {
				return errors.New("no quorum")
			}
			return nil
		})
		start := genericapiserver.PostStartHookContext{Context: t.Context()}
		if err := hook(start); err == nil {
			t.Error("first start: no error; want that of the hook")
		}
		for _, b := range bindings() {
			if _, err := client.RbacV1().ClusterRoleBindings().Create(t.Context(), &b, metav1.CreateOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		if err := hook(start); err != nil || calls.Load() != 1 {
			t.Errorf("second start: error %v after %d calls; want that it does not wait", err, calls.Load())
		}
		time.Sleep(time.Hour)
		if calls.Load() != 3 {
			t.Errorf("the hook ran %d times; want 3: until it succeeds", calls.Load())
		}
		if first, last := <-said, <-said; first != "default objects not checked: no quorum" || last != "" {
			t.Errorf("status %q, then %q; want the error, then none", first, last)
		}
	})
}
