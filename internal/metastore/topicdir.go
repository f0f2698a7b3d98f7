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
)

// IsTopicDir reports whether a directory in topics/ with these entries was created by the engine.
// The engine does not serve, move or remove any other directory there.
func IsTopicDir(entries []vfs.Info) bool {
	return slices.ContainsFunc(entries, func(e vfs.Info) bool {
		if e.Dir {
			return isPartitionName(e.Name)
		}
		return strings.HasPrefix(e.Name, IncarnationFile) || strings.HasPrefix(e.Name, RemovalPrefix)
	})
}

// isPartitionName reports whether name is "p" followed by at least five digits.
func isPartitionName(name string) bool {
	digits, ok := strings.CutPrefix(name, "p")
	return ok && len(digits) >= 5 && strings.Trim(digits, "0123456789") == ""
}
