package topicdir

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
)

const (
	// Name is the directory that holds all topics, relative to the data directory.
	Name = "topics"
	// IncarnationFile is the file in a topic's directory that holds the topic's ID.
	IncarnationFile = "incarnation"
	// UsedSuffix ends a [UsedName].
	UsedSuffix = ".used"
)

// Mark comes between a topic's name and an ID, in the name of a directory that is not served.
type Mark string

// Values of Mark.
const (
	NextMark       Mark = ".next-"  // a purged topic's new incarnation, before it takes the name
	StaleMark      Mark = ".stale-" // an ended incarnation, which the cleaner removes
	QuarantineMark Mark = ".kept-"  // an orphan that may hold messages
)

const (
	idPattern   = `[0-9a-f]{16}`
	markPattern = `(\.next-|\.stale-|\.kept-)(` + idPattern + `)`
)

var (
	incarnationID = regexp.MustCompile(`^` + idPattern + `$`)
	anyMark       = regexp.MustCompile(markPattern)
	lastMark      = regexp.MustCompile(`^(.+)` + markPattern + `$`)
	partitionDir  = regexp.MustCompile(`^p(\d{5})$`)
	// topicFile matches the files that the engine puts in a topic's directory, and their
	// temporaries. It must match them all, because an interrupted removal may leave any one behind.
	// Data from before topic tombstones may also have removal-N.
	topicFile = regexp.MustCompile(
		`^(` + IncarnationFile + `|removal-\d+|p\d{5}\` + UsedSuffix + `)(\.tmp)?$`)
)

// IsIncarnation reports whether s is an incarnation ID: 16 lower-case hexadecimal digits.
func IsIncarnation(s string) bool { return incarnationID.MatchString(s) }

// Path returns a topic's directory, relative to the data directory.
func Path(name string) string { return Name + "/" + name }

// NextName returns the temporary directory name for the new incarnation of a purged topic.
func NextName(info metastore.Topic) string { return NextMark.name(info.Name, info.ID) }

func (m Mark) name(topic string, id base.Incarnation) string {
	return topic + string(m) + string(id)
}

// Dir is the meaning of a directory's name in topics/.
type Dir struct {
	Topic string
	Mark  Mark // empty if the directory has its topic's name
	// ID follows the mark. It is the directory's incarnation, unless that was unknown or the name
	// was taken.
	ID base.Incarnation
}

// ParseDir parses the name of a directory in topics/. Marks are legal in the names of topics, so
// the caller must say whether a topic has this very name. The metastore knows that; without it, use
// [HasTopicsName].
func ParseDir(name string, isTopic bool) Dir {
	if isTopic {
		return Dir{Topic: name}
	}
	return parseMark(name)
}

// parseMark is ParseDir for a name that no topic has. Only the last mark counts, because any other
// may be part of the topic's name.
func parseMark(name string) Dir {
	m := lastMark.FindStringSubmatch(name)
	if m == nil {
		return Dir{Topic: name}
	}
	d := Dir{Topic: m[1], Mark: Mark(m[2]), ID: base.Incarnation(m[3])}
	// The new incarnation of an interrupted purge is marked a second time, with the same ID.
	d.Topic = strings.TrimSuffix(d.Topic, NextMark.name("", d.ID))
	return d
}

// HasTopicsName is evidence for tools that cannot read the metastore. It reports whether name, the
// name of the directory dir below root, is that of its topic. A mark repeats the directory's
// incarnation, so a name that lacks it has no mark, whatever it ends in.
func HasTopicsName(root vfs.Dir, dir, name string) bool {
	id, _ := vfs.ReadFile(root, path.Join(dir, IncarnationFile), maxSmallFile)
	return incarnationID.Match(id) && !strings.Contains(name, string(id))
}

// isOurs reports whether an engine could have created a directory of this name in topics/.
func isOurs(name string) bool {
	return metastore.ValidateName(anyMark.ReplaceAllString(name, "")) == nil
}

func isMarkedQuarantined(name string) bool { return parseMark(name).Mark == QuarantineMark }

// isMarkedStale reports whether a directory's name proves that its incarnation has ended. The mark
// need not be the last one: a stale directory whose incarnation file has been removed is marked
// again with a random ID, and a power loss can then bring that file back.
func isMarkedStale(name string, id base.Incarnation) bool {
	return strings.Contains(name, StaleMark.name("", id)) && !isMarkedQuarantined(name)
}

// IsTopicDir reports whether a directory in topics/ with these entries was created by the engine.
// The engine does not serve, move or remove any other directory there.
func IsTopicDir(entries []vfs.Info) bool {
	return slices.ContainsFunc(entries, func(e vfs.Info) bool {
		if e.Dir {
			return partitionDir.MatchString(e.Name)
		}
		return topicFile.MatchString(e.Name)
	})
}

// PartitionName returns the name of a partition's directory within that of its topic.
func PartitionName(index int32) string { return fmt.Sprintf("p%05d", index) }

// PartitionPath returns a partition's directory, relative to the data directory.
func PartitionPath(k base.Key) string { return Path(k.Topic) + "/" + PartitionName(k.Partition) }

// ParsePartition is the inverse of [PartitionName].
func ParsePartition(name string) (index int32, ok bool) {
	m := partitionDir.FindStringSubmatch(name)
	if m == nil {
		return 0, false
	}
	n, _ := strconv.Atoi(m[1]) // the pattern admits only numbers that fit
	return int32(n), true
}

// PartitionOf returns the partition that an entry in a topic's directory belongs to. Besides the
// partition's directory, that may be a [Copy] or a [UsedName].
func PartitionOf(name string) (index int32, ok bool) {
	name, _, _ = strings.Cut(name, ".")
	return ParsePartition(name)
}

// UsedName returns the name of a file in a topic's directory, which says that this node's copy of a
// replicated partition has had records, and lists its files of consumer state, one to a line. The
// file is outside the partition's directory in order to outlast the loss of everything there.
func UsedName(partition int32) string { return PartitionName(partition) + UsedSuffix }
