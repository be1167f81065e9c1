package control

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/cairn-os/cairn/pkg/cluster/pki"
)

// The names of the components in messages and in the log.
const (
	apiserverName = "kube-apiserver"
	managerName   = "kube-controller-manager"
	schedulerName = "kube-scheduler"
)

// Arguments are the operator's arguments for each component, as "name=value". They follow Cairn's own and overrule them. Where upstream
// takes a list, they are added.
type Arguments struct {
	APIServer         []string // of cairn.cluster.kube_apiserver_args
	ControllerManager []string // of cairn.cluster.kube_controller_manager_args
	Scheduler         []string // of cairn.cluster.kube_scheduler_args
}

// of returns the arguments of a component, and the configuration's key for them.
func (a Arguments) of(component string) (args []string, key string) {
	switch component {
	case apiserverName:
		return a.APIServer, "cairn.cluster.kube_apiserver_args"
	case managerName:
		return a.ControllerManager, "cairn.cluster.kube_controller_manager_args"
	}
	return a.Scheduler, "cairn.cluster.kube_scheduler_args"
}

// names reports whether the component has an argument whose name begins with prefix.
func (a Arguments) names(component, prefix string) bool {
	args, _ := a.of(component)
	return slices.ContainsFunc(args, func(arg string) bool {
		name, _ := argument(arg)
		return strings.HasPrefix(name, prefix)
	})
}

// argument splits "name=value" or "name". In names, Kubernetes treats _ as -.
func argument(text string) (name, value string) {
	name, value, _ = strings.Cut(text, "=")
	return strings.ReplaceAll(strings.TrimLeft(name, "-"), "_", "-"), value
}

// operatorArguments returns the operator's arguments for a component in the form that it takes. Package config/component has
// refused those that must not be set.
func operatorArguments(o Options, component string) []string {
	args, _ := o.Arguments.of(component)
	var all []string
	for _, text := range args {
		name, value := argument(text)
		if component == schedulerName && name == "config" {
			value = o.runtime(schedulerConfigFile)
			text = "config=" + value
		}
		if strings.Contains(text, "=") {
			all = append(all, "--"+name+"="+value)
		} else {
			all = append(all, "--"+name)
		}
	}
	return all
}

const schedulerConfigFile = "scheduler.yaml"

// writeSchedulerConfig copies the operator's KubeSchedulerConfiguration, if there is one, and adds the path of Cairn's kubeconfig. With
// such a file, upstream ignores the path in the arguments.
func writeSchedulerConfig(o Options) error {
	for _, text := range o.Arguments.Scheduler {
		name, path := argument(text)
		if name != "config" {
			continue
		}
		_, key := o.Arguments.of(schedulerName)
		data, err := os.ReadFile(path)
		if err != nil {
			return fmt.Errorf("%s: config: %w", key, err)
		}
		var config map[string]any
		if err := yaml.Unmarshal(data, &config); err != nil {
			return fmt.Errorf("%s: config: %s: %w", key, path, err)
		}
		if config == nil {
			return fmt.Errorf("%s: config: %s is empty", key, path)
		}
		connection, _ := config["clientConnection"].(map[string]any)
		if connection == nil {
			connection = make(map[string]any)
		}
		connection["kubeconfig"] = o.componentConfig(pki.Scheduler)
		config["clientConnection"] = connection
		if data, err = yaml.Marshal(config); err != nil {
			return fmt.Errorf("%s: config: %w", key, err)
		}
		return writeRuntime(o.runtime(schedulerConfigFile), string(data))
	}
	return nil
}
