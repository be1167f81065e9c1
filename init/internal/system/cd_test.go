package system

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

func TestAwaitCD(t *testing.T) {
	tests := []struct {
		name        string
		first, late string // drives; only sr1 holds a CD
		mayBeEmpty  bool
		want        string // in the config file or the error
	}{
		{name: "no drive", want: "no CD drive"},
		{name: "no CD", first: "sr0", want: "sr0 is skipped: no medium"},
		{name: "late drive", late: "sr1", want: "till-07"},
		{name: "late drive beside an empty one", first: "sr0", late: "sr1", want: "till-07"},
		{name: "late drive at a later boot", late: "sr1", mayBeEmpty: true, want: "till-07"},
		{name: "an empty drive does not delay a later boot", first: "sr0", late: "sr1", mayBeEmpty: true, want: "sr0 is skipped"},
	}
	read := func(drive string) ([]byte, error) {
		if filepath.Base(drive) != "sr1" {
			return nil, unix.ENOMEDIUM
		}
		return []byte("hostname: till-07"), nil
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := cdDrives{dev: t.TempDir(), read: read, mayBeEmpty: tt.mayBeEmpty}
				plug := func(name string) {
					if err := os.MkdirAll(filepath.Join(c.dev, name), 0o700); err != nil {
						t.Error(err)
					}
				}
				plug(tt.first)
				defer time.AfterFunc(2*time.Second, func() { plug(tt.late) }).Stop()
				_, data, err := c.await(t.Context())
				if !strings.Contains(fmt.Sprint(string(data), err), tt.want) {
					t.Errorf("await() = %q, %v; want %q", data, err, tt.want)
				}
			})
		})
	}
}
