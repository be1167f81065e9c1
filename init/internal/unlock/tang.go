package unlock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"time"

	"github.com/cairn-os/cairn/init/internal/guard"
	"github.com/cairn-os/cairn/pkg/boot/network"
	"github.com/cairn-os/cairn/pkg/boot/tang"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/retry"
)

const (
	// resolvConf takes the place of /etc/resolv.conf, which cannot be written yet.
	resolvConf = layout.RunDir + "/unlock-resolv.conf"
	// tangPause is the time between two rounds of requests.
	tangPause = 3 * time.Second
)

// recoverByTang asks the servers in turn until one helps, or ctx ends.
func (u Unlocker) recoverByTang(ctx context.Context, bindings []tang.Binding, recovered chan<- []byte) error {
	err := u.untilTangAnswers(ctx, func(client tang.Client) error {
		var problems []error
		for _, b := range bindings {
			key, err := client.Recover(ctx, b)
			if err == nil {
				recovered <- key
				return nil
			}
			problems = append(problems, err)
		}
		return errors.Join(problems...)
	})
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// Bind encrypts a key for each of the servers. It waits up to limit for those that do not answer; then the error wraps ErrNoKey.
func (u Unlocker) Bind(ctx context.Context, servers []tang.Server, key []byte, limit time.Duration) (bindings []tang.Binding, err error) {
	if len(servers) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err = u.untilTangAnswers(ctx, func(client tang.Client) error {
		for _, s := range servers[len(bindings):] {
			b, err := client.Bind(ctx, s, key)
			if err != nil {
				return err
			}
			bindings = append(bindings, b)
		}
		return nil
	})
	if err != nil && ctx.Err() != nil {
		return nil, fmt.Errorf("%w from Tang within %v: %w", ErrNoKey, limit, err)
	}
	return bindings, err
}

// untilTangAnswers calls ask until it succeeds, fails for good, or ctx ends. Meanwhile the wired interfaces use DHCP, because the
// network's settings are encrypted. The console says what the machine waits for.
func (u Unlocker) untilTangAnswers(ctx context.Context, ask func(tang.Client) error) (err error) {
	n, err := network.New(config.Network{}, network.Options{Logger: slog.New(slog.DiscardHandler), ResolvConf: resolvConf})
	if err != nil {
		return err
	}
	running, stop := context.WithCancel(ctx)
	done := guard.Go(u.Log.Printf, "network", func() error { n.Run(running); return nil })
	defer func() {
		stop()
		<-done
		if err := n.Clear(); err != nil {
			u.Log.Printf("network: %v", err)
		}
	}()
	u.Log.Print("waiting for an address by DHCP on a cable, to ask Tang")
	if err := n.Wait(ctx); err != nil {
		return err
	}
	client := tang.Client{Resolver: &net.Resolver{PreferGo: true, Dial: dialNameServer}}
	for said := (time.Time{}); ; {
		err := ask(client)
		if err == nil || errors.Is(err, tang.ErrUntrusted) {
			return err
		}
		if time.Since(said) > reminder {
			u.Log.Printf("waiting for %s", strings.ReplaceAll(err.Error(), "\n", "; "))
			said = time.Now()
		}
		if retry.Pause(ctx, tangPause) != nil {
			return err
		}
	}
}

// dialNameServer connects to the first name server that DHCP has named.
func dialNameServer(ctx context.Context, protocol, _ string) (net.Conn, error) {
	text, _ := os.ReadFile(resolvConf) // then it names none
	for line := range strings.Lines(string(text)) {
		if address, ok := strings.CutPrefix(strings.TrimSpace(line), "nameserver "); ok {
			return new(net.Dialer).DialContext(ctx, protocol, net.JoinHostPort(address, "53"))
		}
	}
	return nil, errors.New("DHCP names no name server")
}
