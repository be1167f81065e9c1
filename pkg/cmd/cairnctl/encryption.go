//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/cairn-os/cairn/pkg/boot/encryption"
	"github.com/cairn-os/cairn/pkg/config/sources"
)

var errNotEncrypted = errors.New("this machine is not encrypted; see `cairnctl help encryption`")

const recoveryKeyLong = `Print the recovery key of this machine's encrypted data partition. Keep it outside of the shop.

The machine asks for the key when neither its TPM nor a Tang server unlocks it, for example after a change of hardware. Type
it at the console, or plug in a USB drive that has it in the file ` + encryption.RecoveryFile + `.

The status warns until somebody has run this command. The key stays the same for the life of the partition.`

// recoveryKey is the output of "cairnctl recovery-key".
type recoveryKey struct {
	Hostname string `json:"hostname"`
	Key      string `json:"recovery_key"`
}

func recoveryKeyCommand(n node) *cobra.Command {
	cmd := show(&cobra.Command{
		Use: "recovery-key", Short: "Print the key that unlocks this machine if its TPM does not", Long: recoveryKeyLong,
		Example: "  cairnctl recovery-key\n  cairnctl --node till-07 recovery-key > cairn-recovery-key-till-07.txt",
		Args:    usage(cobra.NoArgs),
	}, func(context.Context, []string) (recoveryKey, error) {
		if !sources.Encrypted(n.root) {
			return recoveryKey{}, errNotEncrypted
		}
		state, err := encryption.Load(filepath.Join(n.root, encryption.Dir))
		name, _ := os.Hostname() // it cannot fail on Linux
		return recoveryKey{Hostname: name, Key: state.RecoveryKey}, err
	}, func(w io.Writer, k recoveryKey) error {
		_, err := fmt.Fprintln(w, k.Key)
		return err
	})
	printKey := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := printKey(cmd, args); err != nil { // the warning stays unless the key was written
			return err
		}
		return encryption.NoteFetched(filepath.Join(n.root, encryption.Dir))
	}
	return cmd
}
