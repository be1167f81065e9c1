// Package nft loads nftables rules by nft(8).
package nft

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"
)

// Load applies a script in one transaction. The error holds what nft said.
func Load(ctx context.Context, script string) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nft", "-f", "-")
	cmd.Stdin = strings.NewReader(script)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("nft: %w: %s", err, strings.TrimSpace(string(out)))
	}
	return nil
}

// Drop returns a script that deletes a table of the family inet, whether or not it exists.
func Drop(table string) string {
	return fmt.Sprintf("table inet %[1]s\ndelete table inet %[1]s\n", table)
}
