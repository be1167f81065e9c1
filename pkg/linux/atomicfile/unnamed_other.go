//go:build !linux

package atomicfile

import "errors"

func openUnnamed(string) (draft, error) { return draft{}, errors.ErrUnsupported }
