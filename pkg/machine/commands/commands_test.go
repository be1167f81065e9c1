package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

// TestMain gives the commands SIGHUP's default action, as init does on a machine. Under nohup they would inherit that the
// signal is ignored, and never end.
func TestMain(m *testing.M) {
	if signal.Ignored(syscall.SIGHUP) {
		signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP)
	}
	m.Run()
}

func shell(t *testing.T) *Runner {
	return &Runner{Program: "/bin/sh", SpoolDir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}
}

func request(ctx context.Context, level remote.Level, in io.Reader, script string) *http.Request {
	r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/?"+url.Values{remote.ArgParameter: {"-c", script}}.Encode(), in)
	r.Header.Set(remote.LevelHeader, string(level))
	r.Header.Set(remote.UserHeader, "ana%40shop")
	return r
}

// serve returns the status of the answer, and by their kind the data of its frames.
func serve(r *Runner, req *http.Request) (int, map[remote.Kind]string) {
	answer := httptest.NewRecorder()
	r.ServeHTTP(answer, req)
	got := map[remote.Kind]string{}
	for answer.Code == http.StatusOK {
		f, err := remote.ReadFrame(answer.Body)
		if err != nil {
			break
		}
		got[f.Kind] += string(f.Data)
	}
	return answer.Code, got
}

func awaitFile(t *testing.T, path string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if retry.Poll(ctx, 10*time.Millisecond, func(context.Context) bool { _, err := os.Stat(path); return err == nil }) != nil {
		t.Fatalf("%s does not appear", path)
	}
}

func TestStreamsAndExitCode(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "/of/cairnd")
	for _, input := range []string{"", "small", strings.Repeat("large", memorySpool)} {
		_, got := serve(shell(t), request(t.Context(), remote.Admin, strings.NewReader(input),
			`cat /dev/stdin; echo $CAIRN_REMOTE_USER $CAIRN_REMOTE_LEVEL $NOTIFY_SOCKET >&2; exit 3`))
		if got[remote.Stdout] != input || got[remote.Stderr] != "ana@shop admin\n" || got[remote.Exit] != "\x03" {
			t.Errorf("with %d bytes of input: %d bytes of output, errors %q, code %q", len(input), len(got[remote.Stdout]), got[remote.Stderr], got[remote.Exit])
		}
	}
}

// TestNothingStarts has requests that must not start their command. Half a config file may well be a valid one.
func TestNothingStarts(t *testing.T) {
	mark := filepath.Join(t.TempDir(), "started")
	half := io.MultiReader(strings.NewReader("hostname: a\n"), iotest.ErrReader(errors.New("link lost")))
	for name, req := range map[string]*http.Request{
		"half of the input": request(t.Context(), remote.Admin, half, "touch "+mark),
		"no level":          request(t.Context(), "", nil, "touch "+mark),
		"unknown level":     request(t.Context(), "root", nil, "touch "+mark),
	} {
		code, _ := serve(shell(t), req)
		if _, err := os.Stat(mark); err == nil || code == http.StatusOK {
			t.Fatalf("%s: status %d, and the command's file: %v", name, code, err)
		}
	}
}

func TestCommandOutlivesItsCaller(t *testing.T) {
	dir := t.TempDir()
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	result := make(chan map[remote.Kind]string)
	go func() {
		_, got := serve(shell(t), request(ctx, remote.Admin, nil, "trap 'echo finished; exit 0' HUP; touch "+dir+"/up; while :; do sleep 0.1; done"))
		result <- got
	}()
	awaitFile(t, dir+"/up")
	leave()
	if got := <-result; got[remote.Stdout] != "finished\n" || got[remote.Exit] != "\x00" {
		t.Errorf("the command ends with %q; want that it gets SIGHUP and finishes", got)
	}
}

func TestNobodyLocksOthersOut(t *testing.T) {
	r, dir := shell(t), t.TempDir()
	as := func(user string, level remote.Level, script string) (int, map[remote.Kind]string) {
		req := request(t.Context(), level, nil, script)
		req.Header.Set(remote.UserHeader, user)
		return serve(r, req)
	}
	codes := make(chan string)
	follow := func(user string) {
		for i := range mostOfUser {
			mark := filepath.Join(dir, fmt.Sprint(user, i))
			go func() {
				_, got := as(user, remote.View, "touch "+mark+"; exec sleep 600")
				codes <- got[remote.Exit]
			}()
			awaitFile(t, mark)
		}
	}
	expect := func(user string, level remote.Level, want int) {
		t.Helper()
		if code, _ := as(user, level, "true"); code != want {
			t.Errorf("one more command of %s: status %d; want %d", user, code, want)
		}
	}
	follow("ana")
	expect("ana", remote.View, http.StatusTooManyRequests)
	expect("cem", remote.View, http.StatusOK)
	follow("ben")
	expect("cem", remote.View, http.StatusTooManyRequests)
	expect("boss", remote.Admin, http.StatusOK)
	r.Stop()
	for range mostCommands {
		if code := <-codes; code != "\x81" {
			t.Errorf("after Stop a command ends with %q; want 129, for SIGHUP", code)
		}
	}
}

func TestCommandName(t *testing.T) {
	for line, want := range map[string]string{"": "", "logs node -f": "logs node", "token revoke secret": "token revoke", "backup -r age1": "backup"} {
		if got := commandName(strings.Fields(line)); got != want {
			t.Errorf("commandName(%s) = %q; want %q", line, got, want)
		}
	}
}
