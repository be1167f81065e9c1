package ingress

import (
	"regexp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	scheduling "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/klog/v2"
)

const (
	serverLabel = "node-role.kubernetes.io/control-plane"
	// maxReplicas is how many servers run Traefik by default. One of them may die.
	maxReplicas = 2
)

// place sets how many pods Traefik has, where they run and how they are replaced. values are merged and have their arguments. config has
// the owner's values, which win.
func place(values, config tree, nodes []*corev1.Node) {
	deployment := mapAt(values, "deployment")
	ownReplicas, hasOwnReplicas := at(config, "deployment.replicas").(float64)
	placedByOwner := !isEmpty(values["nodeSelector"]) || !isEmpty(values["affinity"]) || !isEmpty(values["topologySpreadConstraints"])
	onePerNode := deployment["kind"] != "Deployment" || usesHostPorts(values) && ownReplicas > 1
	countedByOwner := hasOwnReplicas || at(values, "autoscaling.enabled") == true

	replicas := 1
	if !placedByOwner && !onePerNode {
		// Traefik reads all Secrets, and a node can get the token of each of its pods.
		affinity := tree{"nodeAffinity": onServers()}
		values["affinity"] = affinity
		if !countedByOwner && !keepsState(values) {
			// A single pod has the rule too, so that it need not restart when a second server joins.
			affinity["podAntiAffinity"] = apart()
			replicas = min(max(countServers(nodes, values["tolerations"].([]any)), 1), maxReplicas)
			deployment["replicas"] = replicas
		}
	}
	if isEmpty(values["updateStrategy"]) {
		values["updateStrategy"] = updateStrategy(replicas, usesHostPorts(values))
	}
	if replicas > 1 && isEmpty(config["podDisruptionBudget"]) {
		values["podDisruptionBudget"] = tree{"enabled": true, "maxUnavailable": 1, "unhealthyPodEvictionPolicy": "AlwaysAllow"}
	}
}

const required = "requiredDuringSchedulingIgnoredDuringExecution"

func onServers() tree {
	isServer := tree{"key": serverLabel, "operator": "Exists"}
	return tree{required: tree{"nodeSelectorTerms": []any{tree{"matchExpressions": []any{isServer}}}}}
}

// apart keeps the pods of one revision on different nodes. A pod of the next revision may start beside an old one.
func apart() tree {
	return tree{required: []any{tree{
		"topologyKey":    corev1.LabelHostname,
		"labelSelector":  tree{"matchLabels": tree{"app.kubernetes.io/name": name}},
		"matchLabelKeys": []any{appsv1.DefaultDeploymentUniqueLabelKey},
	}}}
}

func updateStrategy(replicas int, hostPorts bool) tree {
	unavailable, surge := 0, 1
	switch {
	case hostPorts: // a new pod cannot start beside an old one that has its ports
		unavailable, surge = 1, 0
	case replicas > 1: // an update must also end while one of two servers is away
		unavailable = 1
	}
	return tree{"type": "RollingUpdate", "rollingUpdate": tree{"maxUnavailable": unavailable, "maxSurge": surge}}
}

func usesHostPorts(values tree) bool {
	for _, port := range mapAt(values, "ports") {
		if hostPort := port.(tree)["hostPort"]; !isEmpty(hostPort) && hostPort != 0.0 {
			return true
		}
	}
	return values["hostNetwork"] == true
}

var acmeOption = regexp.MustCompile(`(?i)^--certificatesResolvers\.[^.=]+\.acme[.=]`)

// keepsState reports whether Traefik has files that two pods cannot share. With ACME, each pod would also order its own certificates,
// and get the other's challenges.
func keepsState(values tree) bool {
	hasLocalVolume := slices.ContainsFunc(at(values, "deployment.additionalVolumes").([]any), func(v any) bool {
		volume, _ := v.(tree)
		return volume["persistentVolumeClaim"] != nil || volume["hostPath"] != nil
	})
	usesACME := slices.ContainsFunc(values["arguments"].([]string), acmeOption.MatchString)
	return at(values, "persistence.enabled") == true || hasLocalVolume || usesACME
}

// countServers returns how many servers Traefik may run on. One that is dead, cordoned or restarting counts.
func countServers(nodes []*corev1.Node, tolerations []any) (count int) {
	var pod corev1.PodSpec
	_ = runtime.DefaultUnstructuredConverter.FromUnstructured(tree{"tolerations": tolerations}, &pod) // the HelmChart reports bad values
	for _, node := range nodes {
		_, isServer := node.Labels[serverLabel]
		_, repels := scheduling.FindMatchingUntoleratedTaint(klog.Background(), node.Spec.Taints, pod.Tolerations, isLasting, false)
		if isServer && !repels {
			count++
		}
	}
	return count
}

// isLasting reports whether a taint keeps pods away by the owner's will, and not because of the node's present state.
func isLasting(taint *corev1.Taint) bool {
	domain, _, _ := strings.Cut(taint.Key, "/")
	ofState := slices.Contains([]string{"node.kubernetes.io", "node.cloudprovider.kubernetes.io", "cairn-os.io"}, domain)
	return !ofState && taint.Effect != corev1.TaintEffectPreferNoSchedule
}
