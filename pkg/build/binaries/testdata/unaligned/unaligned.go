// Package unaligned has the fault that TestAlignedAtomics looks for.
package unaligned

import "sync/atomic"

type counter struct {
	small int32
	large int64
}

func count(c *counter) { atomic.AddInt64(&c.large, 1) }
