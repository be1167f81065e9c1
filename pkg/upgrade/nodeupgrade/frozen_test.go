package nodeupgrade

import (
	"errors"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
	"github.com/cairn-os/cairn/pkg/cluster/versioned"
)

func TestFrozenOrder(t *testing.T) {
	const sample = "orders/1.0/wanted.json"
	got, err := DecodeWanted(string(frozen.Read(t, sample)))
	if err != nil || got.Step != Restart || got.Version != "0.2.0" {
		t.Errorf("DecodeWanted = %+v, %v; want a restart into 0.2.0", got, err)
	}
	frozen.Same(t, sample, got)
}

func TestFrozenState(t *testing.T) {
	const sample = "orders/1.0/state.json"
	got, err := DecodeState(string(frozen.Read(t, sample)))
	if err != nil || got.Phase != Failed || got.Order != "order-1" {
		t.Errorf("DecodeState = %+v, %v; want that order-1 failed", got, err)
	}
	frozen.Same(t, sample, got)
}

func TestLaterFormat(t *testing.T) {
	if _, err := DecodeWanted(`{"format":2,"id":"1","version":"9.0.0","step":"restart"}`); !errors.Is(err, versioned.ErrLater) {
		t.Errorf("DecodeWanted = %v; want %v", err, versioned.ErrLater)
	}
}
