package offline

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"path"
	"strconv"
	"sync"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/cairn-os/cairn/pkg/linux/rootsocket"
)

// listVersion is the resource version of every list. A real server has nothing so old: it answers a watch from there with 410, and a list
// with what it has now.
const listVersion = "1"

// standIn answers reads from a record, in the place of an API server. It answers 503 to all that the record does not know, so that no
// client concludes anything.
type standIn struct {
	server  http.Server
	stopped chan struct{}
	log     *slog.Logger
	refused sync.Map // the kinds of requests that the log has

	mu   sync.Mutex
	view view
}

// view is a record for as long as a standIn shows it.
type view struct {
	record
	// generation is the resource version of its objects. It is never the real one: an informer drops a change that keeps the version.
	generation int
	outdated   chan struct{} // closed when another view follows
}

// startStandIn serves r at a socket that only root can use.
func startStandIn(log *slog.Logger, socket string, r record) (*standIn, error) {
	l, err := rootsocket.Listen(socket)
	if err != nil {
		return nil, err
	}
	s := &standIn{log: log, stopped: make(chan struct{}), view: view{r, 1, make(chan struct{})}}
	s.server = http.Server{Handler: s, ReadHeaderTimeout: time.Minute}
	go func() { _ = s.server.Serve(l) }() // it fails when it is stopped
	return s, nil
}

// stop closes the socket and ends all watches, so that clients turn to the real servers.
func (s *standIn) stop() {
	s.server.RegisterOnShutdown(func() { close(s.stopped) }) // it runs after the socket is closed
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if s.server.Shutdown(ctx) != nil { // a client does not read
		_ = s.server.Close()
	}
}

// show replaces the record. Watches get the difference.
func (s *standIn) show(r record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !r.sameAs(s.view.record) {
		close(s.view.outdated)
		s.view = view{r, s.view.generation + 1, make(chan struct{})}
	}
}

func (s *standIn) shown() view {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.view
}

var requests = request.RequestInfoFactory{APIPrefixes: sets.NewString("api", "apis"), GrouplessAPIPrefixes: sets.NewString("api")}

// ServeHTTP answers in JSON, which every client reads, also one that asks for protobuf.
func (s *standIn) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	info, err := requests.NewRequestInfo(r)
	if err == nil && info.Verb == "create" && info.Subresource == "token" {
		reply(w, http.StatusCreated, placeholderToken())
		return
	}
	var asked selection
	var objects []*unstructured.Unstructured
	known := err == nil
	if known {
		asked, known = selectionOf(info, r)
	}
	if known {
		objects, known = s.shown().objects(asked)
	}
	switch {
	case !known:
		s.logRefusal(info)
		refuse(w, apierrors.NewServiceUnavailable("no server answers; the node runs from its record"))
	case info.Verb == "watch":
		s.watch(w, r, asked)
	case info.Verb == "list":
		kind := kinds[asked.Resource]
		reply(w, http.StatusOK, map[string]any{
			"apiVersion": kind.GroupVersion().String(), "kind": kind.Kind + "List", "metadata": metav1.ListMeta{ResourceVersion: listVersion}, "items": objects,
		})
	case len(objects) == 0:
		refuse(w, apierrors.NewNotFound(schema.GroupResource{Group: info.APIGroup, Resource: info.Resource}, info.Name))
	default:
		reply(w, http.StatusOK, objects[0])
	}
}

// logRefusal logs each kind of request once. If pods do not start with a new Kubernetes, this says what it needs.
func (s *standIn) logRefusal(info *request.RequestInfo) {
	kind := info.Verb + " " + cmp.Or(path.Join(info.Resource, info.Subresource), info.Path)
	if _, logged := s.refused.LoadOrStore(kind, true); !logged {
		s.log.Info("the record has no answer", "request", kind)
	}
}

// placeholderToken has expired, so the kubelet asks again each time it looks at the pod. Real tokens are never stored.
func placeholderToken() *authenticationv1.TokenRequest {
	return &authenticationv1.TokenRequest{
		TypeMeta: metav1.TypeMeta{APIVersion: authenticationv1.SchemeGroupVersion.String(), Kind: "TokenRequest"},
		Spec:     authenticationv1.TokenRequestSpec{ExpirationSeconds: new(int64(time.Hour.Seconds()))},
		Status:   authenticationv1.TokenRequestStatus{Token: "no-server-answers", ExpirationTimestamp: metav1.Unix(1, 0)},
	}
}

func reply(w http.ResponseWriter, code int, body any) {
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(body) // it fails if the client is gone
}

func statusOf(err *apierrors.StatusError) metav1.Status {
	status := err.Status()
	status.APIVersion, status.Kind = "v1", "Status"
	return status
}

func refuse(w http.ResponseWriter, err *apierrors.StatusError) {
	reply(w, int(err.Status().Code), statusOf(err))
}

// watch sends what changes from view to view. It begins with all objects, because the view may have changed since the client's list.
func (s *standIn) watch(w http.ResponseWriter, r *http.Request, asked selection) {
	if r.FormValue("sendInitialEvents") != "" { // client-go then lists
		refuse(w, apierrors.NewBadRequest("sendInitialEvents is not supported"))
		return
	}
	send := func(kind watch.EventType, o any) {
		_ = json.NewEncoder(w).Encode(map[string]any{"type": kind, "object": o}) // the context ends if the client is gone
	}
	defer send(watch.Error, statusOf(apierrors.NewResourceExpired("list again")))
	if r.FormValue("resourceVersion") != listVersion {
		return
	}
	var before []*unstructured.Unstructured
	for {
		v := s.shown()
		now, _ := v.objects(asked)
		present := sets.New[types.UID]()
		for _, o := range now {
			present.Insert(o.GetUID())
			send(watch.Modified, o)
		}
		for _, o := range before {
			if !present.Has(o.GetUID()) {
				send(watch.Deleted, o)
			}
		}
		before = now
		bookmark := new(unstructured.Unstructured)
		bookmark.SetGroupVersionKind(kinds[asked.Resource])
		bookmark.SetResourceVersion(listVersion)
		send(watch.Bookmark, bookmark)
		_ = http.NewResponseController(w).Flush()
		select {
		case <-v.outdated:
		case <-s.stopped:
			return
		case <-r.Context().Done():
			return
		}
	}
}

// selection is what a get, a list or a watch asks for.
type selection struct {
	query
	labels labels.Selector
	fields fields.Selector
}

// selectionOf reports false for any other request.
func selectionOf(info *request.RequestInfo, r *http.Request) (selection, bool) {
	q := query{resource(info.Resource), info.Namespace, r.FormValue("fieldSelector")}
	if q.Resource == namespaces {
		q.Namespace = "" // it has the name
	}
	switch info.Verb {
	case "get":
		q = named(q.Resource, q.Namespace, info.Name)
	case "list", "watch":
	default:
		return selection{}, false
	}
	kind := kinds[q.Resource]
	if info.Subresource != "" || kind.Group != info.APIGroup || kind.Version != info.APIVersion {
		return selection{}, false
	}
	byLabels, labelErr := labels.Parse(r.FormValue("labelSelector"))
	byFields, fieldErr := fields.ParseSelector(q.Fields)
	return selection{q, byLabels, byFields}, labelErr == nil && fieldErr == nil
}

// selectable returns the fields by which the stand-in can choose among all objects of a resource.
func selectable(o *unstructured.Unstructured) fields.Set {
	clusterIP, _, _ := unstructured.NestedString(o.Object, "spec", "clusterIP")
	return fields.Set{"metadata.name": o.GetName(), "spec.clusterIP": clusterIP}
}

// objects returns those that are asked for, and whether the record knows them.
func (v view) objects(asked selection) ([]*unstructured.Unstructured, bool) {
	items, exact := v.answer(asked.query)
	if !exact {
		var known bool
		if items, known = v.answer(query{Resource: asked.Resource}); !known {
			return nil, false
		}
		for _, term := range asked.fields.Requirements() {
			if !selectable(new(unstructured.Unstructured)).Has(term.Field) {
				return nil, false
			}
		}
	}
	found := []*unstructured.Unstructured{}
	for _, item := range items {
		o := new(unstructured.Unstructured)
		if o.UnmarshalJSON(item) != nil {
			return nil, false
		}
		inNamespace := asked.Namespace == "" || asked.Namespace == o.GetNamespace()
		hasFields := exact || asked.fields.Matches(selectable(o))
		if inNamespace && hasFields && asked.labels.Matches(labels.Set(o.GetLabels())) {
			o.SetResourceVersion(strconv.Itoa(v.generation))
			found = append(found, o)
		}
	}
	return found, true
}
