// Package bootlog writes init's log to the console, and hands the list of finished boot phases from init's early stage
// to its system stage.
package bootlog

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/linux/kmsg"
)

// path is in /run, which the system stage inherits from the early stage.
const path = "run/cairn/early.json"

// ToKernel sends the lines of package log to the kernel log, which prints them on every console. Without a kernel log
// they go to standard error.
func ToKernel() *log.Logger {
	logger := log.Default()
	logger.SetFlags(0)
	f, err := kmsg.Open()
	if err != nil {
		return ToStderr()
	}
	logger.SetPrefix("")
	// So high a level keeps these lines on a console that the owner has made quiet, as k3OS's example does with kernel.printk.
	logger.SetOutput(kmsg.NewWriter(f, kmsg.Error, "cairn: "))
	return logger
}

// ToStderr sends the lines of package log to standard error, because a container has no kernel log.
func ToStderr() *log.Logger {
	logger := log.Default()
	logger.SetFlags(0)
	logger.SetPrefix("cairn: ")
	logger.SetOutput(os.Stderr)
	return logger
}

// Save writes the early stage's phases below root, for the system stage.
func Save(root string, phases []status.Phase) error {
	data, err := json.Marshal(phases)
	if err != nil {
		return fmt.Errorf("save early phases: %w", err)
	}
	file := filepath.Join(root, path)
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return fmt.Errorf("save early phases: %w", err)
	}
	if err := os.WriteFile(file, data, 0o600); err != nil {
		return fmt.Errorf("save early phases: %w", err)
	}
	return nil
}

// Load returns the phases that Save wrote, or none if there was no early stage.
func Load(root string) ([]status.Phase, error) {
	data, err := os.ReadFile(filepath.Join(root, path))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("load early phases: %w", err)
	}
	var phases []status.Phase
	if err := json.Unmarshal(data, &phases); err != nil {
		return nil, fmt.Errorf("load early phases: %w", err)
	}
	return phases, nil
}
