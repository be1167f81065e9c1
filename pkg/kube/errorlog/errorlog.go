// Package errorlog keeps the values of refused objects out of the API server's log, which viewers may read.
package errorlog

import (
	"context"
	"errors"
	"strings"

	"k8s.io/apimachinery/pkg/util/runtime"
)

// Install must be called before the API server starts. A server-side apply of an object with a wrong type fails with an error that
// quotes the value, also that of a Secret, and Kubernetes logs it as unhandled. The client still gets the whole error.
func Install() {
	for i, handle := range runtime.ErrorHandlers {
		runtime.ErrorHandlers[i] = func(ctx context.Context, err error, msg string, keysAndValues ...any) {
			if err != nil && strings.Contains(err.Error(), "failed to create typed patch object") { // it has no type
				err = errors.New("an applied object does not fit the schema of its kind")
			}
			handle(ctx, err, msg, keysAndValues...)
		}
	}
}
