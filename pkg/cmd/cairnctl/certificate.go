//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/kube/controlapi"
	"github.com/cairn-os/cairn/pkg/linux/retry"
	"github.com/cairn-os/cairn/pkg/linux/table"
)

const certificateLong = `Look at this server's certificates, and replace the cluster's CAs.

Certificates renew themselves. CAs live for ten years. Replace them before they expire, or if somebody may have
copied a CA's key or a kubeconfig.

Against a stolen token use "cairnctl token revoke" instead. If a server's disk was stolen, new CAs are not enough:
the keys of service account tokens and of Secrets at rest stay the same.`

func certificateCommand(n node) *cobra.Command {
	return group("certificate", "Look at certificates and replace the CAs", certificateLong,
		certificateListCommand(n), certificateRotateCommand(n))
}

func certificateListCommand(n node) *cobra.Command {
	return show(&cobra.Command{
		Use: "list", Short: "List this server's certificates",
		Long: "List this server's certificates, the CAs that signed them, and when they expire. CAs come first. One that\n" +
			"is only trusted signs nothing: a replacement has just retired it, or is about to use it.",
		Example: "  cairnctl certificate list\n  cairnctl certificate list --output json",
		Args:    usage(cobra.NoArgs),
	}, func(ctx context.Context, _ []string) ([]controlapi.Certificate, error) {
		return askControl(ctx, n, (*controlapi.Client).Certificates)
	}, printCertificates)
}

func printCertificates(w io.Writer, all []controlapi.Certificate) error {
	t := table.New(w)
	fmt.Fprint(t, "NAME\tCA\tENDS\tIN\n")
	for _, c := range all {
		issuer := dash(c.Issuer != "", c.Issuer)
		switch {
		case c.Idle:
			issuer += " (itself, only trusted)"
		case c.CA:
			issuer += " (itself)"
		}
		table.Printf(t, "%s\t%s\t%s\t%s\n", c.Name, issuer, c.Expires.UTC().Format(time.DateTime), span(c.Left))
	}
	return t.Flush()
}

const rotateLong = `Replace the cluster's CAs, all certificates and the key of service accounts while the cluster runs.

It takes about ten minutes, in three stages:
  1. trust   all machines trust the new CAs beside the old ones
  2. sign    the new CAs sign, and all machines get new certificates
  3. retire  nobody trusts the old CAs any more

Pods, Services and the API keep running. Kubelets restart, and sessions of "kubectl exec" and "kubectl logs -f" end.

All servers and witnesses must be online: the command waits for them. An agent that is off catches up when it comes back.
No server can join before the end. If you interrupt the command, the replacement continues: "cairnctl cluster status"
shows it on any server.

Afterwards:
  * Make new kubeconfigs: those that "cairnctl kubeconfig" made before no longer work.
  * Join tokens have new secrets, except cairn.token and cairn.agent_token of the first server: change those in its file.
  * Pods have new tokens. Restart those that read their token only once, and copy anew the tokens that are used outside.
  * Restart all older pods before you replace the CAs once more. A program that reads "kube-root-ca.crt" only when it
    starts still trusts the API after one replacement, but not after two.`

// rotateInterval is how often the command asks for the progress.
const rotateInterval = 2 * time.Second

func certificateRotateCommand(n node) *cobra.Command {
	var yes, noWait bool
	cmd := &cobra.Command{
		Use: "rotate", Short: "Replace the cluster's CAs", Long: rotateLong,
		Example: "  cairnctl certificate rotate\n  cairnctl certificate rotate --yes --no-wait",
		Args:    usage(cobra.NoArgs),
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "don't ask")
	cmd.Flags().BoolVar(&noWait, "no-wait", false, "return as soon as the replacement has begun")
	return show(cmd, func(ctx context.Context, _ []string) (r controlapi.Rotation, err error) {
		if _, err := n.rotate(ctx, true); err != nil { // before a question that would be for nothing
			return r, err
		}
		fmt.Fprintln(cmd.ErrOrStderr(), "All CAs of the cluster will be replaced. Present kubeconfigs, join tokens and tokens of service accounts\n"+
			"will no longer work, and sessions of kubectl exec and kubectl logs end.")
		if err := confirm(cmd, yes, "rotate"); err != nil {
			return r, err
		}
		if r, err = n.rotate(ctx, false); err == nil && !noWait {
			r, err = n.followRotation(ctx, cmd.ErrOrStderr(), r)
		}
		return r, err
	}, func(w io.Writer, _ controlapi.Rotation) error {
		text := "All CAs are replaced. Make new kubeconfigs with 'cairnctl kubeconfig'. Machines that are to join need new\n" +
			"tokens: 'cairnctl token create'."
		if noWait {
			text = "The replacement has begun: see 'cairnctl cluster status'."
		}
		_, err := fmt.Fprintln(w, text)
		return err
	})
}

// rotate begins the replacement. With check it only asks whether it could begin.
func (n node) rotate(ctx context.Context, check bool) (controlapi.Rotation, error) {
	return askControl(ctx, n, func(c *controlapi.Client, ctx context.Context) (controlapi.Rotation, error) {
		return c.Rotate(ctx, controlapi.RotationRequest{Check: check})
	})
}

// followRotation shows the progress until the replacement is done. If this server's control plane does not answer, it keeps
// asking: the machine may have lost power, and the other servers continue.
func (n node) followRotation(ctx context.Context, w io.Writer, r controlapi.Rotation) (controlapi.Rotation, error) {
	last := ""
	tell := func(text string) {
		if text != last {
			fmt.Fprintf(w, "%s  %s\n", time.Now().Format(time.TimeOnly), text)
		}
		last = text
	}
	for id := r.ID; ; {
		tell(rotationText(r))
		if retry.Pause(ctx, rotateInterval) != nil {
			return r, errors.New("interrupted: the replacement continues, see 'cairnctl cluster status'")
		}
		now, err := askControl(ctx, n, (*controlapi.Client).Rotation)
		switch {
		case ctx.Err() != nil:
		case err != nil:
			tell("no answer: " + err.Error())
		case now.ID == "" && now.CA == id:
			return now, nil
		case now.ID != id:
			return now, errors.New("the replacement ended before it was done: see 'kubectl get events -A', then begin it again")
		default:
			r = now
		}
	}
}

// rotationText describes the progress of a replacement in lines of a terminal's width.
func rotationText(r controlapi.Rotation) string {
	what := map[string]string{
		"trust":  "1/3 trust: all servers trust the new CAs",
		"sign":   "2/3 sign: the new CAs sign, all machines get new certificates",
		"retire": "3/3 retire: nobody trusts the old CAs any more",
	}[r.Stage]
	if what == "" {
		what = r.Stage
	}
	for _, w := range r.Waiting {
		what += "\n          waits: " + w
	}
	if len(r.Waiting) == 0 && r.Stage != "retire" {
		what += "\n          all machines are ready; some programs reread their files only every few minutes"
	}
	return what
}

// rotationLate is how long a stage may wait before a person should look.
const rotationLate = 20 * time.Minute

// rotationProblem returns why a person should look at a replacement, or "".
func rotationProblem(r *controlapi.Rotation, now time.Time) string {
	if r == nil || len(r.Waiting) == 0 || now.Sub(r.Since) < rotationLate {
		return ""
	}
	return "the replacement of the CAs waits: " + strings.Join(r.Waiting, "; ")
}

// printRotation prints the line about a replacement in "cairnctl cluster status".
func printRotation(w io.Writer, r *controlapi.Rotation, now time.Time) {
	if r == nil {
		return
	}
	state := "the stage settles for " + span(r.Settles)
	switch {
	case len(r.Waiting) > 0:
		state = fmt.Sprintf("waits for %d", len(r.Waiting))
	case r.Settles == 0:
		state = "continues"
	}
	rank := slices.Index([]string{"trust", "sign", "retire"}, r.Stage) + 1
	table.Printf(w, "CAs\tare replaced: stage %d of 3 (%s) since %s, %s\n", rank, r.Stage, span(now.Sub(r.Since)), state)
	for _, text := range r.Waiting {
		table.Printf(w, "\t%s\n", text)
	}
}
