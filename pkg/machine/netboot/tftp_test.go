package netboot

import (
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"
)

// TestTFTPAnswersBursts has eight machines look for optional files as fast as a Raspberry Pi does.
func TestTFTPAnswersBursts(t *testing.T) {
	listen := func(host int) net.PacketConn {
		conn, err := net.ListenPacket("udp4", fmt.Sprintf("127.0.0.%d:0", host))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	socket, server := listen(1), newTFTP(Options{Target: "arm64", Log: slog.New(slog.DiscardHandler)})
	go server.Serve(socket)
	defer server.Shutdown()
	answer := make([]byte, 516)
	for machine := range 8 {
		conn := listen(2 + machine)
		_ = conn.SetDeadline(time.Now().Add(time.Minute)) // it is open
		for request := range 40 {
			if _, err := conn.WriteTo([]byte("\x00\x01missing.sig\x00octet\x00"), socket.LocalAddr()); err != nil {
				t.Fatal(err)
			}
			if n, _, err := conn.ReadFrom(answer); !strings.Contains(string(answer[:n]), "no such file") {
				t.Fatalf("request %d of machine %d gets %q, %v; want the file to be looked up", request, machine, answer[:n], err)
			}
		}
	}
}
