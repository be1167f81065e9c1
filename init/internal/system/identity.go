package system

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/config/provision"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

const (
	hostnameFile  = "var/lib/cairn/hostname"
	machineIDFile = "var/lib/cairn/machine-id"
	hostKey       = layout.StateDir + "/ssh/dropbear_ed25519_host_key"
)

func (m *machine) setHostname(context.Context) error {
	name, err := hostname("/", m.config.Hostname)
	if err != nil {
		m.log.Print(err) // use the name for this boot only
	}
	if m.config.Cairn.Cluster.UniqueName && m.config.Hostname != "" {
		own, err := hostname("/", "")
		if err != nil {
			m.log.Print(err)
		}
		name += strings.TrimPrefix(own, "cairn")
	}
	m.hostname = name
	if err := unix.Sethostname([]byte(name)); err != nil {
		return fmt.Errorf("set hostname %s: %w", name, err)
	}
	return errors.Join(writeNames("/", name), writeMachineID("/"))
}

// writeMachineID writes /etc/machine-id, machine-id(5), by which log collectors tell machines apart, and the name that iSCSI
// servers know the machine by. The first boot generates the ID.
func writeMachineID(root string) error {
	kept := filepath.Join(root, machineIDFile)
	id, err := os.ReadFile(kept)
	if err != nil || len(id) != 33 {
		var random [16]byte
		if _, err := rand.Read(random[:]); err != nil {
			return fmt.Errorf("make a machine ID: %w", err)
		}
		id = []byte(hex.EncodeToString(random[:]) + "\n")
		err = atomicfile.Write(kept, id, 0o444)
	}
	if err != nil {
		err = fmt.Errorf("keep the machine ID: %w", err) // this boot has one all the same
	}
	return errors.Join(err,
		atomicfile.Write(filepath.Join(root, "etc/machine-id"), id, 0o444),
		atomicfile.Write(filepath.Join(root, "etc/iscsi/initiatorname.iscsi"), append([]byte("InitiatorName=iqn.2026-01.io.cairn-os:"), id...), 0o600))
}

// hostname returns the configured name, or the one from the first boot: by the board's serial number, or random. It returns a
// name also with an error, which means that the next boot may choose another name.
func hostname(root, configured string) (string, error) {
	if configured != "" {
		return configured, nil
	}
	file := filepath.Join(root, hostnameFile)
	data, err := os.ReadFile(file)
	if name := strings.TrimSpace(string(data)); err == nil && name != "" {
		return name, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "cairn", fmt.Errorf("read hostname: %w", err)
	}
	var random [3]byte
	if _, err := rand.Read(random[:]); err != nil {
		return "cairn", fmt.Errorf("make a hostname: %w", err)
	}
	name := "cairn-" + hex.EncodeToString(random[:])
	if b := board(root); b != nil {
		// Of a Raspberry Pi's 16 digits only the last 8 differ.
		if serial, err := strconv.ParseUint(b.Serial, 16, 64); err == nil && uint32(serial) != 0 {
			name = fmt.Sprintf("cairn-%08x", uint32(serial))
		}
	}
	if err := atomicfile.Write(file, []byte(name+"\n"), 0o644); err != nil {
		return name, fmt.Errorf("keep hostname: %w", err)
	}
	return name, nil
}

// board returns what the device tree says of the machine; nil if there is none.
func board(root string) *status.Board {
	property := func(name string) string {
		data, _ := os.ReadFile(filepath.Join(root, "sys/firmware/devicetree/base", name)) // each is optional
		return strings.TrimRight(string(data), "\x00")
	}
	if model := property("model"); model != "" {
		return &status.Board{Model: model, Serial: property("serial-number")}
	}
	return nil
}

// writeNames writes /etc/hostname and /etc/hosts. It keeps the root's own lines in /etc/hosts.
func writeNames(root, name string) error {
	const mark = "127.0.1.1"
	file := filepath.Join(root, "etc/hosts")
	old, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var b strings.Builder
	if len(old) == 0 {
		b.WriteString("127.0.0.1\tlocalhost\n::1\tlocalhost\n")
	}
	for line := range strings.Lines(string(old)) {
		if !strings.HasPrefix(line, mark) {
			b.WriteString(strings.TrimRight(line, "\n") + "\n")
		}
	}
	fmt.Fprintf(&b, "%s\t%s\n", mark, name)
	return errors.Join(
		os.WriteFile(filepath.Join(root, "etc/hostname"), []byte(name+"\n"), 0o644),
		os.WriteFile(file, []byte(b.String()), 0o644),
	)
}

// setUpSSH installs the owner's keys. If there are any, it also makes the machine's host key once.
func (m *machine) setUpSSH(ctx context.Context) error {
	if err := provision.SSHKeys("/", m.config.SSHAuthorizedKeys); err != nil {
		return err
	}
	if len(m.config.SSHAuthorizedKeys) == 0 {
		return nil
	}
	if info, err := os.Stat(hostKey); err == nil && info.Size() > 0 {
		return nil
	}
	// Write it under another name first: a power cut must not leave half a key.
	fresh := hostKey + ".new"
	if err := os.Remove(fresh); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := m.commands.run(ctx, "/usr/bin/dropbearkey", "-t", "ed25519", "-f", fresh); err != nil {
		return err
	}
	key, err := os.ReadFile(fresh)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(hostKey, key, 0o600); err != nil {
		return err
	}
	return os.Remove(fresh)
}
