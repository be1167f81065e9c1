package upgrade

import (
	"fmt"
	"strings"

	"github.com/cairn-os/cairn/pkg/boot/drivers"
	"github.com/cairn-os/cairn/pkg/boot/slot"
	"github.com/cairn-os/cairn/pkg/linux/table"
	"github.com/cairn-os/cairn/pkg/upgrade/history"
	"github.com/cairn-os/cairn/pkg/upgrade/release"
)

// Plan is what a run does, or would do. Its JSON field names are stable, as those of the types in it.
type Plan struct {
	From release.Info `json:"from"`
	To   release.Info `json:"to"`
	Slot slot.Slot    `json:"slot"` // the one that is written
	// Current says that To runs already and there is nothing to do.
	Current bool `json:"current,omitempty"`
	// Refused are the reasons why the machine must not go to To now; the rest of the plan is empty then.
	Refused []string `json:"refused,omitempty"`
	// LostDrivers are the drivers in use that To lacks. They refuse the plan unless Request.DropDrivers accepts them.
	LostDrivers []drivers.Loss `json:"lost_drivers,omitempty"`
	// Resumes is the attempt that goes on; "" when a new one begins.
	Resumes string      `json:"resumes,omitempty"`
	Images  []ImagePlan `json:"images,omitempty"`
	// Estimated says that the release does not tell its chunks' sizes, so Download is an upper bound.
	Estimated bool `json:"estimated,omitempty"`
	NoReboot  bool `json:"no_reboot,omitempty"`
	Prepare   bool `json:"prepare,omitempty"` // it ends when the slot is whole
}

// ImagePlan counts the bytes of one image.
type ImagePlan struct {
	Name     string `json:"name"`
	Size     int64  `json:"size"`     // of the image
	Present  int64  `json:"present"`  // in place already
	Zero     int64  `json:"zero"`     // that are zero
	Reuse    int64  `json:"reuse"`    // taken from the running slot
	Fetch    int64  `json:"fetch"`    // that have to come from the source
	Download int64  `json:"download"` // what Fetch is over the network
	Deltas   int    `json:"deltas"`   // chunks that come as deltas
	Chunks   int    `json:"chunks"`   // chunks that come whole
}

// Download is what is left to fetch, in bytes over the network.
func (p Plan) Download() int64 {
	var n int64
	for _, i := range p.Images {
		n += i.Download
	}
	return n
}

// Steps are what Run does, in words.
func (p Plan) Steps() []string {
	if p.Current || len(p.Refused) > 0 {
		return nil
	}
	s := []string{
		fmt.Sprintf("write %s to slot %s, %s to download", p.To.Version, p.Slot, history.Bytes(p.Download())),
		"verify: read the slot back and compare it with the signed digests",
	}
	if p.Prepare {
		return s
	}
	s = append(s,
		"snapshot the store, where this machine has one",
		fmt.Sprintf("arm slot %s for a trial", p.Slot),
	)
	if p.NoReboot {
		return append(s, "wait for the operator's reboot")
	}
	return append(s, "drain: move the pods to other machines", "restart into the new release, which is judged, and confirmed or left again")
}

// refusal is the plan's reasons as an error, if it is refused.
func (p Plan) refusal() error {
	if len(p.Refused) == 0 {
		return nil
	}
	return fmt.Errorf("upgrade to %s: %w: %s", p.To.Version, ErrRefused, strings.Join(p.Refused, "; "))
}

// String is the plan for a person, in lines.
func (p Plan) String() string {
	var b strings.Builder
	if p.Current {
		return fmt.Sprintf("This machine runs %s already.\n", p.To.Version)
	}
	fmt.Fprintf(&b, "Upgrade from %s to %s.\n", p.From.Version, p.To.Version)
	if len(p.Refused) > 0 {
		b.WriteString("It is refused:\n")
		for _, r := range p.Refused {
			fmt.Fprintf(&b, "  * %s\n", r)
		}
		return b.String()
	}
	for _, l := range p.LostDrivers {
		fmt.Fprintf(&b, "It drops the driver %s.\n", l)
	}
	if p.Resumes != "" {
		fmt.Fprintf(&b, "It goes on with attempt %s.\n", p.Resumes)
	}
	w := table.New(&b)
	fmt.Fprintln(w, "IMAGE\tSIZE\tIN PLACE\tFROM RUNNING SLOT\tDOWNLOAD\tCHUNKS\tDELTAS")
	for _, i := range p.Images {
		table.Printf(w, "%s\t%s\t%s\t%s\t%s\t%d\t%d\n", i.Name, history.Bytes(i.Size), history.Bytes(i.Present), history.Bytes(i.Reuse),
			history.Bytes(i.Download), i.Chunks, i.Deltas)
	}
	_ = w.Flush() // writes to memory
	if p.Estimated {
		b.WriteString("The release does not say how far its chunks are compressed; less may be downloaded.\n")
	}
	for i, s := range p.Steps() {
		fmt.Fprintf(&b, "%d. %s\n", i+1, s)
	}
	return b.String()
}

// count fills an ImagePlan from what survey found.
func (im *image) count() ImagePlan {
	p := ImagePlan{Name: im.Name, Size: im.Size, Present: im.Data}
	zero, local, remote := im.jobs()
	bytes := func(jobs []chunkJob) (n int64) {
		for _, j := range jobs {
			n += int64(j.ref.Size) * int64(len(j.places))
		}
		return n
	}
	p.Zero, p.Reuse, p.Fetch = bytes(zero), bytes(local), bytes(remote)
	p.Present -= p.Zero + p.Reuse + p.Fetch
	for _, j := range remote {
		p.Download += j.download()
		if j.delta != nil {
			p.Deltas++
		} else {
			p.Chunks++
		}
	}
	return p
}
