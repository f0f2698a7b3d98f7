package topicdir

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strconv"
	"strings"

	"narad/engine/age"
	"narad/env/vfs"
	"narad/internal/statefile"
	"narad/segment"
)

// Kind is the state of a partition copy.
//
//	incoming ──flip or promotion──► the partition ──it has another owner──► old
//	    └──────────────────────the move has ended──┬─────────────────────────┘
//	                                               ▼
//	              the owner has all its records: spare; otherwise: aside (quarantined)
type Kind string

// Values of Kind. They appear in directory names.
const (
	Incoming    Kind = "incoming" // being written by the target of a move
	Old         Kind = "old"      // formerly served by this node
	Spare       Kind = "spare"    // being removed
	Quarantined Kind = "aside"    // quarantined until an operator removes it or its topic ends
)

// Copy identifies a partition copy in a topic's directory. The engine never serves it.
type Copy struct {
	Partition int32
	Kind      Kind
	// Epoch is an epoch in which the partition's owner had the same records as the copy.
	Epoch     uint64
	duplicate int // distinguishes copies whose other fields are equal
}

// copyName matches pNNNNN.KIND-EPOCH, followed by one plus sign per duplicate.
var copyName = regexp.MustCompile(`^p(\d{5})\.(incoming|old|spare|aside)-(0|[1-9]\d{0,17})(\+*)$`)

// Name returns the copy's directory name.
func (c Copy) Name() string {
	suffix := strings.Repeat("+", c.duplicate)
	return fmt.Sprintf("%s.%s-%d%s", PartitionName(c.Partition), c.Kind, c.Epoch, suffix)
}

// ParseCopy is the inverse of [Copy.Name].
func ParseCopy(name string) (c Copy, ok bool) {
	m := copyName.FindStringSubmatch(name)
	if m == nil {
		return Copy{}, false
	}
	partition, _ := strconv.Atoi(m[1]) // the pattern admits only numbers that fit
	epoch, _ := strconv.ParseUint(m[3], 10, 64)
	return Copy{Partition: int32(partition), Kind: Kind(m[2]), Epoch: epoch, duplicate: len(m[4])}, true
}

// Become durably changes the copy's kind by renaming it within its topic's directory.
func (c *Copy) Become(topic vfs.Dir, kind Kind) error {
	to := Copy{Partition: c.Partition, Kind: kind, Epoch: c.Epoch}
	if err := to.renameFrom(topic, c.Name()); err != nil {
		return err
	}
	*c = to
	return topic.Sync()
}

// SetAside durably turns a closed partition's directory into a copy that is Quarantined or Spare.
// It returns the copy's name, and removes a spare one.
func SetAside(topic vfs.Dir, partition int32, kind Kind) (name string, _ error) {
	c := Copy{Partition: partition, Kind: kind}
	if err := c.renameFrom(topic, PartitionName(partition)); err != nil {
		return "", err
	}
	if err := topic.Sync(); err != nil {
		return "", err
	}
	if kind == Spare {
		c.removeSpare(topic)
	}
	return c.Name(), nil
}

// RemoveQuarantined removes the quarantined copies of a partition.
func RemoveQuarantined(topic vfs.Dir, partition int32) error {
	entries, err := topic.List()
	if err != nil {
		return err
	}
	for _, entry := range entries {
		c, _ := ParseCopy(entry.Name)
		if c.Kind != Quarantined || c.Partition != partition {
			continue
		}
		if err := c.Become(topic, Spare); err != nil {
			return err
		}
		c.removeSpare(topic)
	}
	return nil
}

// removeSpare ignores errors, because a file that cannot be deleted must not hold up a fill.
// Package move removes the spare copies that it finds.
//
// This package is not a stable API.
func (c Copy) removeSpare(topic vfs.Dir) { _ = vfs.RemoveAll(topic, c.Name()) }

// CreateMarked durably creates a partition's directory with one empty file, named mark. The
// directory gets its name last, or a crash could leave it looking like a new partition.
func CreateMarked(topic vfs.Dir, partition int32, mark string) error {
	name := PartitionName(partition)
	temp := name + "." + mark
	if err := vfs.RemoveAll(topic, temp); err != nil {
		return err
	}
	if err := topic.Mkdir(temp); err != nil {
		return err
	}
	dir, err := topic.OpenDir(temp)
	if err != nil {
		return err
	}
	if err := errors.Join(vfs.ReplaceFile(dir, mark, nil), dir.Close()); err != nil {
		return err
	}
	if err := topic.Rename(temp, name); err != nil {
		return err
	}
	return topic.Sync()
}

// renameFrom renames a directory to c. A restored volume may already have a copy of that name, in
// which case c becomes the first duplicate whose name is free.
func (c *Copy) renameFrom(topic vfs.Dir, from string) error {
	for ; ; c.duplicate++ {
		if err := topic.Rename(from, c.Name()); !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
}

// ProgressName is the file in a copy that lists the offsets that have been reingested.
const ProgressName = "reproduced"

// The name and format of the [Manifest] file in a copy's directory.
const (
	ManifestName                = "manifest"
	ManifestFile statefile.Kind = "NARADCPY"
)

// Manifest describes a partition at one moment. In an incoming copy it lists the durable bytes; any
// others were left by a crash.
type Manifest struct {
	Files     []segment.File `json:"files"`
	End       int64          `json:"end"`       // the offset after the last record in Files
	Committed int64          `json:"committed"` // the consumer state, below End
	Ahead     []int64        `json:"ahead,omitempty"`
	Cursors   []byte         `json:"cursors,omitempty"` // fan-out cursors, as JSON
	Ledger    []byte         `json:"ledger,omitempty"`  // the journal, as one checkpoint
	Endings   []byte         `json:"endings,omitempty"` // the file of that name, if one is needed
	Shift     age.Shift      `json:"shift,omitzero"`
	// Whole is set once the copy has caught up with its source at least once.
	Whole bool `json:"whole,omitempty"`
	// Sealed is set if this was the final read, after which the source cannot change.
	Sealed bool `json:"sealed,omitempty"`
	// Final is set before a flip or promotion is proposed. The copy does not change after that.
	Final bool `json:"final,omitempty"`
}
