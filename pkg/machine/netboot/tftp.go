package netboot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path"
	"slices"
	"time"

	"github.com/pin/tftp/v3"

	"github.com/cairn-os/cairn/pkg/boot/firewall"
	"github.com/cairn-os/cairn/pkg/boot/firmware"
	"github.com/cairn-os/cairn/pkg/cluster/throttle"
)

// The requests that TFTP admits in a second, of one machine and of all. The library sends each refusal as "file not found", after which
// a Raspberry Pi goes on without that file. A Pi asks for the next file within a millisecond, so these leave room for whole boots.
const tftpRequestsEach, tftpRequestsAll = 100, 1000

func serveTFTP(ctx context.Context, o Options) error {
	conn, err := net.ListenPacket("udp4", fmt.Sprint(":", firewall.TFTPPort))
	if err != nil {
		return err
	}
	server := newTFTP(o)
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { server.Shutdown(); conn.Close() })()
	return server.Serve(conn) // on anything but a plain socket it sends blocks of 512 bytes
}

func newTFTP(o Options) *tftp.Server {
	transfers := make(chan struct{}, mostTransfers)
	requests := &throttle.Throttle{Name: "TFTP", Each: tftpRequestsEach, All: tftpRequestsAll, Log: o.Log}
	server := tftp.NewServer(func(name string, to io.ReaderFrom) error {
		client := to.(tftp.OutgoingTransfer).RemoteAddr()
		if !requests.Allow(client.IP.String()) {
			return errors.New("busy")
		}
		select {
		case transfers <- struct{}{}:
			defer func() { <-transfers }()
		default:
			return errors.New("busy")
		}
		f, err := o.openTFTP(path.Base(name), client)
		if err != nil {
			return errors.New("no such file")
		}
		defer f.Close()
		_, err = to.ReadFrom(f)
		return err
	}, nil)
	server.SetTimeout(time.Second)
	return server
}

// openTFTP opens a file for a client.
func (o Options) openTFTP(name string, client net.UDPAddr) (io.ReadCloser, error) {
	if slices.ContainsFunc(loaders[o.Target], func(l loader) bool { return l.file == name }) {
		return os.Open(path.Join(LoaderDir, name))
	}
	if o.Target == "arm64" && slices.Contains([]string{"env", Kernel, whole}, name) {
		return o.openForUBoot(name, client)
	}
	return openFirmware(firmware.Dir, name, client)
}
