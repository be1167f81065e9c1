package space

import "math"

// Level says how short bytes or inodes are.
type Level struct {
	State State
	// Borrowed says that the state is better than Full only because the reserve for a start is not held.
	Borrowed bool
}

// Shortage says how short both are.
type Shortage struct{ Bytes, Inodes Level }

// State returns the worse state.
func (s Shortage) State() State { return max(s.Bytes.State, s.Inodes.State) }

// holder keeps bytes or inodes free by taking them.
type holder interface {
	Size() int64
	Held() int64
	Release() error
	Rebuild() error
}

// nothing is a holder of no size.
type nothing struct{}

func (nothing) Size() int64    { return 0 }
func (nothing) Held() int64    { return 0 }
func (nothing) Release() error { return nil }
func (nothing) Rebuild() error { return nil }

// resource is the bytes or the inodes of a file system, with their reserves.
type resource struct {
	thresholds     Thresholds
	reserve, start holder
	state          State
}

// follow returns the level when all are free, and releases or rebuilds the reserves accordingly. It never releases the one for a
// start. The error is that of a reserve.
func (r *resource) follow(all int64) (_ Level, err error) {
	// The reserve counts as taken, because its release does not end the shortage.
	held := r.reserve.Held()
	free := all - max(0, r.reserve.Size()-held)
	r.state = r.thresholds.Next(r.state, max(0, free), max(0, all))
	lacking := max(0, r.start.Size()-r.start.Held())
	withStart := r.thresholds.Next(Low, max(0, free-lacking), math.MaxInt64)
	switch {
	case r.state >= Full && held > 0:
		err = r.reserve.Release()
	case r.state == OK && held < r.reserve.Size():
		err = r.reserve.Rebuild()
	case r.state == OK && lacking > 0 && withStart == OK:
		err = r.start.Rebuild()
	}
	return Level{State: r.state, Borrowed: r.state < Full && withStart == Full}, err
}
