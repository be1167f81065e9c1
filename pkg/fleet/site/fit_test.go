package site

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cairn-os/cairn/pkg/fleet"
	"github.com/cairn-os/cairn/pkg/problem"
)

func TestFit(t *testing.T) {
	r := shop(300, problem.DriverMissing.New("", "a notice"), problem.NodeDown.New("Node till-298", "it is not Ready"), problem.PodCrashing.New("Pod a/b", "it crashes"))
	r.Machines[299].Role, r.Machines[298].Ready, r.Machines[299].Model = "server", false, "a\x1b\nb"
	r.Machines[299].LastBackup = time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)
	for i := range 50 {
		r.Problems = append(r.Problems, on("till-007", problem.List{problem.DataDiskFailed.New(fmt.Sprint(i), "%s", strings.Repeat("<ü", 1000))})...)
	}
	got := fit(r, fleet.MaxReport)
	text, err := json.Marshal(got)
	if err != nil || len(text) > fleet.MaxReport || len(text) < fleet.MaxReport*3/4 {
		t.Errorf("the report has %d bytes, %v; want nearly %d", len(text), err, fleet.MaxReport)
	}
	if machines, problems := len(got.Machines)+got.MoreMachines, len(got.Problems)+got.MoreProblems; machines != 300 || problems != 52 {
		t.Errorf("the report counts %d machines and %d problems; want 300 and 52", machines, problems)
	}
	if last := got.Machines[len(got.Machines)-2:]; last[0].Name != "till-298" || last[1].Name != "till-299" || last[1].Model != "a b" {
		t.Errorf("the last machines are %+v; want the one that is not ready, and the server", last)
	}
	crashes := slices.ContainsFunc(got.Problems, func(p fleet.Problem) bool { return p.Code == problem.PodCrashing })
	if got.Problems[0].Code != problem.DataDiskFailed || !crashes {
		t.Errorf("the first problem is %s, and the pod's is there: %v; want the disk's first, and both", got.Problems[0].Code, crashes)
	}
}
