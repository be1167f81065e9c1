package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	ctrapp "github.com/containerd/containerd/v2/cmd/ctr/app"
	"golang.org/x/sys/unix"
	helmcmd "helm.sh/helm/v4/pkg/cmd"
	helmkube "helm.sh/helm/v4/pkg/kube"
	"k8s.io/component-base/cli"
	"k8s.io/component-base/logs"
	"k8s.io/kubectl/pkg/cmd"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/cairn-os/cairn/pkg/kube/kubeconfig"
	"github.com/cairn-os/cairn/pkg/layout"
)

// asAdministrator has a client use the node's administrator, unless the environment names another configuration.
func asAdministrator() {
	if os.Getenv("KUBECONFIG") == "" && unix.Access(kubeconfig.Admin, unix.R_OK) == nil {
		_ = os.Setenv("KUBECONFIG", kubeconfig.Admin) // fails only for a bad name
	}
}

// helm is upstream's. It returns the exit code.
func helm(args []string) int {
	asAdministrator()
	if len(args) == 2 && args[1] == layout.HelmArgsOnStdin {
		var given []string
		if err := json.NewDecoder(os.Stdin).Decode(&given); err != nil {
			fmt.Fprintln(os.Stderr, "Error: read the arguments:", err)
			return 1
		}
		args = append(args[:1], given...)
	}
	os.Args, helmkube.ManagedFieldsManager = args, "helm"
	root, err := helmcmd.NewRootCmd(os.Stdout, args[1:], helmcmd.SetupLogging)
	if err != nil {
		fmt.Fprintln(os.Stderr, "Error:", err)
		return 1
	}
	if err := root.Execute(); err != nil { // it has printed the error
		plugin, _ := errors.AsType[helmcmd.CommandError](err)
		return max(plugin.ExitCode, 1)
	}
	return 0
}

// kubectl is upstream's.
func kubectl(args []string) error {
	asAdministrator()
	os.Args = args // upstream looks there for plug-ins and its verbosity
	if _, err := logs.GlogSetter(cmd.GetLogVerbosity(args)); err != nil {
		return fmt.Errorf("verbosity: %w", err)
	}
	if err := cli.RunNoErrOutput(cmd.NewDefaultKubectlCommand()); err != nil {
		cmdutil.CheckErr(err) // prints the error as kubectl does, and ends the process
	}
	return nil
}

// ctr is upstream's, with the namespace of Kubernetes unless the environment names another.
func ctr(args []string) error {
	if os.Getenv("CONTAINERD_NAMESPACE") == "" {
		_ = os.Setenv("CONTAINERD_NAMESPACE", "k8s.io") // fails only for a bad name
	}
	return ctrapp.New().Run(context.Background(), args)
}

// upstream holds the main functions of commands that Go cannot import. The build fills it; see pkg/build/binaries/commands.go.
var upstream = map[string]func(){}

// crictl runs upstream's crictl, which reads /etc/crictl.yaml and ends the process if it fails.
func crictl() error {
	run, ok := upstream["crictl"]
	if !ok {
		return errors.New("this file was built without crictl; build it with ./build.sh")
	}
	run()
	return nil
}
