package relay

import (
	"context"
	"net/http/httptest"
	"testing"

	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"github.com/cairn-os/cairn/pkg/cluster/remote"
)

// upTo grants the verbs of one level and of those below it.
type upTo remote.Level

func (l upTo) Authorize(_ context.Context, a authorizer.Attributes) (authorizer.Decision, string, error) {
	if remote.Level(l).Includes(remote.Level(a.GetVerb())) {
		return authorizer.DecisionAllow, "", nil
	}
	return authorizer.DecisionNoOpinion, "", nil
}

func TestRequestOnlyLowersTheLevel(t *testing.T) {
	for _, tt := range []struct{ granted, named, want remote.Level }{
		{remote.Admin, "", remote.Admin}, {remote.Admin, remote.Operate, remote.Operate}, {remote.View, remote.Admin, remote.View},
		{remote.Admin, "root", ""}, {"", remote.View, ""},
	} {
		r := httptest.NewRequest("POST", "/", nil)
		r.Header.Set(remote.LevelHeader, string(tt.named))
		if got := levelOf(r, upTo(tt.granted), &user.DefaultInfo{Name: "ana"}, "till"); got != tt.want {
			t.Errorf("levelOf = %q for %+v", got, tt)
		}
	}
}
