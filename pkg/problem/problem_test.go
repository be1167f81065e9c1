package problem

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestKinds(t *testing.T) {
	for _, k := range Kinds() {
		if !k.Code.WellFormed() {
			t.Errorf("%s is not in CamelCase", k.Code)
		}
		if !strings.HasSuffix(k.Meaning, ".") || !strings.HasSuffix(k.Remedy, ".") {
			t.Errorf("%s: its meaning and its remedy must be sentences", k.Code)
		}
	}
}

func TestTextIsOneLine(t *testing.T) {
	got := ProcessCrashing.New("process\ndns", "it said %s.", "\x1b[2J\r\nno").WithRemedy("Look\u009b.").String()
	if want := "process dns: it said [2J no. Look ."; got != want {
		t.Errorf("String() = %q; want %q", got, want)
	}
}

func TestBoard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, start := t.TempDir(), time.Now()
		want := func(when string, want ...Problem) {
			t.Helper()
			if got, err := Read(dir, "store"); err != nil || !slices.Equal(got, want) {
				t.Errorf("%s: Read() = %v, %v; want %v", when, got, err, want)
			}
		}
		a, b := ProcessCrashing.New("a", "once"), ProcessCrashing.New("b", "once")
		want("without a board")
		board := NewBoard(dir, "store", slog.Default())
		board.Set("first", a)
		time.Sleep(time.Hour)
		a.Text = "twice"
		board.Set("first", a)
		board.Set("second", b)
		want("with a new text", a.From(start), b.From(time.Now()))
		board.Set("second")
		want("after a topic's end", a.From(start))

		board = NewBoard(dir, "store", slog.Default())
		want("after a restart")
		board.Set("first", a)
		want("when the problem outlasts a restart", a.From(start))
		board.Set("first")
		board.Set("first", a)
		want("when it comes back", a.From(time.Now()))
	})
}
