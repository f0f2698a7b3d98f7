package daemon

import (
	"math"
	"os"
	"runtime"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"narad/internal/metastore"
)

// memoryShares holds the byte limits of the buffers that grow with traffic. Zero selects the
// component's default.
type memoryShares struct {
	bodies      int64 // request and response bodies
	dispatch    int   // messages in transit from the WAL to partition logs
	cache       int64 // block cache for partition logs
	schemas     int64 // compiled schemas
	ledger      int   // ledger entries, not bytes
	dedup       int   // message IDs, not bytes
	connections int   // connections, not bytes
	tail        int   // the synced log of one replication group
	ballast     int64 // see tuneRuntime
}

// Each buffer gets 1/n of the available memory. The fractions are small because bodies and messages
// exist in about three copies, and the garbage collector needs headroom.
const (
	bodiesFraction      = 12
	dispatchFraction    = 24
	cacheFraction       = 16
	schemasFraction     = 8
	ledgerFraction      = 24
	dedupFraction       = 8
	tailsFraction       = 16
	ballastFraction     = 24
	connectionsFraction = 2
)

// Upper limits for some shares, and the sizes that turn bytes into entries.
const (
	maxDispatch      = 64 << 20
	maxSchemas       = 128 << 20
	maxTail          = 8 << 20
	maxBallast       = 64 << 20
	maxLedgerEntries = 1 << 20

	ledgerEntryBytes = 100
	dedupEntryBytes  = 56
	connectionBytes  = 40 << 10 // with a waiting long poll

	minConnections = 4096
)

// sharesOf divides the available bytes. A limit is at least 1, because 0 would select the default.
func sharesOf(memory int64) memoryShares {
	return memoryShares{
		bodies:      max(memory/bodiesFraction, 1),
		dispatch:    int(max(min(memory/dispatchFraction, maxDispatch), 1)),
		cache:       max(memory/cacheFraction, 1),
		schemas:     max(min(memory/schemasFraction, maxSchemas), 1),
		ledger:      int(max(min(memory/ledgerFraction/ledgerEntryBytes, maxLedgerEntries), 1)),
		dedup:       int(max(memory/dedupFraction/dedupEntryBytes, 1)),
		tail:        int(max(min(memory/tailsFraction/metastore.Groups, maxTail), 1)),
		ballast:     min(memory/ballastFraction, maxBallast),
		connections: int(max(memory/connectionsFraction/connectionBytes, minConnections)),
	}
}

// limitMemory sets the Go runtime's soft memory limit to 90% of the container's limit, unless
// GOMEMLIMIT is set, and returns each component's share. Without a limit, the shares are fractions
// of system memory.
func (n *daemon) limitMemory() memoryShares {
	if _, err := memlimit.Set(memlimit.WithRatio(0.9)); err != nil {
		n.logger.Debug("cannot read the container's memory limit", "error", err)
	}
	limit := debug.SetMemoryLimit(-1) // only reads the limit
	if limit == math.MaxInt64 {       // there is none
		system, err := memlimit.FromSystem()
		if err != nil || system == 0 || system > math.MaxInt64 {
			n.logger.Warn("cannot determine system memory; request bodies are not limited",
				"error", err)
			return memoryShares{}
		}
		return sharesOf(int64(system))
	}
	shares := sharesOf(limit)
	n.logger.Info("memory limit", "bytes", limit, "for_bodies", shares.bodies)
	return shares
}

// tuneRuntime keeps one tenant's large requests from delaying the small requests of others. The
// caller must keep the result alive. Setting GOMAXPROCS or GOGC turns off the matching adjustment.
//
// The scheduler polls the network only every 10 ms while all Ps are busy, so there is one more P
// than CPUs, and the kernel shares them out. Under a CPU quota that could throttle the process, so
// it gets no spare P.
//
// A node's live heap is often so small that a few large messages trigger a collection. The ballast
// sets a floor on the heap goal. It is never touched, so it takes no physical memory.
func tuneRuntime(memory memoryShares) (ballast []byte) {
	procs := runtime.GOMAXPROCS(0)
	hasAllCPUs := procs == runtime.NumCPU() // under a quota, the runtime chooses fewer
	if os.Getenv("GOMAXPROCS") == "" && hasAllCPUs {
		runtime.GOMAXPROCS(procs + 1)
	}
	if os.Getenv("GOGC") != "" {
		return nil
	}
	return make([]byte, memory.ballast)
}
