// Package openfiles divides the files that a process may open among the parts of an engine.
//
// A partition in use needs one open file, the end of its log. Other files are open only to save
// time. Each kind of them has a share of the limit; beyond its share a file is opened for each use.
// More than half of the limit is left for logs and sockets.
package openfiles

import (
	"math"

	"narad/env/vfs"
)

// consumersMost bounds the share of consumer.ahead (COM-33).
const consumersMost = 4096

// Budget has the share of each kind of file, in descriptors.
type Budget struct {
	Consumers int // consumer.ahead
	Bounds    int // bounds files of partition logs
	Dirs      int // directories of partitions
	Parked    int // parked logs
}

// Divide returns the budget for a limit of open files. 0 means that there is no limit.
func Divide(limit int) Budget {
	if limit <= 0 {
		limit = math.MaxInt32
	}
	return Budget{
		Consumers: max(1, min(consumersMost, limit/4)),
		Bounds:    limit / 16,
		Dirs:      limit / 16,
		Parked:    max(1, limit/16),
	}
}

// Limit returns the process's limit of open files, or 0 if the file system reports none.
func Limit(fsys vfs.FS) int {
	if l, ok := fsys.(interface{ OpenFileLimit() int }); ok {
		return l.OpenFileLimit()
	}
	return 0
}
