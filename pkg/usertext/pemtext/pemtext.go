// Package pemtext turns a file with certificates or keys, as a person saved or exported it, into PEM that every library reads.
package pemtext

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/usertext"
)

// Decode returns data as PEM. data is text, or certificates in DER, which Windows exports by default.
func Decode(data []byte) []byte {
	certificates, err := x509.ParseCertificates(data)
	if err != nil {
		return usertext.Decode(data)
	}
	var text []byte
	for _, c := range certificates {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	return text
}

// HasCertificate reports whether Go's programs find a certificate in text.
func HasCertificate(text []byte) bool { return x509.NewCertPool().AppendCertsFromPEM(text) }

// Path returns the file to name to a library that reads PEM by itself: path if that is fit, else a decoded copy in memory, which only
// root can read. It also returns path if that cannot be read or copied, because the library then reports the owner's file.
func Path(path string) string { return fitPath(path, layout.RunDir+"/pem") }

func fitPath(path, dir string) string {
	data, err := os.ReadFile(path)
	text := Decode(data)
	if err != nil || bytes.Equal(text, bytes.ReplaceAll(data, []byte("\r\n"), []byte("\n"))) {
		return path
	}
	copied := filepath.Join(dir, fmt.Sprintf("%.8x-%s", sha256.Sum256([]byte(path)), filepath.Base(path)))
	if os.MkdirAll(dir, 0o700) != nil || atomicfile.Write(copied, text, 0o600) != nil {
		return path
	}
	return copied
}
