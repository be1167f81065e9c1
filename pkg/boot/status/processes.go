package status

import (
	"fmt"

	"github.com/cairn-os/cairn/pkg/problem"
)

const (
	// justBooted is how long after a boot it is normal that processes still start.
	justBooted Seconds = 120
	// A process that has failed crashLoop times in a row counts as crashing until it has been ready for recovered seconds.
	crashLoop = 3
	recovered = 60
	// addressSpaceLow is in percent.
	addressSpaceLow = 85
)

// processes adds their problems in the order in which they need each other.
func (d *diagnosis) processes() {
	for _, p := range d.Processes {
		if found, ok := p.problem(d.UptimeS); ok {
			d.addSince(p.SinceS, found)
		}
		// A process clears its message when it no longer waits.
		if p.State == "ready" && p.Message != "" {
			d.add(problem.ProcessDegraded.New(p.object(), "%s", p.Message).WithRemedy("%s.", p.seeLog()))
		}
	}
}

func (p Process) object() string { return "process " + p.Name }

func (p Process) seeLog() string { return fmt.Sprintf("See `cairnctl logs %s`", p.Name) }

// problem returns what is wrong with a process, or false. The states are those of package supervise.
func (p Process) problem(uptime Seconds) (problem.Problem, bool) {
	object := p.object()
	switch p.State {
	case "ready", "done":
		if p.Failures >= crashLoop && uptime-p.ReadyS < recovered {
			return p.crashing(fmt.Sprintf("it runs, but has ended %d times in a row", p.Failures)), true
		}
		return problem.AddressSpaceLow.New(object, "it uses %d%% of what 32 bits can address", p.AddressPercent), p.AddressPercent >= addressSpaceLow
	case Silent:
		if p.Starved {
			return problem.ProcessStarved.New(object, "it does not answer, because it waits for a CPU"), true
		}
		return problem.ProcessHung.New(object, "it does not answer"), true
	case "stopped":
		return problem.ProcessStopped.New(object, "it was stopped").WithRemedy("Start it with `cairnctl start %s`.", p.Name), true
	case "backoff":
		return p.crashing("it has ended"), true
	}
	if p.State == "starting" && p.Failures > 0 && p.Message == "" {
		return p.crashing("it starts again after it has ended"), true
	}
	text, remedy := "it is "+p.State, p.seeLog()+" if that lasts."
	if p.Message != "" {
		text += ": " + p.Message
	} else if uptime < justBooted && p.LastExit == "" {
		remedy = "The machine has just booted: wait a minute. " + remedy
	}
	return problem.ProcessStarting.New(object, "%s", text).WithRemedy("%s", remedy), true
}

// crashing returns the problem of a process that has ended by itself, with what it said last.
func (p Process) crashing(what string) problem.Problem {
	text := fmt.Sprintf("%s (%s)", what, p.LastExit)
	if p.LastError != "" {
		text += ": " + p.LastError
	}
	return problem.ProcessCrashing.New(p.object(), "%s", text).WithRemedy("Init starts it again. %s.", p.seeLog())
}
