package inspect

import (
	"context"
	"time"

	"github.com/cairn-os/cairn/pkg/boot/status"
	"github.com/cairn-os/cairn/pkg/machine/hardware"
	"github.com/cairn-os/cairn/pkg/problem"
)

// devicesAge is how long a Routine keeps what it knows of drivers and wear.
const devicesAge = time.Hour

// Routine has the parts of Full for a caller that asks all day. It never asks the name servers, because the uplink may be metered. Only
// one caller at a time may call Machine.
type Routine struct {
	i       *Inspector
	read    time.Time // when drivers and wear were
	drivers *status.Drivers
	wear    *status.Wear
}

// Routine returns a new one.
func (i *Inspector) Routine() *Routine { return &Routine{i: i} }

// Machine returns the status without the problems of the cluster.
func (r *Routine) Machine(ctx context.Context) (status.Status, error) {
	i := r.i
	st, err := i.Basic(ctx)
	if err != nil {
		return st, err
	}
	if time.Since(r.read) >= devicesAge {
		r.read, r.drivers, r.wear = time.Now(), i.drivers(), i.wear(ctx)
	}
	reported := i.addLocal(ctx, &st)
	st.Drivers, st.Wear, st.Hardware, st.Encryption, st.Store = r.drivers, r.wear, hardware.Read(i.paths.Root), i.encryption(), i.store(ctx)
	st.ServersElsewhere = i.serversElsewhere(st)
	return i.conclude(st, reported), nil
}

// Cluster returns the problems that st, from Machine, lacks. The control plane reads all pods for that.
func (r *Routine) Cluster(ctx context.Context, st status.Status) problem.List {
	return r.i.redact(r.i.cluster(ctx, st))
}
