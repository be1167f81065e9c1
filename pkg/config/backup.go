package config

import (
	"cmp"
	"errors"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/cairn-os/cairn/pkg/config/sshkey"
)

// Backup says when a machine makes backups, who can decrypt them, and where they go.
type Backup struct {
	// Schedule is a cron expression in the machine's time zone, or manual for no scheduled backups. Default: "0 */12 * * *",
	// at midnight and at noon. Each machine starts up to 15 minutes later, always by the same time. Example: "30 3 * * *"
	Schedule string `yaml:"schedule,omitempty" check:"schedule"`
	// Retention is how many of this machine's backups the target keeps. Default: 14. Example: 30
	Retention int `yaml:"retention,omitempty" check:"retention"`
	// Recipients are the public keys whose owners can decrypt a backup: age, ssh-ed25519 or ssh-rsa. Default: the ed25519 and RSA
	// keys that are written out in ssh_authorized_keys.
	// Example: [age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p]
	Recipients []string `yaml:"recipients,omitempty" check:"recipient" secret:""`
	// S3 makes a bucket the target.
	S3 S3 `yaml:"s3,omitempty"`
	// Passphrase encrypts backups instead of Recipients. It has 12 characters or more. Example: oven tulip gravel monday
	Passphrase string `yaml:"passphrase,omitempty" check:"backupPassphrase" secret:""`
	// Folder makes a directory the target instead of a bucket. Mount a USB drive or an NFS share there. Example: /var/lib/usb
	Folder string `yaml:"folder,omitempty" check:"path"`
	// RateLimitText is the most to send to the target in a second, such as 500KiB, 2MB or 1.5Mbit. Default: no limit.
	// Example: 500KiB
	RateLimitText string `yaml:"rate_limit,omitempty" check:"rate"`
}

// S3 is a bucket of Amazon S3, or of a server that is compatible with it.
type S3 struct {
	// Endpoint is the server's URL. Without a scheme it is https. Default: https://s3.amazonaws.com.
	// Example: https://s3.example.com:9000
	Endpoint string `yaml:"endpoint,omitempty" check:"s3Endpoint"`
	// Bucket is required, and must exist. Example: shop-backups
	Bucket string `yaml:"bucket,omitempty" check:"bucket"`
	// Folder is the prefix of the backups' names in the bucket. Example: shops/0421
	Folder string `yaml:"folder,omitempty" check:"s3Folder"`
	// Region is the bucket's region. Default: the server is asked for it. Example: eu-central-1
	Region string `yaml:"region,omitempty" check:"region"`
	// AccessKey is required. Example: SHOP0421
	AccessKey string `yaml:"access_key,omitempty" check:"oneLine" secret:""`
	// SecretKey is required. Example: mQ9sLtB4vNc81kR7pXw2
	SecretKey string `yaml:"secret_key,omitempty" check:"oneLine" secret:""`
	// SessionToken goes with temporary keys. Example: FwoGZXIvYXdzEBYa
	SessionToken string `yaml:"session_token,omitempty" check:"oneLine" secret:""`
	// CAFile has a CA to trust beside the machine's, as PEM. Example: /var/lib/s3/ca.pem
	CAFile string `yaml:"ca_file,omitempty" check:"path"`
	// InsecureSkipVerify accepts any certificate. Example: true
	InsecureSkipVerify bool `yaml:"insecure_skip_verify,omitempty"`
	// BucketLookup is where the bucket's name goes in a URL: dns, path or auto. Default: auto. Example: path
	BucketLookup string `yaml:"bucket_lookup,omitempty" check:"bucketLookup"`
	// Proxy is an HTTP proxy for this server. Default: the one in cairn.environment. Example: http://10.0.0.9:3128
	Proxy string `yaml:"proxy,omitempty" check:"webURL" secret:""`
}

// ManualBackups is the Schedule of a machine that sends a backup only when somebody tells it to.
const ManualBackups = "manual"

const (
	defaultSchedule  = "0 */12 * * *" // as k3s
	defaultRetention = 14
	maxRetention     = 10000
	minPassphrase    = 12
)

// HasTarget reports whether backups have a place to go.
func (b Backup) HasTarget() bool { return b.Folder != "" || b.S3 != S3{} }

// Target names the target for people. It holds no secret, and is "" if there is no target.
func (b Backup) Target() string {
	if b.S3 == (S3{}) {
		return b.Folder
	}
	return b.S3.URL().JoinPath(b.S3.Bucket, b.S3.Folder).String()
}

// EffectiveRetention returns Retention or its default.
func (b Backup) EffectiveRetention() int { return cmp.Or(b.Retention, defaultRetention) }

// RateLimit returns the limit of an upload in bytes per second, 0 for none.
func (b Backup) RateLimit() int64 {
	n, _ := ParseRate(b.RateLimitText) // it is empty, or was checked
	return n
}

// ParseRate returns the bytes per second of a text such as that of Backup.RateLimitText.
func ParseRate(text string) (int64, error) {
	n, ok := parseRate(text)
	if !ok {
		return 0, errors.New(rate(text))
	}
	return n, nil
}

// Next returns the first scheduled time after t, in t's time zone. It returns the zero time if backups are manual.
func (b Backup) Next(t time.Time) time.Time {
	s, err := parseSchedule(cmp.Or(b.Schedule, defaultSchedule))
	if err != nil {
		return time.Time{}
	}
	return s.Next(t)
}

// URL returns Endpoint or its default, with a scheme.
func (s S3) URL() *url.URL {
	scheme, host, found := strings.Cut(cmp.Or(s.Endpoint, "s3.amazonaws.com"), "://")
	if !found {
		scheme, host = "https", scheme
	}
	return &url.URL{Scheme: scheme, Host: strings.TrimSuffix(host, "/")}
}

// BackupKeys returns what the machine encrypts backups to: public keys or a passphrase, never both. If cairn.backup names neither,
// it returns the keys of ssh_authorized_keys that age can use. It leaves out keys with options, whose owners may have fewer rights
// than root, and keys behind links, which somebody else can change. Both results are empty if there is no key.
func (c *Config) BackupKeys() (recipients []string, passphrase string) {
	if b := c.Cairn.Backup; len(b.Recipients) > 0 || b.Passphrase != "" {
		return b.Recipients, b.Passphrase
	}
	for _, key := range c.SSHAuthorizedKeys {
		if isSSHRecipient(key) {
			recipients = append(recipients, strings.TrimSpace(key))
		}
	}
	return recipients, ""
}

func (c *Config) hasBackupKeys() bool {
	recipients, passphrase := c.BackupKeys()
	return len(recipients) > 0 || passphrase != ""
}

// passedOn returns what a new server inherits. It does not inherit the commands that mount a folder, so it gets only the keys then.
func (b Backup) passedOn() Backup {
	if b.Folder != "" {
		return Backup{Recipients: b.Recipients, Passphrase: b.Passphrase}
	}
	return b
}

// flaw returns the key below cairn.backup that does not fit the others, and why. The message is "" if all fit.
func (b Backup) flaw() (key, message string) {
	hasS3 := b.S3 != S3{}
	switch {
	case len(b.Recipients) > 0 && b.Passphrase != "":
		return "passphrase", "a backup is encrypted to recipients or to a passphrase; remove one of the two"
	case MixesRecipients(b.Recipients):
		return "recipients", MixedRecipients
	case hasS3 && b.Folder != "":
		return "folder", "backups have one target; remove folder or s3"
	case hasS3 && b.S3.Bucket == "":
		return "s3", "an S3 target needs a bucket"
	case hasS3 && (b.S3.AccessKey == "" || b.S3.SecretKey == ""):
		return "s3", "an S3 target needs an access key and a secret key"
	case !b.HasTarget() && b.Schedule != "":
		return "schedule", "has no effect without a target; add s3 or folder"
	case !b.HasTarget() && b.Retention != 0:
		return "retention", "has no effect without a target; add s3 or folder"
	case !b.HasTarget() && b.RateLimitText != "":
		return "rate_limit", "has no effect without a target; add s3 or folder"
	}
	return "", ""
}

const noBackupKey = "backups are encrypted, and there is no key; add cairn.backup.recipients or cairn.backup.passphrase"

func (m *merger) checkBackup(c *Config) {
	key, message := c.Cairn.Backup.flaw()
	switch {
	case message != "":
		m.problem(message, "cairn", "backup", key)
	case !c.Cairn.Backup.HasTarget():
	case c.EffectiveRole() == RoleWitness:
		m.problem("a witness has nothing to back up; set this on servers and agents", "cairn", "backup")
	case c.hasBackupKeys():
	case m.changed:
		m.problem(noBackupKey, "cairn", "backup")
	default: // an earlier release may have counted a damaged key
		m.warn(m.at("cairn", "backup"), noBackupKey)
	}
}

func parseSchedule(v string) (cron.Schedule, error) {
	if strings.Contains(v, "TZ=") && !strings.Contains(v, " ") { // the parser would panic
		return nil, errors.New("a time zone without a schedule")
	}
	return cron.ParseStandard(v)
}

func schedule(v string) string {
	if v == ManualBackups {
		return ""
	}
	s, err := parseSchedule(v)
	if err != nil {
		return `must be a cron expression such as "30 3 * * *" (minute, hour, day, month, weekday), or ` + ManualBackups
	}
	return unless(!s.Next(time.Unix(0, 0)).IsZero(), "must name a day that exists")
}

func backupPassphrase(v string) string {
	return cmp.Or(oneLine(v), unless(len([]rune(v)) >= minPassphrase, "must have at least 12 characters; "+makeSecret))
}

func s3Endpoint(v string) string {
	const message = "must be a URL without a path and a user, such as https://s3.example.com:9000"
	given := S3{Endpoint: v}.URL()
	u, err := url.Parse(given.Scheme + "://" + given.Host)
	if err != nil || u.Host != given.Host || u.Hostname() == "" {
		return message
	}
	return unless(u.Scheme == "https" || u.Scheme == "http", message)
}

func s3Folder(v string) string {
	v = strings.Trim(v, "/")
	return unless(v == "" || filePath("/"+v) == "", "must be a path such as shops/0421, without . and ..")
}

func recipient(v string) string {
	if strings.Contains(v, "PRIVATE KEY") || strings.Contains(v, "AGE-SECRET-KEY") {
		return "this is a private key; give the public one, and keep the private one off the machine"
	}
	if strings.HasPrefix(v, "age1") {
		if isOfPlugin := strings.LastIndex(v, "1") > len("age1") && !isPostQuantum(v); isOfPlugin {
			return "is damaged, or the key of a plugin of age, which machines do not have; give a key that age-keygen has made"
		}
		return unless(isAgeRecipient(v), "is not a valid age public key; copy it again")
	}
	return unless(isSSHRecipient(v), "must be a public key: age1..., ssh-ed25519 AAAA..., or ssh-rsa AAAA... of 2048 bits or more")
}

// isSSHRecipient reports whether v is an SSH public key, without options, that age can encrypt to.
func isSSHRecipient(v string) bool {
	const rsa2048Length = 372 // in base64
	line, err := sshkey.Normalize(v)
	if err != nil {
		return false
	}
	words := strings.Fields(line)
	return words[0] == "ssh-ed25519" || words[0] == "ssh-rsa" && len(words[1]) >= rsa2048Length
}

// MixesRecipients reports whether some public keys are post-quantum ones and others are not. age refuses that, as the others would undo
// the protection.
func MixesRecipients(keys []string) bool {
	return slices.ContainsFunc(keys, isPostQuantum) && slices.ContainsFunc(keys, func(key string) bool { return !isPostQuantum(key) })
}

// MixedRecipients is the message for what MixesRecipients finds.
const MixedRecipients = "a post-quantum key (age1pq1...) cannot be combined with other kinds of keys; keep one kind"

func isPostQuantum(key string) bool { return strings.HasPrefix(key, "age1pq1") }

// isAgeRecipient reports whether v is an X25519 or a post-quantum public key of age. It verifies the Bech32 checksum (BIP 173) itself,
// because init links this package and must not link age.
func isAgeRecipient(v string) bool {
	const alphabet = "qpzry9x8gf2tvdw0s3jn54khce6mua7l"
	kind, length := "age", 58
	if isPostQuantum(v) {
		kind, length = "age1pq", 1952
	}
	data, found := strings.CutPrefix(v, kind+"1")
	if !found || len(data) != length {
		return false
	}
	values := make([]int, 2*len(kind)+1)
	for i, c := range kind {
		values[i], values[len(kind)+1+i] = int(c>>5), int(c&31)
	}
	for _, c := range data {
		values = append(values, strings.IndexRune(alphabet, c))
	}
	sum := 1
	for _, value := range values {
		if value < 0 {
			return false
		}
		carry := sum >> 25
		sum = (sum&(1<<25-1))<<5 ^ value
		for bit, term := range []int{0x3b6a57b2, 0x26508e6d, 0x1ea119fa, 0x3d4233dd, 0x2a1462b3} {
			sum ^= term * (carry >> bit & 1)
		}
	}
	return sum == 1
}
