package waves

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

// paper is a hub without a network. Its sites are named 0, 1 and so on.
type paper struct {
	t        testing.TB
	now      time.Time
	rollouts []*fleet.Rollout
	sites    []*Site
}

var pilot = fleet.Wave{Selector: &fleet.Selector{MatchLabels: map[string]string{"ring": "pilot"}}}

// newPaper has a Rollout whose first wave is the first sites.
func newPaper(t testing.TB, pilots, sites int) (*paper, *fleet.Rollout) {
	p := &paper{t: t, now: time.Date(2027, 3, 1, 12, 0, 0, 0, time.UTC)}
	for i := range sites {
		s := &Site{Metadata: fleet.Metadata{Name: fmt.Sprint(i), Namespace: "north"}, Status: &fleet.SiteStatus{State: fleet.Healthy}}
		if s.Status.SeesCluster = true; i < pilots {
			s.Labels = map[string]string{"ring": "pilot"}
		}
		p.sites = append(p.sites, s)
	}
	return p, p.add("north", "release", pilot, fleet.Wave{Share: "100%"})
}

func (p *paper) add(namespace, name string, waves ...fleet.Wave) *fleet.Rollout {
	r := &fleet.Rollout{
		Metadata: fleet.RolloutMetadata{Metadata: fleet.Metadata{Name: name, Namespace: namespace}, Created: p.now},
		Spec:     fleet.RolloutSpec{Version: "1.4.2", Waves: waves, Soak: "1h", Timeout: "48h"},
	}
	p.rollouts = append(p.rollouts, r)
	return r
}

// after decides now, and again when d has passed.
func (p *paper) after(d time.Duration) {
	for _, step := range []time.Duration{0, d} {
		p.now = p.now.Add(step)
		for i, s := range p.sites {
			p.sites[i] = &Site{Metadata: s.Metadata, Status: s.Status}
		}
		Decide(p.rollouts, p.sites, func(_, name string) bool { return name != "missing" }, p.now)
		for _, s := range p.sites {
			s.Status.Turns = s.Turns
		}
	}
}

func (p *paper) say(phase fleet.Phase, sites ...int) {
	for _, i := range sites {
		p.sites[i].Status.Answers.Upgrade = p.sites[i].Order.Upgrade.Answer(phase, "because")
	}
}

// become gives a site a state, and an error for each code.
func (p *paper) become(state fleet.State, site int, codes ...problem.Code) {
	s := p.sites[site].Status
	s.State, s.Since, s.Problems = state, p.now, nil
	for _, c := range codes {
		s.Problems = append(s.Problems, fleet.Problem{Problem: problem.Problem{Code: c, Severity: problem.Error}})
	}
}

func (p *paper) ordered() (names []string) {
	for _, s := range p.sites {
		if t := s.Order.Upgrade; t.Target != "" && !t.Hold {
			names = append(names, s.Name)
		}
	}
	return names
}

// is lets d pass, and checks the first Rollout, and who may go on.
func (p *paper) is(d time.Duration, phase fleet.RolloutPhase, summary, ordered string) {
	p.t.Helper()
	p.after(d)
	got, names := p.rollouts[0].Status, strings.Join(p.ordered(), " ")
	if got.Phase != phase || !strings.HasPrefix(got.Summary, summary) || names != ordered {
		p.t.Fatalf("%s %q, with orders for %q; want %s %q and %q\n%+v", got.Phase, got.Summary, names, phase, summary, ordered, got.Sites)
	}
	trueOnes := slices.DeleteFunc(slices.Clone(got.Conditions), func(c fleet.Condition) bool { return c.Status != "True" })
	if len(trueOnes) != 1 || (trueOnes[0].Type == "Ready") != (phase == fleet.RolloutDone) || (trueOnes[0].Type == "Stalled") != (phase == fleet.RolloutStopped) {
		p.t.Fatalf("the true conditions in the phase %s are %+v", phase, trueOnes)
	}
}

const minute, hour = time.Minute, time.Hour

func TestWavesSoakAndCatchUp(t *testing.T) {
	p, r := newPaper(t, 1, 4)
	p.become(fleet.Offline, 3)
	p.is(0, fleet.RolloutRunning, "0/4 done, 1 running; wave 1 of 2 is running", "0")
	if task := p.sites[1].Order.Upgrade; task != (fleet.Task{Target: "1.4.2", Hold: true}) {
		t.Errorf("a site that waits has the task %+v; want it to hold", task)
	}
	p.say(fleet.PhaseDone, 0)
	p.is(59*minute, fleet.RolloutSoaking, "1/4 done; wave 1 of 2 soaks until 2027-03-01 13:00 UTC", "0")
	p.is(minute, fleet.RolloutRunning, "1/4 done, 2 running, 1 offline", "0 1 2")
	p.say(fleet.PhaseDone, 1, 2)
	p.is(0, fleet.RolloutDone, "3/4 done, 1 offline", "0 1 2")
	p.after(1000 * hour)
	p.become(fleet.Unhealthy, 0, "DiskFull") // which is no longer the release's fault
	p.become(fleet.Healthy, 3)
	p.is(10*minute, fleet.RolloutDone, "3/4 done, 1 running", "0 1 2 3")
	p.say(fleet.PhaseDone, 3)
	p.is(hour, fleet.RolloutDone, "4/4 done", "0 1 2 3")

	r.Spec.Waves = []fleet.Wave{pilot, {Share: "50%"}, {Share: "100%"}}
	p.is(0, fleet.RolloutDone, "4/4 done", "0 1 2 3")
	r.Spec.Version = "1.4.3"
	p.is(0, fleet.RolloutRunning, "0/4 done, 1 running; wave 1 of 3", "0")
}

func TestFailures(t *testing.T) {
	for name, fail := range map[string]func(*paper){
		"rolls back": func(p *paper) { p.say(fleet.PhaseFailed, 0) },
		"turns unhealthy": func(p *paper) {
			p.say(fleet.PhaseDone, 0)
			p.after(50 * minute)
			p.become(fleet.Unhealthy, 0, "PodCrashing")
			p.is(9*minute, fleet.RolloutRunning, "0/3 done, 1 running", "0")
			p.after(minute)
			p.become(fleet.Healthy, 0) // as a crash loop does now and then
		},
		"stays silent": func(p *paper) {
			p.say(fleet.PhaseApplying, 0)
			p.after(0)
			p.say("", 0)
			p.become(fleet.Offline, 0)
			p.is(44*minute, fleet.RolloutRunning, "0/3 done, 1 running", "0")
		},
	} {
		t.Run(name, func(t *testing.T) {
			p, r := newPaper(t, 1, 3)
			r.Spec.MaxFailed = 2
			p.after(0)
			fail(p)
			p.is(100*hour, fleet.RolloutStopped, "0/3 done, 1 failed; stopped: most of wave 1 has failed", "0")
			if s := r.Status.Sites; len(s) != 1 || s[0].Name != "0" || s[0].Message == "" {
				t.Errorf("the status names %+v; want the site 0 with a reason", s)
			}
			r.Spec.Attempt++
			p.become(fleet.Healthy, 0)
			p.is(minute, fleet.RolloutRunning, "0/3 done, 1 running", "0")
			p.say(fleet.PhaseDone, 0)
			p.is(hour, fleet.RolloutRunning, "1/3 done, 2 running", "0 1 2")
		})
	}
}

func TestStopTakesOrdersBack(t *testing.T) {
	p, r := newPaper(t, 5, 6)
	r.Spec.MaxFailed = 1
	p.after(0)
	p.say(fleet.PhaseFailed, 0)
	p.say(fleet.PhaseApplying, 2)
	p.say(fleet.PhasePreparing, 3)
	p.is(0, fleet.RolloutRunning, "0/6 done, 1 failed, 4 running", "0 1 2 3 4")
	p.say(fleet.PhaseFailed, 1)
	p.is(0, fleet.RolloutStopped, "0/6 done, 2 failed, 2 running; stopped: maxFailed is 1", "0 1 2")
	p.say("", 3)
	p.is(0, fleet.RolloutStopped, "0/6 done, 2 failed, 1 running", "0 1 2")
	r.Spec.MaxFailed, r.Spec.Pause = 2, true
	p.is(0, fleet.RolloutPaused, "0/6 done", "0 1 2")
	r.Spec.Pause = false
	p.is(0, fleet.RolloutRunning, "0/6 done", "0 1 2 3 4")
}

func TestErrorsThatAreNoFailure(t *testing.T) {
	p, _ := newPaper(t, 2, 3)
	p.become(fleet.Unhealthy, 0, "BackupFailed")
	p.after(0)
	p.say(fleet.PhaseDone, 0, 1)
	p.become(fleet.Unhealthy, 1, "PodCrashing")
	p.is(9*minute, fleet.RolloutRunning, "1/3 done, 1 running", "0 1")
	p.become(fleet.Healthy, 1)
	p.is(hour, fleet.RolloutRunning, "2/3 done, 1 running", "0 1 2")
}

func TestWaveNeedsProof(t *testing.T) {
	p, _ := newPaper(t, 0, 2)
	p.is(hour, fleet.RolloutWaiting, "0/2 done; wave 1 of 2 selects no site", "")

	p, _ = newPaper(t, 3, 4)
	p.become(fleet.Offline, 1)
	p.become(fleet.Offline, 2)
	p.after(0)
	p.say(fleet.PhaseDone, 0)
	p.is(100*hour, fleet.RolloutWaiting, "1/4 done, 2 offline; wave 1 of 2 waits until half", "0")

	p, _ = newPaper(t, 1, 2)
	p.after(0)
	p.say(fleet.PhaseDone, 0)
	p.after(5 * minute)
	p.become(fleet.Offline, 0)
	p.is(100*hour, fleet.RolloutWaiting, "0/2 done, 1 offline", "0")

	p, r := newPaper(t, 1, 2)
	r.Spec.Waves[0].Selector = &fleet.Selector{MatchLabels: map[string]string{"no key": ""}}
	p.is(0, fleet.RolloutStopped, "0/0 done; invalid selector of wave 1", "")
}

// TestHostileSite: whatever one site says and however often it comes and goes, it is at most one failure, and holds up its wave only
// until the timeout.
func TestHostileSite(t *testing.T) {
	phases := []fleet.Phase{"", fleet.PhasePreparing, fleet.PhaseApplying, fleet.PhaseDone, fleet.PhaseFailed, fleet.PhaseRefused}
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 0))
		p, r := newPaper(t, 2, 3)
		r.Spec.MaxFailed = 1
		p.after(0)
		p.say(fleet.PhaseDone, 1)
		for range 2 * 50 {
			p.say(phases[random.IntN(3+int(seed%4))], 0)
			p.become([]fleet.State{fleet.Offline, fleet.Unhealthy}[random.IntN(2)], 0, problem.Code(fmt.Sprint("Error", random.IntN(3))))
			p.after(30 * minute)
		}
		if !slices.Contains(p.ordered(), "2") {
			t.Fatalf("seed %d: the second wave has not begun: %s", seed, r.Status.Summary)
		}
	}
}

func TestShares(t *testing.T) {
	p, r := newPaper(t, 0, 200)
	r.Spec.Waves = []fleet.Wave{{Share: "1%"}, {Share: "10%"}, {Share: "100%"}}
	for i := range 100 {
		p.become(fleet.Offline, i)
	}
	var before []string
	for _, want := range []int{2, 20, 100} {
		p.after(hour)
		now := p.ordered()
		if len(now) != want || slices.ContainsFunc(before, func(name string) bool { return !slices.Contains(now, name) }) {
			t.Fatalf("after %v, %v have orders; want %d: %s", before, now, want, r.Status.Summary)
		}
		for i, s := range p.sites {
			if slices.Contains(now, s.Name) {
				p.say(fleet.PhaseDone, i)
			}
		}
		before = now
	}
	if len(r.Status.Sites) != maxStragglers {
		t.Errorf("the status names %d sites; want %d", len(r.Status.Sites), maxStragglers)
	}
}

// TestRefusalLeavesNoWaveUntried: a site that refuses must not take the place of the one that tries the release first.
func TestRefusalLeavesNoWaveUntried(t *testing.T) {
	p, r := newPaper(t, 0, 5)
	r.Spec.Waves = []fleet.Wave{{Share: "1%"}, {Share: "100%"}}
	p.after(0)
	p.say(fleet.PhaseRefused, slices.IndexFunc(p.sites, func(s *Site) bool { return !s.Order.Upgrade.Hold }))
	if p.after(minute); len(p.ordered()) != 2 || r.Status.Passed != 0 {
		t.Errorf("%v have orders; want one more than the site that refuses: %s", p.ordered(), r.Status.Summary)
	}
}

func TestOneRolloutForEachSite(t *testing.T) {
	p, _ := newPaper(t, 1, 3)
	p.sites[2].Namespace = "south"
	p.after(minute)
	later := p.add("north", "again", fleet.Wave{Share: "100%"})
	p.is(0, fleet.RolloutRunning, "0/2 done", "0")
	if want := "0/0 done; it selects no site; 2 more follow another Rollout, such as north/release"; later.Status.Summary != want {
		t.Errorf("the later Rollout says %q; want %q", later.Status.Summary, want)
	}
	p.add(fleet.Everywhere, "all", fleet.Wave{Share: "100%"})
	p.is(0, fleet.RolloutWaiting, "0/0 done", "0 1 2")
}

func TestAllRefuse(t *testing.T) {
	p, _ := newPaper(t, 1, 2)
	p.after(0)
	p.say(fleet.PhaseRefused, 0)
	p.is(0, fleet.RolloutStopped, "0/2 done, 1 refused; stopped: all sites of wave 1 refuse it", "0")
}

func TestBundles(t *testing.T) {
	p, r := newPaper(t, 1, 1)
	ordered := func(want fleet.Task) {
		t.Helper()
		if s := p.sites[0]; s.Order.Bundle != want || s.BundleIn != "north" {
			t.Fatalf("the site is to have %+v of %q; want %+v", s.Order.Bundle, s.BundleIn, want)
		}
	}
	r.Spec.Bundle = "missing"
	p.is(0, fleet.RolloutWaiting, "0/1 done; its namespace has no Bundle", "")
	r.Spec.Bundle = "till"
	p.is(0, fleet.RolloutRunning, "0/1 done", "0")
	ordered(fleet.Task{Target: "till", Hold: true})
	p.say(fleet.PhaseDone, 0)
	p.is(0, fleet.RolloutRunning, "0/1 done", "0")
	ordered(fleet.Task{Target: "till"})
	p.sites[0].Status.Answers.Bundle = p.sites[0].Order.Bundle.Answer(fleet.PhaseDone, "")
	p.is(0, fleet.RolloutDone, "1/1 done", "0")

	r.Spec.Bundle = ""
	beside := p.add("north", "bundle", fleet.Wave{Share: "100%"})
	beside.Spec.Version, beside.Spec.Bundle = "", "scale"
	p.is(0, fleet.RolloutDone, "1/1 done", "0")
	ordered(fleet.Task{Target: "scale"})
}

func BenchmarkDecide(b *testing.B) {
	p, r := newPaper(b, 0, 10000)
	r.Spec.Waves = r.Spec.Waves[1:]
	for b.Loop() {
		p.after(0) // twice
	}
}
