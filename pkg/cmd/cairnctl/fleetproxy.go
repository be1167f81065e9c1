package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/cairn-os/cairn/pkg/cluster/kubeclient"
	"github.com/cairn-os/cairn/pkg/cluster/remote"
	"github.com/cairn-os/cairn/pkg/fleet/client"
	"github.com/cairn-os/cairn/pkg/fleet/forward"
)

const fleetKubeconfigLong = `Print a kubeconfig with which kubectl and Helm reach a site through the hub.

It has your own login at the hub, so keep it as secret as the hub's kubeconfig. It adds no rights: you have the lower of your level
and the site's cairn.fleet.allow. Helm, exec, cp and port-forward need admin. See "cairnctl help reach".`

const fleetSSHLong = `Log in as root on a machine of a site, with OpenSSH's client. It gets all that follows "--".

The hub only carries the bytes. You need the level operate, and a key in the machine's ssh_authorized_keys. ssh keeps the host key
under the name MACHINE.SITE.cairn, which also works in the place of SITE.

For scp, rsync and ssh itself, add this to ~/.ssh/config:

  Host *.cairn
    User root
    ProxyCommand cairnctl fleet ssh --stdio %h`

func fleetKubeconfigCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "kubeconfig SITE", Short: "Print a kubeconfig that reaches a site through the hub", Long: fleetKubeconfigLong,
		Example: "  cairnctl fleet kubeconfig shop-0421 > shop-0421.kubeconfig\n  kubectl --kubeconfig shop-0421.kubeconfig get pods",
		Args:    usage(cobra.ExactArgs(1)),
	}
	cmd.ValidArgsFunction = completeSite(cmd)
	return show(cmd, func(_ context.Context, args []string) (client.Kubeconfig, error) {
		return askHub(cmd, func(c client.Client, ctx context.Context) (client.Kubeconfig, error) {
			own, dir, err := ownKubeconfig(cmd.Flag("kubeconfig").Value.String(), cmd.Flag("context").Value.String())
			if err != nil {
				return client.Kubeconfig{}, err
			}
			return c.Kubeconfig(ctx, strings.ToLower(args[0]), own, dir)
		})
	}, func(w io.Writer, k client.Kubeconfig) error {
		enc := yaml.NewEncoder(w)
		enc.SetIndent(2)
		return errors.Join(enc.Encode(k), enc.Close())
	})
}

func fleetSSHCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "ssh SITE [-- ARGUMENT...]", Short: "Log in on a machine of a site, through the hub", Long: fleetSSHLong,
		Example: "  cairnctl fleet ssh shop-0421\n  cairnctl fleet ssh shop-0421 --node till-07 -- -i owner.key uptime",
		Args:    usage(cobra.MinimumNArgs(1)),
	}
	cmd.ValidArgsFunction = completeSite(cmd)
	machine := cmd.Flags().String("node", "", "the site's machine `NAME` (default: its first server that is ready)")
	stdio := cmd.Flags().Bool("stdio", false, "run no ssh, and connect standard input and output to port 22, as a ProxyCommand")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 1 && (*stdio || cmd.ArgsLenAtDash() != 1) {
			return usageError{errors.New(`arguments for ssh must follow the site and "--", and do not go with --stdio`)}
		}
		host, err := client.ParseHost(args[0], *machine)
		if err != nil {
			return usageError{err}
		}
		if host.Machine == "" {
			if host, err = askHub(cmd, func(c client.Client, ctx context.Context) (client.Host, error) { return c.Complete(ctx, host) }); err != nil {
				return err
			}
		}
		if *stdio {
			return carrySSH(cmd, host)
		}
		return becomeSSH(cmd, host, args[1:])
	}
	return cmd
}

// becomeSSH replaces this process by ssh, which then has the terminal, the signals and the exit code.
func becomeSSH(cmd *cobra.Command, host client.Host, args []string) error {
	ssh, err := exec.LookPath("ssh")
	if err != nil {
		return errors.New("this command needs OpenSSH's client, and PATH has no ssh; run it on a workstation")
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	proxy := []string{self, "fleet", "ssh", "--stdio", host.String()}
	for _, name := range []string{"kubeconfig", "context"} {
		if value := cmd.Flag(name).Value.String(); value != "" {
			proxy = append(proxy, "--"+name, value)
		}
	}
	return syscall.Exec(ssh, append(sshArguments(host, proxy), args...), os.Environ())
}

// sshArguments keep the user's agent at home: at the first login, a hub could pose as the machine.
func sshArguments(host client.Host, proxy []string) []string {
	escape := strings.NewReplacer("'", `'\''`, "%", "%%") // for the shell, and for ssh
	var line []string
	for _, word := range proxy {
		line = append(line, "'"+escape.Replace(word)+"'")
	}
	return []string{
		"ssh", "-o", "ProxyCommand=" + strings.Join(line, " "), "-o", "HostKeyAlias=" + host.String(), "-o", "ForwardAgent=no", "root@" + host.String(),
	}
}

// carrySSH copies between the standard streams and the machine, until the machine has sent all.
func carrySSH(cmd *cobra.Command, host client.Host) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), hubTimeout)
	defer cancel()
	access, err := loginHTTP1(ctx, cmd.Flag("kubeconfig").Value.String(), cmd.Flag("context").Value.String())
	if err != nil {
		return err
	}
	conn, err := client.Client{API: kubeclient.Client{HTTP: access.HTTP, Server: access.Server}}.DialSSH(ctx, host)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(cmd.Context(), func() { conn.Close() })()
	go func() {
		_, _ = io.Copy(conn, cmd.InOrStdin()) // the other direction tells how it has ended
		forward.EndInput(conn)
	}()
	if _, err := io.Copy(cmd.OutOrStdout(), conn); err != nil {
		return fmt.Errorf("%w: %w", remote.ErrLost, err)
	}
	return nil
}
