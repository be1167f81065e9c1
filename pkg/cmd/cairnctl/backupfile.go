package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/cairn-os/cairn/pkg/backup"
	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/layout"
	"github.com/cairn-os/cairn/pkg/linux/table"
	"github.com/cairn-os/cairn/pkg/problem"
)

// standardStream is the file name that stands for standard input or output.
const standardStream = "-"

const verifyBackupLong = `Prove that a backup can be restored. The command decrypts and reads the whole file, checks the CAs and the store's
snapshot, and decrypts every Secret in it. It changes nothing, and also runs on a workstation.

FILE may be - for standard input.`

func backupVerifyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "verify FILE", Short: "Prove that a backup can be restored, and describe it", Long: verifyBackupLong,
		Example: "  cairnctl backup verify monday.age --key-file ~/.ssh/id_ed25519\n  cairnctl backup verify monday.age --output json",
		Args:    usage(cobra.ExactArgs(1)),
	}
	keyFile := keyFileFlag(cmd)
	return show(cmd, func(ctx context.Context, args []string) (v backup.Verified, err error) {
		b, err := openBackup(cmd, args[0], *keyFile)
		if err != nil {
			return v, err
		}
		defer b.close()
		b.showProgress(cmd.ErrOrStderr())
		if v, err = b.Verify(ctx, cmp.Or(os.Getenv("TMPDIR"), layout.TempDir)); err != nil {
			return v, fmt.Errorf("%s: %w", args[0], err)
		}
		return v, nil
	}, printVerified)
}

func printVerified(w io.Writer, v backup.Verified) error {
	if v.Incomplete {
		fmt.Fprintln(w, "This backup can be restored, but IT LACKS VOLUMES that it should have.")
	} else {
		fmt.Fprintln(w, "This backup can be restored, without what it leaves out.")
	}
	printOmissions(w, v.LeftOut, v.Recipients)
	fmt.Fprintln(w)
	t := table.New(w)
	table.Printf(t, "Made\t%s on %s\n", v.Time.Format(time.RFC3339), v.Node)
	table.Printf(t, "Release\t%s, Kubernetes %s\n", v.Release, v.Kubernetes)
	switch {
	case !v.Cluster:
		fmt.Fprint(t, "Store\tnone: this is an agent's backup, with its volumes and static pods only\n")
	case v.StoreBytes == 0:
		fmt.Fprint(t, "Store\tnone: the cluster has an external datastore, which needs its own backup\n")
	default:
		table.Printf(t, "Store\t%d objects, %s\n", v.Objects, mebibytes(v.StoreBytes))
		table.Printf(t, "Secrets\t%d, all decrypted\n", v.Secrets)
	}
	if v.Cluster {
		table.Printf(t, "CA hash\t%s\n", v.CAHash)
		table.Printf(t, "Files\t%d in manifests, %d in static\n", v.Manifests, v.Static)
	}
	for _, volume := range v.Volumes {
		table.Printf(t, "Claim\t%s, %s\n", volume, mebibytes(volume.UsedBytes))
	}
	for _, name := range v.StaticPods {
		table.Printf(t, "Static pod\t%s\n", name)
	}
	for _, warning := range v.Warnings {
		table.Printf(t, "Warning\t%s\n", warning)
	}
	if len(v.Volumes) == 0 {
		fmt.Fprint(t, "Claims\tnone\n")
	}
	return t.Flush()
}

// printOmissions prints what a backup lacks, and who can decrypt it.
func printOmissions(w io.Writer, leftOut status.Omissions, recipients []string) {
	for _, line := range leftOut.Lines(len(leftOut)) {
		fmt.Fprintf(w, "Left out: %s.\n", line)
	}
	for _, name := range recipients {
		fmt.Fprintf(w, "Encrypted to %s.\n", problem.Printable(name))
	}
}

func keyFileFlag(cmd *cobra.Command) *string {
	return cmd.Flags().StringP("key-file", "i", "",
		"`FILE` with the age identity, SSH private key or passphrase; - is standard input (default: ask for the passphrase)")
}

// backupFile is a backup that is open for reading.
type backupFile struct {
	*backup.Reader
	file  io.ReadCloser
	meter *meter // nil until showProgress
}

// openBackup opens the backup in the file name with the key in keyFile. Without a key file it asks for a passphrase.
func openBackup(cmd *cobra.Command, name, keyFile string) (*backupFile, error) {
	if name == standardStream && keyFile == standardStream {
		return nil, usageError{errors.New("the backup and its key cannot both come from standard input")}
	}
	ids, err := identities(cmd, keyFile)
	if err != nil {
		return nil, err
	}
	return openWith(cmd, name, ids, keyFile)
}

// openWith is openBackup for the ids that were read from keyFile.
func openWith(cmd *cobra.Command, name string, ids backup.Identities, keyFile string) (_ *backupFile, err error) {
	b := &backupFile{file: io.NopCloser(cmd.InOrStdin())}
	if name != standardStream {
		if b.file, err = os.Open(name); err != nil {
			return nil, err
		}
	}
	if b.Reader, err = backup.Open(io.TeeReader(b.file, b), ids); err != nil {
		b.close()
		if errors.Is(err, backup.ErrWrongKey) && keyFile == "" {
			return nil, fmt.Errorf("%s: %w; name the file with its key by --key-file", name, err)
		}
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return b, nil
}

// Write counts what was read.
func (b *backupFile) Write(p []byte) (int, error) {
	if b.meter == nil {
		return len(p), nil
	}
	return b.meter.Write(p)
}

func (b *backupFile) showProgress(w io.Writer) { b.meter = startMeter(w, "Read") }

func (b *backupFile) close() {
	if b.meter != nil {
		b.meter.stop()
	}
	_ = b.file.Close() // it was only read
}

func identities(cmd *cobra.Command, keyFile string) (backup.Identities, error) {
	if keyFile == "" {
		return backup.PassphraseIdentity(sync.OnceValues(func() (string, error) {
			if !isTerminal(cmd.InOrStdin()) {
				return "", errors.New("it is encrypted to a passphrase; name a file with that by --key-file")
			}
			return askSecret(cmd, "Passphrase of the backup: ")
		})), nil
	}
	data, err := readKeyFile(cmd, keyFile)
	if err != nil {
		return nil, err
	}
	ids, err := backup.ParseIdentities(data, func() (string, error) {
		if !isTerminal(cmd.InOrStdin()) {
			return "", fmt.Errorf("%s has a passphrase, and there is no terminal to ask for it; see `cairnctl help backup`", keyFile)
		}
		return askSecret(cmd, "Passphrase of "+keyFile+": ")
	})
	if err != nil {
		return nil, fmt.Errorf("key file %s: %w", keyFile, err)
	}
	return ids, nil
}

// readKeyFile reads a small file, or standard input.
func readKeyFile(cmd *cobra.Command, name string) ([]byte, error) {
	const maxSize = 1 << 20
	in := cmd.InOrStdin()
	if name != standardStream {
		f, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		in = f
	}
	data, err := io.ReadAll(io.LimitReader(in, maxSize+1))
	if len(data) > maxSize {
		return nil, fmt.Errorf("%s is too large for a key file", name)
	}
	return data, err
}

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// askSecret asks for a line that the terminal does not show.
func askSecret(cmd *cobra.Command, question string) (string, error) {
	fd := int(cmd.InOrStdin().(*os.File).Fd())
	before, err := term.GetState(fd)
	if err != nil {
		return "", err
	}
	fmt.Fprint(cmd.ErrOrStderr(), question)
	defer fmt.Fprintln(cmd.ErrOrStderr())
	answer := make(chan string, 1)
	go func() {
		line, _ := term.ReadPassword(fd) // an error: the answer is empty
		answer <- strings.TrimRight(string(line), "\r")
	}()
	select {
	case got := <-answer:
		return got, nil
	case <-cmd.Context().Done():
		return "", errors.Join(errors.New("interrupted"), term.Restore(fd, before))
	}
}

// meterInterval is how often a meter reports.
const meterInterval = 4 * time.Second

// meter counts the bytes that are written to it, and reports them while that goes on.
type meter struct {
	bytes atomic.Int64
	stop  func() // ends the reports, and waits for the last one
}

func startMeter(w io.Writer, verb string) *meter {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	m := &meter{stop: func() { cancel(); <-done }}
	go func() {
		defer close(done)
		ticker := time.NewTicker(meterInterval)
		defer ticker.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
				fmt.Fprintf(w, "%s: %s\n", verb, mebibytes(m.bytes.Load()))
			}
		}
	}()
	return m
}

func (m *meter) Write(p []byte) (int, error) {
	m.bytes.Add(int64(len(p)))
	return len(p), nil
}

func mebibytes(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }
