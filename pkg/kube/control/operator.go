package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/cluster/join"
	"github.com/cairn-os/cairn/pkg/cluster/rotation"
	"github.com/cairn-os/cairn/pkg/kube/addons/storage"
	"github.com/cairn-os/cairn/pkg/kube/control/access"
	"github.com/cairn-os/cairn/pkg/kube/control/machines"
	"github.com/cairn-os/cairn/pkg/kube/controlapi"
	"github.com/cairn-os/cairn/pkg/linux/rootsocket"
	"github.com/cairn-os/cairn/pkg/machine/inspect"
)

const (
	operatorBody = 64 << 10
	// operatorGrace is how long the operator's requests may take to end when the server stops.
	operatorGrace = time.Second
)

// operator serves the machine's operator on a socket that only root may open. See pkg/kube/controlapi.
type operator struct {
	options  Options
	client   kubernetes.Interface
	cluster  *clusterView
	machines *machines.Registry
	nodes    *nodeBook
	log      *slog.Logger
}

// serve listens until ctx ends.
func (op *operator) serve(ctx context.Context) error {
	if err := os.MkdirAll(filepath.Dir(op.options.AdminSocket), 0o755); err != nil {
		return fmt.Errorf("listen: %w", err)
	}
	l, err := rootsocket.Listen(op.options.AdminSocket)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: op.routes(), ReadHeaderTimeout: 10 * time.Second, ErrorLog: slog.NewLogLogger(op.log.Handler(), slog.LevelInfo)}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(l) }()
	select {
	case err := <-failed:
		return fmt.Errorf("serve %s: %w", op.options.AdminSocket, err)
	case <-ctx.Done():
	}
	limit, cancel := context.WithTimeout(context.WithoutCancel(ctx), operatorGrace)
	defer cancel()
	if server.Shutdown(limit) != nil {
		return server.Close()
	}
	return nil
}

func (op *operator) routes() http.Handler {
	mux := http.NewServeMux()
	handle := func(pattern string, answer func(*http.Request) (any, error)) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { op.answer(w, r, answer) })
	}
	handle("GET /v1/cluster", func(r *http.Request) (any, error) { return op.cluster.look(r.Context()), nil })
	handle("GET "+inspect.ClusterPath, func(r *http.Request) (any, error) { return op.cluster.workloads(r.Context()), nil })
	handle("GET /v1/certificates", func(*http.Request) (any, error) { return op.cluster.allCertificates() })
	handle("GET /v1/rotation", op.rotation)
	handle("POST /v1/rotation", op.rotate)
	handle("GET /v1/tokens", op.listTokens)
	handle("POST /v1/tokens", op.createToken)
	handle("GET /v1/tokens/{id}", op.tellToken)
	handle("DELETE /v1/tokens/{id}", op.revokeToken)
	handle("GET /v1/machines", func(r *http.Request) (any, error) { return op.machines.List(r.Context()) })
	handle("DELETE /v1/machines/{name}", func(r *http.Request) (any, error) { return nil, op.machines.Remove(r.Context(), r.PathValue("name")) })
	handle("POST /v1/machines", func(r *http.Request) (any, error) {
		var request controlapi.ApproveRequest
		if err := decode(r, &request); err != nil {
			return nil, err
		}
		return op.machines.Approve(r.Context(), request)
	})
	handle("POST /v1/volumes/move", func(r *http.Request) (any, error) {
		var request controlapi.MoveRequest
		if err := decode(r, &request); err != nil {
			return nil, err
		}
		return nil, storage.Move(r.Context(), op.client, request.Namespace, request.Claim, request.Node)
	})
	handle("GET /v1/volumes/losses", func(r *http.Request) (any, error) {
		return storage.Losses(r.Context(), op.client, r.FormValue("ref"), r.FormValue("to"), op.options.Node)
	})
	handle("POST /v1/volumes/rebind", func(r *http.Request) (any, error) {
		var request controlapi.RebindRequest
		if err := decode(r, &request); err != nil {
			return nil, err
		}
		return nil, storage.Rebind(r.Context(), op.client, request.Loss, request.ID)
	})
	handle("POST /v1/kubeconfig", func(r *http.Request) (any, error) {
		var request controlapi.KubeconfigRequest
		if err := decode(r, &request); err != nil {
			return nil, err
		}
		return op.kubeconfig(r.Context(), request)
	})
	handle("GET /v1/kubeconfig", op.listKubeconfigs)
	handle("POST /v1/kubeconfig/revoke", op.revokeKubeconfigs)
	return mux
}

// yamlText is an answer that is not JSON.
type yamlText []byte

// answer calls ask and writes its result: YAML as it is, anything else as JSON, and an error as a controlapi.Problem.
func (op *operator) answer(w http.ResponseWriter, r *http.Request, ask func(*http.Request) (any, error)) {
	value, err := ask(r.WithContext(onBehalfOf(r.Context(), r.Header.Get(controlapi.OperatorHeader))))
	if err != nil {
		op.log.Info("operator's request failed", "method", r.Method, "path", r.URL.Path, "error", err)
		respond(w, statusOf(err), controlapi.Problem{Error: err.Error()})
		return
	}
	switch v := value.(type) {
	case nil:
		w.WriteHeader(http.StatusNoContent)
	case yamlText:
		w.Header().Set("Content-Type", "application/yaml")
		_, _ = w.Write(v) // it fails if the operator is gone
	default:
		respond(w, http.StatusOK, v)
	}
}

func respond(w http.ResponseWriter, status int, value any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(value) // it fails if the operator is gone
}

// refusal is an error with an HTTP status.
type refusal struct {
	status int
	text   string
}

func (r refusal) Error() string { return r.text }

func refuse(status int, format string, args ...any) error {
	return refusal{status, fmt.Sprintf(format, args...)}
}

func statusOf(err error) int {
	var r refusal
	switch {
	case errors.As(err, &r):
		return r.status
	case apierrors.IsNotFound(err), errors.Is(err, access.ErrUnknown):
		return http.StatusNotFound
	case join.IsRefusal(err), errors.As(err, new(machines.Refusal)):
		return http.StatusBadRequest
	case errors.Is(err, rotation.ErrRefused):
		return http.StatusConflict
	}
	return http.StatusInternalServerError
}

// decode reads the request's body. It refuses unknown fields: with a misspelt one, a token could be valid for ever.
func decode(r *http.Request, into any) error {
	d := json.NewDecoder(http.MaxBytesReader(nil, r.Body, operatorBody))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		return refuse(http.StatusBadRequest, "the request: %v", err)
	}
	return nil
}
