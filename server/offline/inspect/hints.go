package inspect

import (
	"fmt"
	"path/filepath"
	"strings"

	"narad/env/vfs"
	"narad/segment"
)

const effectRefused = "The server refuses every call to this partition."

// indexFile inspects a sealed segment's index. Indexes are hints that the server validates and
// rebuilds.
func (x *inspector) indexFile(d vfs.Dir, n *Node) *segment.Index {
	b := x.readAll(d, n)
	if b == nil {
		return nil
	}
	index, err := segment.ParseIndex(b)
	if err != nil {
		n.Summary = "invalid index; ignored"
		x.note(n, 0, "index-ignored",
			err.Error(),
			"None: the server rebuilds the index from its segment.")
		return nil
	}
	n.Summary = fmt.Sprintf("index of offsets %d to %d, %s",
		index.Base, index.End-1, plural(int64(len(index.Entries)), "entry", "entries"))
	return &index
}

// boundsFile inspects a partition log's bounds. Unusable bounds prove nothing, so they are not
// damage. If the partition's identity is unknown, it is taken from the first readable cell.
func (x *inspector) boundsFile(d vfs.Dir, n *Node, o owner) *segment.StoredBounds {
	b := x.readAll(d, n)
	if b == nil {
		return nil
	}

	first, last := cellIdentities(b)
	identity := o.identity()
	if !o.known {
		identity = first
	}

	s := segment.CombineBounds(b, identity)
	if !s.Found && o.known && last != 0 {
		n.Summary = "bounds of another partition"
		x.refuse(n, 0, 0, "partition-foreign",
			"the directory belongs to "+x.partitionOf(last),
			"The server refuses every call to this partition; others are unaffected.",
			remedy{
				"Stop the server and put the correct directory in its place. " +
					"If this is the correct one, run " + repairCommand + ".",
				AcceptLog,
			})
		return nil
	}
	for i, err := range s.Cells {
		if err != nil && len(b) > 0 {
			x.note(n, int64(i*segment.BoundsCellAt), "bounds-ignored",
				fmt.Sprintf("cell %d is ignored: %v", i, err),
				"None: the server rewrites it.")
		}
	}
	if !s.Found {
		n.Summary = "invalid bounds; ignored"
		return nil
	}

	n.Summary = fmt.Sprintf("the log starts at offset %d and its end offset is at least %d",
		s.Oldest, s.End)
	n.Bounds = &LogBounds{Oldest: s.Oldest, End: s.End}
	if s.HasCRC {
		n.Bounds.LastFrame = fmt.Sprintf("%08x", s.CRC)
	}
	return &s
}

// cellIdentities returns the identities in the first and the last readable cell of a bounds file,
// or zeros if neither of its two cells is readable.
func cellIdentities(b []byte) (first, last uint64) {
	found := false
	for _, at := range []int{0, segment.BoundsCellAt} {
		if at >= len(b) {
			break
		}
		cell, err := segment.ParseBounds(b[at:])
		if err != nil {
			continue
		}
		if !found {
			first, found = cell.Identity, true
		}
		last = cell.Identity
	}
	return first, last
}

// partitionOf names the partition that has the given identity.
func (x *inspector) partitionOf(identity uint64) string {
	for name, t := range x.topics {
		for i := range t.Partitions {
			o := owner{known: true, incarnation: t.ID, partition: i}
			if o.identity() == identity {
				return fmt.Sprintf("partition %d of topic %s", i, name)
			}
		}
	}
	return "another partition"
}

// extent is what other files have recorded about a partition's log.
type extent struct {
	bounds   *segment.StoredBounds // nil if there are no usable ones
	cleanEnd int64                 // its end offset at the last clean shutdown, or 0
	known    bool                  // either of them would show a missing end
}

func (x *inspector) extentOf(o owner, bounds *segment.StoredBounds) extent {
	hasMark := o.known && x.mark.WALNext > 0
	return extent{bounds, x.endOf(o).HighWatermark, bounds != nil || hasMark}
}

// checkStart reports a log that has lost its oldest segments.
func (x *inspector) checkStart(n *Node, e extent) {
	if oldest := n.Partition.Oldest; e.bounds != nil && oldest > e.bounds.Oldest {
		x.refuse(n, -1, 0, "log-oldest-missing",
			fmt.Sprintf("the log started at offset %d but now starts at %d",
				e.bounds.Oldest, oldest),
			effectRefused, restoreOr(AcceptLog))
	}
}

// checkEnd reports a log whose end offset, next, is lower than it was. The finding is for length
// bytes of n, starting at byte at.
func (x *inspector) checkEnd(n *Node, at, length, next int64, e extent) {
	switch {
	case x.refused: // an earlier finding explains it, or has hidden the true end
	case e.bounds != nil && next < e.bounds.End:
		x.refuse(n, at, length, "log-end-missing",
			fmt.Sprintf("the log's durable end offset was %d but is now %d", e.bounds.End, next),
			effectRefused, restoreOr(AcceptLog))
	case next < e.cleanEnd:
		x.refuse(n, at, length, "log-shorter-than-it-was",
			fmt.Sprintf("the log's end offset was %d at the last clean shutdown but is now %d",
				e.cleanEnd, next),
			effectRefused, restoreOr(AcceptLog))
	}
}

// checkIndexes reports sealed segments that do not match their indexes, as the server does when it
// reads them.
func (x *inspector) checkIndexes(n *Node, indexes []*segment.Index) {
	for _, index := range indexes {
		for _, c := range n.Children {
			if c.Log == nil || !contradicts(index, c.Log) {
				continue
			}
			name := strings.TrimSuffix(c.Name, filepath.Ext(c.Name)) + ".idx"
			x.damage(c, c.Log.End, 0, "log-other-segment",
				fmt.Sprintf("the segment has %d bytes of frames and last checksum %08x, "+
					"but %s was built for %d bytes and %08x",
					c.Log.End, c.Log.lastCRC, name, index.Bytes, index.LastCRC),
				"The server refuses to read this segment.",
				restoreOr(AcceptLog))
		}
	}
}

// contradicts reports whether an index was built for another segment with the same offsets. A
// segment that has lost offsets is not compared, because its damage has been reported already.
func contradicts(index *segment.Index, seg *LogSegment) bool {
	sameOffsets := seg.Base == index.Base && seg.lastNext == index.End
	sameContent := seg.End == index.Bytes && seg.lastCRC == index.LastCRC
	compacted := seg.Compacted || index.Compacted // a crash may leave the other file's index
	return seg.Sealed && seg.Lost == 0 && sameOffsets && !sameContent && !compacted
}

// checkSuccessor reports an index for the newest segment or a later one. Only sealed segments are
// indexed, so the following segment must be missing.
func (x *inspector) checkSuccessor(n *Node, index *segment.Index, newest int64) {
	base, ok := segment.ParseIndexName(n.Name)
	usable := index != nil && ok && index.Base == base
	if !usable || base < newest {
		return
	}
	x.refuse(n, 0, 0, "log-missing",
		fmt.Sprintf("the segment starting at offset %d is missing", index.End),
		effectRefused,
		restoreOr(AcceptLog))
}
