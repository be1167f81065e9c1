package support

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/config/redact"
)

// Text collects one file, which write writes.
func Text(name string, write func(ctx context.Context, w io.Writer) error) Collector {
	return Collector{name, func(ctx context.Context, files *Files) error { return write(ctx, files.Create(name)) }}
}

// Copy collects the file at from.
func Copy(name, from string) Collector {
	return Text(name, func(_ context.Context, w io.Writer) error { return copyFile(w, from) })
}

func copyFile(w io.Writer, from string) error {
	f, err := os.Open(from)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(w, f)
	return err
}

// Logs collects the logs in dir, without what they quote of applications. A folder that is missing has none.
func Logs(name, dir string) Collector {
	return Collector{name, func(_ context.Context, files *Files) error {
		entries, err := os.ReadDir(dir)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		errs := []error{err}
		for _, e := range entries {
			if e.Type().IsRegular() {
				log := redact.Log(files.Create(path.Join(name, e.Name())))
				errs = append(errs, copyFile(log, filepath.Join(dir, e.Name())), log.Close())
			}
		}
		return errors.Join(errs...)
	}}
}

// Programs collects the output of command lines, one after the other. Spaces separate their arguments, and there is no shell.
func Programs(name string, lines ...string) Collector {
	return Text(name, func(ctx context.Context, w io.Writer) error {
		var errs []error
		for _, line := range lines {
			fmt.Fprintf(w, "# %s\n", line)
			argv := strings.Fields(line)
			cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
			cmd.Stdout, cmd.Stderr = w, w
			if err := cmd.Run(); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", line, err))
			}
		}
		return errors.Join(errs...)
	})
}

// Certificates collects subject, issuer and dates of the certificates in dirs. It reads the files, so it needs no control plane.
// They hold private keys, too, of which it writes nothing.
func Certificates(name string, dirs ...string) Collector {
	return Text(name, func(_ context.Context, w io.Writer) error {
		var errs []error
		for _, dir := range dirs {
			for _, pattern := range []string{"*.crt", "*.pem"} {
				paths, _ := filepath.Glob(filepath.Join(dir, pattern)) // the patterns are valid
				for _, path := range paths {
					errs = append(errs, describeCertificates(w, path))
				}
			}
		}
		return errors.Join(errs...)
	})
}

func describeCertificates(w io.Writer, path string) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		fmt.Fprintf(w, "%s: %s, signed by %s, valid from %s to %s\n", path, c.Subject, c.Issuer.CommonName,
			c.NotBefore.Format(time.RFC3339), c.NotAfter.Format(time.RFC3339))
	}
	return nil
}
