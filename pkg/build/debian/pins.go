package debian

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
)

// pin is one version of a package from Debian unstable. It stays until a commit moves it: see "A pinned package" in CONTRIBUTING.md.
type pin struct {
	version string
	files   []pinnedFile
}

// pinnedFile is a file of Debian's pool. Its digests are in hex.
type pinnedFile struct {
	path   string // below a mirror's address
	sha256 string
	sha1   string // only finds the file in the snapshot archive
}

// sourcePins are the source packages that the build compiles.
var sourcePins = map[string]pin{
	// The version in Suite is too old. The patches in pkg/build/binaries/dqlite are for this one.
	"dqlite": {version: "1.18.7-1", files: []pinnedFile{
		{
			path:   "pool/main/d/dqlite/dqlite_1.18.7-1.dsc",
			sha256: "1a38a8adecc0200ad6e44436661f3816b6346a36d22941002ad76b935f4bb523",
			sha1:   "7c8634d30393a9565c95bedb51a0f4c0d8e036e6",
		}, {
			path:   "pool/main/d/dqlite/dqlite_1.18.7.orig.tar.gz",
			sha256: "cf244ef937d419edd93aed3960d8222b38f09af82acca78fde586c3d04c35a52",
			sha1:   "f6243d9da60e9db6db37af2029edfb5de7c7526a",
		}, {
			path:   "pool/main/d/dqlite/dqlite_1.18.7-1.debian.tar.xz",
			sha256: "4302d0a5f65ec7b7608de48a43b18fbae713e6d27f07777cb31ca5fddfa0d389",
			sha1:   "24008172d93fe35cb2915c4e40ff98ac0360d216",
		},
	}},
}

// binaryPins take the place of Suite's packages of the same name. Each is one file for all architectures, has the name and the
// version of its source package, and comes without its dependencies.
var binaryPins = map[string]pin{
	// The version in Suite finds no partition of a GPT on a Pi 4 with an EEPROM from 2025 or later (raspberrypi/rpi-eeprom#668).
	"raspi-firmware": {version: "1.20260408+ds-1", files: []pinnedFile{{
		path:   "pool/non-free-firmware/r/raspi-firmware/raspi-firmware_1.20260408+ds-1_all.deb",
		sha256: "9e215abb588e9adadf69a67107736fc2fa108ef3f17fa93589919c5e66ffe209",
		sha1:   "c0af61df71c0b3d1d7c411dfe24c5f7355e4db3e",
	}}},
}

// locate returns the addresses of f. A mirror drops a file soon after unstable has a newer version; the snapshot archive keeps it.
func (a *Archive) locate(f pinnedFile) remoteFile {
	return remoteFile{
		name:     path.Base(f.path),
		sha256:   f.sha256,
		uri:      a.mirror + "/" + strings.ReplaceAll(f.path, "+", "%2b"), // as apt does: S3 takes a plus sign for a space
		fallback: a.snapshot + "/file/" + f.sha1,
	}
}

// splitPinned returns the packages of the names that are pinned, and the other names.
func (a *Archive) splitPinned(names []string) (pinned []Package, others []string) {
	for _, name := range names {
		p, ok := binaryPins[name]
		if !ok {
			others = append(others, name)
			continue
		}
		f := a.locate(p.files[0])
		pinned = append(pinned, Package{Name: name, Version: p.version, Arch: "all", SHA256: f.sha256, Source: name, uri: f.uri, fallback: f.fallback})
	}
	return pinned, others
}

// downloadPinned downloads f from the first of its two addresses that has it. The error names both.
func (a *Archive) downloadPinned(ctx context.Context, f remoteFile) error {
	var failures []error
	for _, f.uri = range []string{f.uri, f.fallback} {
		err := a.download(ctx, f)
		if err == nil || ctx.Err() != nil {
			return err
		}
		failures = append(failures, fmt.Errorf("from %s: %w", f.uri, err))
	}
	return fmt.Errorf("download the pinned file %s; if you have a copy, put it at %s:\n%w", f.name, a.stored(f), errors.Join(failures...))
}
