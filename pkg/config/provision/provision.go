// Package provision applies the parts of a configuration that change the root file system: files, SSH keys, environment
// and commands. Every step may run any number of times with the same result.
package provision

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
	"github.com/cairn-os/cairn/pkg/usertext/pemtext"
)

func writeFile(root string, f config.File) error {
	data, err := f.Data()
	if err != nil {
		return err
	}
	perm, err := mode(f.Permissions)
	if err != nil {
		return err
	}
	uid, gid, err := owner(root, f.Owner)
	if err != nil {
		return err
	}
	path := filepath.Join(root, f.Path)
	if err := makeParents(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return atomicfile.WriteOptions(path, data, atomicfile.Options{Perm: perm, Chown: true, UID: uid, GID: gid})
}

// mode converts octal digits, as chmod(1) takes them, to Go's mode.
func mode(text string) (fs.FileMode, error) {
	if text == "" {
		return 0o644, nil
	}
	n, err := strconv.ParseUint(text, 8, 12)
	if err != nil {
		return 0, fmt.Errorf("permissions %q: must be octal digits", text)
	}
	m := fs.FileMode(n) & fs.ModePerm
	for bit, flag := range map[uint64]fs.FileMode{0o4000: fs.ModeSetuid, 0o2000: fs.ModeSetgid, 0o1000: fs.ModeSticky} {
		if n&bit != 0 {
			m |= flag
		}
	}
	return m, nil
}

// owner converts user[:group] to numbers. Without a group it takes the user's, or 0 if the user is unknown.
func owner(root, text string) (uid, gid int, err error) {
	user, group, hasGroup := strings.Cut(text, ":")
	if user == "" {
		user = "0"
	}
	entry, found, err := lookup(filepath.Join(root, "etc/passwd"), user, 4)
	if err != nil {
		return 0, 0, err
	}
	switch n, err := strconv.Atoi(user); {
	case found:
		uid, gid = entry[0], entry[1]
	case err == nil:
		uid = n
	default:
		return 0, 0, fmt.Errorf("owner: no user %s", user)
	}
	if !hasGroup {
		return uid, gid, nil
	}
	entry, found, err = lookup(filepath.Join(root, "etc/group"), group, 3)
	if err != nil {
		return 0, 0, err
	}
	switch n, err := strconv.Atoi(group); {
	case found:
		gid = entry[0]
	case err == nil:
		gid = n
	default:
		return 0, 0, fmt.Errorf("owner: no group %s", group)
	}
	return uid, gid, nil
}

// lookup finds the line of a passwd(5) or group(5) file whose name or number is key. It returns the numbers in the
// columns from the third to count. A missing file is empty.
func lookup(path, key string, count int) ([]int, bool, error) {
	data, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, false, err
	}
	for line := range strings.Lines(string(data)) {
		columns := strings.Split(strings.TrimSpace(line), ":")
		if len(columns) < count || columns[0] != key && columns[2] != key {
			continue
		}
		var numbers []int
		for _, c := range columns[2:count] {
			n, err := strconv.Atoi(c)
			if err != nil {
				return nil, false, fmt.Errorf("%s: entry of %s: %w", path, columns[0], err)
			}
			numbers = append(numbers, n)
		}
		return numbers, true, nil
	}
	return nil, false, nil
}

// makeParents makes dir and its missing parents, and flushes them to the disk.
func makeParents(dir string, perm fs.FileMode) error {
	info, err := os.Stat(dir)
	switch {
	case err == nil && info.IsDir():
		return nil
	case err == nil:
		return fmt.Errorf("%s is not a directory", dir)
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	above := filepath.Dir(dir)
	if err := makeParents(above, 0o755); err != nil {
		return err
	}
	if err := os.Mkdir(dir, perm); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := os.Chmod(dir, perm); err != nil { // regardless of the umask
		return err
	}
	return atomicfile.SyncDir(above)
}

// KeptKeys returns the file below root that keeps the keys which were last fetched from url.
func KeptKeys(root, url string) string {
	return filepath.Join(root, fmt.Sprintf("var/lib/cairn/ssh/keys-%x", sha256.Sum256([]byte(url))))
}

// SSHKeys replaces the keys that may log in as root. For a link it takes the KeptKeys, if there are any yet. Without entries
// it removes the file.
func SSHKeys(root string, keys []string) error {
	dir := filepath.Join(root, "root/.ssh")
	path := filepath.Join(dir, "authorized_keys")
	if len(keys) == 0 {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("ssh_authorized_keys: %w", err)
		}
		return nil
	}
	if err := makeParents(filepath.Dir(dir), 0o700); err != nil {
		return fmt.Errorf("ssh_authorized_keys: %w", err)
	}
	if err := makeParents(dir, 0o700); err != nil {
		return fmt.Errorf("ssh_authorized_keys: %w", err)
	}
	var text strings.Builder
	for _, k := range keys {
		if url := config.KeyURL(k); url != "" {
			kept, _ := os.ReadFile(KeptKeys(root, url)) // cairnd fetches what is missing
			text.Write(kept)
		} else {
			text.WriteString(strings.TrimSpace(k) + "\n")
		}
	}
	// The SSH server ignores the file if others can write it.
	err := atomicfile.WriteOptions(path, []byte(text.String()), atomicfile.Options{Perm: 0o600, Chown: os.Getuid() == 0})
	if err != nil {
		return fmt.Errorf("ssh_authorized_keys: %w", err)
	}
	return nil
}

// Password gives the accounts of user ID 0 a hash of crypt(5) in root's /etc/shadow.
func Password(root, hash string) error {
	path := filepath.Join(root, "etc/shadow")
	old, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("cairn.password: %w", err)
	}
	text := strings.NewReplacer("root:*:", "root:"+hash+":", "rancher:*:", "rancher:"+hash+":").Replace(string(old))
	return atomicfile.Write(path, []byte(text), 0o600)
}

// Environment sets variables in root's /etc/environment, quoted for a shell, and keeps the other variables.
func Environment(root string, variables map[string]string) error {
	if len(variables) == 0 {
		return nil
	}
	path := filepath.Join(root, "etc/environment")
	old, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("environment: %w", err)
	}
	var text strings.Builder
	for line := range strings.Lines(string(old)) {
		key, _, _ := strings.Cut(strings.TrimSpace(line), "=")
		if _, ours := variables[key]; !ours {
			text.WriteString(strings.TrimSuffix(line, "\n") + "\n")
		}
	}
	for _, key := range sortedKeys(variables) {
		text.WriteString(key + "=" + quote(variables[key]) + "\n")
	}
	if err := makeParents(filepath.Dir(path), 0o755); err != nil {
		return fmt.Errorf("environment: %w", err)
	}
	if err := atomicfile.Write(path, []byte(text.String()), 0o644); err != nil {
		return fmt.Errorf("environment: %w", err)
	}
	return nil
}

// CACerts makes the machine trust certificates and the files *.crt in config.LocalCACerts, in the place of those that it
// added before.
func CACerts(root string, certificates []string) error {
	const mark = "\n# Added by Cairn's configuration\n"
	path := filepath.Join(root, config.TrustBundle)
	old, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("cairn.network.ca_certs: %w", err)
	}
	files, _ := filepath.Glob(filepath.Join(root, config.LocalCACerts, "*.crt")) // the pattern is right
	for _, file := range files {
		data, unread := os.ReadFile(file)
		if data = pemtext.Decode(data); unread == nil && !pemtext.HasCertificate(data) {
			unread = fmt.Errorf("%s is not trusted: it holds no certificate as PEM or DER", file)
		}
		if err = errors.Join(err, unread); unread == nil {
			certificates = append(slices.Clip(certificates), string(data))
		}
	}
	text, _, _ := strings.Cut(string(old), mark)
	if len(certificates) > 0 {
		text += mark + strings.Join(certificates, "\n") + "\n"
	}
	if text == string(old) {
		return err
	}
	return errors.Join(err, atomicfile.Write(path, []byte(text), 0o644))
}

// TimeZone makes /etc/localtime and /etc/timezone say zone. Without one they say UTC.
func TimeZone(root, zone string) error {
	zone = cmp.Or(zone, "Etc/UTC")
	file := filepath.Join("/usr/share/zoneinfo", zone)
	if _, err := os.Stat(filepath.Join(root, file)); err != nil {
		return fmt.Errorf("cairn.time_zone: %w", err)
	}
	link := filepath.Join(root, "etc/localtime")
	if err := os.Remove(link); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cairn.time_zone: %w", err)
	}
	return errors.Join(os.Symlink(file, link), atomicfile.Write(filepath.Join(root, "etc/timezone"), []byte(zone+"\n"), 0o644))
}

func sortedKeys(m map[string]string) []string {
	keys := make([]string, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}

// quote quotes value for a shell.
func quote(value string) string {
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, `$`, `\$`, "`", "\\`").Replace(value) + `"`
}

// sudo is for k3OS's commands. They run as root anyway, and a machine has no such program.
const sudo = `sudo() { env "$@"; }; `

// RunCommands runs each command with sh -c, and stops at the first that fails. The error names the command by its
// place in the list key, because the command may contain secrets.
func RunCommands(ctx context.Context, run func(ctx context.Context, argv ...string) error, key string, commands []string) error {
	for i, c := range commands {
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("%s[%d]: %w", key, i, err)
		}
		if err := run(ctx, "/bin/sh", "-c", sudo+c); err != nil {
			return fmt.Errorf("%s[%d]: %w", key, i, err)
		}
	}
	return nil
}
