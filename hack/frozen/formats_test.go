package frozen

import "regexp"

// format is all that shares one version.
type format struct {
	name    string // of its folder of samples
	version string // the constant FOLDER.NAME, or the file of a CRD
	parts   []part
	// constants takes in each constant with a matching value that no format before this one has, except those of migrations.
	constants *regexp.Regexp
	tag       string // of its structs; "": json
	strict    bool   // its readers refuse what they do not know, so a new name needs a new version
	note      string // for whoever changes it
}

// part is a file, an object or a message.
type part struct {
	name string // in the files "names"
	dir  string
	// declarations are patterns for types, constants and variables in dir, or names of files there. A type brings all types within it.
	declarations string
}

const strictIn010 = "0.1.0 refuses unknown fields here: write no new field while a cluster can hold that release."

// formats lists all that outlives a restart or reaches another machine.
var formats = []format{
	{name: "config", version: "pkg/upgrade/release.ConfigSchema", tag: "yaml", strict: true, parts: []part{{"config", "pkg/config", "Config"}}},
	{name: "backup", version: "pkg/backup.format", parts: []part{{"backup", "pkg/backup", "Header *Entry *Dir"}}},
	{name: "boot", version: "pkg/boot/slot.version", note: "BIOS and ARM never renew GRUB, and both slots read these files.", parts: []part{
		{"slot", "pkg/boot/slot", "signature reportVersion Slot Stage"},
		{"files", "pkg/boot/bootloader", "State1 State2 Trial Watchdog HeaderCopy Installed"},
		{"files", "pkg/boot/bootargs", "*File Tries*"},
		{"mark", "pkg/boot/encryption", "Stage"},
		{"token", "pkg/boot/encryption", "Token"},
	}},
	{name: "release", version: "pkg/upgrade/release.format", note: "A machine that was off for a year must still find the next release.", parts: []part{
		{"manifest", "pkg/upgrade/release", "Manifest BootImage RootImage"},
		{"channel", "pkg/upgrade/release", "Channel"},
		{"drivers", "pkg/boot/drivers", "Catalog"},
		{"lists", "pkg/upgrade/chunk", "sizesMagic deltasMagic"},
	}},
	{name: "store", version: "pkg/store.format", strict: true, parts: []part{{"database", "pkg/store", "schema dictionary1.txt"}}},
	{name: "book", version: "pkg/store/peer.bookVersion", parts: []part{
		{"file", "pkg/store/peer", "bookFile"},
		{"entry", "pkg/store/peer", "wireEntry"},
	}},
	{name: "members", version: "pkg/store/cluster.protocolMember", parts: []part{
		{"protocols", "pkg/store/cluster", "protocol*"},
		{"status", "pkg/store/storeapi", "Status"},
		{"join", "pkg/store/storeapi", "Join"},
		{"lead", "pkg/store/storeapi", "Lead"},
		{"problem", "pkg/store/storeapi", "Problem"},
	}},
	{name: "join", version: "pkg/cluster/join.newestProtocol", note: "Keep speaking the versions of the release before.", parts: []part{
		{"protocol", "pkg/cluster/join", "CAPath JoinPath RenewPath label* scrypt*"},
		{"envelope", "pkg/cluster/join", "envelope"},
		{"request", "pkg/cluster/join", "request"},
		{"reply", "pkg/cluster/join", "reply"},
		{"answer", "pkg/cluster/join", "answer"},
		{"signed", "pkg/cluster/join", "signedRequest"},
		{"renewal", "pkg/cluster/join", "renewal"},
		{"problem", "pkg/cluster/join", "Refusal"},
	}},
	{name: "enroll", version: "pkg/cluster/enroll.Path", parts: []part{
		{"request", "pkg/cluster/enroll", "Path Request"},
		{"answer", "pkg/cluster/enroll", "Answer"},
	}},
	{name: "split", version: "pkg/cluster/split.Path", parts: []part{{"answer", "pkg/cluster/split", "Path Answer"}}},
	{name: "tunnel", version: "pkg/cluster/tunnel.Path", parts: []part{{"request", "pkg/cluster/tunnel", "*Path upgrade *Header"}}},
	{name: "remote", version: "pkg/cluster/remote.NodesPath", parts: []part{
		{"remote", "pkg/cluster/remote", "Group NodesPath Subresource *Parameter *Header Level NodeList"},
		{"frames", "pkg/cluster/remote", "Kind"},
	}},
	{name: "fleet", version: "pkg/fleet.LinkPath", note: "A hub and its sites differ in version for years.", parts: []part{
		{"link", "pkg/fleet", "LinkPath HelloHeader StandingPath ReportsPath Party Purpose"},
		{"proxy", "pkg/fleet", "ProxyPath SSHPath SSHProtocol"},
		{"proxy", "pkg/fleet/forward", "UpgradeHeader"},
		{"hello", "pkg/fleet", "Hello"},
		{"standing", "pkg/fleet", "Standing"},
		{"report", "pkg/fleet", "Report"},
		{"report", "pkg/boot/status", "ReportAnnotation"},
		{"annotation", "pkg/fleet/site", "annotation"},
		{"site", "pkg/fleet", "Group Resource Site"},
		{"rollout", "pkg/fleet", "RolloutResource Everywhere Rollout"},
		{"upgrade", "pkg/fleet/site", "hubUpgrade attemptAnnotation"},
		{"api", "pkg/fleet", "HubGroup SummariesPath ApplicantsPath ApprovalsPath TokensPath"},
		{"summaries", "pkg/fleet", "SummaryList"},
		{"applicants", "pkg/fleet", "ApplicantList"},
		{"approval", "pkg/fleet", "Approval"},
		{"tokens", "pkg/fleet", "TokenList"},
		{"crd", "pkg/kube/hub", "definitions.yaml"},
		{"token", "pkg/kube/hub", "tokenType tokenPrefix tokenField tokenAnnotation storedToken"},
	}},
	{name: "bundle", version: "pkg/fleet/bundle.format", note: "A workstation signs what sites of any release read.", parts: []part{
		{"signed", "pkg/fleet/bundle", "Head Part signatureUse headKey signatureKey ManifestsDir configOf*"},
		{"secret", "pkg/fleet/bundle", "*Secret OutcomeAnnotation orderKey Edition"},
		{"link", "pkg/fleet", "BundlePath BundleParameter BundleResource"},
		{"record", "pkg/fleet/trial", "recordFile record"},
		{"config", "pkg/config/sources", "Bundle"},
	}},
	{name: "offline", version: "pkg/kube/offline.recordVersion", parts: []part{{"record", "pkg/kube/offline", "FileName record optOut"}}},
	{name: "images", version: "pkg/kube/imagecache.Path", parts: []part{
		{"offer", "pkg/kube/imagecache", "Path *Parameter offer"},
		{"cache", "pkg/kube/imagecache", "cacheNamespace *Label optOut"},
	}},
	{name: "declared", version: "pkg/kube/node/declared.format", note: strictIn010, parts: []part{
		{"declared", "pkg/kube/node/declared", "Annotation wire"},
	}},
	{name: "rotation", version: "pkg/cluster/rotation.format", note: strictIn010, parts: []part{
		{"rotation", "pkg/cluster/rotation", "secretType stateKey State"},
		{"rotation", "pkg/cluster/join", "RotationName"},
	}},
	{name: "orders", version: "pkg/upgrade/nodeupgrade.format", parts: []part{
		{"wanted", "pkg/upgrade/nodeupgrade", "WantedAnnotation Wanted"},
		{"state", "pkg/upgrade/nodeupgrade", "StateAnnotation State"},
	}},
	{name: "upgrades", version: "pkg/upgrade/rollout/upgrade.yaml", parts: []part{
		{"crd", "pkg/upgrade/rollout", "upgrade.yaml"},
		{"object", "pkg/upgrade/rollout", "Upgrade"},
	}},
	{name: "machines", version: "pkg/kube/control/machines/crd.yaml", parts: []part{
		{"crd", "pkg/kube/control/machines", "crd.yaml"},
		{"object", "pkg/kube/control/machines", "machine"},
	}},
	{name: "addons", version: "pkg/kube/addons/deploy/crd.yaml", parts: []part{
		{"crd", "pkg/kube/addons/deploy", "crd.yaml"},
		{"object", "pkg/kube/addons/deploy", "state"},
	}},
	// The files below /var/lib/cairn, and the objects in the store that have no version of their own.
	{
		name: "data", version: "pkg/upgrade/migrate.Current", constants: regexp.MustCompile(`^/var/lib/cairn\S*$|^cairn-os\.io/\S+$`),
		note: "A machine rolls back, and servers of two releases share the store: the release before must still find what it needs.",
		parts: []part{
			{"format", "pkg/upgrade/migrate", "formatFile"},
			{"membership", "pkg/cluster/membership", "Membership"},
			{"servers", "pkg/cluster/balancer", "FileName content"},
			{"keys", "pkg/cluster/pki", "*CA ServiceAccount KubeletClient KubeletServer Store"},
			{"keys", "pkg/cluster/join", "nodeTLS serverTLS encryptionName"},
			{"volumes", "pkg/cluster/volumes", "List"},
			{"claim", "pkg/cluster/volumes", "claimAttribute Claim"},
			{"trash", "pkg/cluster/volumes", "trashName hoursName removingPrefix stampLayout"},
			{"recovery", "pkg/cluster/volumes", "stagedPrefix"},
			{"generation", "pkg/config/generation", "file"},
			{"source", "pkg/config/generation", "source"},
			{"access", "pkg/config/sources", "granted"},
			{"lease", "pkg/boot/dhcp", "Lease"},
			{"encryption", "pkg/boot/encryption", "stateFile State"},
			{"reset", "pkg/boot/reset", "Request"},
			{"restore", "pkg/boot/restore", "Plan"},
			{"promotion", "pkg/cluster/split", "*File"},
			{"promotion", "pkg/config", "PromotedFile"},
			{"attempt", "pkg/upgrade/history", "attemptsDir Attempt"},
			{"upgrade", "pkg/upgrade/history", "stateFile State"},
			{"upgrade-request", "pkg/upgrade/history", "requestFile Request"},
			{"quarantine", "pkg/upgrade/history", "quarantineFile quarantineList"},
			{"backups", "pkg/backup/schedule", "Record"},
			{"health", "pkg/machine/healthwatch", "kept"},
			{"images", "pkg/kube/airgap", "record"},
			{"pod-network", "pkg/kube/podnet", "memoryFile memory"},
			{"member", "pkg/store/member", "identityFile Identity"},
			{"mark", "pkg/store/damage", "markFile Mark"},
			{"loss", "pkg/store/cluster", "lossFile loss"},
			{"restoring", "pkg/store/cluster", "restoringFile restoring"},
			{"restored", "pkg/store/cluster", "restoredFile restored"},
			{"voters", "pkg/store/cluster", "votersFile"},
			{"snapshot", "pkg/store/snapshot", "noteBucket noteKey note"},

			{"format", "pkg/upgrade/migrate/objects", "Annotation formatMap formatKey"},
			{"conditions", "pkg/boot/status", "UnhealthyCondition"},
			{"problems", "pkg/boot/status", "ProblemsAnnotation"},
			{"problems", "pkg/problem", "Problem"},
			{"conditions", "pkg/upgrade", "ConditionType"},
			{"tokens-and-nodes", "pkg/cluster/join", "TokenPrefix NodePrefix key[A-Z]*"},
			{"former-name", "pkg/cluster/join", "FormerName"},
			{"settings", "pkg/cluster/join", "SettingsName settingsKey"},
			{"revocations", "pkg/cluster/revocation", "FileName Revocation"},
			{"revocations", "pkg/cluster/join", "revocationPrefix"},
			{"kubeconfig", "pkg/kube/control/access", "recordPrefix recordKey Unit"},
			{"kubeconfig", "pkg/kube/controlapi", "Kubeconfig"},
			{"kubernetes-version", "pkg/kube/control", "dataVersionKey"},
			{"machine-config", "pkg/kube/control/machines", "configKey"},
			{"recreate", "pkg/kube/recreate", "volumeKey podKey"},
			{"create-claim", "pkg/kube/addons/storage", "claimMetadata"},
			{"wireguard", "pkg/kube/podnet", "wireguardData"},
		},
	},
}

// notFormats has patterns for FOLDER.NAME of what only looks like a format, by the reason.
var notFormats = map[string]string{
	"the processes of one boot tell it each other, or cairnctl prints it": `
		pkg/backup.Contents pkg/backup.Summary pkg/backup.Verified pkg/backup/recovery.* pkg/backup/schedule.failure pkg/backup/stage.Result pkg/backup/target.File
		pkg/boot/drivers.Loss pkg/boot/firmware.Card pkg/boot/initctl.* pkg/boot/install.Disk pkg/boot/status.*
		pkg/cluster/volumes.Answer pkg/cluster/volumes.Directory pkg/cluster/volumes.Disk pkg/cluster/volumes.Loss pkg/cluster/volumes.Request pkg/cluster/volumes.Used
		pkg/cmd/cairnctl.* pkg/fleet/overview.* pkg/linux/childerror.Error
		pkg/config.Recipients pkg/config.Setting.MarshalJSON pkg/config/change.Plan pkg/kube/controlapi.* pkg/linux/loadavg.Load pkg/linux/socketapi.*
		pkg/machine/machineapi.* pkg/store/snapshot.File pkg/store/snapshot.Info pkg/store/snapshot.KeeperStatus pkg/store/snapshot.Restored
		pkg/upgrade.*Plan pkg/upgrade.Progress pkg/upgrade.Request pkg/upgrade.Status
		pkg/upgrade/health.Check pkg/upgrade/health.Progress pkg/upgrade/health.Verdict pkg/upgrade/signing.Document pkg/upgrade/verify.*`,
	"Kubernetes, OCI, LUKS or Tang defines it": `
		pkg/boot/tang.exchangeKey pkg/boot/tang.jwk pkg/boot/tang.signature pkg/cluster/kubeclient.* pkg/kube/airgap.survey.readConfig pkg/linux/luks.metadata
		pkg/fleet/client.*ubeconfig* pkg/fleet/bundle.object pkg/fleet/site.node pkg/fleet/site.Upgrader.apply pkg/machine/nodewatch.event pkg/machine/nodewatch.node* pkg/machine/support.* pkg/upgrade/ownnode.*
		pkg/upgrade/health.container pkg/upgrade/health.parsePods pkg/upgrade/health.pod pkg/upgrade/health.state`,
	"it reads a part of another format":       "pkg/backup/stage.Access.add pkg/fleet/site.upgrade*",
	"it reads the version of other formats":   "pkg/cluster/versioned.Unmarshal",
	"it counts the entries of another format": "pkg/backup.checkHeaderSize",
}
