package offline

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cairn-os/cairn/pkg/problem"
)

func TestWhichPodsStart(t *testing.T) {
	r := knowing(t, till, named(secrets, "shop", "pin"), &corev1.Secret{ObjectMeta: meta("pin")})
	r = knowing(t, r, named(secrets, "shop", "absent"))
	local := corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{}}
	for name, spec := range map[string]corev1.PersistentVolumeSpec{
		"local":    {PersistentVolumeSource: local, NodeAffinity: &corev1.VolumeNodeAffinity{}},
		"anywhere": {PersistentVolumeSource: corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{}}},
		"nfs":      {PersistentVolumeSource: corev1.PersistentVolumeSource{NFS: &corev1.NFSVolumeSource{}}},
	} {
		r = knowing(t, r, named(claims, "shop", name), &corev1.PersistentVolumeClaim{Spec: corev1.PersistentVolumeClaimSpec{VolumeName: name}})
		r = knowing(t, r, named(volumes, "", name), &corev1.PersistentVolume{Spec: spec})
	}
	type change = func(*corev1.Pod)
	volume := func(v corev1.VolumeSource) change {
		return func(p *corev1.Pod) {
			p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: "data", VolumeSource: v})
		}
	}
	claim := func(name string) change {
		return volume(corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}})
	}
	pullSecret := func(name string) change {
		return func(p *corev1.Pod) { p.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: name}} }
	}
	annotated := func(value string) change {
		return func(p *corev1.Pod) { p.Annotations = map[string]string{optOut: value} }
	}
	stateful := func(p *corev1.Pod) {
		p.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Controller: new(true)}}
	}
	limit := func(name corev1.ResourceName) change {
		return func(p *corev1.Pod) {
			p.Spec.Containers[0].Resources.Limits = corev1.ResourceList{name: apiresource.MustParse("1")}
		}
	}
	const silently = "no problem"
	for _, c := range []struct {
		name    string
		changes []change
		waits   string // a part of the problem; "": it starts
	}{
		{"plain", nil, ""},
		{"emptyDir", []change{volume(corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}})}, ""},
		{"a local claim", []change{claim("local")}, ""},
		{"a StatefulSet with a local claim", []change{stateful, claim("local")}, ""},
		{"a Secret that does not exist", []change{pullSecret("absent")}, ""},
		{"a StatefulSet without a claim", []change{stateful}, "StatefulSet"},
		{"a StatefulSet whose volume is on any node", []change{stateful, claim("anywhere")}, "StatefulSet"},
		{"a claim on NFS", []change{claim("local"), claim("nfs")}, "volume data is not local"},
		{"an unknown claim", []change{claim("unknown")}, "volume data is not local"},
		{"a CSI volume", []change{volume(corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{}})}, "volume data is not local"},
		{"a Secret", []change{pullSecret("pin")}, "the Secret pin"},
		{"a limit", []change{limit(corev1.ResourceCPU)}, ""},
		{"a device", []change{limit("example.com/scanner")}, "example.com/scanner"},
		{"a Job", []change{func(p *corev1.Pod) { p.Spec.RestartPolicy = corev1.RestartPolicyOnFailure }}, silently},
		{"opted out", []change{annotated("False")}, silently},
		{"opted in", []change{annotated("true")}, ""},
		{"an unclear annotation", []change{annotated("no")}, "annotation"},
	} {
		p := &corev1.Pod{ObjectMeta: meta("p"), Spec: corev1.PodSpec{
			RestartPolicy: corev1.RestartPolicyAlways, Containers: []corev1.Container{{ImagePullPolicy: corev1.PullAlways}},
		}}
		for _, change := range c.changes {
			change(p)
		}
		kept := knowing(t, r, podsOf("till"), p).withoutSecrets()
		shown := decoded[corev1.Pod](forKubelet(kept), podsOf("till"))[0].Spec
		if waits := shown.RuntimeClassName != nil; waits != (c.waits != "") || shown.Containers[0].ImagePullPolicy != corev1.PullIfNotPresent {
			t.Errorf("%s: the kubelet sees that it waits: %v, and the policy %s", c.name, waits, shown.Containers[0].ImagePullPolicy)
		}
		found := forecast(kept)
		if c.waits == "" || c.waits == silently {
			if len(found) > 0 {
				t.Errorf("%s: forecast = %v; want none", c.name, found)
			}
		} else if !found.Has(problem.PodNeedsServer) || !strings.Contains(found[0].Text, c.waits) {
			t.Errorf("%s: forecast = %v; want %q", c.name, found, c.waits)
		}
	}
}
