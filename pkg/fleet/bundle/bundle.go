// Package bundle is the signed form of the manifests and the machine configuration that a hub gives to many sites. ../DESIGN.md explains
// its way to them.
//
//	directory    reads and checks what a person has written
//	bundle       signs it, and opens it again
//	fill         puts a site's name and labels into values
//	config       makes a machine's config file of it
//	edition      what a site keeps of it; secret stores that
//	signer       finds the key that signs
package bundle

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"
)

const (
	// MaxSize bounds the files of a bundle together, and MaxFiles their number.
	MaxSize, MaxFiles = 1 << 20, 1000
	// maxPacked bounds the parts together. It leaves room for the head in a Secret.
	maxPacked = 1000 << 10
	// MaxJSON bounds the JSON of a Signed.
	MaxJSON = 2 << 20
	// signatureUse keeps a signature of another purpose, such as one of a commit, from passing as that of a bundle.
	signatureUse = "bundle@cairn-os.io"
	format       = 1
)

// Files are texts by their paths in the bundle's directory, with slashes.
type Files map[string]string

// Part names the files that one kind of reader needs.
type Part string

// The parts. A till gets only that of agents, so its thief does not.
const (
	Manifests Part = "manifests"
	Servers   Part = "servers"
	Agents    Part = "agents"
)

// Signed is a bundle as it is stored and sent: a Head, its signature, and some of its parts as JSON in gzip. It is the data of a Secret.
type Signed map[string][]byte

const headKey, signatureKey = "head", "signature"

// Head is what the signature covers.
type Head struct {
	Format int `json:"format"`
	// Serial is the time of signing, in seconds since 1970. A site takes no lower one than it has.
	Serial int64           `json:"serial"`
	Parts  map[Part]string `json:"parts"`            // the SHA-256 of each that has files
	Labels []string        `json:"labels,omitempty"` // that its templates name
	// Prune says that what the bundle lacks is to go from the sites: the objects of other files, and a config that it does not have.
	Prune bool `json:"prune,omitempty"`
}

// Changes reports whether the bundle is about a part.
func (h Head) Changes(part Part) bool { return h.Prune || h.Parts[part] != "" }

// Sign packs and signs files that Read has returned. Of head it takes Serial and Prune.
func Sign(files Files, head Head, signer ssh.Signer) (Signed, error) {
	signed := Signed{}
	head.Format, head.Parts, head.Labels = format, map[Part]string{}, labelsIn(files)
	size := 0
	for _, part := range []Part{Manifests, Servers, Agents} {
		some := files.of(part)
		if len(some) == 0 {
			continue
		}
		var packed bytes.Buffer
		w, _ := gzip.NewWriterLevel(&packed, gzip.BestCompression) // lower levels leave a chart in base64 as it is
		if err := errors.Join(json.NewEncoder(w).Encode(some), w.Close()); err != nil {
			return nil, err
		}
		signed[string(part)], head.Parts[part] = packed.Bytes(), digest(packed.Bytes())
		size += packed.Len()
	}
	if size > maxPacked {
		return nil, fmt.Errorf("compressed, the bundle has %d KiB, and a site stores at most %d; %s counts twice", size>>10, maxPacked>>10, configOfAll)
	}
	signed[headKey], _ = json.Marshal(head) // it has only texts and numbers
	signature, err := sshsig.Sign(bytes.NewReader(signed[headKey]), signer, sshsig.HashSHA512, signatureUse)
	if err != nil {
		return nil, fmt.Errorf("sign the bundle: %w", err)
	}
	signed[signatureKey] = signature.Marshal()
	return signed, nil
}

func digest(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }

// Verify returns the Head if one of signers has signed it. Those are lines of authorized_keys.
func (s Signed) Verify(signers []string) (Head, error) {
	signature, err := sshsig.ParseSignature(s[signatureKey])
	if err != nil {
		return Head{}, errors.New("the bundle's signature cannot be read")
	}
	for _, line := range signers {
		key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(line))
		if err != nil || !bytes.Equal(key.Marshal(), signature.PublicKey.Marshal()) {
			continue
		}
		if sshsig.Verify(bytes.NewReader(s[headKey]), signature, key, sshsig.HashSHA512, signatureUse) != nil {
			return Head{}, errors.New("the bundle was changed after it was signed")
		}
		return s.Head()
	}
	return Head{}, fmt.Errorf("the bundle's signer %s is not in cairn.fleet.signers", ssh.FingerprintSHA256(signature.PublicKey))
}

// Head returns the Head without a look at the signature.
func (s Signed) Head() (h Head, err error) {
	if err := json.Unmarshal(s[headKey], &h); err != nil {
		return h, errors.New("the bundle's head cannot be read")
	}
	if h.Format != format {
		return h, fmt.Errorf("the bundle has the format %d, and this release reads only %d", h.Format, format)
	}
	return h, nil
}

// Same reports whether both are of one bundle, whichever parts they have.
func (s Signed) Same(other Signed) bool { return bytes.Equal(s[headKey], other[headKey]) }

// Only returns s with no other parts than these.
func (s Signed) Only(parts ...Part) Signed {
	some := Signed{headKey: s[headKey], signatureKey: s[signatureKey]}
	for _, part := range parts {
		if data, ok := s[string(part)]; ok {
			some[string(part)] = data
		}
	}
	return some
}

// WithPartsOf returns the head and the signature of s, with the parts of another.
func (s Signed) WithPartsOf(other Signed) Signed {
	mixed := other.Only(Manifests, Servers, Agents)
	maps.Copy(mixed, s.Only())
	return mixed
}

// Whole reports whether s has all the parts of h, and they are those that were signed.
func (s Signed) Whole(h Head) bool {
	have := map[Part]string{}
	for _, part := range []Part{Manifests, Servers, Agents} {
		if data, ok := s[string(part)]; ok {
			have[part] = digest(data)
		}
	}
	return maps.Equal(have, h.Parts)
}

// Open returns the files of a part, with the values in the place of their templates. There may be none.
func (s Signed) Open(h Head, part Part, values Values) (Files, error) {
	files, err := s.unpack(h, part)
	if err != nil {
		return nil, err
	}
	return files.fill(values)
}

// Dropped returns the paths of the files in s that next lacks, sorted. It leaves out what cannot be read.
func (s Signed) Dropped(next Files) (paths []string) {
	h, _ := s.Head()
	for part := range h.Parts {
		files, _ := s.unpack(h, part)
		for path := range files {
			if _, stays := next[path]; !stays {
				paths = append(paths, path)
			}
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

func (s Signed) unpack(h Head, part Part) (files Files, err error) {
	if h.Parts[part] == "" {
		return nil, nil
	}
	if digest(s[string(part)]) != h.Parts[part] {
		return nil, fmt.Errorf("the bundle's part for %s is not the one that was signed", part)
	}
	r, err := gzip.NewReader(bytes.NewReader(s[string(part)]))
	if err == nil { // JSON may take six bytes for one
		err = json.NewDecoder(io.LimitReader(r, 8*MaxSize)).Decode(&files)
	}
	if err != nil {
		return nil, fmt.Errorf("unpack the bundle's part for %s: %w", part, err)
	}
	return files, nil
}
