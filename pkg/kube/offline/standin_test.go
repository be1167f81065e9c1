package offline

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	informers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/cairn-os/cairn/pkg/kube/changes"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

var discard = slog.New(slog.DiscardHandler)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if retry.Poll(ctx, 10*time.Millisecond, func(context.Context) bool { return holds() }) != nil {
		t.Fatalf("it never happened that %s", what)
	}
}

func meta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID("uid-" + name)}
}

// knowing returns r with the answer to q, as the recorder would keep it.
func knowing(t *testing.T, r record, q query, objects ...object) record {
	t.Helper()
	var items []*json.RawMessage
	for _, o := range objects {
		item, err := encode(q, o.DeepCopyObject().(object))
		must(t, err)
		items = append(items, &item)
	}
	return with(r, q, items)
}

var till = record{Version: recordVersion, Node: "till"}

// clientOf returns a client like the kubelet's. The real server behind it has a pod named "real".
func clientOf(t *testing.T, a Audience, runDir string) kubernetes.Interface {
	t.Helper()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch {
		case r.FormValue("sendInitialEvents") != "":
			refuse(w, apierrors.NewBadRequest("list"))
		case r.FormValue("watch") != "":
			refuse(w, apierrors.NewResourceExpired("list"))
		default:
			reply(w, http.StatusOK, corev1.PodList{ListMeta: metav1.ListMeta{ResourceVersion: "900"}, Items: []corev1.Pod{{ObjectMeta: meta("real")}}})
		}
	}))
	t.Cleanup(server.Close)
	must(t, RegisterProvider())
	client, err := kubernetes.NewForConfig(&rest.Config{
		Host: server.URL, Transport: server.Client().Transport, AuthProvider: a.Provider(runDir), QPS: -1,
		ContentConfig: rest.ContentConfig{ContentType: runtime.ContentTypeProtobuf},
	})
	must(t, err)
	return client
}

func TestStandInAnswers(t *testing.T) {
	r := knowing(t, till, podsOf("till"), &corev1.Pod{ObjectMeta: meta("own")})
	r = knowing(t, r, named(secrets, "shop", "pin"), &corev1.Secret{ObjectMeta: meta("pin"), Data: map[string][]byte{"pin": []byte("4711")}})
	r = knowing(t, r, named(configMaps, "shop", "absent"))
	labelled := meta("labelled")
	labelled.Labels = map[string]string{"other": "proxy"}
	r = knowing(t, r, query{Resource: services}, &corev1.Service{ObjectMeta: meta("plain")}, &corev1.Service{ObjectMeta: labelled},
		&corev1.Service{ObjectMeta: meta("headless"), Spec: corev1.ServiceSpec{ClusterIP: "None"}})
	dir := t.TempDir()
	s, err := startStandIn(discard, Kubelet.socket(dir), r)
	must(t, err)
	defer s.stop()
	ctx, client := t.Context(), clientOf(t, Kubelet, dir)
	core := client.CoreV1()

	if secret, err := core.Secrets("shop").Get(ctx, "pin", metav1.GetOptions{}); err != nil || string(secret.Data["pin"]) != "4711" {
		t.Errorf("the Secret = %v, %v", secret, err)
	}
	if _, err := core.ConfigMaps("shop").Get(ctx, "absent", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("a ConfigMap that is known not to exist: %v; want NotFound", err)
	}
	found, err := core.Services("").List(ctx, metav1.ListOptions{FieldSelector: "spec.clusterIP!=None", LabelSelector: "!other"})
	if err != nil || len(found.Items) != 1 || found.Items[0].Name != "plain" {
		t.Errorf("the Services of kube-proxy = %v, %v; want plain", found, err)
	}
	token, err := core.ServiceAccounts("shop").CreateToken(ctx, "default", &authenticationv1.TokenRequest{}, metav1.CreateOptions{})
	if err != nil || token.Status.ExpirationTimestamp.After(time.Unix(15, 0)) || token.Spec.ExpirationSeconds == nil {
		t.Errorf("the token = %v, %v; want one that has expired, also by a clock in 1970", token, err)
	}

	second := func(_ any, err error) error { return err }
	if err := second(client.StorageV1().CSINodes().Get(ctx, "till", metav1.GetOptions{})); err != nil {
		t.Errorf("a CSINode: %v; want the real server's answer", err)
	}
	for what, err := range map[string]error{
		"an unknown Secret":    second(core.Secrets("shop").Get(ctx, "other", metav1.GetOptions{})),
		"all pods":             second(core.Pods("").List(ctx, metav1.ListOptions{})),
		"another node's pods":  second(core.Pods("").List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=other"})),
		"an unknown field":     second(core.Services("").List(ctx, metav1.ListOptions{FieldSelector: "spec.type=NodePort"})),
		"a pod's status":       second(core.Pods("shop").UpdateStatus(ctx, &corev1.Pod{ObjectMeta: meta("own")}, metav1.UpdateOptions{})),
		"a pod's deletion":     core.Pods("shop").Delete(ctx, "own", metav1.DeleteOptions{}),
		"the server's version": second(client.Discovery().ServerVersion()),
	} {
		if !apierrors.IsServiceUnavailable(err) {
			t.Errorf("%s: %v; want 503", what, err)
		}
	}
}

// TestHandover follows an informer from the record, through a change of it, to the real server.
func TestHandover(t *testing.T) {
	dir := t.TempDir()
	s, err := startStandIn(discard, Kubelet.socket(dir), knowing(t, till, podsOf("till"), &corev1.Pod{ObjectMeta: meta("a")}, &corev1.Pod{ObjectMeta: meta("b")}))
	must(t, err)
	informer := informers.NewFilteredPodInformer(clientOf(t, Kubelet, dir), "", 0, nil, func(o *metav1.ListOptions) { o.FieldSelector = podsOf("till").Fields })
	_, err = changes.Start(t.Context(), informer)
	must(t, err)
	sees := func(want ...string) {
		t.Helper()
		eventually(t, "the informer has "+want[0], func() bool { return slices.Equal(slices.Sorted(slices.Values(informer.GetStore().ListKeys())), want) })
	}
	sees("shop/a", "shop/b")
	// Once the informer has this change, it watches.
	s.show(knowing(t, till, podsOf("till"), &corev1.Pod{ObjectMeta: meta("a")}, &corev1.Pod{ObjectMeta: meta("b")}, &corev1.Pod{ObjectMeta: meta("c")}))
	sees("shop/a", "shop/b", "shop/c")
	s.show(knowing(t, till, podsOf("till"), &corev1.Pod{ObjectMeta: meta("b")}))
	sees("shop/b")
	s.stop()
	sees("shop/real")
}
