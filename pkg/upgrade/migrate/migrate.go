// Package migrate converts a machine's files from the formats of earlier releases. Package objects below it does the same for the
// cluster's objects. No other package knows an earlier format.
//
// The file /var/lib/cairn/format has the number of the oldest format that the data still serve. Data without it count as format 1.
// A migration has two steps, and each may run any number of times:
//
//  1. Convert adds what this release needs, and keeps what the release before it reads. It runs at every boot until the number is
//     raised, so it also finds what the earlier release wrote after a rollback.
//  2. Finish removes what only the earlier release needs, once this one is confirmed. The number is raised last.
//
// So after a power cut the next boot repeats a step, and until the end of a trial both releases can start.
package migrate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// Format numbers the layouts of what a machine and a cluster store.
type Format int

const (
	// First is the format of data that carry no number.
	First Format = 1
	// Current is the format of this release.
	Current Format = 2
)

const (
	stateDir   = "/var/lib/cairn"
	formatFile = stateDir + "/format"
)

// migration is one change of a format. Each of its functions may be nil.
type migration struct {
	to   Format // the first format that has the change
	name string

	convert, finish func(Machine) error
	// handBack gives the earlier release what this one wrote during its trial.
	handBack func(Machine) error
	// config converts the text of a config file. It should keep its length: see writeConfig.
	config func(text []byte) []byte
}

// migrations run in this order. They spell out names and paths, because those of other packages change with later formats.
var migrations = []migration{
	{to: 2, name: "the key of service accounts is a CA", convert: addAccountCA, finish: removeAccountKey},
	{to: 2, name: "an upgrade has an outcome", convert: addOutcomes, finish: removeVerdicts, handBack: addVerdicts},
	{to: 2, name: "cairn.network.authorities is ca_certs", config: renameAuthorities},
}

// after returns the migrations that data of a format need.
func after(f Format) []migration {
	return slices.DeleteFunc(slices.Clone(migrations), func(m migration) bool { return m.to <= f })
}

// ErrLater says that a later release has converted the data.
var ErrLater = errors.New("a later release of Cairn wrote them")

// ParseFormat reads a format's number. Any other text is First: to repeat a migration does no harm.
func ParseFormat(text string) Format {
	n, err := strconv.Atoi(strings.TrimSpace(text))
	if err != nil {
		return First
	}
	return max(First, Format(n))
}

// String returns the number.
func (f Format) String() string { return strconv.Itoa(int(f)) }

// Check returns an error that wraps ErrLater if this release cannot read the format. whose is such as "this machine's".
func (f Format) Check(whose string) error {
	if f <= Current {
		return nil
	}
	return fmt.Errorf("%s data have format %s, and this release reads formats up to %s: %w. They are unchanged; run that release or a newer one",
		whose, f, Current, ErrLater)
}

// Machine is the files of one machine.
type Machine struct {
	Root string // "/" except in tests
}

func (m Machine) path(name string) string { return filepath.Join(m.Root, name) }

// Format returns the format of the machine's data. Its error wraps ErrLater if this release must not touch them.
func (m Machine) Format() (Format, error) {
	text, err := os.ReadFile(m.path(formatFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, fmt.Errorf("read the format of the data: %w", err)
	}
	f := ParseFormat(string(text))
	return f, f.Check("this machine's")
}

// Convert makes the data readable for this release. They stay readable for the one that wrote them.
func (m Machine) Convert() error {
	f, err := m.Format()
	if err != nil || f == Current {
		return err
	}
	return errors.Join(m.run(f, func(step migration) func(Machine) error { return step.convert }), m.convertConfig(f))
}

// HandBack is for the end of a boot on trial, when no process writes any more. The earlier release starts without it too.
func (m Machine) HandBack() error {
	f, err := m.Format()
	if err != nil {
		return err
	}
	return m.run(f, func(step migration) func(Machine) error { return step.handBack })
}

// Finish removes what only earlier releases need, and raises the format to Current. Call it once this release is confirmed, and only
// after Convert has succeeded in the same boot.
func (m Machine) Finish() error {
	f, err := m.Format()
	if err != nil || f == Current {
		return err
	}
	if err := errors.Join(m.run(f, func(step migration) func(Machine) error { return step.finish }), m.finishConfig(f)); err != nil {
		return err
	}
	return atomicfile.Write(m.path(formatFile), []byte(Current.String()+"\n"), 0o644)
}

// Reopen makes the next Convert run all migrations. Call it before files of a backup take the place of the machine's.
func (m Machine) Reopen() error {
	if _, err := m.Format(); err != nil {
		return err
	}
	return atomicfile.Remove(m.path(formatFile))
}

// run calls one function of each migration that data of format f need.
func (m Machine) run(f Format, choose func(migration) func(Machine) error) error {
	for _, step := range after(f) {
		do := choose(step)
		if do == nil {
			continue
		}
		if err := do(m); err != nil {
			return fmt.Errorf("migration to format %s (%s): %w", step.to, step.name, err)
		}
	}
	return nil
}
