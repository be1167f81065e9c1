package offline

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cairn-os/cairn/pkg/problem"
)

// waiting returns a problem with the given code for each pod that does not start from r against its owner's wish, and how many do start.
func waiting(r record, code problem.Code, format string) (found problem.List, starting int) {
	for _, p := range decoded[corev1.Pod](r, podsOf(r.Node)) {
		if !mayRun(p) {
			continue
		}
		if w := waitOf(r, p); w.reason == "" {
			starting++
		} else if !w.wanted {
			found = append(found, code.New("Pod "+p.Namespace+"/"+p.Name, format, w.reason))
		}
	}
	return found, starting
}

// forecast says which pods would not start from r.
func forecast(r record) problem.List {
	found, _ := waiting(r, problem.PodNeedsServer, "it would not start while no server answers: %s")
	return found
}

// running says what runs from r. If the node had a server in this boot, the pods that would wait have started then, and run on.
func running(r record, hadServer bool) problem.List {
	found, n := waiting(r, problem.PodWaitsForServer, "it does not start until a server answers: %s")
	if hadServer {
		found, n = nil, len(slices.DeleteFunc(decoded[corev1.Pod](r, podsOf(r.Node)), func(p *corev1.Pod) bool { return !mayRun(p) }))
	}
	noun := "pods"
	if n == 1 {
		noun = "pod"
	}
	asOf := r.Written.Local().Format("Mon " + time.DateOnly + " 15:04")
	return append(problem.List{problem.RunsOffline.New("", "runs %d %s as of %s, without a server", n, noun, asOf)}, found...)
}
