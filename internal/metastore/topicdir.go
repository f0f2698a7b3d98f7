package metastore

import (
	"regexp"
	"slices"
	"strings"

	"narad/env/vfs"
)

// File names in a topic's directory, topics/<name>.
const (
	IncarnationFile = "incarnation" // holds the topic's ID
	UsedSuffix      = ".used"       // after a partition's name: its replica has had records
)

// topicFile matches the files that the engine puts in a topic's directory, and their temporaries.
// It must match them all, because an interrupted removal may leave any one behind. Builds before
// topic tombstones also wrote removal-N.
var topicFile = regexp.MustCompile(
	`^(` + IncarnationFile + `|removal-\d+|p\d{5,}\` + UsedSuffix + `)(\.tmp)?$`)

// IsTopicDir reports whether a directory in topics/ with these entries was created by the engine.
// The engine does not serve, move or remove any other directory there.
func IsTopicDir(entries []vfs.Info) bool {
	return slices.ContainsFunc(entries, func(e vfs.Info) bool {
		if e.Dir {
			return isPartitionName(e.Name)
		}
		return topicFile.MatchString(e.Name)
	})
}

// isPartitionName reports whether name is "p" followed by at least five digits.
func isPartitionName(name string) bool {
	digits, ok := strings.CutPrefix(name, "p")
	return ok && len(digits) >= 5 && strings.Trim(digits, "0123456789") == ""
}
