package control

import (
	"fmt"
	"testing"

	"k8s.io/apiserver/pkg/util/feature"
	cliflag "k8s.io/component-base/cli/flag"
	apiserveroptions "k8s.io/kubernetes/cmd/kube-apiserver/app/options"
	manageroptions "k8s.io/kubernetes/cmd/kube-controller-manager/app/options"
	scheduleroptions "k8s.io/kubernetes/cmd/kube-scheduler/app/options"

	"github.com/cairn-os/cairn/hack/flaglist"
	lists "github.com/cairn-os/cairn/pkg/config/component"
)

// TestFlagLists wants the configuration's check to know what these components take.
func TestFlagLists(t *testing.T) {
	manager, err := manageroptions.NewKubeControllerManagerOptions()
	if err != nil {
		t.Fatal(err)
	}
	for name, sets := range map[string]cliflag.NamedFlagSets{
		lists.APIServer:         apiserveroptions.NewServerRunOptions().Flags(),
		lists.ControllerManager: managerFlags(manager),
		lists.Scheduler:         *scheduleroptions.NewOptions().Flags,
	} {
		flags, err := parse(name, sets, nil)
		if err != nil {
			t.Fatal(err)
		}
		flaglist.Compare(t, name, flaglist.Of(flags), *update)
	}
	var gates []string
	for name, gate := range feature.DefaultMutableFeatureGate.GetAll() {
		if gate.LockToDefault {
			gates = append(gates, fmt.Sprint(name, " ", gate.Default))
		} else {
			gates = append(gates, string(name)+" bool")
		}
	}
	flaglist.Compare(t, lists.FeatureGates, gates, *update)
}
