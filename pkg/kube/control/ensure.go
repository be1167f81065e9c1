package control

import (
	"context"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// objectClient is a typed client of client-go.
type objectClient[T metav1.Object] interface {
	Get(context.Context, string, metav1.GetOptions) (T, error)
	Create(context.Context, T, metav1.CreateOptions) (T, error)
	Update(context.Context, T, metav1.UpdateOptions) (T, error)
}

// ensure creates want unless it exists. If it exists, correct may change it, and reports whether it did; nil keeps it as it is.
// ensure reads first, because a full store also refuses to create what exists.
func ensure[T metav1.Object](ctx context.Context, client objectClient[T], want T, correct func(have T) bool) error {
	have, err := client.Get(ctx, want.GetName(), metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		if _, err = client.Create(ctx, want, metav1.CreateOptions{}); !apierrors.IsAlreadyExists(err) {
			return err
		}
		have, err = client.Get(ctx, want.GetName(), metav1.GetOptions{})
	}
	if err == nil && correct != nil && correct(have) {
		_, err = client.Update(ctx, have, metav1.UpdateOptions{})
	}
	return err
}
