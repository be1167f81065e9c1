package rollout

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	_ "time/tzdata" // as in the control plane

	kstatus "github.com/fluxcd/cli-utils/pkg/kstatus/status"
	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/store/storeapi"
	"github.com/cairn-os/cairn/pkg/upgrade/nodeupgrade"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

var update = flag.Bool("update", false, "write the transcripts anew")

// shop is a cluster on paper: its machines answer orders as real ones do.
type shop struct {
	t testing.TB
	*world
	silent []string // machines that answer nothing
}

func newShop(t testing.TB) *shop {
	return &shop{t: t, world: &world{now: time.Date(2026, 12, 14, 1, 0, 0, 0, time.UTC)}} // a Monday
}

func (s *shop) add(name, role, version string, labels map[string]string) *node {
	n := &node{name: name, server: role == "server", ready: true, labels: labels}
	if version != "-" {
		n.state = &nodeupgrade.State{Phase: nodeupgrade.Idle, Version: version}
	}
	s.nodes = append(s.nodes, n)
	slices.SortFunc(s.nodes, func(a, b *node) int { return strings.Compare(a.name, b.name) })
	if n.server {
		if s.store == nil {
			s.store = &storeapi.Status{Quorum: true, Leader: 1}
		}
		id := storeapi.ID(len(s.store.Members) + 1)
		s.store.Members = append(s.store.Members, storeapi.Member{ID: id, Name: name, Role: voter, Online: true, Leader: id == 1})
	}
	return n
}

func (s *shop) node(name string) *node {
	i := slices.IndexFunc(s.nodes, func(n *node) bool { return n.name == name })
	if i < 0 {
		s.t.Fatalf("no node %s", name)
	}
	return s.nodes[i]
}

func (s *shop) upgrade(name string, settings []string) {
	i := slices.IndexFunc(s.rollouts, func(r *rollout) bool { return r.Name == name })
	if i < 0 {
		i = len(s.rollouts)
		s.rollouts = append(s.rollouts, &rollout{Upgrade: &Upgrade{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name + "-1-2")}}})
	}
	r := s.rollouts[i]
	r.Generation++
	for _, setting := range settings {
		key, value, _ := strings.Cut(setting, "=")
		switch key {
		case "version":
			r.Spec.Version, r.target = value, value
		case "channel":
			r.Spec.Channel = value
		case "newest":
			r.target = value
		case "concurrency":
			c := intstr.Parse(value)
			r.Spec.Concurrency = &c
		case "pause":
			r.Spec.Pause = value == "true"
		case "approval":
			r.Spec.Approval = value == "true"
		case "approved":
			r.Spec.Approved = value
		case "window":
			r.Spec.Window = config.Window{Start: value, DurationText: "1h"}
		case "select":
			k, v, _ := strings.Cut(value, ":")
			r.Spec.NodeSelector = map[string]string{k: v}
		default:
			s.t.Fatalf("unknown setting %q", setting)
		}
	}
}

// online is whether the store of a server answers.
func (s *shop) online(name string, online bool) {
	up := 0
	for i := range s.store.Members {
		m := &s.store.Members[i]
		if m.Name == name {
			m.Online = online
		}
		if m.Online {
			up++
		}
	}
	s.store.Quorum = up > len(s.store.Members)/2
}

// machine has a machine be somewhere, in answer to the order that it has.
func (s *shop) machine(n *node, phase nodeupgrade.Phase, reason string) {
	st := nodeupgrade.State{Order: n.state.Order, Phase: phase, Version: n.state.Version, Since: s.now, Reason: reason, TimeZone: n.state.TimeZone}
	if n.wanted != nil {
		st.Order = n.wanted.ID
	}
	up := phase != nodeupgrade.Restarting
	switch {
	case phase == nodeupgrade.Trial || phase == nodeupgrade.Done:
		st.Version = n.wanted.Version
	case phase == nodeupgrade.Failed && n.state.Phase == nodeupgrade.Trial:
		st.Version = "1.0.0"
	}
	n.state, n.ready = &st, up
	if n.server {
		s.online(n.name, up)
	}
}

// next is what a healthy machine does next; "" when it has nothing to do.
func next(n *node) nodeupgrade.Phase {
	switch {
	case n.state == nil || !n.ready && n.state.Phase != nodeupgrade.Restarting:
		return ""
	case n.state.Phase == nodeupgrade.Draining:
		return nodeupgrade.Restarting
	case n.state.Phase == nodeupgrade.Restarting:
		return nodeupgrade.Trial
	case n.state.Phase == nodeupgrade.Trial:
		return nodeupgrade.Done
	case n.wanted == nil:
		return ""
	case !n.answered() && n.wanted.Version == n.state.Version:
		return nodeupgrade.Done
	case !n.answered() && n.wanted.Step == nodeupgrade.Prepare:
		return nodeupgrade.Preparing
	case !n.answered():
		return nodeupgrade.Prepared // it has heard it
	case n.state.Phase == nodeupgrade.Prepared && n.wanted.Step == nodeupgrade.Restart:
		return nodeupgrade.Draining
	case n.state.Phase == nodeupgrade.Preparing && n.state.Message == "":
		return nodeupgrade.Prepared
	}
	return ""
}

func wantedID(n *node) string {
	if n.wanted == nil {
		return ""
	}
	return string(n.wanted.Step) + n.wanted.ID
}

// decide decides and tells what changed.
func (s *shop) decide() string {
	before := map[string]string{}
	for _, n := range s.nodes {
		before[n.name] = wantedID(n)
	}
	decide(s.world)
	var b strings.Builder
	for _, n := range s.nodes {
		switch id := wantedID(n); {
		case id == before[n.name]:
		case id == "":
			fmt.Fprintf(&b, "%s: nothing is wanted\n", n.name)
		case n.state != nil && n.wanted.Version == n.state.Version:
			fmt.Fprintf(&b, "%s: keep %s\n", n.name, n.wanted.Version)
		default:
			fmt.Fprintf(&b, "%s: %s %s\n", n.name, n.wanted.Step, n.wanted.Version)
		}
	}
	for _, r := range s.rollouts {
		fmt.Fprintf(&b, "%s %s: %s\n", r.Name, r.Status.Phase, r.Status.Summary)
	}
	s.check()
	s.checkConditions()
	s.settled()
	return b.String()
}

// health returns what Flux's own code makes of an Upgrade.
func health(t testing.TB, u *Upgrade) kstatus.Status {
	t.Helper()
	object, err := encode(u)
	if err != nil {
		t.Fatal(err)
	}
	result, err := kstatus.Compute(object)
	if err != nil {
		t.Fatal(err)
	}
	return result.Status
}

// checkConditions checks that a GitOps engine understands the phase of each Upgrade.
func (s *shop) checkConditions() {
	s.t.Helper()
	for _, r := range s.rollouts {
		want, condition := kstatus.InProgressStatus, Reconciling
		switch r.Status.Phase {
		case Done:
			want, condition = kstatus.CurrentStatus, Ready
		case Failed, Refused:
			want, condition = kstatus.FailedStatus, Stalled
		}
		if got := health(s.t, r.Upgrade); got != want {
			s.t.Errorf("%s is %s, and Flux finds it %s; want %s", r.Name, r.Status.Phase, got, want)
		}
		for _, kind := range []string{Ready, Reconciling, Stalled} {
			c := meta.FindStatusCondition(r.Status.Conditions, kind)
			if c == nil || (c.Status == metav1.ConditionTrue) != (kind == condition) || c.Message != r.Status.Summary {
				s.t.Errorf("%s is %s, and its condition %s is %+v; want only %s true, and the summary", r.Name, r.Status.Phase, kind, c, condition)
			}
		}
	}
}

// settled wants nothing new when nothing has happened since the last decision: each order and each status is written to
// the disks of all servers.
func (s *shop) settled() {
	s.t.Helper()
	ids, statuses := []string{}, []Status{}
	for _, n := range s.nodes {
		ids = append(ids, wantedID(n))
	}
	for _, r := range s.rollouts {
		statuses = append(statuses, r.Status)
		statuses[len(statuses)-1].Conditions = slices.Clone(r.Status.Conditions)
	}
	s.now = s.now.Add(time.Second)
	decide(s.world)
	for i, n := range s.nodes {
		if id := wantedID(n); id != ids[i] {
			s.t.Errorf("%s has the order %s and right after it %s", n.name, ids[i], id)
		}
	}
	for i, r := range s.rollouts {
		if diff := cmp.Diff(statuses[i], r.Status); diff != "" {
			s.t.Errorf("the status of %s changes by itself: %s", r.Name, diff)
		}
	}
}

// check holds what must never be.
func (s *shop) check() {
	s.t.Helper()
	var servers []string
	oldest := ""
	for _, n := range s.nodes {
		if !n.server {
			continue
		}
		if n.leaving() {
			servers = append(servers, n.name)
		}
		if n.state != nil && (oldest == "" || release.Compare(n.state.Version, oldest) < 0) {
			oldest = n.state.Version
		}
	}
	if len(servers) > 1 {
		s.t.Errorf("servers %v are away at the same time", servers)
	}
	for _, n := range s.nodes {
		if !n.server && n.state != nil && oldest != "" && release.Compare(n.state.Version, oldest) > 0 {
			s.t.Errorf("agent %s runs %s and a server %s", n.name, n.state.Version, oldest)
		}
	}
}

// do runs one line of a transcript and returns what comes of it.
func (s *shop) do(line string) string {
	word := strings.Fields(line)
	switch word[0] {
	case "server", "agent": // NAME VERSION|- [LABEL:VALUE]
		labels := map[string]string{}
		for _, l := range word[3:] {
			k, v, _ := strings.Cut(l, ":")
			labels[k] = v
		}
		s.add(word[1], word[0], word[2], labels)
	case "upgrade": // NAME SETTING=VALUE...
		s.upgrade(word[1], word[2:])
	case "delete":
		s.rollouts = slices.DeleteFunc(s.rollouts, func(r *rollout) bool { return r.Name == word[1] })
	case "unread":
		s.rollouts[0].unread = strings.Join(word[1:], " ")
	case "wait":
		d, err := time.ParseDuration(word[1])
		if err != nil {
			s.t.Fatal(err)
		}
		s.now = s.now.Add(d)
	case "off", "on": // NAME
		s.node(word[1]).ready = word[0] == "on"
	case "store": // NAME off|on, or what it answers
		if len(word) == 3 {
			s.online(word[1], word[2] == "on")
		} else {
			s.problem = strings.TrimPrefix(word[1], "ok")
		}
	case "machine": // NAME PHASE [REASON]
		s.machine(s.node(word[1]), nodeupgrade.Phase(word[2]), strings.Join(word[3:], " "))
	case "trouble": // NAME [TEXT]: what keeps the machine from what it was told
		n := s.node(word[1])
		st := *n.state
		st.Message = strings.Join(word[2:], " ")
		n.state = &st
	case "zone": // NAME ZONE
		s.node(word[1]).state.TimeZone = word[2]
	case "silent": // NAME: its daemon does not run
		s.silent = append(s.silent, word[1])
	case "answers": // NAME
		s.silent = slices.DeleteFunc(s.silent, func(n string) bool { return n == word[1] })
	case "forget": // NAME: an operator takes the order away
		s.node(word[1]).wanted = nil
	case "decide":
		return s.decide()
	case "run": // [COUNT]: all machines do what they were told, until nothing happens
		limit := 100
		if len(word) > 1 {
			limit, _ = strconv.Atoi(word[1])
		}
		return s.run(limit)
	default:
		s.t.Fatalf("unknown line %q", line)
	}
	return ""
}

func (s *shop) run(limit int) string {
	var b strings.Builder
	for range limit {
		s.now = s.now.Add(time.Minute)
		b.WriteString(s.decide())
		moved := false
		for _, n := range s.nodes {
			if phase := next(n); phase != "" && !slices.Contains(s.silent, n.name) {
				s.machine(n, phase, "")
				moved = true
			}
		}
		if !moved {
			break
		}
	}
	return b.String()
}

// TestTranscripts plays the files in testdata: a line that begins with > is done, what follows is what came of it.
func TestTranscripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) < 5 {
		t.Fatalf("testdata: %v, %v", files, err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			s := newShop(t)
			var got strings.Builder
			for line := range strings.Lines(string(want)) {
				switch {
				case strings.HasPrefix(line, "> "):
					got.WriteString(line)
					got.WriteString(s.do(line[2:]))
				case strings.HasPrefix(line, "#") || line == "\n":
					got.WriteString(line)
				}
			}
			if *update {
				if err := os.WriteFile(file, []byte(got.String()), 0o644); err != nil {
					t.Fatal(err)
				}
			} else if diff := cmp.Diff(string(want), got.String()); diff != "" {
				t.Errorf("-want +got:\n%s", diff)
			}
		})
	}
}

// TestChance has machines come and go, fail and be forgiven, and controllers forget what they wrote, by chance. What check
// holds must hold at any moment, and when all is well again all machines get the version.
func TestChance(t *testing.T) {
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 0))
		s := newShop(t)
		for i := range 1 + 2*r.IntN(3) {
			s.add(fmt.Sprintf("srv-%d", i), "server", "1.0.0", nil)
		}
		for i := range r.IntN(6) {
			s.add(fmt.Sprintf("till-%d", i), "agent", "1.0.0", nil)
		}
		s.upgrade("spring", []string{"version=1.1.0", "concurrency=" + strconv.Itoa(1+r.IntN(3))})
		for range 150 {
			s.now = s.now.Add(time.Minute)
			s.chance(r)
			s.decide()
		}
		for _, n := range s.nodes {
			if !n.ready && n.state.Phase != nodeupgrade.Restarting {
				s.do("on " + n.name)
			}
			if n.server && n.ready {
				s.online(n.name, true)
			}
		}
		s.forgive()
		s.upgrade("spring", []string{"pause=false"})
		if last := s.run(300); !strings.HasSuffix(last, fmt.Sprintf("spring Done: %d/%[1]d done\n", len(s.nodes))) {
			t.Errorf("seed %d ends with %s", seed, last[max(0, len(last)-300):])
		}
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

// forgive takes the orders of failed machines away, as their owner does.
func (s *shop) forgive() {
	for _, n := range s.nodes {
		if n.state.Phase == nodeupgrade.Failed {
			n.wanted = nil
		}
	}
}

// chance has one thing happen.
func (s *shop) chance(r *rand.Rand) {
	n := s.nodes[r.IntN(len(s.nodes))]
	switch phase := next(n); {
	case r.IntN(20) == 0 && !n.leaving():
		n.ready = !n.ready
		if n.server {
			s.online(n.name, n.ready)
		}
	case r.IntN(20) == 0:
		s.rollouts[0].Status = Status{}
	case r.IntN(20) == 0:
		s.forgive()
	case r.IntN(30) == 0:
		s.upgrade("spring", []string{"pause=" + strconv.FormatBool(r.IntN(3) == 0)})
	case phase == nodeupgrade.Done && r.IntN(6) == 0:
		s.machine(n, nodeupgrade.Failed, "Health")
	case phase != "":
		s.machine(n, phase, "")
	}
}

// TestWakesForWindow has the controller look again when the window opens in the machine's time zone.
func TestWakesForWindow(t *testing.T) {
	s := newShop(t)
	s.add("srv-1", "server", "1.0.0", nil).state.TimeZone = "Asia/Tokyo"
	s.upgrade("spring", []string{"version=1.1.0", "window=10:05"})
	s.run(10)
	want := time.Date(2026, 12, 14, 1, 5, 0, 0, time.UTC)
	if got := s.now.Add(New(Options{}).next(s.world)); !got.Equal(want) {
		t.Errorf("it looks again at %s; want %s", got, want)
	}
}

// TestNewSource corrects the source of an Upgrade while a machine cannot reach the old one.
func TestNewSource(t *testing.T) {
	s := newShop(t)
	n := s.add("srv-1", "server", "1.0.0", nil)
	s.upgrade("spring", []string{"version=1.1.0"})
	s.rollouts[0].Spec.Source = "https://typo.example.com"
	s.run(1)
	s.do("trouble srv-1 no such host")
	s.rollouts[0].Spec.Source = "https://releases.example.com"
	s.decide()
	if n.answered() || n.wanted.Source != "https://releases.example.com" {
		t.Errorf("order %+v; want a new one with the new source", n.wanted)
	}
}

func TestOrderDropsDrivers(t *testing.T) {
	s := newShop(t)
	n := s.add("srv-1", "server", "1.0.0", nil)
	s.upgrade("spring", []string{"version=1.1.0"})
	s.rollouts[0].Spec.DropDrivers = []string{"sound"}
	decide(s.world)
	if n.wanted == nil || n.wanted.Version != "1.1.0" || !slices.Equal(n.wanted.DropDrivers, []string{"sound"}) {
		t.Errorf("order %+v; want 1.1.0 without the set sound", n.wanted)
	}
}
