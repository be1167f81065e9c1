package target

import (
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cairn-os/cairn/pkg/config"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const mine, dead, other = "aaaaaaaa", "dddddddd", "0000000f"

// on returns the name of a backup that was made on a day of December.
func on(day int, node, installation string, number int) string {
	return Name(node, time.Date(2026, 12, day, 0, 0, 0, 0, time.UTC), installation, number)
}

func folderWith(t *testing.T, names ...string) folder {
	d := folder{dir: t.TempDir(), progress: func() {}}
	for _, name := range names {
		must(t, os.WriteFile(filepath.Join(d.dir, name), nil, 0o600))
	}
	return d
}

func wantFiles(t *testing.T, d folder, want ...string) {
	t.Helper()
	entries, err := os.ReadDir(d.dir)
	must(t, err)
	var got []string
	for _, e := range entries {
		got = append(got, e.Name())
	}
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("the folder holds %q; want %q", got, want)
	}
}

func TestPrune(t *testing.T) {
	newest := on(20, "till", mine, 10)
	for name, tt := range map[string]struct {
		keep       int
		stay, gone []string
	}{
		"fewer than the retention":  {3, []string{newest, on(19, "till", mine, 9)}, nil},
		"the oldest go":             {2, []string{newest, on(19, "till", mine, 9)}, []string{on(18, "till", mine, 8), on(1, "till", mine, 1)}},
		"only the new one":          {1, []string{newest}, []string{on(19, "till", mine, 9)}},
		"a dead machine's stay":     {1, []string{newest, on(1, "till", dead, 1), on(2, "till", dead, 2)}, nil},
		"other files stay":          {1, []string{newest, on(1, "till-2", other, 1), "cairn-till-20261201T000000Z.age", on(1, "till", mine, 1) + ".keep"}, nil},
		"those that were set aside": {1, []string{newest}, []string{AsidePrefix + on(1, "till", mine, 1)}},
		"an earlier name":           {1, []string{newest}, []string{on(1, "old-name", mine, 1)}},
		"a clock that was wrong":    {2, []string{newest, on(1, "till", mine, 9)}, []string{on(31, "till", mine, 8)}},
		"the new one looks oldest":  {1, []string{newest}, []string{on(31, "till", mine, 11)}},
		"the new one is missing":    {1, []string{on(18, "till", mine, 8), on(19, "till", mine, 9)}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			d := folderWith(t, slices.Concat(tt.stay, tt.gone)...)
			must(t, Prune(t.Context(), d, newest, tt.keep))
			wantFiles(t, d, tt.stay...)
		})
	}
}

func TestSweep(t *testing.T) {
	stay := []string{on(1, "till", mine, 1), on(2, "till", other, 1) + partialSuffix, "notes" + partialSuffix}
	d := folderWith(t, append(stay, on(2, "till", mine, 2)+partialSuffix)...)
	must(t, d.Sweep(t.Context(), mine))
	wantFiles(t, d, stay...)
}

func TestChoose(t *testing.T) {
	own, old, neighbour := on(20, "till", mine, 1), on(10, "till", dead, 7), on(21, "office", other, 3)
	for name, tt := range map[string]struct {
		files                   []string
		node, replacement, want string
	}{
		"the newest":                          {[]string{own, old, neighbour}, "till", "", own},
		"a clock that was wrong":              {[]string{old, on(31, "till", dead, 6)}, "till", "", old},
		"a replacement":                       {[]string{own, old, neighbour}, "till", mine, old},
		"a workstation, after a blank server": {[]string{AsidePrefix + own, old, neighbour}, "till", "", old},
		"only one that was set aside":         {[]string{AsidePrefix + own}, "till", "", AsidePrefix + own},
		"a new cluster that goes on":          {[]string{AsidePrefix + own, on(22, "till", mine, 2), old}, "till", "", on(22, "till", mine, 2)},
		"a new machine":                       {[]string{own, neighbour}, "till", mine, own},
		"a replacement with any name":         {[]string{on(20, "cairn-3fa91c", mine, 1), old}, "", mine, old},
		"another name":                        {[]string{old}, "spare", "", old},
		"several machines":                    {[]string{old, neighbour}, "spare", "", ""},
		"none":                                {[]string{"notes"}, "till", "", ""},
	} {
		all, err := folderWith(t, tt.files...).List(t.Context())
		must(t, err)
		if got, _, err := Choose(all, tt.node, tt.replacement); got.Name != tt.want || (err == nil) != (tt.want != "") {
			t.Errorf("%s: %q, %v; want %q", name, got.Name, err, tt.want)
		}
	}
}

func TestFolderRateLimit(t *testing.T) {
	c := new(config.Config)
	c.Cairn.Backup = config.Backup{Folder: t.TempDir(), RateLimitText: "10kB"}
	synctest.Test(t, func(t *testing.T) {
		d, err := Open(c, func() {})
		must(t, err)
		begin := time.Now()
		must(t, d.Put(t.Context(), on(1, "till", mine, 1), func(w io.Writer) error { _, err := w.Write(make([]byte, 50_000)); return err }))
		if took := time.Since(begin).Round(time.Second); took != 5*time.Second {
			t.Errorf("the copy to a folder took %v; want 5s", took)
		}
	})
}

func TestCutCopy(t *testing.T) {
	d, cut := folderWith(t), errors.New("cut")
	err := d.Put(t.Context(), on(1, "till", mine, 1), func(w io.Writer) error {
		_, err := io.WriteString(w, "the beginning")
		must(t, err)
		if all, err := d.List(t.Context()); len(all) > 0 || err != nil {
			t.Errorf("a copy that is not complete is listed: %v, %v", all, err)
		}
		return cut
	})
	if !errors.Is(err, cut) {
		t.Errorf("Put returns %v", err)
	}
	wantFiles(t, d)
}

func TestFetch(t *testing.T) {
	d, name, path := folderWith(t), on(1, "till", mine, 1), filepath.Join(t.TempDir(), "shop.age")
	if err := Fetch(t.Context(), d, name, path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a backup that does not exist: %v", err)
	}
	must(t, d.Put(t.Context(), name, func(w io.Writer) error { _, err := io.WriteString(w, "all"); return err }))
	must(t, Fetch(t.Context(), d, name, path))
	if data, err := os.ReadFile(path); string(data) != "all" {
		t.Errorf("fetched %q, %v", data, err)
	}
	if err := Fetch(t.Context(), d, name, path); !errors.Is(err, os.ErrExist) {
		t.Errorf("a file that exists: %v", err)
	}
}

// TestSilence lets a server read a request for an hour, and then say nothing.
func TestSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		conn, answer := watchedConn{near, func() {}}, make(chan error, 1)
		go func() { _, err := conn.Read(make([]byte, 1)); answer <- err }()
		go func() {
			for range 60 {
				time.Sleep(time.Minute)
				_, _ = far.Read(make([]byte, 1))
			}
		}()
		for range 60 {
			_, err := conn.Write([]byte{0})
			must(t, err)
		}
		if len(answer) > 0 {
			t.Fatal("a slow request was ended:", <-answer)
		}
		if err := <-answer; !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("a silent server: %v", err)
		}
	})
}
