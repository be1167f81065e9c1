package control

import (
	"errors"
	"net"
	"strings"
	"syscall"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"

	"github.com/cairn-os/cairn/pkg/kube/control/lockout"
	"github.com/cairn-os/cairn/pkg/problem"
)

// failure returns a problem that says what did not happen, and who caused err. It does not quote err, which may hold a webhook's message.
func failure(code problem.Code, object, what string, err error) problem.Problem {
	const again = " Cairn then tries again by itself."
	by, refused := lockout.RefuserOf(err)
	switch {
	case refused && by.Silent:
		return code.New(object, "%s: %s does not answer", what, by).WithRemedy("Get that webhook running, or delete its configuration." + again)
	case refused:
		return code.New(object, "%s: %s denies a request", what, by).WithRemedy("Change or delete that %s."+again, by.Kind)
	case strings.Contains(err.Error(), rpctypes.ErrNoSpace.Error()): // the apiserver passes on the store's error as text
		return code.New(object, "%s: the datastore has no space", what).
			WithRemedy("Delete objects that you do not need, or free space on the datastore's disk." + again)
	case diskFull(err):
		return code.New(object, "%s: the disk has no space or no inodes left", what).WithRemedy("Free space on /var." + again)
	case transient(err):
		return code.New(object, "%s: the API server or its datastore is busy", what)
	}
	return code.New(object, "%s", problem.WithCause(what, err.Error()))
}

func diskFull(err error) bool { return errors.Is(err, syscall.ENOSPC) }

// transient reports whether a request failed only because the apiserver had no time for it, its store was changing leaders, or another
// server wrote the same object.
func transient(err error) bool {
	if err == nil {
		return false
	}
	if _, refused := lockout.RefuserOf(err); refused { // a webhook chooses its status code
		return false
	}
	switch apierrors.ReasonForError(err) {
	case metav1.StatusReasonTimeout, metav1.StatusReasonServerTimeout, metav1.StatusReasonTooManyRequests, metav1.StatusReasonServiceUnavailable,
		metav1.StatusReasonConflict, metav1.StatusReasonAlreadyExists:
		return true
	case metav1.StatusReasonForbidden: // an admission plugin is not ready, although /readyz has passed
		return strings.Contains(err.Error(), "not yet ready to handle request")
	case metav1.StatusReasonUnknown, metav1.StatusReasonInternalError: // the apiserver passes on the store's error as text
		if strings.Contains(err.Error(), "code = "+codes.Unavailable.String()) {
			return true
		}
	}
	return utilnet.IsTimeout(err) || errors.Is(err, net.ErrClosed) // a client closes its connections when its certificate is renewed
}
