package config

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"strings"
)

// Limits of write_files when it is decompressed, in bytes: of one entry, and of all. The root's overlay is in memory.
const (
	maxContent  = 16 << 20
	maxContents = 64 << 20
)

// encodings are k3OS's names for encodings, and their steps.
var encodings = map[string]struct{ base64, gzip bool }{
	"":    {},
	"b64": {base64: true}, "base64": {base64: true},
	"gz": {gzip: true}, "gzip": {gzip: true},
	"gz+b64": {true, true}, "gz+base64": {true, true}, "gzip+b64": {true, true}, "gzip+base64": {true, true},
}

// Data returns the file's content. Errors do not quote it.
func (f File) Data() ([]byte, error) {
	steps, ok := encodings[f.Encoding]
	if !ok {
		return nil, errors.New("unknown encoding")
	}
	data := []byte(f.Content)
	if steps.base64 {
		// Folded and literal YAML text contains line breaks.
		packed := strings.Join(strings.Fields(f.Content), "")
		var err error
		if data, err = base64.StdEncoding.DecodeString(packed); err != nil {
			return nil, errors.New("not base64, as encoding says")
		}
	}
	if !steps.gzip {
		return data, nil
	}
	z, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return nil, errors.New("not gzip, as encoding says")
	}
	data, err = io.ReadAll(io.LimitReader(z, maxContent+1))
	switch {
	case err != nil:
		return nil, errors.New("damaged gzip data")
	case len(data) > maxContent:
		return nil, fmt.Errorf("more than %d bytes when unpacked", maxContent)
	}
	return data, nil
}
