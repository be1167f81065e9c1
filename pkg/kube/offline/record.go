package offline

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/fields"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// recordVersion changes when the release before could not use a record.
const recordVersion = 1

// record is what the API servers last told one node.
type record struct {
	Version int       `json:"version"`
	Node    string    `json:"node"`
	CA      string    `json:"ca"` // the SHA-256 of the server CA's certificate, which stands for the cluster
	Written time.Time `json:"written"`
	Lists   []list    `json:"lists"`
}

// query asks for objects of one resource. Without a namespace and a selector it asks for all.
type query struct {
	Resource  resource `json:"resource"`
	Namespace string   `json:"namespace,omitempty"`
	Fields    string   `json:"fields,omitempty"` // a field selector
}

// list is the whole answer to a query. So an empty one says that no such object exists.
type list struct {
	query
	Items []json.RawMessage `json:"items"`
}

func named(r resource, namespace, name string) query {
	return query{r, namespace, fields.OneTermEqualSelector("metadata.name", name).String()}
}

func podsOf(node string) query {
	return query{Resource: pods, Fields: fields.OneTermEqualSelector("spec.nodeName", node).String()}
}

// answer returns the objects of q, and whether the record knows them.
func (r record) answer(q query) ([]json.RawMessage, bool) {
	for _, l := range r.Lists {
		if l.query == q {
			return l.Items, true
		}
	}
	return nil, false
}

// decoded returns the objects of q. A record holds only what was encoded from these types.
func decoded[T any](r record, q query) []*T {
	items, _ := r.answer(q)
	var all []*T
	for _, item := range items {
		if o := new(T); json.Unmarshal(item, o) == nil {
			all = append(all, o)
		}
	}
	return all
}

// with returns a copy of r in which q has other objects.
func with[T any](r record, q query, objects []*T) record {
	l := list{query: q}
	for _, o := range objects {
		item, _ := json.Marshal(o) // it was decoded from JSON
		l.Items = append(l.Items, item)
	}
	r.Lists = append(slices.DeleteFunc(slices.Clone(r.Lists), func(old list) bool { return old.query == q }), l)
	return r
}

// withoutSecrets returns a copy of r that knows of Secrets only which do not exist.
func (r record) withoutSecrets() record {
	r.Lists = slices.DeleteFunc(slices.Clone(r.Lists), func(l list) bool { return l.Resource == secrets && len(l.Items) > 0 })
	return r
}

// sameAs reports whether two records differ at most in when they were written.
func (r record) sameAs(other record) bool {
	sameItem := func(a, b json.RawMessage) bool { return bytes.Equal(a, b) }
	sameList := func(a, b list) bool { return a.query == b.query && slices.EqualFunc(a.Items, b.Items, sameItem) }
	return r.Node == other.Node && r.CA == other.CA && slices.EqualFunc(r.Lists, other.Lists, sameList)
}

// write stores r as JSON in gzip, whose checksum shows damage.
func (r record) write(path string) error {
	var data bytes.Buffer
	zipped, _ := gzip.NewWriterLevel(&data, gzip.BestSpeed) // the level is valid
	if err := json.NewEncoder(zipped).Encode(r); err != nil {
		return err
	}
	if err := zipped.Close(); err != nil {
		return err
	}
	return atomicfile.Write(path, data.Bytes(), 0o600)
}

// readRecord reads what write has stored. Its error wraps fs.ErrNotExist if there is no file.
func readRecord(path string) (r record, err error) {
	f, err := os.Open(path)
	if err != nil {
		return record{}, err
	}
	defer f.Close()
	zipped, err := gzip.NewReader(f)
	if err != nil {
		return record{}, fmt.Errorf("%s: %w", path, err)
	}
	data, err := io.ReadAll(zipped)
	if err == nil {
		err = json.Unmarshal(data, &r)
	}
	if err != nil {
		return record{}, fmt.Errorf("%s: %w", path, err)
	}
	if r.Version != recordVersion {
		return record{}, fmt.Errorf("%s has version %d, and this release reads %d", path, r.Version, recordVersion)
	}
	return r, nil
}
