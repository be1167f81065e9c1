package node

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/cairn-os/cairn/pkg/kube/diagnosis"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/rootsocket"
	"github.com/cairn-os/cairn/pkg/machine/inspect"
)

// serveWorkloads tells `cairnctl status` on an agent which of its pods cannot start, until ctx ends.
func (n *node) serveWorkloads(ctx context.Context) error {
	l, err := rootsocket.Listen(layout.NodeSocket)
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+inspect.ClusterPath, func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), inspect.ClusterTime)
		defer cancel()
		_ = json.NewEncoder(w).Encode(diagnosis.Node(ctx, n.client, n.Name)) // it fails if cairnctl is gone
	})
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()
	return server.Serve(l)
}
