package topicdir

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strconv"
	"strings"

	"narad/env/vfs"
	"narad/internal/age"
	"narad/internal/statefile"
	"narad/segment"
)

// Kind is the purpose of a copy of a partition.
//
//	incoming ──flip or promotion──► the partition ──it has another owner──► old
//	    └──────────────────────the move has ended──┬─────────────────────────┘
//	                                               ▼
//	              the owner has all its records: spare; otherwise: aside
type Kind string

// The kinds.
const (
	Incoming Kind = "incoming" // the target of a move writes it
	Old      Kind = "old"      // this node has served it
	Spare    Kind = "spare"    // it is being removed
	Aside    Kind = "aside"    // it stays until the operator removes it, or its topic ends
)

// Copy names a directory beside the partitions of a topic. The engine never serves it.
type Copy struct {
	Partition int32
	Kind      Kind
	// Epoch is an epoch in which the owner of the time had the same records as the copy.
	Epoch uint64
	twin  int // distinguishes copies whose other fields are equal
}

var copyName = regexp.MustCompile(`^p(\d{5})\.(incoming|old|spare|aside)-(0|[1-9]\d{0,17})(\+*)$`)

// Name returns the name of the copy in the directory of its topic.
func (c Copy) Name() string {
	return fmt.Sprintf("%s.%s-%d%s", partitionName(c.Partition), c.Kind, c.Epoch, strings.Repeat("+", c.twin))
}

// ParseCopy returns the copy that has a name.
func ParseCopy(name string) (c Copy, ok bool) {
	m := copyName.FindStringSubmatch(name)
	if m == nil {
		return Copy{}, false
	}
	partition, _ := strconv.Atoi(m[1]) // the pattern admits only numbers that fit
	epoch, _ := strconv.ParseUint(m[3], 10, 64)
	return Copy{int32(partition), Kind(m[2]), epoch, len(m[4])}, true
}

// Become durably gives a copy in the directory of its topic another kind.
func (c *Copy) Become(topic vfs.Dir, kind Kind) error {
	to := Copy{Partition: c.Partition, Kind: kind, Epoch: c.Epoch}
	if err := to.take(topic, c.Name()); err != nil {
		return err
	}
	*c = to
	return topic.Sync()
}

// take renames a directory to c. A restored volume may have a copy of that name already.
func (c *Copy) take(topic vfs.Dir, from string) error {
	for ; ; c.twin++ {
		if err := topic.Rename(from, c.Name()); !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
}

// ProgressName is the file in a copy that lists the offsets that were produced again.
const ProgressName = "reproduced"

// The file of a [Manifest], in the directory of the copy.
const (
	ManifestName                = "manifest"
	ManifestFile statefile.Kind = "NARADCPY"
)

// Manifest describes a partition at one moment. In an incoming copy it names the durable bytes; any
// other bytes are the remains of a crash.
type Manifest struct {
	Files     []segment.File `json:"files"`
	End       int64          `json:"end"`       // the offset behind the records of Files
	Committed int64          `json:"committed"` // the consumer state, below End
	Ahead     []int64        `json:"ahead,omitempty"`
	Cursors   []byte         `json:"cursors,omitempty"` // of the children, as JSON
	Shift     age.Shift      `json:"shift,omitzero"`
	// Whole is set when the copy has once reached the end of its source.
	Whole bool `json:"whole,omitempty"`
	// Sealed is set if this was the last reading: the source can change no more.
	Sealed bool `json:"sealed,omitempty"`
	// Final is set before a flip or promotion is proposed. The copy changes no more after that.
	Final bool `json:"final,omitempty"`
}
