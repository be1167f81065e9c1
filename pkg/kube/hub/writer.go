package hub

import (
	"bytes"
	"context"
	"encoding/json"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cairn-os/cairn/pkg/fleet"
)

const (
	writers = 4
	// One site causes at most writeBurst writes at once, and then one in each writeInterval.
	writeBurst, writeInterval = 10, 20 * time.Second
)

// stale reports whether the stored status differs from the true one.
func (s *site) stale() bool { return !sameJSON(s.status, s.stored.status) }

func sameJSON[T any](a, b T) bool {
	want, _ := json.Marshal(a) // its times are clean, or were JSON before
	have, _ := json.Marshal(b)
	return bytes.Equal(want, have)
}

func (h *Hub) enqueue(s *site) {
	if s.stale() {
		h.queue.Add(s.id)
	}
}

// writeStatuses works until the queue is shut down.
func (h *Hub) writeStatuses(ctx context.Context) {
	for {
		id, ended := h.queue.Get()
		if ended {
			return
		}
		if uid, status, due := h.dueStatus(id); due && ctx.Err() == nil {
			h.noteWrite(id, h.writeStatus(ctx, Resource, id, uid, status))
		}
		h.queue.Done(id)
	}
}

// dueStatus returns what to write now. It queues a site for later that has caused too many writes.
func (h *Hub) dueStatus(id objectID) (uid types.UID, status fleet.SiteStatus, due bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.sites[id]
	if s == nil || !s.stale() {
		delete(h.unwritten, id)
		h.queue.Forget(id)
		return "", status, false
	}
	if !s.writes.Allow() {
		h.queue.AddAfter(id, writeInterval)
		return "", status, false
	}
	return s.stored.UID, s.status, true
}

func (h *Hub) writeStatus(ctx context.Context, resource schema.GroupVersionResource, id objectID, uid types.UID, status any) error {
	ctx, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	patch, err := json.Marshal([]map[string]any{
		{"op": "test", "path": "/metadata/uid", "value": uid}, {"op": "add", "path": "/status", "value": status},
	})
	if err != nil {
		return err
	}
	_, err = h.statuses.Resource(resource).Namespace(id.namespace).
		Patch(ctx, id.name, types.JSONPatchType, patch, metav1.PatchOptions{FieldManager: manager}, "status")
	return err
}

func (h *Hub) noteWrite(id objectID, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err == nil || apierrors.IsNotFound(err) {
		delete(h.unwritten, id)
		h.queue.Forget(id)
		return
	}
	if len(h.unwritten) == 0 && h.ready {
		h.log.Warn("the status of a Site is not written; trying again", "site", id.name, "error", err)
	}
	h.unwritten[id] = err
	h.queue.AddRateLimited(id)
}
