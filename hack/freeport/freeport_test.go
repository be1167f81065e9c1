package freeport

import (
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/cairn-os/cairn/hack/netspace"
)

func TestServerComesAndGoes(t *testing.T) {
	address := For(t).String()
	for range 2 {
		if _, err := net.Dial("tcp", address); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Fatalf("dial without a server: %v; want connection refused", err)
		}
		l, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		c, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(c.Close(), l.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

// TestNobodyElseGetsIt leaves the kernel no other port to choose.
func TestNobodyElseGetsIt(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root, for a network namespace")
	}
	err := netspace.New(t).Do(func() error {
		if err := os.WriteFile("/proc/sys/net/ipv4/ip_local_port_range", []byte("40000 40000"), 0); err != nil {
			return err
		}
		if _, err := Reserve(); err != nil {
			return err
		}
		if _, err := net.Listen("tcp4", ":0"); !errors.Is(err, syscall.EADDRINUSE) {
			return fmt.Errorf("listen on any port: %v; want address already in use", err)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
