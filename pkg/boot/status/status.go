// Package status defines what a machine reports about itself: slot, release, boot phases, processes, addresses and its
// Kubernetes node. Conclude turns that into a list of problems. Package inspect asks all parts of a running machine.
//
// The JSON field names are a stable interface of cairnctl and the admin API: fields may be added, never renamed.
package status

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/cairn-os/cairn/pkg/linux/loadavg"
	"github.com/cairn-os/cairn/pkg/problem"
)

// Status is what a node knows about itself. Parts that nobody could ask stay zero: without cairnd there is no Node. A
// witness has none either.
type Status struct {
	// Verdict and Problems are set by Conclude. Problems has the errors first, and causes before their effects.
	Verdict  *Verdict     `json:"summary,omitempty"`
	Problems problem.List `json:"problems"`

	Hostname  string    `json:"hostname"`
	Role      string    `json:"role,omitempty"`   // server, agent or witness; a witness has no Node
	Server    string    `json:"server,omitempty"` // host:port of the server by which the machine joins; empty on the first server
	Token     string    `json:"token,omitempty"`  // "server" on an agent whose configuration has a token that admits servers, too
	Slot      Slot      `json:"slot"`
	Trial     *Trial    `json:"trial,omitempty"` // nil unless the running slot is on trial
	Release   Release   `json:"release"`
	Config    *Config   `json:"config,omitempty"`
	UptimeS   Seconds   `json:"uptime_s"`
	Phases    []Phase   `json:"phases"`
	Processes []Process `json:"processes"`
	Addresses []Address `json:"addresses"`
	Node      *Node     `json:"node,omitempty"`
	Store     *Store    `json:"store,omitempty"`  // nil without a store, and until package inspect has asked it
	Backup    *Backup   `json:"backup,omitempty"` // nil without cairnd, and on a machine that has nothing to back up and no target
	Clock     *Clock    `json:"clock,omitempty"`
	NTP       []string  `json:"ntp,omitempty"` // the time servers that DHCP names
	Timeline  []Mark    `json:"timeline"`
	Health    *Health   `json:"health,omitempty"`   // nil during a trial, and if nobody checks the health
	Watchdog  *Watchdog `json:"watchdog,omitempty"` // nil if none is armed
	// DataDisk says which error the data disk has or had, and what to do; empty if it had none.
	DataDisk string `json:"data_disk,omitempty"`
	// DataDiskFailed says that the error is not repaired.
	DataDiskFailed bool `json:"data_disk_failed,omitempty"`
	// UpgradeProblem says why the upgrade that was begun stopped last, or which drivers the last one was refused for; empty if there is none.
	UpgradeProblem string `json:"upgrade_problem,omitempty"`
	// Rollback says why the machine went back from the version that it tried last; empty if it did not. It does not change the verdict.
	Rollback string `json:"rollback,omitempty"`
	// SecureBoot says whether the firmware has started the machine with Secure Boot on; nil without cairnd, and in container mode.
	SecureBoot *bool `json:"secure_boot,omitempty"`
	// LoaderProblem says why a PC's disk did not get the shim and GRUB of the running release. It does not change the verdict.
	LoaderProblem string `json:"loader_problem,omitempty"`
	// SpareLoader names the slot's boot partition that a PC's firmware has started in place of CAIRN_SYS. It does not change the verdict.
	SpareLoader string `json:"spare_loader,omitempty"`
	// WrittenBytes is what went to the disks in this boot, by process; also "pods", and "other" for the file system itself.
	WrittenBytes map[string]int64 `json:"written_bytes,omitempty"`
	Board        *Board           `json:"board,omitempty"` // nil without a device tree
	// Volumes is nil if there is nothing to say about them, and until package inspect has looked.
	Volumes *Volumes `json:"volumes,omitempty"`
	// ServersElsewhere are the addresses at which the machine knows its servers, if it reaches none and none is in one of its networks.
	ServersElsewhere []string `json:"servers_elsewhere,omitempty"`
	// Overlap says which network of the machine overlaps one of the cluster; empty if none does, and until package inspect has looked.
	Overlap string `json:"overlap,omitempty"`
	// Interfaces is empty until the network has started.
	Interfaces Interfaces `json:"interfaces,omitempty"`
	// NameServers are those of /etc/resolv.conf; empty until package inspect has looked.
	NameServers []string `json:"name_servers,omitempty"`
	// SilentNameServers are the machine's name servers, if none of them answers. It does not change the verdict: a shop may be offline.
	SilentNameServers []string `json:"silent_name_servers,omitempty"`
	// Workloads is nil if there is nothing to say about them, while no API server answers, and until package inspect has asked.
	Workloads *Workloads `json:"workloads,omitempty"`
	// Links are the connections by which "cairnctl --node" reaches the machine. They do not change the verdict.
	Links []Link `json:"remote_connections,omitempty"`
	// Hub is nil without cairn.fleet, on machines that are no server, and without cairnd. It does not change the verdict.
	Hub *Hub `json:"hub,omitempty"`
	// Drivers is nil if no device waits for a driver, and until package inspect has looked. It does not change the verdict.
	Drivers *Drivers `json:"drivers,omitempty"`
	// Wear is nil if no disk tells its wear, and until package inspect has asked.
	Wear *Wear `json:"wear,omitempty"`
	// Encryption is zero until package inspect has looked.
	Encryption Encryption `json:"encryption,omitzero"`
	// Hardware is zero until package inspect has looked. It does not change the verdict.
	Hardware Hardware `json:"hardware,omitzero"`
}

// Hardware is the machine's serial number, its temperature, its load, and its free disk and memory. What the machine does not tell is zero.
type Hardware struct {
	Serial       string       `json:"serial,omitempty"`
	TemperatureC *float64     `json:"temperature_c,omitempty"` // of the hottest sensor
	Load         loadavg.Load `json:"load,omitzero"`
	// DiskBytes is the size of the data partition, and DiskFreeBytes what pods can still use of it.
	DiskBytes     int64 `json:"disk_bytes"`
	DiskFreeBytes int64 `json:"disk_free_bytes"`
	// MemoryFreeBytes is what programs can take without swapping. It includes caches.
	MemoryBytes     int64 `json:"memory_bytes"`
	MemoryFreeBytes int64 `json:"memory_free_bytes"`
}

// Link is cairnd's connection to one server.
type Link struct {
	Server  string `json:"server"`            // host:port
	Problem string `json:"problem,omitempty"` // why the link is down; empty if it is up
	Refused bool   `json:"refused,omitempty"` // the server answers, but gives no link
}

// Connecting is the Problem of a Link until its first attempt has ended.
const Connecting = "connecting"

// Drivers lists the devices whose driver is in a set that the image lacks, or did not load.
type Drivers struct {
	Missing  []MissingDriver  `json:"missing,omitempty"`
	Unloaded []UnloadedDriver `json:"unloaded,omitempty"`
	Error    string           `json:"error,omitempty"` // why nobody could look
}

// Sets returns the driver sets that the devices need, each once.
func (d *Drivers) Sets() (sets []string) {
	for _, m := range d.Missing {
		sets = append(sets, m.Set)
	}
	slices.Sort(sets)
	return slices.Compact(sets)
}

// MissingDriver is a device without a driver, and the driver set that has one.
type MissingDriver struct {
	Device  string   `json:"device"` // for people: its bus, IDs, name and address
	Set     string   `json:"set"`
	Modules []string `json:"modules"` // of the set that match the device
}

// UnloadedDriver is a device without a driver, and the image's modules for it, none of which is loaded.
type UnloadedDriver struct {
	Device  string   `json:"device"` // as in MissingDriver
	Modules []string `json:"modules"`
}

// Volumes is what is wrong with local-path volumes.
type Volumes struct {
	Problems []VolumeProblem `json:"problems,omitempty"`
	Warnings []string        `json:"warnings,omitempty"` // they do not change the verdict
}

// VolumeProblem keeps the pods of a claim from starting. Its fields are volumes.Problem's, so one converts to the other.
type VolumeProblem struct {
	Code   problem.Code `json:"code"`
	Text   string       `json:"text"`
	Advice string       `json:"advice"`
}

// List returns the problems and the warnings. v may be nil.
func (v *Volumes) List() (all problem.List) {
	if v == nil {
		return nil
	}
	for _, p := range v.Problems {
		all = append(all, p.Code.New("", "%s", p.Text).WithRemedy("%s", p.Advice))
	}
	for _, text := range v.Warnings {
		all = append(all, problem.VolumeWarning.New("", "%s", text))
	}
	return all
}

// Board is the hardware as its device tree names it.
type Board struct {
	Model  string `json:"model"`
	Serial string `json:"serial,omitempty"`
}

// MarshalJSON writes empty lists as [], not as null, which is easier for scripts.
func (s Status) MarshalJSON() ([]byte, error) {
	type plain Status // without this method
	p := plain(s)
	p.Problems = append(problem.List{}, s.Problems...)
	p.Phases = append([]Phase{}, s.Phases...)
	p.Processes = append([]Process{}, s.Processes...)
	p.Addresses = append([]Address{}, s.Addresses...)
	p.Timeline = append([]Mark{}, s.Timeline...)
	return json.Marshal(p)
}

// Health says whether the machine passes the checks that a new release must pass.
type Health struct {
	Healthy bool `json:"healthy"`
	// Alarmed says that the machine has been unhealthy for so long that it alarmed people.
	Alarmed bool `json:"alarmed,omitempty"`
	// Restarted says that the machine was restarted because it was unhealthy. It is not restarted again until it has
	// been healthy for a day.
	Restarted bool   `json:"restarted,omitempty"`
	Text      string `json:"text,omitempty"` // what fails
	// AgeS is the time since the checks were made.
	AgeS    Seconds       `json:"age_s,omitempty"`
	Failing []FailedCheck `json:"failing,omitempty"`
}

// FailedCheck is a health check that does not pass.
type FailedCheck struct {
	Name string `json:"name"`
	Text string `json:"text"`
}

// NodeCheck is the name of the check that wants the Node to be Ready.
const NodeCheck = "node"

// Store is what this machine's store says of itself.
type Store struct {
	Healthy bool     `json:"healthy"` // it has a quorum
	Text    string   `json:"text"`
	Silent  bool     `json:"silent,omitempty"`  // it did not answer
	Offline []string `json:"offline,omitempty"` // the voters that its leader misses
	Loss    string   `json:"loss,omitempty"`    // what a rollback has cost
}

// Slot is the running slot and how far it is trusted.
type Slot struct {
	Name  string    `json:"name"` // "a" or "b"; empty when the node has no slots (container mode)
	State SlotState `json:"state"`
	Live  bool      `json:"live,omitempty"` // its disk is in memory: the machine started from a CD or the network
}

// SlotState says whether the running slot was confirmed.
type SlotState string

// The states of a running slot. It is SlotUnknown if there is no slot state.
const (
	SlotConfirmed SlotState = "confirmed"
	SlotTrial     SlotState = "trial"
	SlotUnknown   SlotState = "unknown"
)

// Trial is what a slot on trial has left.
type Trial struct {
	TriesLeft int     `json:"tries_left"` // boots after this one
	DeadlineS Seconds `json:"deadline_s"` // since power-on, like UptimeS; init goes back if the slot is not confirmed by then
}

// Watchdog is the hardware watchdog, which resets the machine if init stops feeding it.
type Watchdog struct {
	Name     string  `json:"name,omitempty"` // as its driver calls it
	TimeoutS Seconds `json:"timeout_s"`
	// CausedReset says that the watchdog caused the last restart, because the machine hung. Many drivers do not know,
	// Intel's among them: then it is false.
	CausedReset bool `json:"caused_reset"`
}

// Release is the version of the running root. Its fields are release.Info's, so one converts to the other.
type Release struct {
	Version    string `json:"version"`
	Kubernetes string `json:"kubernetes"`
	Kernel     string `json:"kernel"`
	BuildTime  int64  `json:"build_time"` // seconds since the epoch
	// DevelopmentKeys says that the machine trusts releases by development keys, which are easily lost or copied.
	DevelopmentKeys bool `json:"development_keys,omitempty"`
}

// Config says which generation of the configuration the machine runs with.
type Config struct {
	Generation int    `json:"generation"` // 0: the machine could not keep it
	Release    string `json:"release"`    // the release that kept it
	// Problem lists what is wrong with the present configuration. The machine then uses an earlier one, if it has one.
	Problem string `json:"problem,omitempty"`
	// Idle says why the machine is no node and joins no cluster: IdleWrong, IdleInstaller, IdleRestore or IdleUnencrypted. It is "" for a node.
	Idle     string   `json:"idle,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	// Reloads counts how often init has applied the files since the boot. ReloadError is what failed the last time.
	Reloads     int    `json:"reloads,omitempty"`
	ReloadError string `json:"reload_error,omitempty"`
	// OldNetwork says that the configured interfaces and Wi-Fi reached nothing, and the last ones that did are in use.
	OldNetwork bool `json:"old_network,omitempty"`
	// TryEndsS is when init drops the config file on trial, since power-on; 0 if there is none.
	TryEndsS Seconds `json:"try_ends_s,omitempty"`
}

// Reasons for which a machine only starts its network and lets its owner in.
const (
	IdleWrong     = "wrong"     // the configuration is wrong, and there is no earlier one
	IdleInstaller = "installer" // the system installs Cairn on another disk
	IdleRestore   = "restore"   // the backup beside the seed is not restored, or not yet
	// IdleUnencrypted says that the configuration asks for encryption, and the machine cannot encrypt. Config.Problem says why.
	IdleUnencrypted = "unencrypted"
)

// SeedBackupPhase is the name of the Phase that restores the backup beside the seed.
const SeedBackupPhase = "seed backup"

// Phase is one finished boot phase.
type Phase struct {
	Name      string  `json:"name"`
	StartS    Seconds `json:"start_s"` // since power-on as the kernel counts it
	DurationS Seconds `json:"duration_s"`
	Skipped   bool    `json:"skipped,omitempty"` // its condition did not hold
	Error     string  `json:"error,omitempty"`
}

// Silent is the state of a process that was ready and has given no sign of life since SinceS. Init restarts it if that lasts.
const Silent = "silent"

// Process is one supervised process.
type Process struct {
	Name     string  `json:"name"`
	State    string  `json:"state"`             // a supervise.State, or Silent
	SinceS   Seconds `json:"since_s,omitempty"` // when the state began, or a run of failed starts; since power-on
	PID      int     `json:"pid,omitempty"`
	Restarts int     `json:"restarts"`
	StartedS Seconds `json:"started_s,omitempty"` // last start, since power-on
	ReadyS   Seconds `json:"ready_s,omitempty"`   // when the running instance became ready, since power-on
	LastExit string  `json:"last_exit,omitempty"`
	Message  string  `json:"message,omitempty"` // the last STATUS= of the process
	// Failures counts the runs in a row that have ended by themselves. LastError is what the last of them said last.
	Failures  int    `json:"failures,omitempty"`
	LastError string `json:"last_error,omitempty"`
	// RSSBytes is the memory of the main process. GroupBytes and GroupPeakBytes are those of its cgroup with page
	// cache and children, if there is cgroup v2.
	RSSBytes       int64  `json:"rss_bytes,omitempty"`
	GroupBytes     int64  `json:"group_bytes,omitempty"`
	GroupPeakBytes int64  `json:"group_peak_bytes,omitempty"`
	Log            string `json:"log,omitempty"` // path of its log file
	// Starved says that a Silent process waits for a CPU of an overloaded machine. Init then gives it more time.
	Starved bool `json:"starved,omitempty"`
	// AddressPercent is how much of its address space the main process has mapped; only on machines with 32 bits.
	AddressPercent int64 `json:"address_percent,omitempty"`
}

// Address is one address of a network link, in CIDR form.
type Address struct {
	Link   string `json:"interface"`
	Prefix string `json:"prefix"`
}

// Node is the Kubernetes Node as the API server shows it.
type Node struct {
	Name   string `json:"name"`
	Ready  bool   `json:"ready"`  // the cluster says so now, and the kubelet lives
	Reason string `json:"reason"` // of the Ready condition, or why nobody could read it
	// LastReadyS is when the Node was last known to be Ready, since power-on, if it is not now. 0: not in this boot.
	LastReadyS Seconds `json:"last_ready_s,omitempty"`
	// Message is the condition's text.
	Message string `json:"message,omitempty"`
	Version string `json:"version,omitempty"` // the kubelet's
}

// Unreachable is the Reason of a Node while no API server answers.
const Unreachable = "Unreachable"

// Clock says whether the time is right.
type Clock struct {
	Synchronized bool    `json:"synchronized"` // by a time server since the boot
	Server       string  `json:"server,omitempty"`
	OffsetS      Seconds `json:"offset_s"`        // the last one measured, before its correction
	AgeS         Seconds `json:"age_s,omitempty"` // since that measurement
	Error        string  `json:"error,omitempty"`
}

// Mark is a named moment of the boot's timeline.
type Mark struct {
	Name string  `json:"name"`
	AtS  Seconds `json:"at_s"` // since power-on
}

// Seconds is a duration. JSON shows it as a number of seconds with milliseconds.
type Seconds float64

// InSeconds converts d, rounded to a millisecond.
func InSeconds(d time.Duration) Seconds {
	return Seconds(float64(d.Round(time.Millisecond).Milliseconds()) / 1000)
}

// Duration converts s back.
func (s Seconds) Duration() time.Duration { return time.Duration(float64(s) * float64(time.Second)) }

// String returns the time as people read it: 38ms, 2.41s, 71.3s.
func (s Seconds) String() string {
	switch {
	case s < 1:
		return fmt.Sprintf("%.0fms", float64(s)*1000)
	case s < 10:
		return fmt.Sprintf("%.2fs", float64(s))
	default:
		return fmt.Sprintf("%.1fs", float64(s))
	}
}

// Rough returns a longer time as people say it: 35s, 3m, 5h, 2d.
func (s Seconds) Rough() string {
	switch {
	case s < 120:
		return fmt.Sprintf("%.0fs", float64(s))
	case s < 2*3600:
		return fmt.Sprintf("%.0fm", float64(s)/60)
	case s < 48*3600:
		return fmt.Sprintf("%.0fh", float64(s)/3600)
	default:
		return fmt.Sprintf("%.0fd", float64(s)/(24*3600))
	}
}
