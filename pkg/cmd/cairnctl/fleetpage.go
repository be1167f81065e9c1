package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/fleet/client"
	fleetpage "github.com/cairn-os/cairn/pkg/fleet/page"
)

const fleetPageLong = `Open the hub's page in a browser: the sites that you may see, their problems, versions and backups. The page is read-only.

The command listens on 127.0.0.1 until you end it, and passes on only requests for the page, with the login of your kubeconfig. The
address that it prints has a secret, which keeps out other users of this computer. It changes with each start.`

// pageAddress is the JSON of fleet page.
type pageAddress struct {
	URL string `json:"url"`
}

func fleetPageCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "page", Short: "Open the page of all sites in a browser", Long: fleetPageLong,
		Example: "  cairnctl fleet page\n  cairnctl fleet page --no-browser --port 8080",
		Args:    usage(cobra.NoArgs),
	}
	port := cmd.Flags().Uint16("port", 0, "listen on `PORT` of 127.0.0.1 (default: a free one)")
	noBrowser := cmd.Flags().Bool("no-browser", false, "only print the address")
	var listener net.Listener
	var local *fleetpage.Local
	printAddress := show(cmd, func(ctx context.Context, _ []string) (none pageAddress, err error) {
		if _, err := askHub(cmd, func(c client.Client, ctx context.Context) (any, error) { return nil, c.CheckPage(ctx) }); err != nil {
			return none, err
		}
		access, err := login(ctx, cmd.Flag("kubeconfig").Value.String(), cmd.Flag("context").Value.String())
		if err != nil {
			return none, err
		}
		if listener, err = new(net.ListenConfig).Listen(ctx, "tcp", fmt.Sprint("127.0.0.1:", *port)); err != nil {
			return none, err
		}
		local = fleetpage.NewLocal(listener.Addr(), access.HTTP, access.Server)
		return pageAddress{local.URL()}, nil
	}, func(w io.Writer, a pageAddress) error {
		_, err := fmt.Fprintf(w, "The page is at %s\nKeep that address to yourself. Press Ctrl-C to end.\n", a.URL)
		return err
	}).RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := printAddress(cmd, args); err != nil {
			return err
		}
		if !*noBrowser {
			cleanUp, err := openBrowser(local.URL())
			defer cleanUp()
			if err != nil {
				fmt.Fprintf(cmd.ErrOrStderr(), "Open the address yourself: %v\n", err)
			}
		}
		server := &http.Server{Handler: local, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute}
		defer context.AfterFunc(cmd.Context(), func() { server.Close() })()
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	}
	return cmd
}

// openBrowser gives the browser a private file that leads to address. On a command line, every user could read the address.
func openBrowser(address string) (cleanUp func(), err error) {
	dir, err := os.MkdirTemp("", "cairn-page-")
	if err != nil {
		return func() {}, err
	}
	cleanUp = func() { os.RemoveAll(dir) }
	file := filepath.Join(dir, "open.html")
	if err := os.WriteFile(file, []byte(`<!DOCTYPE html><meta http-equiv="refresh" content="0;url=`+address+`">`), 0o600); err != nil {
		return cleanUp, err
	}
	opener := exec.Command("xdg-open", file)
	if runtime.GOOS == "darwin" {
		opener = exec.Command("open", file)
	}
	if err := opener.Start(); err != nil {
		return cleanUp, err
	}
	go func() { _ = opener.Wait() }() // it may last as long as the browser, and the address is printed in any case
	return cleanUp, nil
}
