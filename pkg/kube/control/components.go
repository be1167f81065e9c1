package control

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/pflag"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/util/feature"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	cliflag "k8s.io/component-base/cli/flag"
	"k8s.io/component-base/configz"
	apiserveroptions "k8s.io/kubernetes/cmd/kube-apiserver/app/options"
	manager "k8s.io/kubernetes/cmd/kube-controller-manager/app"
	manageroptions "k8s.io/kubernetes/cmd/kube-controller-manager/app/options"
	scheduler "k8s.io/kubernetes/cmd/kube-scheduler/app"
	scheduleroptions "k8s.io/kubernetes/cmd/kube-scheduler/app/options"
	"k8s.io/kubernetes/pkg/features"
)

// errOptions says that the arguments of a component are wrong. It would fail in the same way again.
var errOptions = errors.New("options")

// components has the parsed options of all components. They share a registry of feature gates, which can be set only once. So all are
// parsed before one of them runs.
type components struct {
	apiserver *apiserveroptions.ServerRunOptions
	manager   *manageroptions.KubeControllerManagerOptions
	scheduler *scheduleroptions.Options
	ownStore  string // the endpoint of this machine's store; "": the data are in an etcd elsewhere
}

func newComponents(o Options) (*components, error) {
	s := &components{apiserver: apiserveroptions.NewServerRunOptions(), scheduler: scheduleroptions.NewOptions()}
	if len(o.Etcd.Servers) == 0 {
		s.ownStore = o.Store
	}
	var err error
	if s.manager, err = manageroptions.NewKubeControllerManagerOptions(); err != nil {
		return nil, fmt.Errorf("kube-controller-manager options: %w", err)
	}
	for _, c := range []struct {
		name  string
		flags cliflag.NamedFlagSets
		args  []string
	}{
		{schedulerName, *s.scheduler.Flags, schedulerArguments(o)},
		{managerName, managerFlags(s.manager), controllerManagerArguments(o)},
		{apiserverName, s.apiserver.Flags(), apiserverArguments(o)},
	} {
		flags, err := parse(c.name, c.flags, c.args)
		if err != nil {
			return nil, err
		}
		if err := flags.Parse(operatorArguments(o, c.name)); err != nil {
			_, key := o.Arguments.of(c.name)
			return nil, fmt.Errorf("%s: %w", key, err)
		}
	}
	if err := s.apiserver.GenericServerRunOptions.ComponentGlobalsRegistry.Set(); err != nil {
		return nil, fmt.Errorf("set feature gates: %w", err)
	}
	rest.SetDefaultWarningHandler(rest.NoWarnings{}) // the components use deprecated APIs knowingly
	return s, nil
}

func managerFlags(o *manageroptions.KubeControllerManagerOptions) cliflag.NamedFlagSets {
	return o.Flags(manager.KnownControllers(), manager.ControllersDisabledByDefault(), manager.ControllerAliases())
}

func parse(name string, sets cliflag.NamedFlagSets, args []string) (*pflag.FlagSet, error) {
	fs := pflag.NewFlagSet(name, pflag.ContinueOnError)
	fs.SetNormalizeFunc(cliflag.WordSepNormalizeFunc)
	for _, f := range sets.FlagSets {
		fs.AddFlagSet(f)
	}
	if err := fs.Parse(args); err != nil {
		return nil, fmt.Errorf("%s arguments: %w", name, err)
	}
	return fs, nil
}

// runControllerManager may be called again after it returned. Upstream never removes the configuration that it registers, nor the
// name of its informers after a failed start. So runControllerManager removes those of an earlier run.
func (s *components) runControllerManager(ctx context.Context) error {
	configz.Delete(manager.ConfigzName)
	cache.ResetInformerNamesForTesting() // no other informers of this process have a name
	c, err := s.manager.Config(ctx, manager.KnownControllers(), manager.ControllersDisabledByDefault(), manager.ControllerAliases())
	if err != nil {
		return fmt.Errorf("%w: %w", errOptions, err)
	}
	// Upstream returns an error if it cannot create the account of a controller. For this one, it ends the process.
	if feature.DefaultFeatureGate.Enabled(features.PodCertificateRequest) {
		account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "podcertificaterequestcleaner"}}
		if err := ensure(ctx, c.Client.CoreV1().ServiceAccounts(metav1.NamespaceSystem), account, nil); err != nil && ctx.Err() == nil {
			return fmt.Errorf("service account %s: %w", account.Name, err)
		}
	}
	return manager.Run(ctx, c.Complete())
}

// schedulerConfigz is the name under which upstream's scheduler registers its configuration.
const schedulerConfigz = "componentconfig"

// runScheduler may be called again after it returned. It calls synced once the scheduler knows all objects.
func (s *components) runScheduler(ctx context.Context, synced func()) error {
	configz.Delete(schedulerConfigz)
	c, sched, err := scheduler.Setup(ctx, s.scheduler)
	if err != nil {
		return fmt.Errorf("%w: %w", errOptions, err)
	}
	go func() {
		if sched.WaitForHandlersSync(ctx) == nil {
			synced()
		}
	}()
	err = scheduler.Run(ctx, c, sched)
	if ctx.Err() != nil {
		return nil // upstream has no end without an error
	}
	return err
}
