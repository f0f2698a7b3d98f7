package main

import (
	"math"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// memoryShares limits the buffers that grow with the traffic, in bytes. Zero means the default of
// that part of the node.
type memoryShares struct {
	bodies   int64 // bodies of requests and answers
	dispatch int   // messages on their way from the ingress log to the partition logs
	cache    int64 // blocks of the partition logs that were read
}

// Each kind of buffer gets the given fraction of the memory, for example bodies 1/12. The fractions
// are small because bodies and messages exist in about three copies, and because the garbage
// collector needs free memory.
const (
	bodiesFraction   = 12
	dispatchFraction = 24
	dispatchMax      = 64 << 20
	cacheFraction    = 16
)

func sharesOf(memory int64) memoryShares {
	return memoryShares{
		bodies:   max(memory/bodiesFraction, 1),
		dispatch: int(max(min(memory/dispatchFraction, dispatchMax), 1)),
		cache:    max(memory/cacheFraction, 1),
	}
}

// limitMemory sets the memory limit of the Go runtime to 90 % of the container's limit, unless
// GOMEMLIMIT is set. Near this limit the garbage collector runs more often. limitMemory returns the
// shares of the node's parts; without any limit they are fractions of the machine's memory.
func (n *daemon) limitMemory() memoryShares {
	if _, err := memlimit.Set(memlimit.WithRatio(0.9)); err != nil {
		n.logger.Debug("cannot read a memory limit of the container", "error", err)
	}
	limit := debug.SetMemoryLimit(-1) // only reads the limit
	if limit == math.MaxInt64 {
		system, err := memlimit.FromSystem()
		if err != nil || system == 0 || system > math.MaxInt64 {
			n.logger.Warn("cannot read the size of the memory; the bodies of requests are not "+
				"limited", "error", err)
			return memoryShares{}
		}
		return sharesOf(int64(system))
	}
	shares := sharesOf(limit)
	n.logger.Info("memory limit", "bytes", limit, "for_bodies", shares.bodies)
	return shares
}
