package lane

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"

	"github.com/cairn-os/cairn/pkg/build/child"
)

// govulncheck is no tool in go.mod, because its requirements would raise those of the programs.
const govulncheck = "golang.org/x/vuln/cmd/govulncheck@v1.11.0"

// databaseVariable names a copy of Go's vulnerability database, as a URL, for a machine that cannot reach the original.
const databaseVariable = "CAIRN_VULNDB"

// harmless are the findings that do not apply to Cairn, each with the reason. The database names no fixed version for them, so
// govulncheck reports them for every Kubernetes.
var harmless = map[string]string{
	"GO-2025-3521": "gitRepo volumes cannot be used since Kubernetes 1.36, which locks the feature gate GitRepoVolumeDriver",
	"GO-2025-3547": "since Kubernetes 1.33 the pods of a deleted namespace end before its NetworkPolicies are deleted",
}

// CheckVulnerabilities looks for known vulnerabilities in the code that programs, which are main packages, can reach.
func CheckVulnerabilities(ctx context.Context, programs []string, o Options) error {
	args := []string{"run", govulncheck, "-format", "openvex", "-tags", strings.ReplaceAll(o.Tags, " ", ",") + ",seccomp"}
	if database := os.Getenv(databaseVariable); database != "" {
		args = append(args, "-db", database)
	}
	cmd := exec.CommandContext(ctx, "go", append(args, programs...)...)
	cmd.Env = append(os.Environ(), o.StoreEnv...)
	document, err := child.Output(cmd)
	if err != nil {
		return err
	}
	return judgeFindings(document, o.Output)
}

// judgeFindings reports each finding of an OpenVEX document (https://github.com/openvex/spec). It returns an error that names those
// whose code is called, and that are not harmless.
func judgeFindings(document string, report io.Writer) error {
	var vex struct {
		Statements []struct {
			Status        string
			Vulnerability struct{ Name, Description string }
		}
	}
	if err := json.Unmarshal([]byte(document), &vex); err != nil {
		return fmt.Errorf("read govulncheck's report: %w", err)
	}
	var affected []string
	for _, s := range vex.Statements {
		name := s.Vulnerability.Name
		verdict := "AFFECTED: see https://pkg.go.dev/vuln/" + name
		switch {
		case s.Status == "not_affected":
			verdict = "not affected: no program calls that code"
		case harmless[name] != "":
			verdict = "not affected: " + harmless[name]
		default:
			affected = append(affected, name)
		}
		fmt.Fprintf(report, "%s %s\n    %s\n", name, s.Vulnerability.Description, verdict)
	}
	if len(affected) > 0 {
		return fmt.Errorf("the programs are affected by %s: update the module, or add the reason why it does no harm to "+
			"hack/lane/vulnerabilities.go", strings.Join(affected, ", "))
	}
	return nil
}
