package runner

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"

	"golang.org/x/crypto/ssh"
)

func TestLoginGivesUpOnASilentServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, server := net.Pipe()
		defer conn.Close()
		go func() { _, _ = io.Copy(io.Discard, server) }() // ends with conn
		if _, err := new(Shell).login(conn, ssh.Password("")); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("login() = %v; want a timeout", err)
		}
	})
}
