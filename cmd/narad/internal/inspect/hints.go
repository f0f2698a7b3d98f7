package inspect

import (
	"fmt"
	"path/filepath"
	"strings"

	"narad/env/vfs"
	"narad/segment"
)

// indexFile inspects the index of a sealed segment. An index is a hint, which the broker checks and
// rebuilds.
func (x *inspector) indexFile(d vfs.Dir, n *Node) *segment.Index {
	b := x.slurp(d, n)
	if b == nil {
		return nil
	}
	index, err := segment.ParseIndex(b)
	if err != nil {
		n.Summary = "index that does not count"
		x.note(n, 0, "index-ignored", err.Error(), "None: the broker makes the index anew from its segment.")
		return nil
	}
	n.Summary = fmt.Sprintf("index of the offsets %d to %d, %s", index.Base, index.End-1, plural(int64(len(index.Entries)), "entry", "entries"))
	return &index
}

// boundsFile inspects the bounds of a partition's log. Unusable bounds prove nothing and are no
// damage. When the partition's identity is unknown, the first readable cell gives it.
func (x *inspector) boundsFile(d vfs.Dir, n *Node, o owner) *segment.StoredBounds {
	b := x.slurp(d, n)
	if b == nil {
		return nil
	}
	identity := o.identity()
	if !o.known {
		for at := 0; at <= segment.BoundsCellAt && at < len(b); at += segment.BoundsCellAt {
			if cell, err := segment.ParseBounds(b[at:]); err == nil {
				identity = cell.Identity
				break
			}
		}
	}
	s := segment.CombineBounds(b, identity)
	if other := foreignBounds(b); !s.Found && o.known && other != 0 {
		n.Summary = "bounds of another partition"
		x.damage(n, 0, 0, "partition-foreign", "the directory is that of "+x.partitionOf(other),
			"The broker refuses every call to this partition, and serves the others.",
			"Stop the broker and put the right directory in its place. If it is the right one, remove the file bounds.")
		return nil
	}
	for i, err := range s.Cells {
		if err != nil && len(b) > 0 {
			x.note(n, int64(i*segment.BoundsCellAt), "bounds-ignored", fmt.Sprintf("cell %d does not count: %v", i, err), "None: the broker writes it anew.")
		}
	}
	if !s.Found {
		n.Summary = "bounds that do not count"
		return nil
	}
	n.Summary = fmt.Sprintf("the log begins at offset %d and ended before offset %d or later", s.Oldest, s.End)
	n.Bounds = &LogBounds{Oldest: s.Oldest, End: s.End}
	if s.HasCRC {
		n.Bounds.LastFrame = fmt.Sprintf("%08x", s.CRC)
	}
	return &s
}

// foreignBounds returns the identity in the last readable cell of the file bounds, 0 if there is
// none.
func foreignBounds(b []byte) (identity uint64) {
	for at := 0; at <= segment.BoundsCellAt && at < len(b); at += segment.BoundsCellAt {
		if cell, err := segment.ParseBounds(b[at:]); err == nil {
			identity = cell.Identity
		}
	}
	return identity
}

// partitionOf names the partition with an identity.
func (x *inspector) partitionOf(identity uint64) string {
	for name, t := range x.topics {
		for i := range t.Partitions {
			if (owner{true, t.ID, i}).identity() == identity {
				return fmt.Sprintf("partition %d of topic %s", i, name)
			}
		}
	}
	return "another partition"
}

// bounded compares the log of a partition with its bounds, as the broker does at its start.
func (x *inspector) bounded(n *Node, s *segment.StoredBounds, p *Partition) {
	const effect = "The broker refuses every call to this partition, until the log is restored or the file bounds is removed."
	switch {
	case s == nil:
	case p.Oldest > s.Oldest:
		x.damage(n, -1, 0, "log-oldest-missing", fmt.Sprintf("the log began at offset %d and begins at %d now", s.Oldest, p.Oldest), effect, adviceLost)
	case p.HighWatermark < s.End:
		x.damage(n, -1, 0, "log-end-missing", fmt.Sprintf("the log durably ended before offset %d and ends before %d now", s.End, p.HighWatermark), effect, adviceLost)
	case s.HasCRC:
		for _, c := range n.Children {
			if c.Log != nil && !c.Log.Sealed && c.Log.lastNext == s.End && c.Log.lastCRC != s.CRC {
				x.damage(c, c.Log.End, 0, "log-other-frame", fmt.Sprintf("the frame that ends before offset %d has checksum %08x, the one that was committed there had %08x", s.End, c.Log.lastCRC, s.CRC), effect, adviceLost)
			}
		}
	}
}

// exchanged reports sealed segments that do not match their indexes, as the broker does when it
// reads them.
func (x *inspector) exchanged(n *Node, indexes []*segment.Index) {
	for _, index := range indexes {
		for _, c := range n.Children {
			if c.Log == nil || !c.Log.Sealed || c.Log.Base != index.Base || c.Log.Lost > 0 || c.Log.lastNext != index.End ||
				c.Log.End == index.Bytes && c.Log.lastCRC == index.LastCRC {
				continue
			}
			name := strings.TrimSuffix(c.Name, filepath.Ext(c.Name)) + ".idx"
			x.damage(c, c.Log.End, 0, "log-other-segment", fmt.Sprintf("its frames take %d bytes, the last one with checksum %08x, and %s was made for %d bytes and %08x", c.Log.End, c.Log.lastCRC, name, index.Bytes, index.LastCRC),
				fmt.Sprintf("The broker refuses to read this segment, until it is restored or the file %s is removed.", name), adviceLost)
		}
	}
}

// successor reports an index of the newest segment, or of a later one. An index is made only when a
// later segment exists, so that segment is missing.
func (x *inspector) successor(n *Node, index *segment.Index, newest int64) {
	if base, ok := parseIndexName(n.Name); index == nil || !ok || index.Base != base || base < newest {
		return
	}
	x.damage(n, 0, 0, "log-missing", fmt.Sprintf("there was a segment that begins at offset %d, and its file is missing", index.End),
		"The broker refuses every call to this partition, until the file is restored or this index is removed.", adviceLost)
}
