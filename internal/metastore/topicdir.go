package metastore

import (
	"slices"
	"strings"

	"narad/env/vfs"
)

// File names in a topic's directory, topics/<name>.
const (
	IncarnationFile = "incarnation" // holds the topic's ID
	RemovalPrefix   = "removal-"    // a deletion creates this file first
	UsedSuffix      = ".used"       // after a partition's name: its replica has had records
)

// IsTopicDir reports whether a directory in topics/ with these entries was created by the engine.
// The engine does not serve, move or remove any other directory there. Every file that the engine
// puts in one must count, because an interrupted removal may leave only that file.
func IsTopicDir(entries []vfs.Info) bool {
	return slices.ContainsFunc(entries, func(e vfs.Info) bool {
		if e.Dir {
			return isPartitionName(e.Name)
		}
		if partition, _, found := strings.Cut(e.Name, UsedSuffix); found && isPartitionName(partition) {
			return true
		}
		return strings.HasPrefix(e.Name, IncarnationFile) || strings.HasPrefix(e.Name, RemovalPrefix)
	})
}

// isPartitionName reports whether name is "p" followed by at least five digits.
func isPartitionName(name string) bool {
	digits, ok := strings.CutPrefix(name, "p")
	return ok && len(digits) >= 5 && strings.Trim(digits, "0123456789") == ""
}
