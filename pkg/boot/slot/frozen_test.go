package slot

import (
	"bytes"
	"testing"

	"github.com/cairn-os/cairn/hack/frozen"
)

func TestFrozenState(t *testing.T) {
	sample := frozen.Read(t, "boot/1.0/state.env")
	want := State{Seq: 7, Confirmed: A, Trial: B, Tries: 2}
	if got, err := Decode(sample); err != nil || got != want {
		t.Errorf("Decode = %+v, %v; want %+v", got, err, want)
	}
	if got, err := want.Encode(); err != nil || !bytes.Equal(got, sample) {
		t.Errorf("Encode = %s, %v; want what every GRUB reads: %s", got, err, sample)
	}
}

func TestFrozenReport(t *testing.T) {
	sample := frozen.Read(t, "boot/1.0/trial.env")
	want := Report{Seq: 7, Slot: B, Tries: 2, Stage: StageSystem, Phase: "network", Error: "no link", BootID: "0a1b", LastResort: true}
	if got, err := DecodeReport(sample); err != nil || got != want {
		t.Errorf("DecodeReport = %+v, %v; want %+v", got, err, want)
	}
	if got, err := want.Encode(); err != nil || !bytes.Equal(got, sample) {
		t.Errorf("Encode = %s, %v; want what the other slot reads: %s", got, err, sample)
	}
}
