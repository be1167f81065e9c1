// Package secureboot signs EFI programs for Secure Boot.
package secureboot

import (
	"bytes"
	"context"
	"debug/pe"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cairn-os/cairn/pkg/build/child"
	"github.com/cairn-os/cairn/pkg/build/debian"
	"github.com/cairn-os/cairn/pkg/upgrade/signing"
)

// ToolPackages is what Sign needs in its tools. sbsign would put the time of day into the signature.
var ToolPackages = []string{"osslsigncode"}

// signingTime is the start of 2026, for every release: a GRUB that has not changed stays the same file, and machines need not renew it.
const signingTime = "1767225600"

// Sign returns program with the signature of key, and no other. The same inputs give the same bytes. tools is an unpacked tree with
// ToolPackages.
func Sign(ctx context.Context, tools string, key signing.SecureBootKey, program []byte) ([]byte, error) {
	dir, err := os.MkdirTemp("", "cairn-sign-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	in, out := filepath.Join(dir, "in"), filepath.Join(dir, "out")
	if err := os.WriteFile(in, program, 0o600); err != nil {
		return nil, err
	}
	cmd := debian.Command(ctx, tools, "usr/bin/osslsigncode", "sign", "-h", "sha256", "-time", signingTime, "-certs", key.File, "-key", key.File, "-in", in, "-out", out)
	cmd.Env = append(cmd.Env, "OPENSSL_CONF="+os.DevNull, "OPENSSL_MODULES="+filepath.Join(tools, "usr/lib/x86_64-linux-gnu/ossl-modules"))
	if _, err := child.Output(cmd); err != nil {
		return nil, fmt.Errorf("sign with %s: %w", key.File, err)
	}
	return os.ReadFile(out)
}

// Signed reports whether program, an EFI program for 64 bits, has a signature. It does not check the signature.
func Signed(program []byte) bool {
	f, err := pe.NewFile(bytes.NewReader(program))
	if err != nil {
		return false
	}
	header, ok := f.OptionalHeader.(*pe.OptionalHeader64)
	return ok && header.DataDirectory[pe.IMAGE_DIRECTORY_ENTRY_SECURITY].Size > 0
}
