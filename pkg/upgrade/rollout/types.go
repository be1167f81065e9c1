package rollout

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/cairn-os/cairn/pkg/config"
)

// Resource names the Upgrades in the API.
var Resource = schema.GroupVersionResource{Group: "cairn-os.io", Version: "v1", Resource: "upgrades"}

// Upgrade says which version the machines of a cluster are to run, and how many do. upgrade.yaml explains its fields to the
// owner, for `kubectl explain`.
type Upgrade struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Spec              Spec   `json:"spec"`
	Status            Status `json:"status,omitzero"`
}

// Spec is what the owner wants. The API server has checked it.
type Spec struct {
	Version      string              `json:"version,omitempty"` // or
	Channel      string              `json:"channel,omitempty"`
	Source       string              `json:"source,omitempty"`
	NodeSelector map[string]string   `json:"nodeSelector,omitempty"`
	Concurrency  *intstr.IntOrString `json:"concurrency,omitempty"` // see Spec.AgentsAtOnce
	Window       config.Window       `json:"window,omitzero"`
	Pause        bool                `json:"pause,omitempty"`
	Approval     bool                `json:"approval,omitempty"`
	Approved     string              `json:"approved,omitempty"`
	DrainTimeout string              `json:"drainTimeout,omitempty"`
	DropDrivers  []string            `json:"dropDrivers,omitempty"`
}

// AgentsAtOnce returns how many of the agents may restart at the same time. It is at least one.
func (s Spec) AgentsAtOnce(agents int) int {
	if s.Concurrency == nil {
		return 1
	}
	if text, ok := strings.CutSuffix(s.Concurrency.StrVal, "%"); ok && s.Concurrency.Type == intstr.String {
		percent, _ := strconv.Atoi(text) // has been checked
		return max(agents*percent/100, 1)
	}
	return max(s.Concurrency.IntValue(), 1)
}

// drainSeconds returns DrainTimeout in seconds, 0 for the machine's default.
func (s Spec) drainSeconds() int {
	d, err := time.ParseDuration(s.DrainTimeout)
	if err != nil {
		return 0 // the machine's default
	}
	return int(d.Seconds())
}

// Phase is the state of a roll-out.
type Phase string

// The phases of a roll-out.
const (
	Waiting    Phase = "Waiting"    // for something that Summary names: approval, the window, a machine
	Paused     Phase = "Paused"     // by its owner
	Preparing  Phase = "Preparing"  // machines write the new version to the slot that does not run
	Restarting Phase = "Restarting" // machines restart into it
	Failed     Phase = "Failed"     // a machine refused the version or went back: no other one is touched
	Refused    Phase = "Refused"    // an older Upgrade selects one of the nodes
	Done       Phase = "Done"       // all run it
)

// stalled reports whether the roll-out has stopped and needs its owner.
func (p Phase) stalled() bool { return p == Failed || p == Refused }

// Status is what the controller reports.
type Status struct {
	// ObservedGeneration is the generation of the spec that the status is about. The API server makes it -1 in a new Upgrade.
	ObservedGeneration int64 `json:"observedGeneration,omitempty"`
	Phase              Phase `json:"phase,omitempty"`
	// Version is the one that is rolled out: Spec.Version, or what the channel named when it was read last.
	Version string `json:"version,omitempty"`
	Channel string `json:"channel,omitempty"` // the one that named Version; "" if Spec did
	Summary string `json:"summary,omitempty"` // for people
	// Overview names the nodes by phase, for `kubectl get -o wide`.
	Overview   string             `json:"overview,omitempty"`
	Nodes      []NodeStatus       `json:"nodes,omitempty"` // sorted by name
	Conditions []metav1.Condition `json:"conditions,omitempty"`
}

// The conditions of an Upgrade.
const (
	// Prepared is true once every machine that is on has prepared. It stays true for that version.
	Prepared = "Prepared"
	// Complete is true while all machines run the version.
	Complete = "Complete"

	// Ready, Reconciling and Stalled follow the kstatus convention, which Flux, Fleet and Helm read. Exactly one of them is true.

	// Ready is true in the phase Done.
	Ready = "Ready"
	// Reconciling is true while the roll-out works or waits.
	Reconciling = "Reconciling"
	// Stalled is true in the phases Failed and Refused, which last until the owner does something.
	Stalled = "Stalled"
)

// NodeStatus is the state of one node.
type NodeStatus struct {
	Name    string    `json:"name"`
	Role    string    `json:"role"` // server or agent
	Phase   NodePhase `json:"phase"`
	Version string    `json:"version,omitempty"` // that runs
	Message string    `json:"message,omitempty"`
}

// NodePhase is the phase of one node.
type NodePhase string

// The phases of a node.
const (
	NodeUnable     NodePhase = "Unable"     // it does not report that it can be upgraded
	NodeOff        NodePhase = "Off"        // it is not Ready, and its turn comes when it is
	NodeWaiting    NodePhase = "Waiting"    // it has not begun, or does something else
	NodePreparing  NodePhase = "Preparing"  // it writes the version to the slot that does not run
	NodeStalled    NodePhase = "Stalled"    // it has not prepared for long, and the others do not wait for it
	NodePrepared   NodePhase = "Prepared"   // it holds the version
	NodeOrdered    NodePhase = "Ordered"    // it was told to restart, and has not answered yet
	NodeDraining   NodePhase = "Draining"   // its pods are moved away
	NodeRestarting NodePhase = "Restarting" // it restarts
	NodeTrial      NodePhase = "Trial"      // it runs the version and judges it
	NodeFailed     NodePhase = "Failed"     // it refused the version or went back
	NodeDone       NodePhase = "Done"       // it runs the version and keeps it
)

// decode converts an object of the API.
func decode(o runtime.Object) (*Upgrade, error) {
	raw, ok := o.(*unstructured.Unstructured)
	if !ok {
		return nil, fmt.Errorf("read upgrade: it is a %T", o)
	}
	var u Upgrade
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(raw.Object, &u); err != nil {
		return nil, fmt.Errorf("read upgrade %s: %w", raw.GetName(), err)
	}
	return &u, nil
}

// encode is the reverse of decode.
func encode(u *Upgrade) (*unstructured.Unstructured, error) {
	object, err := runtime.DefaultUnstructuredConverter.ToUnstructured(u)
	if err != nil {
		return nil, fmt.Errorf("write upgrade %s: %w", u.Name, err)
	}
	return &unstructured.Unstructured{Object: object}, nil
}
