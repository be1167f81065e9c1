package encryption

import (
	"crypto/rand"
	"errors"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/usertext"
)

// RecoveryFile is the file at the top of a USB drive that holds recovery keys. Any name that matches RecoveryFiles counts, so
// that one drive can have a file for each machine.
const (
	RecoveryFile  = "cairn-recovery-key.txt"
	RecoveryFiles = "cairn-recovery-key*"
)

// recoveryDigits hold 132 bits. Digits are at the same place on almost all keyboards, and can be read out on the phone.
const recoveryDigits = 40

func newRecoveryKey() string {
	number, _ := rand.Int(rand.Reader, new(big.Int).Exp(big.NewInt(10), big.NewInt(recoveryDigits), nil)) // rand.Reader cannot fail
	return inGroups(fmt.Sprintf("%0*d", recoveryDigits, number))
}

// fetchedFile exists beside the State once somebody has the recovery key.
const fetchedFile = "recovery-key-fetched"

// Fetched reports whether NoteFetched was called for a folder such as Dir.
func Fetched(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, fetchedFile))
	return err == nil
}

// NoteFetched keeps that somebody has the recovery key.
func NoteFetched(dir string) error {
	return atomicfile.Write(filepath.Join(dir, fetchedFile), nil, 0o600)
}

// groupRun matches eight or more groups of five digits on one line.
var groupRun = regexp.MustCompile(`\b\d{5}(?:[\p{Pd}\pZ\t]*\d{5}){7,}\b`)

// mostWindows limits the keys that one run of groups yields, because each costs an attempt to unlock.
const mostWindows = 9

// FindRecoveryKeys returns what may be a recovery key in a text, spelt as the passphrase of the LUKS2 key slot: eight groups of five
// digits, with hyphens. The text may have spaces or nothing between the groups. Where a number such as the shop's stands next to a key,
// it returns each eight groups in a row.
func FindRecoveryKeys(text string) (keys []string) {
	for _, run := range groupRun.FindAllString(text, -1) {
		digits := strings.Join(strings.FieldsFunc(run, func(r rune) bool { return r < '0' || r > '9' }), "")
		for i := 0; i < mostWindows && 5*i+recoveryDigits <= len(digits); i++ {
			keys = append(keys, inGroups(digits[5*i:][:recoveryDigits]))
		}
	}
	return keys
}

func inGroups(digits string) string {
	var groups []string
	for ; digits != ""; digits = digits[5:] {
		groups = append(groups, digits[:5])
	}
	return strings.Join(groups, "-")
}

// RecoveryKeysIn returns the keys in the recovery files of a folder. The error names files that cannot be read or hold no key.
func RecoveryKeysIn(dir string) (keys []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if matches, _ := filepath.Match(RecoveryFiles, strings.ToLower(e.Name())); !matches { // the pattern is valid
			continue
		}
		text, _ := readStart(filepath.Join(dir, e.Name())) // then it has no key
		found := FindRecoveryKeys(string(usertext.Decode(text)))
		if len(found) == 0 {
			err = errors.Join(err, fmt.Errorf("%q holds no recovery key of eight groups of five digits", e.Name()))
		}
		keys = append(keys, found...)
	}
	return keys, err
}
