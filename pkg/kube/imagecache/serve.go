package imagecache

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strconv"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/distribution/reference"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// Caller is a node whose certificate was checked.
type Caller struct {
	Node     string
	IsServer bool
}

// held is an image that this server has whole for one platform.
type held struct {
	offer
	in    func(context.Context) context.Context // sets its namespace of containerd
	parts []ocispec.Descriptor
}

// Serve answers a request for Path. Its refusals do not say whether the server has the image.
func (c *Cache) Serve(w http.ResponseWriter, r *http.Request, who Caller) {
	q := decodeQuery(r.URL.Query())
	name, err := reference.ParseDockerRef(q.image)
	forCache := who.IsServer && q.pod == ""
	if err != nil || !forCache && !c.scheduled(who.Node, q) {
		http.NotFound(w, r)
		return
	}
	if forCache && q.blob == "" && c.Node < who.Node { // the server with the first name downloads
		if uses, _ := c.wanted(); uses[q.image] != nil && c.untried(uses[q.image]) {
			w.WriteHeader(http.StatusAccepted)
			return
		}
	}
	all := slices.DeleteFunc(c.find(r.Context(), name, q.platform), func(h held) bool { return !forCache && !h.permits(q.namespace) })
	if len(all) == 0 {
		http.NotFound(w, r)
		return
	}
	h := slices.MaxFunc(all, func(a, b held) int { return a.Resolved.Compare(b.Resolved) })
	if q.blob != "" {
		c.serveBlob(w, r, h, q)
		return
	}
	if !forCache {
		h.Namespaces = nil
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(h.offer) // it fails if the node is gone
}

// scheduled reports whether the query names a pod of the node, and an image of that pod.
func (c *Cache) scheduled(node string, q query) bool {
	pod, err := c.pods.Pods(q.namespace).Get(q.pod)
	return err == nil && needs(node, pod, q.image)
}

// find returns the images of that name in the cache and from archives.
func (c *Cache) find(ctx context.Context, name reference.Named, platform string) (all []held) {
	add := func(o offer, in func(context.Context) context.Context) {
		if parts, err := c.Store.complete(in(ctx), o.target(), platform); err == nil {
			all = append(all, held{o, in, parts})
		}
	}
	if o, ok := c.Store.cached(ctx, name.String()); ok {
		add(o, inCache)
	}
	if o, ok := c.Store.imported(ctx, name); ok {
		add(o, inKubernetes)
	}
	return all
}

func (c *Cache) serveBlob(w http.ResponseWriter, r *http.Request, h held, q query) {
	i := slices.IndexFunc(h.parts, func(part ocispec.Descriptor) bool { return part.Digest == q.blob })
	if i < 0 {
		http.NotFound(w, r)
		return
	}
	blob, err := c.Store.Content.ReaderAt(h.in(r.Context()), h.parts[i])
	if err != nil {
		http.NotFound(w, r)
		return
	}
	defer blob.Close()
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(blob.Size(), 10))
	// Each read is a call to containerd, so they are large. The node notices a short answer.
	_, _ = io.CopyBuffer(struct{ io.Writer }{w}, content.NewReader(blob), make([]byte, 512<<10))
}
