package imagecache

import (
	"net/url"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// Path is where a server answers nodes, on the API's port. The answer to a query is an offer, or a blob if the query names one. 404 says
// that the server has none for this node. 202 tells another server that this one is about to download the image.
const Path = "/cairn/v1/images"

const (
	imageParameter     = "image"
	platformParameter  = "platform"
	namespaceParameter = "namespace"
	podParameter       = "pod"
	blobParameter      = "blob"
)

// query asks for an image.
type query struct {
	image    string // with its registry, and a tag or a digest
	platform string // such as linux/arm/v7
	// namespace and pod say who needs it. A server may leave them out.
	namespace, pod string
	blob           digest.Digest // a part of the image; "": none
}

func (q query) encode() string {
	return url.Values{
		imageParameter: {q.image}, platformParameter: {q.platform}, namespaceParameter: {q.namespace}, podParameter: {q.pod},
		blobParameter: {q.blob.String()},
	}.Encode()
}

func decodeQuery(v url.Values) query {
	return query{
		image: v.Get(imageParameter), platform: v.Get(platformParameter), namespace: v.Get(namespaceParameter), pod: v.Get(podParameter),
		blob: digest.Digest(v.Get(blobParameter)),
	}
}

// offer says what the name of an image means, and whose pods may run it.
type offer struct {
	MediaType string `json:"mediaType"`
	Digest    string `json:"digest"`
	Size      int64  `json:"size"`
	// Resolved is when the registry said so, or when the archive was imported. Of two offers, the later one counts.
	Resolved time.Time `json:"resolved"`
	// Public says that the image needs no imagePullSecret. Otherwise Namespaces are those with one that the registry has accepted.
	Public     bool     `json:"public,omitempty"`
	Namespaces []string `json:"namespaces,omitempty"`
}

func offerOf(target ocispec.Descriptor, resolved time.Time) offer {
	return offer{MediaType: target.MediaType, Digest: target.Digest.String(), Size: target.Size, Resolved: resolved.UTC()}
}

func (o offer) target() ocispec.Descriptor {
	return ocispec.Descriptor{MediaType: o.MediaType, Digest: digest.Digest(o.Digest), Size: o.Size}
}

func (o offer) permits(namespace string) bool {
	return o.Public || slices.Contains(o.Namespaces, namespace)
}
