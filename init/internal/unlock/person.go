package unlock

import (
	"bufio"
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cairn-os/cairn/pkg/boot/encryption"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/blockdev"
	"github.com/cairn-os/cairn/pkg/linux/mount"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// eraseLine removes the line above the cursor from a terminal: see console_codes(4).
const eraseLine = "\x1b[A\x1b[2K"

// send reports false if ctx has ended.
func send(ctx context.Context, offers chan<- offer, o offer) bool {
	select {
	case offers <- o:
		return true
	case <-ctx.Done():
		return false
	}
}

// readTerminal offers what a person types, until ctx ends.
func (u Unlocker) readTerminal(ctx context.Context, path string, offers chan<- offer) error {
	tty, err := os.OpenFile(path, os.O_RDWR|unix.O_NOCTTY|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer tty.Close()
	defer context.AfterFunc(ctx, func() { tty.Close() })()
	for lines := bufio.NewScanner(tty); lines.Scan(); {
		typed := strings.TrimSpace(lines.Text())
		if typed == "" {
			continue
		}
		_, _ = tty.WriteString(eraseLine) // the key shall not stay on the screen, if there is one
		keys := encryption.FindRecoveryKeys(typed)
		if len(keys) == 0 {
			u.Log.Print("that is not a recovery key: it has eight groups of five digits")
		}
		for _, key := range keys {
			if !send(ctx, offers, offer{key, "the typed key"}) {
				return nil
			}
		}
	}
	return nil
}

// watchDrives offers the keys on each other disk once, as soon as it is plugged in.
func (u Unlocker) watchDrives(ctx context.Context, offers chan<- offer) error {
	var seen []blockdev.Device
	for {
		devices, err := blockdev.Scan("/sys")
		if err != nil {
			return err
		}
		for _, d := range devices {
			skipped := d.Virtual || d.Size == 0 || d.Disk == u.Disk
			if skipped || slices.Contains(seen, d) {
				continue
			}
			keys, err := keysOnDrive(d.Path())
			if err != nil {
				u.Log.Printf("%s: %v", d.Path(), err)
			}
			for _, key := range keys {
				if !send(ctx, offers, offer{key, "a key on " + d.Path()}) {
					return nil
				}
			}
		}
		seen = devices
		if retry.Pause(ctx, 2*time.Second) != nil {
			return nil
		}
	}
}

// keysOnDrive returns the recovery keys on a device. It has none unless it holds a file system that Windows and macOS write.
func keysOnDrive(device string) (keys []string, err error) {
	const dir = layout.RunDir + "/recovery-drive"
	for _, kind := range []string{"vfat", "exfat"} {
		m := mount.Mount{Source: device, Target: dir, Type: kind, Flags: unix.MS_RDONLY | unix.MS_SILENT | unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC}
		if m.Apply("/") != nil {
			continue
		}
		keys, err = encryption.RecoveryKeysIn(dir)
		err = errors.Join(err, mount.Unmount(dir))
		break
	}
	return keys, err
}
