package status

import (
	"strings"
	"time"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/problem"
)

// diagnosis finds the problems that the fields of a Status show. Each of its checks looks at one part, and adds all that it finds.
type diagnosis struct {
	Status
	now   time.Time
	found problem.List
}

func (d *diagnosis) add(p problem.Problem) { d.found = append(d.found, p) }

// addSince adds a problem that began at a time since power-on. 0 is not known.
func (d *diagnosis) addSince(at Seconds, p problem.Problem) {
	if at != 0 {
		p = p.From(d.now.Add(-(d.UptimeS - at).Duration()))
	}
	d.add(p)
}

// idle finds why a machine is no node.
func (d *diagnosis) idle() {
	if d.Config == nil {
		return
	}
	switch d.Config.Idle {
	case IdleWrong:
		d.add(problem.ConfigUnusable.New("", "the configuration is wrong, so this machine joins no cluster"))
	case IdleUnencrypted:
		d.add(problem.EncryptionImpossible.New("", "this machine cannot encrypt, so it joins no cluster: %s", d.Config.Problem))
	case IdleInstaller:
		d.add(d.installer())
	case IdleRestore:
		d.add(d.seedBackup())
	}
}

// installer returns the problem of a system that installs Cairn. The installer's message says why it gave up.
func (d *diagnosis) installer() problem.Problem {
	for _, p := range d.Processes {
		if installs := p.Name == "install" || p.Name == "enroll"; installs && p.Message != "" {
			return problem.NotInstalled.New("", "Cairn is not installed: %s", p.Message)
		}
	}
	return problem.NotInstalled.New("", "this system installs Cairn, and is not a node").WithRemedy("See its console, or `cairnctl help install`.")
}

func (d *diagnosis) seedBackup() problem.Problem {
	for _, p := range d.Phases {
		if p.Name == SeedBackupPhase && p.Error != "" {
			return problem.SeedBackupNotRestored.New("", "the backup beside the seed is not restored, so this machine begins no cluster: %s", p.Error)
		}
	}
	return problem.SeedBackupNotRestored.New("", "this machine restores the backup beside its seed").WithRemedy("It reboots by itself.")
}

func (d *diagnosis) disks() {
	switch {
	case d.DataDiskFailed:
		d.add(problem.DataDiskFailed.New("", "%s", d.DataDisk))
	case d.DataDisk != "":
		d.add(problem.DataDiskRepaired.New("", "%s", d.DataDisk))
	}
	if d.Encryption.RecoveryKeyUnfetched {
		d.add(problem.RecoveryKeyUnfetched.New("", "nobody has fetched the recovery key"))
	}
	if d.Wear == nil {
		return
	}
	for _, disk := range d.Wear.Disks {
		if disk.ReserveLow || disk.UsedPercent >= 100 {
			d.add(problem.DiskWornOut.New("disk "+disk.Name, "it %s", disk.used()))
		}
	}
}

func (d *diagnosis) drivers() {
	if d.Drivers == nil {
		return
	}
	if sets := d.Drivers.Sets(); len(sets) > 0 {
		d.add(problem.DriverMissing.New("", "this image lacks the drivers of some devices; `--verbose` names them").
			WithRemedy("If you need them, build the image with `./build.sh image --with %s`.", strings.Join(sets, ",")))
	}
	for _, u := range d.Drivers.Unloaded {
		d.add(problem.DriverNotLoaded.New(u.Device, "its driver %s is not loaded", strings.Join(u.Modules, " or ")).
			WithRemedy("Run `modprobe %s` to try again and see the error.", u.Modules[0]))
	}
}

func (d *diagnosis) network() {
	if d.Config != nil && d.Config.OldNetwork {
		d.add(problem.NetworkReverted.New("", "the configured network reached nothing, and the last one that did is in use"))
	}
	if d.Interfaces.Disconnected() {
		down := problem.NetworkDown.New("", "the network is down: %s", d.Interfaces)
		if !d.Interfaces.AnyFound() {
			down = down.WithRemedy("Compare the config file with `ip link`, and see `cairnctl help network`.")
		}
		d.add(down)
	}
	if d.Overlap != "" {
		d.add(problem.NetworksOverlap.New("", "%s", d.Overlap))
	}
	if len(d.SilentNameServers) > 0 {
		d.add(problem.NameServersSilent.New("", "no name server answers at %s, so only the cluster's own names resolve", strings.Join(d.SilentNameServers, ", ")))
	}
}

func (l Link) failed() bool { return l.Problem != "" && l.Problem != Connecting }

// servers finds out whether the machine reaches its servers. cairnd's links tell that also while the kubelet waits.
func (d *diagnosis) servers() {
	var silent []string
	for _, link := range d.Links {
		if link.failed() && !link.Refused {
			silent = append(silent, link.Server)
		}
	}
	agentNotReady := d.Role == config.RoleAgent && d.Node != nil && !d.Node.Ready
	allSilent := len(silent) > 0 && len(silent) == len(d.Links)
	switch {
	case len(d.ServersElsewhere) > 0 && len(d.Addresses) > 0:
		d.add(problem.ServersElsewhere.New("", "this machine is at %s, its servers were in another network at %s, and they answer neither there nor by multicast DNS",
			d.Addresses[0].Prefix, strings.Join(d.ServersElsewhere, ", ")))
	case agentNotReady && allSilent:
		d.addSince(d.Node.LastReadyS, problem.ServersUnreachable.New("",
			"%s", problem.WithCause("no server answers at "+strings.Join(silent, ", "), d.Links[0].Problem)))
	default:
		for _, link := range d.Links {
			if link.failed() {
				d.add(problem.RemoteLinkDown.New("", "--node does not reach this machine through %s: %s", link.Server, link.Problem))
			}
		}
	}
}

func (d *diagnosis) store() {
	s := d.Store
	switch {
	case s == nil:
		return
	case s.Silent:
		d.add(problem.StoreSilent.New("the store", "%s", s.Text))
	case !s.Healthy:
		d.add(problem.StoreNoQuorum.New("the store", "%s", s.Text))
	}
	for _, name := range s.Offline {
		d.add(problem.StoreVoterOffline.New("the store", "its voter %s is offline", name))
	}
	if s.Loss != "" {
		d.add(problem.StoreRolledBack.New("the store", "%s", s.Loss))
	}
}

func (d *diagnosis) node() {
	switch n := d.Node; {
	case n == nil || n.Ready:
	case n.Reason == Unreachable:
		d.addSince(n.LastReadyS, problem.APIUnreachable.New("", "no API server answers: %s", n.Message))
	default:
		d.addSince(n.LastReadyS, problem.NodeNotReady.New("", "the Node is not Ready: %s", strings.TrimSuffix(n.Reason+": "+n.Message, ": ")))
	}
}

func (d *diagnosis) checks() {
	if d.Health == nil {
		return
	}
	for _, c := range d.Health.Failing {
		// The Node's state is newer than the check's, and has its own problem.
		if c.Name != NodeCheck || d.Node == nil {
			d.add(problem.HealthCheckFailed.New("check "+c.Name, "%s", c.Text))
		}
	}
}

func (d *diagnosis) settings() {
	c := d.Config
	if c == nil {
		c = &Config{}
	}
	if c.Problem != "" && c.Idle == "" {
		d.add(problem.ConfigInvalid.New("", "the configuration is wrong, and an earlier one is in use"))
	}
	if c.ReloadError != "" {
		d.add(problem.ConfigNotApplied.New("", "the last change of the configuration failed: %s", c.ReloadError))
	}
	for _, warning := range c.Warnings {
		d.add(problem.ConfigWarning.New("", "%s", warning))
	}
	for _, p := range d.Phases {
		// The network keeps trying after its phase. What the other phases could not do stays undone.
		if p.Error != "" && p.Name != "network" && p.Name != SeedBackupPhase {
			d.addSince(p.StartS, problem.BootPhaseFailed.New("", "the boot's phase %s failed: %s", p.Name, p.Error))
		}
	}
	if d.Token != "" {
		d.add(problem.AgentHasServerToken.New("", "this agent's cairn.token admits %ss, too", d.Token))
	}
}

func (d *diagnosis) upgrades() {
	if d.UpgradeProblem != "" {
		d.add(problem.UpgradeStalled.New("the upgrade", "%s", d.UpgradeProblem))
	}
	if d.Rollback != "" {
		d.add(problem.UpgradeRolledBack.New("", "%s", d.Rollback))
	}
	if d.LoaderProblem != "" {
		d.add(problem.BootLoaderNotRenewed.New("the boot loader", "%s", d.LoaderProblem))
	}
	if d.SpareLoader != "" {
		d.add(problem.SpareLoaderStarted.New("", "the firmware has started the spare boot loader on %s, so an upgrade can lock a disk that the TPM unlocks", d.SpareLoader))
	}
}

// backups finds errors only in backups that the owner has configured.
func (d *diagnosis) backups() {
	switch b := d.Backup; {
	case b == nil || b.NothingToSend:
	case b.Target == "" && b.Last != nil:
		d.add(problem.BackupTargetRemoved.New("", "backups to %s have stopped, because cairn.backup has no target any more: %s", b.Last.Target, b.age()))
	case b.Target == "":
		d.add(problem.BackupNotConfigured.New("", "this machine sends no backups, because cairn.backup has no target"))
	case b.Error != "":
		d.add(problem.BackupFailed.New("", "the backup to %s failed: %s", b.Target, b.Error).From(d.now.Add(-b.FailingS.Duration())))
	case b.Overdue:
		d.add(problem.BackupOverdue.New("", "a backup is overdue: %s", b.age()))
	case b.Last != nil && b.Last.Predecessor != "" && b.Last.Target == b.Target:
		d.add(problem.BackupSetAside.New("", "this server has a new cluster, and sets its backups aside: %s holds %s of the cluster before",
			b.Target, b.Last.Predecessor))
	}
}
