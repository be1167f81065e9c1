package config

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
)

const (
	anaKey      = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ5ZHTmHtSYkLbEHXXFXZUQhzzMS8jOtBJTVdRV/Zc6t ana"
	anaKeys     = "ssh_authorized_keys: [" + anaKey + "]\n"
	ageKey      = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
	pinnedToken = "K105f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b5f1c9a0b::node:abcdefghijklmnop"
	bucket      = "s3: {bucket: shop, access_key: hunter2, secret_key: hunter2}"
)

func withBackup(t *testing.T, before, backup string) *Config {
	t.Helper()
	c, err := Parse("f", []byte(before+"cairn: {backup: {"+backup+"}}"))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func postQuantumKey(t *testing.T) string {
	t.Helper()
	key, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	return key.Recipient().String()
}

func TestPostQuantumRecipients(t *testing.T) {
	want := []string{postQuantumKey(t), postQuantumKey(t)}
	if got, _ := withBackup(t, anaKeys, "recipients: ["+strings.Join(want, ", ")+"]").BackupKeys(); !slices.Equal(got, want) {
		t.Errorf("backups are encrypted to %q; want the two keys", got)
	}
}

func TestBadBackup(t *testing.T) {
	for backup, want := range map[string]string{
		"folder: /var/usb": "cairn.backup: backups are encrypted, and there is no key",
		"recipients: [" + ageKey + "], passphrase: hunter2hunter2":   "remove one of the two",
		"folder: /var/usb, " + bucket:                                "backups have one target",
		"s3: {region: eu}":                                           "needs a bucket",
		"s3: {bucket: shop, access_key: hunter2}":                    "needs an access key and a secret key",
		"s3: {endpoint: 'https://a:hunter2@nas'}":                    "without a path and a user",
		"s3: {endpoint: nas/shop}":                                   "without a path and a user",
		"s3: {folder: a/../b}":                                       "without . and ..",
		"schedule: '@daily'":                                         "has no effect without a target",
		"retention: 3":                                               "has no effect without a target",
		"rate_limit: 1MB":                                            "has no effect without a target",
		"rate_limit: 500":                                            "must be a rate per second",
		"retention: 0":                                               "1 to 10000",
		"schedule: TZ=UTC":                                           "must be a cron expression",
		"schedule: 0 0 30 2 *":                                       "a day that exists",
		"passphrase: hunter2":                                        "at least 12 characters",
		"recipients: [AGE-SECRET-KEY-1hunter2]":                      "this is a private key",
		"recipients: [age1yubikey1qwt50d05nh5vutpdzmlg5wn80]":        "a plugin of age",
		"recipients: [age1pq1qwt50d05nh5vutpdzmlg5wn80]":             "copy it again",
		"recipients: [" + ageKey + ", " + postQuantumKey(t) + "]":    "keep one kind",
		"recipients: ['github:ana']":                                 "must be a public key",
		"recipients: [" + strings.Replace(ageKey, "7", "8", 1) + "]": "copy it again",
	} {
		_, _, err := Merge([]Source{{Name: "f", Data: []byte("cairn: {backup: {" + backup + "}}")}})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v; want %q and no secret", backup, err, want)
		}
	}
}

func TestBackupKeys(t *testing.T) {
	for _, tt := range []struct{ before, backup, want string }{
		{anaKeys, "", "[" + anaKey + "] "},
		{anaKeys, "recipients: [" + ageKey + "]", "[" + ageKey + "] "},
		{anaKeys, "passphrase: oven tulip gravel", "[] oven tulip gravel"},
		{"ssh_authorized_keys: ['github:ana', 'command=\"uptime\" " + anaKey + "']\n", "", "[] "},
	} {
		recipients, passphrase := withBackup(t, tt.before, tt.backup).BackupKeys()
		if got := fmt.Sprint(recipients, " ", passphrase); got != tt.want {
			t.Errorf("%s%s: keys are %q; want %q", tt.before, tt.backup, got, tt.want)
		}
	}
}

func TestBackupRecipients(t *testing.T) {
	const (
		ana   = "ssh-ed25519 SHA256:vbaeQSdG/2jVfZPg+MG1sMHaEzNSk2Wpg8jGwqe4iM4 ana"
		ecdsa = "ecdsa-sha2-nistp256 AAAAE2VjZHNhLXNoYTItbmlzdHAyNTYAAAAIbmlzdHAyNTYAAABBBNthTwtVw6FsCHbkhhvmHo2yOJf6" +
			"8RQT5VrWDPdSwlNfaEmDLdpOCa0GrjjpRWSvWieDv/u5EY+LGXVQojKBD9I= cleo"
		keys = "ssh_authorized_keys: [" + anaKey + ", 'github:ben', 'https://keys.example.com/hunter2', " + ecdsa + ", 'no-pty " + anaKey + "']\n"
	)
	for _, tt := range []struct {
		before, backup string
		want           []string // the beginning of each line, after "backups are "
	}{
		{"", "", nil},
		{keys, "", []string{
			"encrypted to " + ana, "NOT encrypted to github:ben: somebody else", "NOT encrypted to the keys at keys.example.com: ",
			"NOT encrypted to ecdsa-sha2-nistp256 SHA256:N6yP+pLE3SMB/ULLG61GKzm7O7cuj0vqEYL0ApFXQOw cleo: age takes only", "NOT encrypted to " + ana + ": a key with options",
		}},
		{keys, "recipients: [" + ageKey + "]", []string{"encrypted to age1ql3z7hjy...mcac8p"}},
		{keys, "passphrase: hunter2hunter2", []string{"encrypted to a passphrase"}},
	} {
		got := withBackup(t, tt.before, tt.backup).BackupRecipients().Lines()
		if !slices.EqualFunc(got, tt.want, func(line, want string) bool { return strings.HasPrefix(line, "backups are "+want) }) {
			t.Errorf("%s%s: %q; want %q", tt.before, tt.backup, got, tt.want)
		}
	}
}

func TestBackupSecrets(t *testing.T) {
	c := withBackup(t, "", "passphrase: hunter2hunter2, "+bucket)
	if shown := fmt.Sprint(c.Settings(), c.Cairn.Backup.Target()); strings.Contains(shown, "hunter2") {
		t.Errorf("a secret is shown: %s", shown)
	}
	for _, heir := range []*Config{c.PassedOn(RoleAgent), c.PassedOn(RoleWitness), c.Inherited()} {
		if text, err := heir.Marshal(); err != nil || strings.Contains(string(text), "hunter2") {
			t.Errorf("a machine that is no server inherits %s (%v)", text, err)
		}
	}
	if got := c.PassedOn(RoleServer).Cairn.Backup.Target(); got != "https://s3.amazonaws.com/shop" {
		t.Errorf("a new server sends backups to %q", got)
	}
	if withBackup(t, anaKeys, "folder: /var/usb").PassedOn(RoleServer).Cairn.Backup.HasTarget() {
		t.Error("a new server inherits a folder that nothing mounts there")
	}
}

func TestBackupNext(t *testing.T) {
	now := time.Date(2026, 12, 26, 11, 0, 0, 0, time.FixedZone("", 3600))
	for schedule, want := range map[string]string{"": "2026-12-26T12:00:00+01:00", "30 3 * * *": "2026-12-27T03:30:00+01:00", ManualBackups: "0001-01-01T00:00:00Z"} {
		if got := (Backup{Schedule: schedule}).Next(now).Format(time.RFC3339); got != want {
			t.Errorf("%q: next at %s; want %s", schedule, got, want)
		}
	}
}
