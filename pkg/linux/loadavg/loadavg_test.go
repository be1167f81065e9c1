package loadavg

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

func TestRead(t *testing.T) {
	path := filepath.Join(t.TempDir(), "loadavg")
	for text, want := range map[string]Load{
		"7.25 3.10 1.00 9/412 1877\n": {Average: 7.25, Runnable: 8, CPUs: runtime.NumCPU()},
		"":                            {},
		"busy\n":                      {},
	} {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		if got, err := Read(path); got != want || (err != nil) != (want == Load{}) {
			t.Errorf("Read(%q) = %+v, %v; want %+v", text, got, err, want)
		}
	}
}

func TestOverloaded(t *testing.T) {
	for _, tt := range []struct {
		load                  Load
		overloaded, contended bool
	}{
		{load: Load{}},
		{load: Load{Average: 1.1, Runnable: 1, CPUs: 1}},
		{load: Load{Average: 7, Runnable: 8, CPUs: 4}},
		{load: Load{Average: 9, CPUs: 4}, overloaded: true},
		{load: Load{Average: 0.5, Runnable: 3, CPUs: 1}, contended: true},
	} {
		if o, c := tt.load.Overloaded(), tt.load.Contended(); o != tt.overloaded || c != tt.contended {
			t.Errorf("%#v: overloaded %v, contended %v; want %v, %v", tt.load, o, c, tt.overloaded, tt.contended)
		}
	}
}
