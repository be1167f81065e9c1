package control

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"

	"k8s.io/client-go/transport"

	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

const auditPolicyFile, auditFile = "audit-policy.yaml", "audit.log"

// auditPolicy records who changed what, who read a Secret, and who looked into a pod. It never records a body, as Secrets and tokens would
// be in the log. It leaves out what the cluster itself does all day: heartbeats, events, and the reads of the control plane.
const auditPolicy = `apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- level: None
  resources:
  - group: coordination.k8s.io
    resources: [leases]
  - group: ""
    resources: [events, nodes/status, pods/status]
  - group: events.k8s.io
    resources: [events]
- level: None
  resources:
  - group: authentication.k8s.io
  - group: authorization.k8s.io
- level: None
  users: ["` + pki.ControlUser + `"]
  resources:
  - group: ` + fleet.Group + `
    resources: [sites/status]
- level: Metadata
  resources:
  - group: ""
    resources: [pods/exec, pods/attach, pods/portforward, pods/proxy, services/proxy, nodes/proxy]
  - group: ` + fleet.HubGroup + `
    resources: [sites/proxy]
- level: Metadata
  verbs: [create, update, patch, delete, deletecollection]
- level: None
  users: ["` + pki.ControlUser + `", "system:apiserver", "system:kube-controller-manager"]
- level: Metadata
  resources:
  - group: ""
    resources: [secrets]
- level: None
`

// prepareAudit creates the audit log, without which the apiserver does not start. It reports whether the disk has no room for that.
func prepareAudit(o Options) (inMemory bool, err error) {
	if !o.Audit {
		return false, nil
	}
	var file *os.File
	if err = os.MkdirAll(o.AuditDir, 0o750); err == nil {
		file, err = os.OpenFile(filepath.Join(o.AuditDir, auditFile), os.O_CREATE|os.O_WRONLY, 0o600)
	}
	if diskFull(err) {
		o.Problems.Set("audit", problem.AuditLogInMemory.New("audit log", "the disk had no room for it, so only its last 2 MB are kept, in %s", o.RunDir))
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("create the audit log: %w", err)
	}
	return false, file.Close()
}

// auditArguments keep at most four files of 10 MB: boards write to flash. The CIS benchmark wants more (1.2.17 to 1.2.19).
func auditArguments(o Options) []string {
	if !o.Audit {
		return nil
	}
	args := []string{"--audit-policy-file=" + o.runtime(auditPolicyFile)}
	if o.auditInMemory {
		return append(args, "--audit-log-path="+o.runtime(auditFile), "--audit-log-maxsize=1", "--audit-log-maxbackup=1")
	}
	args = append(args, "--audit-log-path="+filepath.Join(o.AuditDir, auditFile))
	if o.CIS {
		return append(args, "--audit-log-maxsize=100", "--audit-log-maxbackup=10", "--audit-log-maxage=30")
	}
	return append(args, "--audit-log-maxsize=10", "--audit-log-maxbackup=3")
}

// operatorPrefix begins the names of onBehalfOf.
const operatorPrefix = "cairnctl:"

type operatorKey struct{}

// onBehalfOf returns a context whose requests the audit log shows as those of the user "cairnctl:WHO". It returns ctx if who is empty.
func onBehalfOf(ctx context.Context, who string) context.Context {
	if who == "" {
		return ctx
	}
	return context.WithValue(ctx, operatorKey{}, operatorPrefix+who)
}

// impersonator adds the user of onBehalfOf to requests.
type impersonator struct{ next http.RoundTripper }

func (i impersonator) RoundTrip(r *http.Request) (*http.Response, error) {
	if user, ok := r.Context().Value(operatorKey{}).(string); ok {
		r = r.Clone(r.Context())
		r.Header.Set(transport.ImpersonateUserHeader, user)
		r.Header.Set(transport.ImpersonateGroupHeader, mastersGroup)
	}
	return i.next.RoundTrip(r)
}

// WrappedRoundTripper lets client-go find the TLS settings, and close idle connections.
func (i impersonator) WrappedRoundTripper() http.RoundTripper { return i.next }
