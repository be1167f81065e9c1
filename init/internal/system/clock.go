package system

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/clockfile"
)

// floor is a time that has certainly passed, and why.
type floor struct {
	at  time.Time
	why string // what was at that time
}

// certificateDirs hold the machine's certificates.
var certificateDirs = []string{"var/lib/cairn/server/tls", "var/lib/cairn/node/tls"}

// clock keeps the system's clock from showing a time that has certainly passed.
type clock struct {
	log    *log.Logger
	ofHost bool  // in a container, which must not set it
	floor  floor // the newest so far
}

// restore moves the clock forward to the newest time on the data partition. Boards without a battery start in 1970, or
// when their release was built: too early for the certificates of their cluster. NTP corrects the clock later; without NTP
// the machine still works.
func (c *clock) restore(context.Context) error {
	floors, err := floors("/")
	return errors.Join(err, c.advance(floors...))
}

// floors returns the time that cairnd kept, and when each certificate became valid.
func floors(root string) ([]floor, error) {
	var all []floor
	kept, err := clockfile.Read(filepath.Join(root, clockfile.Path))
	if err == nil {
		all = append(all, floor{kept, "this machine ran last"})
	} else if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	for _, dir := range certificateDirs {
		files, globErr := filepath.Glob(filepath.Join(root, dir, "*"))
		err = errors.Join(err, globErr)
		for _, file := range files {
			if at, ok := issued(file); ok {
				all = append(all, floor{at, "its certificate " + file + " became valid"})
			}
		}
	}
	return all, err
}

// issued returns when the newest certificate in a PEM file became valid. It skips what it cannot read.
func issued(file string) (newest time.Time, ok bool) {
	data, err := os.ReadFile(file)
	if err != nil {
		return newest, false
	}
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err == nil && c.NotBefore.After(newest) {
			newest, ok = c.NotBefore, true
		}
	}
	return newest, ok
}

// advance moves the clock forward to the newest floor, never back. The floors of earlier calls count too: a hardware clock whose
// driver is a module may have set the clock since, even to 1970.
func (c *clock) advance(floors ...floor) error {
	now := time.Now()
	to, behind := newest(now, append(floors, c.floor))
	c.floor = to
	if c.ofHost || !behind {
		return nil
	}
	c.log.Printf("the clock shows %s, before %s; it is set to %s", now.UTC().Format(time.DateOnly), to.why, to.at.UTC().Format(time.DateTime))
	tv := unix.NsecToTimeval(to.at.UnixNano())
	if err := unix.Settimeofday(&tv); err != nil {
		return fmt.Errorf("set the clock: %w", err)
	}
	return nil
}

// newest returns the latest floor, and whether now is before it.
func newest(now time.Time, floors []floor) (to floor, behind bool) {
	for _, f := range floors {
		if f.at.After(to.at) {
			to = f
		}
	}
	return to, now.Before(to.at)
}
