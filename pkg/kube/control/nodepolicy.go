package control

import (
	"context"
	"fmt"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cairn-os/cairn/pkg/cluster/pki"
	"github.com/cairn-os/cairn/pkg/config"
	"github.com/cairn-os/cairn/pkg/kube/control/access"
	"github.com/cairn-os/cairn/pkg/kube/control/deadpods"
	"github.com/cairn-os/cairn/pkg/kube/node/declared"
)

// The names of the policies, and of their bindings.
const (
	nodePolicyName   = "cairn-nodes"
	recordPolicyName = "cairn-kubeconfig-records"
	podPolicyName    = "cairn-pods-outlive-shutdown"
)

// nodePolicy forbids kubelets to write into their Nodes what would harm other nodes. Kubernetes lets them take the pod addresses of others,
// though only the controller manager sets those, and report any number of addresses.
func nodePolicy() *admissionv1.ValidatingAdmissionPolicy {
	unchanged := func(path, message string) admissionv1.Validation {
		return admissionv1.Validation{
			Expression: fmt.Sprintf("oldObject == null ? !object.%[1]s.hasValue() : object.%[1]s == oldObject.%[1]s", path),
			Message:    "a node cannot set or change " + message,
		}
	}
	p := kubeletPolicy(nodePolicyName, "nodes",
		unchanged("?spec.?podCIDR", "spec.podCIDR: the cluster gives it its pod addresses"),
		unchanged("?spec.?podCIDRs", "spec.podCIDRs: the cluster gives it its pod addresses"),
		unchanged("metadata.?labels[?'"+config.PublishLabel+"']", "the label "+config.PublishLabel+": set it with kubectl label"),
		admissionv1.Validation{
			Expression: fmt.Sprint("size(object.?status.?addresses.orValue([])) <= ", declared.MaxAddresses),
			Message:    fmt.Sprintf("a node may have at most %d addresses", declared.MaxAddresses),
		})
	rule := &p.Spec.MatchConstraints.ResourceRules[0]
	rule.Resources = append(rule.Resources, "nodes/status") // which changes labels, too
	return p
}

// recordPolicy keeps an administrator who tidies up from deleting the record of a kubeconfig. A valid one would stop working, and an
// adopted one would be valid again.
func recordPolicy() *admissionv1.ValidatingAdmissionPolicy {
	p := newPolicy(recordPolicyName, "secrets", []admissionv1.Validation{{
		Expression: fmt.Sprintf("oldObject.type != '%s' || request.userInfo.username.startsWith('%s')", access.RecordType, operatorPrefix),
		Message:    "without this record its kubeconfig cannot be revoked: use \"cairnctl kubeconfig revoke\". Cairn deletes old records by itself",
	}})
	p.Spec.MatchConstraints.ResourceRules[0].Operations = []admissionv1.OperationType{admissionv1.Delete}
	p.Spec.MatchConstraints.NamespaceSelector.MatchLabels = map[string]string{corev1.LabelMetadataName: metav1.NamespaceSystem}
	return p
}

// podPolicy keeps pods that nothing replaces. When a machine goes down, its kubelet ends all pods for good: as Failed, or as Succeeded if they
// exit with 0. A controller makes new ones, but a pod without one would be lost. If the API server refuses that status, the kubelet starts
// the pod again after the boot. The kubelet's message is all that tells a shutdown from an eviction.
func podPolicy() *admissionv1.ValidatingAdmissionPolicy {
	return kubeletPolicy(podPolicyName, "pods/status", admissionv1.Validation{
		Expression: "!has(object.status.conditions)" +
			" || !object.status.conditions.exists(c, c.type == 'DisruptionTarget' && has(c.message) && c.message.contains('" + deadpods.EndedMessage + "'))" +
			" || has(object.metadata.ownerReferences) || has(object.metadata.deletionTimestamp) || object.spec.restartPolicy == 'Never'",
		Message: "the pod starts again with its machine, because nothing would replace it",
	}, deadpods.NoRejections())
}

// kubeletPolicy returns a policy for what kubelets create and update.
func kubeletPolicy(name, resource string, validations ...admissionv1.Validation) *admissionv1.ValidatingAdmissionPolicy {
	p := newPolicy(name, resource, validations)
	rule := &p.Spec.MatchConstraints.ResourceRules[0]
	rule.Operations = append(rule.Operations, admissionv1.Update)
	p.Spec.MatchConditions = []admissionv1.MatchCondition{{Name: "nodes", Expression: "'" + pki.NodeGroup + "' in request.userInfo.groups"}}
	return p
}

// newPolicy returns a policy for objects that are created. It has all default values, so that it can be compared with the one in the cluster.
func newPolicy(name, resource string, validations []admissionv1.Validation) *admissionv1.ValidatingAdmissionPolicy {
	fail, equivalent, scope := admissionv1.Fail, admissionv1.Equivalent, admissionv1.AllScopes
	forbidden := metav1.StatusReasonForbidden
	for i := range validations {
		validations[i].Reason = &forbidden
	}
	return &admissionv1.ValidatingAdmissionPolicy{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: admissionv1.ValidatingAdmissionPolicySpec{
			FailurePolicy: &fail,
			MatchConstraints: &admissionv1.MatchResources{
				MatchPolicy: &equivalent, NamespaceSelector: &metav1.LabelSelector{}, ObjectSelector: &metav1.LabelSelector{},
				ResourceRules: []admissionv1.NamedRuleWithOperations{{RuleWithOperations: admissionv1.RuleWithOperations{
					Operations: []admissionv1.OperationType{admissionv1.Create},
					Rule:       admissionv1.Rule{APIGroups: []string{""}, APIVersions: []string{"v1"}, Resources: []string{resource}, Scope: &scope},
				}}},
			},
			Validations: validations,
		},
	}
}

// bindingOf returns the binding that puts a policy into force.
func bindingOf(policy string) *admissionv1.ValidatingAdmissionPolicyBinding {
	return &admissionv1.ValidatingAdmissionPolicyBinding{
		ObjectMeta: metav1.ObjectMeta{Name: policy},
		Spec: admissionv1.ValidatingAdmissionPolicyBindingSpec{
			PolicyName: policy, ValidationActions: []admissionv1.ValidationAction{admissionv1.Deny},
		},
	}
}

// ensurePolicy makes a policy and its binding what they are to be.
func ensurePolicy(ctx context.Context, client kubernetes.Interface, want *admissionv1.ValidatingAdmissionPolicy) error {
	api, binding := client.AdmissionregistrationV1(), bindingOf(want.Name)
	err := ensure(ctx, api.ValidatingAdmissionPolicies(), want, func(have *admissionv1.ValidatingAdmissionPolicy) bool {
		return replace(&have.Spec, want.Spec)
	})
	if err != nil {
		return fmt.Errorf("write the policy: %w", err)
	}
	err = ensure(ctx, api.ValidatingAdmissionPolicyBindings(), binding, func(have *admissionv1.ValidatingAdmissionPolicyBinding) bool {
		return replace(&have.Spec, binding.Spec)
	})
	if err != nil {
		return fmt.Errorf("write its binding: %w", err)
	}
	return nil
}

// replace sets have to want, and reports whether they differed.
func replace[T any](have *T, want T) bool {
	differs := !apiequality.Semantic.DeepEqual(*have, want)
	*have = want
	return differs
}
