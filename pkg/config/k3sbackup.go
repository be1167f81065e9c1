package config

import (
	"cmp"
	"path"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// k3sSnapshotFlags are k3s's arguments for snapshots of etcd. They become cairn.backup together, because their meaning depends on
// each other.
var k3sSnapshotFlags = map[string]k3sFlag{
	"etcd-disable-snapshots":      {bare: true},
	"etcd-snapshot-schedule-cron": {},
	"etcd-snapshot-retention":     {},
	"etcd-snapshot-dir":           {},
	"etcd-snapshot-compress":      {bare: true},
	"etcd-snapshot-name":          {warning: "ignored: a backup is named after its machine"},

	"etcd-s3":                    {bare: true},
	"etcd-s3-endpoint":           {},
	"etcd-s3-endpoint-ca":        {},
	"etcd-s3-skip-ssl-verify":    {bare: true},
	"etcd-s3-insecure":           {bare: true},
	"etcd-s3-access-key":         {},
	"etcd-s3-secret-key":         {},
	"etcd-s3-session-token":      {},
	"etcd-s3-bucket":             {},
	"etcd-s3-bucket-lookup-type": {},
	"etcd-s3-region":             {},
	"etcd-s3-folder":             {},
	"etcd-s3-proxy":              {},
	"etcd-s3-retention":          {},
	"etcd-s3-timeout":            {warning: "ignored: an upload may take as long as it makes progress"},
	"etcd-s3-config-secret":      {warning: "ignored: a blank machine could not read that Secret; write its values in cairn.backup.s3"},
}

func isSnapshotFlag(name string) bool {
	_, listed := k3sSnapshotFlags[name]
	return listed || strings.HasPrefix(name, "etcd-snapshot-") || strings.HasPrefix(name, "etcd-s3-")
}

// snapshotArgs are the arguments for snapshots that an owner gave, in their order.
type snapshotArgs []k3sArg

// value returns the last value of an argument, as k3s does.
func (s snapshotArgs) value(name string) (value string) {
	for _, a := range s {
		if a.name == name {
			value = a.value
		}
	}
	return value
}

func (s snapshotArgs) has(name string) bool {
	return slices.ContainsFunc(s, func(a k3sArg) bool { return a.name == name })
}

// backup returns what the arguments ask for. k3s also takes the keys of S3 from the environment.
func (s snapshotArgs) backup(environment map[string]string) Backup {
	b := Backup{Schedule: s.value("etcd-snapshot-schedule-cron")}
	if s.has("etcd-disable-snapshots") {
		b.Schedule = ManualBackups
	}
	retention := s.value("etcd-snapshot-retention")
	if s.has("etcd-s3") {
		retention = cmp.Or(s.value("etcd-s3-retention"), retention)
		b.S3 = S3{
			Endpoint: s.value("etcd-s3-endpoint"), Bucket: s.value("etcd-s3-bucket"), Folder: s.value("etcd-s3-folder"),
			Region: s.value("etcd-s3-region"), BucketLookup: strings.ToLower(s.value("etcd-s3-bucket-lookup-type")), Proxy: s.value("etcd-s3-proxy"),
			CAFile: s.value("etcd-s3-endpoint-ca"), InsecureSkipVerify: s.has("etcd-s3-skip-ssl-verify"),
			AccessKey:    cmp.Or(s.value("etcd-s3-access-key"), environment["AWS_ACCESS_KEY_ID"]),
			SecretKey:    cmp.Or(s.value("etcd-s3-secret-key"), environment["AWS_SECRET_ACCESS_KEY"]),
			SessionToken: cmp.Or(s.value("etcd-s3-session-token"), environment["AWS_SESSION_TOKEN"]),
		}
		if s.has("etcd-s3-insecure") {
			b.S3.Endpoint = "http://" + b.S3.URL().Host
		}
	} else if dir := s.value("etcd-snapshot-dir"); dir != "" && !strings.HasPrefix(dir, "/var/lib/rancher/") { // that is the data disk
		b.Folder = path.Clean(dir)
	}
	if n, err := strconv.Atoi(retention); err == nil && n >= 1 {
		b.Retention = min(n, maxRetention)
	} else if retention != "" {
		b.Retention = maxRetention // with 0, k3s removes none
	}
	return b
}

// applySnapshots turns k3s's arguments for snapshots into cairn.backup. If they make no working backup, it warns and adds nothing:
// a backup's settings must not keep a machine from starting that started with them before.
func (m *merger) applySnapshots(args snapshotArgs) {
	if len(args) == 0 {
		return
	}
	for _, a := range args {
		switch flag, _ := flagNamed(a.name); {
		case flag.warning != "":
			m.warn(a.at, a.label+flag.warning)
		case a.name == "etcd-snapshot-dir" && args.has("etcd-s3"):
			m.warn(a.at, a.label+"ignored: backups go straight to S3")
		case a.name == "etcd-s3-bucket" && !args.has("etcd-s3") && args.has("etcd-snapshot-dir"):
			m.warn(a.at, a.label+"ignored without --etcd-s3")
		}
	}
	c := new(decode[Config](m.root))
	first, b := args[0], args.backup(c.Cairn.Environment)
	if b.Schedule == ManualBackups && !b.HasTarget() && !c.Cairn.Backup.HasTarget() {
		return // no backups are wanted, and none are made
	}
	if !c.hasBackupKeys() && len(c.Cairn.Token) >= minPassphrase {
		b.Passphrase = c.Cairn.Token
	}
	if obstacle := snapshotObstacle(args, b, c); obstacle != "" {
		m.warn(first.at, first.label+"k3s's arguments for snapshots are ignored: "+obstacle)
		return
	}
	if b.Passphrase != "" {
		m.warn(first.at, first.label+"backups are encrypted with cairn.token as their passphrase; keep it, or set cairn.backup.recipients")
	}
	m.adopt(first.at, first.label, Config{Cairn: Cairn{Backup: b}})
}

// snapshotObstacle says why the machine with c cannot make the backups b, which args stand for. It returns "" if it can.
func snapshotObstacle(args snapshotArgs, b Backup, c *Config) string {
	own := c.Cairn.Backup
	switch {
	case c.EffectiveRole() != RoleServer:
		return "they count only on servers"
	case own.HasTarget() || own.Schedule != "" || own.Retention != 0:
		return "cairn.backup is set, and decides"
	case !b.HasTarget() && args.has("etcd-s3"):
		return "an S3 target needs a bucket"
	case !b.HasTarget():
		return "without --etcd-s3, or --etcd-snapshot-dir on another disk, no backup leaves the machine. " +
			"The store keeps snapshots of its own here; see `cairnctl help backup-schedule`"
	case !c.hasBackupKeys() && b.Passphrase == "":
		return noBackupKey
	}
	var tree yaml.Node
	if err := tree.Encode(b); err != nil {
		return "they are not readable"
	}
	r := &reader{}
	r.object(&tree, reflect.TypeFor[Backup](), "cairn.backup")
	if len(r.problems) > 0 {
		return r.problems[0].Path + " " + r.problems[0].Message
	}
	_, message := b.flaw()
	return message
}
