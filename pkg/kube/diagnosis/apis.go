package diagnosis

import (
	"context"
	"encoding/json"
	"time"

	"k8s.io/client-go/kubernetes"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/kube-aggregator/pkg/apis/apiregistration/v1/helper"

	"github.com/cairn-os/cairn/pkg/problem"
)

// unavailableAPIs returns the APIServices whose Service does not answer. While there is one, no namespace can be deleted.
func unavailableAPIs(ctx context.Context, client kubernetes.Interface, now time.Time) (found problem.List) {
	var list apiregistrationv1.APIServiceList
	text, err := client.Discovery().RESTClient().Get().AbsPath("/apis/apiregistration.k8s.io/v1/apiservices").
		SetHeader("Accept", "application/json").DoRaw(ctx)
	if err == nil {
		err = json.Unmarshal(text, &list)
	}
	for _, api := range list.Items {
		c := helper.GetAPIServiceConditionByType(&api, apiregistrationv1.Available)
		if api.Spec.Service == nil || c == nil {
			continue
		}
		if c.Status == apiregistrationv1.ConditionFalse && now.Sub(c.LastTransitionTime.Time) > settleTime {
			s := api.Spec.Service
			found = append(found, problem.APIServiceDown.New("APIService "+api.Name, "its Service %s/%s does not answer: %s", s.Namespace, s.Name, c.Reason).
				WithRemedy("Until you fix its Service or run `kubectl delete apiservice %s`, no namespace can be deleted.", api.Name).From(c.LastTransitionTime.Time))
		}
	}
	return append(found, Failed("APIServices", err)...)
}
