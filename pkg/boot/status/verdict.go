package status

import (
	"fmt"
	"strings"
)

// UnhealthyCondition is the type of the Node's condition that holds while the machine's own verdict is bad.
const UnhealthyCondition = "MachineUnhealthy"

// Verdict says whether the machine is healthy, or what is wrong first.
type Verdict struct {
	Healthy bool    `json:"healthy"`
	Problem string  `json:"problem,omitempty"`
	ForS    Seconds `json:"for_s,omitempty"` // how long the problem has lasted; 0: not known
	Advice  string  `json:"advice,omitempty"`
}

// String returns the verdict as one line.
func (v Verdict) String() string {
	if v.Healthy {
		return "Healthy."
	}
	lasts := ""
	if v.ForS > 0 {
		lasts = " for " + v.ForS.Rough()
	}
	return strings.TrimSpace(fmt.Sprintf("Unhealthy%s: %s. %s", lasts, v.Problem, v.Advice))
}

// Judge looks for the first problem. Causes come before what follows from them: processes stand in the order in which they need
// each other, and all else needs the processes.
func (s Status) Judge() Verdict {
	v := s.judge()
	v.Problem = strings.TrimRight(strings.Join(strings.Fields(v.Problem), " "), ".")
	return v
}

const reconnectAdvice = "If they have new addresses, run `cairnctl cluster reconnect ADDRESS`."

// justBooted is how long after a boot it is normal that processes still start.
const justBooted Seconds = 120

func (s Status) judge() Verdict {
	since := func(at Seconds) Seconds {
		if at == 0 {
			return 0
		}
		return s.UptimeS - at
	}
	switch c := s.Config; {
	case c != nil && c.Idle == IdleWrong:
		return Verdict{Problem: "the configuration is wrong, so this machine joins no cluster", Advice: "Fix the errors below, as `cairnctl help config` says."}
	case c != nil && c.Idle == IdleUnencrypted:
		return Verdict{Problem: "this machine cannot encrypt, so it joins no cluster: " + c.Problem, Advice: "See `cairnctl help encryption`."}
	case c != nil && c.Idle == IdleInstaller:
		return s.judgeInstaller()
	case c != nil && c.Idle == IdleRestore:
		return s.judgeSeedBackup()
	case c != nil && c.OldNetwork:
		return Verdict{Problem: "the configured network reached nothing, and the last one that did is in use", Advice: "Fix cairn.network or cairn.wifi, and run `cairnctl config apply`."}
	}
	if s.Interfaces.Disconnected() {
		advice := "Check the cable and the switch, or the Wi-Fi."
		if !s.Interfaces.AnyFound() {
			advice = "Compare the config file with `ip link`, and see `cairnctl help network`."
		}
		return Verdict{Problem: "the network is down: " + s.Interfaces.String(), Advice: advice}
	}
	if len(s.ServersElsewhere) > 0 && len(s.Addresses) > 0 {
		return Verdict{
			Problem: fmt.Sprintf("this machine is at %s, its servers were in another network at %s, and they answer neither there nor by multicast DNS",
				s.Addresses[0].Prefix, strings.Join(s.ServersElsewhere, ", ")),
			Advice: "Check the uplink and the servers. " + reconnectAdvice,
		}
	}
	for _, p := range s.Processes {
		if problem, advice := p.problem(); problem != "" {
			if s.UptimeS < justBooted && p.startsFirstTime() {
				advice = "The machine has just booted: wait a minute. " + advice
			}
			return Verdict{Problem: problem, ForS: since(p.SinceS), Advice: advice}
		}
	}
	checkFails := s.Health != nil && !s.Health.Healthy
	switch n := s.Node; {
	case s.Store != nil && !s.Store.Healthy:
		return Verdict{Problem: "the store: " + s.Store.Text, Advice: "See `cairnctl store status`."}
	case n != nil && n.Reason == "Unreachable":
		return Verdict{Problem: "no API server answers: " + n.Message, ForS: since(n.LastReadyS), Advice: "See `cairnctl status` on the servers. " + reconnectAdvice}
	case n != nil && !n.Ready:
		return Verdict{Problem: "the Node is not Ready: " + n.Reason + ": " + n.Message, ForS: since(n.LastReadyS), Advice: "See `cairnctl logs node`."}
	case checkFails && !s.NodeRecovered():
		return Verdict{Problem: "a check fails: " + s.Health.Text, Advice: "See `cairnctl help troubleshooting`."}
	case s.Config != nil && s.Config.Problem != "":
		return Verdict{Problem: "the configuration is wrong, and an earlier one is in use", Advice: "Fix the errors below, and restart the machine."}
	case s.Config != nil && s.Config.ReloadError != "":
		return Verdict{Problem: "the last change of the configuration failed: " + s.Config.ReloadError, Advice: "Fix that, and run `cairnctl config apply`."}
	}
	for _, p := range s.Processes { // after the store and the Node, whose failure is the usual cause
		if warning := p.Warning(); warning != "" {
			return Verdict{Problem: p.Name + " warns: " + warning, Advice: fmt.Sprintf("See `cairnctl logs %s`.", p.Name)}
		}
	}
	for _, p := range s.Phases {
		// The network keeps trying after its phase. What the other phases could not do stays undone.
		if p.Error != "" && p.Name != "network" {
			return Verdict{Problem: "the boot's phase " + p.Name + " failed: " + p.Error, Advice: "Fix that, and restart the machine."}
		}
	}
	if s.Overlap != "" {
		return Verdict{Problem: s.Overlap, Advice: "See `cairnctl help network`."}
	}
	if v := s.Volumes; v != nil && len(v.Problems) > 0 {
		return Verdict{Problem: v.Problems[0].Text, Advice: v.Problems[0].Advice}
	}
	if v := s.Backup.judge(); !v.Healthy {
		return v
	}
	return s.Workloads.Judge()
}

// NodeRecovered reports whether the last health check failed for the Node, and the Node is Ready now.
func (s Status) NodeRecovered() bool {
	if s.Health == nil || s.Health.Healthy || s.Node == nil {
		return false
	}
	return s.Node.Ready && strings.HasPrefix(s.Health.Text, "node: ")
}

func (s Status) judgeSeedBackup() Verdict {
	for _, p := range s.Phases {
		if p.Name == SeedBackupPhase && p.Error != "" {
			return Verdict{
				Problem: "the backup beside the seed is not restored, so this machine begins no cluster: " + p.Error,
				Advice:  "Fix seed/backup.age and seed/backup.key and reboot, or use `cairnctl restore`.",
			}
		}
	}
	return Verdict{Problem: "this machine restores the backup beside its seed", Advice: "It reboots by itself."}
}

// judgeInstaller is the verdict on a system that installs Cairn. The installer's message says why it gave up.
func (s Status) judgeInstaller() Verdict {
	for _, p := range s.Processes {
		if installs := p.Name == "install" || p.Name == "enroll"; installs && p.Message != "" {
			return Verdict{Problem: "Cairn is not installed: " + p.Message, Advice: "See `cairnctl help install`."}
		}
	}
	return Verdict{Problem: "this system installs Cairn, and is not a node", Advice: "See its console, or `cairnctl help install`."}
}

// Warning returns what a process that is ready reports as wrong, or "". A process clears its message when it no longer waits.
func (p Process) Warning() string {
	if p.State != "ready" {
		return ""
	}
	return p.Message
}

// startsFirstTime reports whether a process is on its way up, and has neither failed nor named something that it waits for.
func (p Process) startsFirstTime() bool {
	starting := p.State == "waiting" || p.State == "starting"
	endedBefore, blocked := p.LastExit != "", p.Message != ""
	return starting && !endedBefore && !blocked
}

// problem says what is wrong with a process and what to do; "" if nothing is. The states are those of package supervise.
func (p Process) problem() (problem, advice string) {
	logs := fmt.Sprintf("See `cairnctl logs %s`", p.Name)
	switch p.State {
	case "ready", "done":
		if p.AddressPercent >= 85 {
			return fmt.Sprintf("%s uses %d%% of what 32 bits can address", p.Name, p.AddressPercent), "It will fail at 100%: use a 64-bit machine for a cluster of this size."
		}
		return "", ""
	case Silent:
		if p.Starved {
			return p.Name + " does not answer, because it waits for a CPU", "The machine is overloaded: `top` shows by what."
		}
		return p.Name + " does not answer", "Init restarts it after a minute."
	case "stopped":
		return p.Name + " was stopped", fmt.Sprintf("Start it with `cairnctl start %s`.", p.Name)
	case "backoff":
		return fmt.Sprintf("%s ended: %s", p.Name, p.LastExit), "Init starts it again. " + logs + "."
	}
	problem = fmt.Sprintf("%s is %s", p.Name, p.State)
	switch {
	case p.Message != "":
		problem += ": " + p.Message
	case p.LastExit != "":
		problem += " again; it ended before: " + p.LastExit
	}
	return problem, logs + " if that lasts."
}
