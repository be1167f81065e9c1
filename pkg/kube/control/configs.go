package control

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/cairn-os/cairn/pkg/cluster/tunnel"
	"github.com/cairn-os/cairn/pkg/linux/atomicfile"
)

// authenticationConfig lets requests without credentials see the health endpoints and nothing else.
const authenticationConfig = `apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
anonymous:
  enabled: true
  conditions:
  - path: /livez
  - path: /readyz
  - path: /healthz
`

// admissionConfig has namespaces without a label of their own refuse pods that could take over the machine: those with its files, its
// network or its privileges. Whoever may create a pod would own the cluster otherwise. kube-system has the cluster's own parts.
const admissionConfig = `apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
- name: PodSecurity
  configuration:
    apiVersion: pod-security.admission.config.k8s.io/v1
    kind: PodSecurityConfiguration
    defaults: {enforce: %[1]s, audit: %[1]s, warn: %[1]s}
    exemptions:
      namespaces: [kube-system]
`

// writeConfigs writes the configuration files that the arguments of the components name.
func writeConfigs(o Options) error {
	files := map[string]string{
		"authentication.yaml": authenticationConfig,
		"admission.yaml":      fmt.Sprintf(admissionConfig, o.PodSecurity),
	}
	if o.Audit {
		files[auditPolicyFile] = auditPolicy
	}
	if o.Tunnels {
		files["egress.yaml"] = string(tunnel.EgressConfig(o.egressSocket()))
	}
	for name, text := range files {
		if err := writeRuntime(o.runtime(name), text); err != nil {
			return err
		}
	}
	return writeSchedulerConfig(o)
}

func writeRuntime(path, text string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return fmt.Errorf("create %s: %w", filepath.Dir(path), err)
	}
	return atomicfile.Write(path, []byte(text), 0o600)
}
