package metastore

import (
	"strings"

	"narad/env/vfs"
)

// Names in the directory of a topic, topics/<name>.
const (
	IncarnationFile = "incarnation" // has the ID of the topic
	RemovalPrefix   = "removal-"    // a deletion creates this file first
)

// IsTopicDir reports whether the entries show that the engine made their directory in topics/.
// Other directories there belong to somebody else: the engine does not serve, move or remove them.
func IsTopicDir(entries []vfs.Info) bool {
	for _, e := range entries {
		if e.Dir && isPartitionName(e.Name) ||
			!e.Dir && (strings.HasPrefix(e.Name, IncarnationFile) || strings.HasPrefix(e.Name, RemovalPrefix)) {
			return true
		}
	}
	return false
}

// isPartitionName reports whether a name is p and at least five digits.
func isPartitionName(name string) bool {
	digits, ok := strings.CutPrefix(name, "p")
	return ok && len(digits) >= 5 && strings.Trim(digits, "0123456789") == ""
}
