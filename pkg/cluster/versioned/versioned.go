// Package versioned reads the JSON documents that machines of different releases leave for each other.
//
// A later release may add fields, which readers ignore. If an older release must not act on a document, the later one says so with a
// higher number in the field "format". A document without that field has format 1. Nobody writes the field for format 1, because
// 0.1.0 refuses unknown fields in some documents.
package versioned

import (
	"encoding/json"
	"errors"
	"fmt"
)

// ErrLater says that a document has a format that this release does not know.
var ErrLater = errors.New("a later release of Cairn wrote it")

// Unmarshal reads data into v, like json.Unmarshal. It returns ErrLater, and leaves v alone, if the document's format is above newest.
func Unmarshal(data []byte, newest int, v any) error {
	var head struct {
		Format int `json:"format"`
	}
	if err := json.Unmarshal(data, &head); err != nil {
		return err
	}
	if head.Format > newest {
		return fmt.Errorf("%w, in format %d; this release reads up to format %d: upgrade the machine that reads it", ErrLater, head.Format, newest)
	}
	return json.Unmarshal(data, v)
}
