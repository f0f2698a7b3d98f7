// Package openfiles divides the process's file descriptor limit among the parts of an engine.
//
// An active partition needs one open file, its last segment. Other files are kept open only as an
// optimization: each kind gets a share of the limit, beyond which files are opened on every use.
// More than half of the limit is left for logs and sockets.
package openfiles

import (
	"math"

	"narad/env/vfs"
)

// maxConsumers caps the share for consumer.ahead files (COM-33).
const maxConsumers = 4096

// Budget is the number of descriptors for each kind of file.
type Budget struct {
	Consumers int // consumer.ahead
	Bounds    int // bounds files of partition logs
	Dirs      int // partition directories
	SpillLogs int // spill logs
	// Connections is for clients: a quarter, and what Consumers leaves of its own quarter.
	Connections int
	// LedgerJobs is how many journals may be synced at once. All background work on ledgers holds
	// at most six times as many descriptors, each only briefly.
	LedgerJobs int
}

// Divide returns the budget for a descriptor limit. Zero or less means unlimited.
func Divide(limit int) Budget {
	if limit <= 0 {
		limit = math.MaxInt32
	}
	return Budget{
		Consumers:   max(1, min(maxConsumers, limit/4)),
		Bounds:      limit / 16,
		Dirs:        limit / 16,
		SpillLogs:   max(1, limit/16),
		Connections: max(1, limit/4, limit/2-maxConsumers),
		LedgerJobs:  min(max(limit/64, 16), 128),
	}
}

// Limit returns the process's descriptor limit, or 0 if the file system reports none.
func Limit(fsys vfs.FS) int {
	if l, ok := fsys.(interface{ OpenFileLimit() int }); ok {
		return l.OpenFileLimit()
	}
	return 0
}
