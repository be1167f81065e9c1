package lane

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestResults(t *testing.T) {
	const events = `{"Action":"run","Package":"p","Test":"TestA"}
{"Action":"pass","Package":"p","Test":"TestA","Elapsed":0.1}
{"Action":"run","Package":"p","Test":"TestSlow"}
{"Action":"output","Package":"p","Test":"TestSlow","Output":"    time=2026 msg=starting\n"}
{"Action":"output","Package":"p","Test":"TestSlow","Output":"I1121 20:57:31.845014 3646 warnings.go:107] words\n"}
{"Action":"output","Package":"p","Test":"TestSlow","Output":"    x_test.go:7: 12 writes\n"}
{"Action":"pass","Package":"p","Test":"TestSlow","Elapsed":7}
{"Action":"run","Package":"p","Test":"TestRoot"}
{"Action":"output","Package":"p","Test":"TestRoot","Output":"    x_test.go:9: needs root\n"}
{"Action":"output","Package":"p","Test":"TestRoot","Output":"--- SKIP: TestRoot (0.00s)\n"}
{"Action":"skip","Package":"p","Test":"TestRoot","Elapsed":0}
{"Action":"run","Package":"p","Test":"TestB"}
{"Action":"output","Package":"p","Test":"TestB","Output":"    b_test.go:1: F() = 1; want 2\n"}
{"Action":"fail","Package":"p","Test":"TestB","Elapsed":0}
{"Action":"fail","Package":"p","Elapsed":1.5}
{"Action":"start","Package":"q"}
{"Action":"pass","Package":"q","Test":"TestEnded","Elapsed":0}
{"Action":"output","Package":"q","Test":"TestEnded","Output":"what its goroutine says later\n"}
{"Action":"run","Package":"q","Test":"TestC"}
{"Action":"output","Package":"q","Test":"TestC","Output":"=== RUN   TestC\n"}
{"Action":"output","Package":"q","Test":"TestC","Output":"panic: lost\n"}
{"Action":"output","Package":"q","Output":"FAIL\tq\t2.0s\n"}
{"Action":"fail","Package":"q","Elapsed":2}
not json
`
	var out strings.Builder
	r := newResults(&out)
	if err := r.read(strings.NewReader(events), Unit, func(string) {}); err != nil {
		t.Fatal(err)
	}
	r.print()
	want := `     p TestSlow 7s
         x_test.go:7: 12 writes
    b_test.go:1: F() = 1; want 2
FAIL p  1.5s
=== RUN   TestC
panic: lost
FAIL q TestC: its process ended in it
FAIL	q	2.0s
FAIL q  2s
not json
skipped p TestRoot: x_test.go:9: needs root
slowest 7s  p TestSlow
failed p TestB
    b_test.go:1: F() = 1; want 2
failed q TestC
3 passed, 2 failed, 1 skipped
`
	if diff := cmp.Diff(want, out.String()); diff != "" {
		t.Errorf("output (-want +got):\n%s", diff)
	}
}

func TestShortenKeepsTheCause(t *testing.T) {
	got := shorten("x_test.go:7: " + strings.Repeat("ä", 400) + ": connection refused")
	if !strings.HasPrefix(got, "x_test.go:7: ää") || !strings.HasSuffix(got, "ää: connection refused") || len([]rune(got)) > 300 {
		t.Errorf("shorten() = %q; want its start and its end in 300 characters", got)
	}
}

func TestFailReasonKeepsTheLaterLinesOfAMessage(t *testing.T) {
	const output = `=== RUN   TestA
    a_test.go:34: wait until it answers: context deadline exceeded
        ssh: handshake failed
time=2026 msg=starting
        a line of the program
    a_test.go:50: the console's end:
        Kernel panic
--- FAIL: TestA (1.00s)
`
	const want = `    a_test.go:34: wait until it answers: context deadline exceeded | ssh: handshake failed
    a_test.go:50: the console's end: | Kernel panic
`
	if diff := cmp.Diff(want, failReason(output)); diff != "" {
		t.Errorf("failReason() (-want +got):\n%s", diff)
	}
}

func TestFailReasonKeepsADataRace(t *testing.T) {
	const output = `=== RUN   TestA
==================
WARNING: DATA RACE
Write at 0x00c000018168 by goroutine 8:
  github.com/cairn-os/cairn/pkg/a.(*T).set()
      github.com/cairn-os/cairn/pkg/a/a.go:9 +0x44
  sync.(*WaitGroup).Go.func1()
      sync/waitgroup.go:258 +0x5d

Previous read at 0x00c000018168 by goroutine 7:
  github.com/cairn-os/cairn/pkg/a.TestA()
      github.com/cairn-os/cairn/pkg/a/a_test.go:12 +0xb8
==================
    time=2026 msg=starting
    testing.go:1867: race detected during execution of test
`
	const want = `    testing.go:1867: race detected during execution of test
    Write at 0x00c000018168 by goroutine 8:
      pkg/a/a.go:9
      sync/waitgroup.go:258
    Previous read at 0x00c000018168 by goroutine 7:
      pkg/a/a_test.go:12
`
	if diff := cmp.Diff(want, failReason(output)); diff != "" {
		t.Errorf("failReason() (-want +got):\n%s", diff)
	}
}
