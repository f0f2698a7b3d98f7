package engine

import (
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"

	"narad/ident"
	"narad/segment"
	"narad/vfs"
)

// identityOf ties the files of a partition to its incarnation and index, so that what strayed here
// from elsewhere never counts.
func identityOf(incarnation ident.Incarnation, index int32) uint64 {
	h := fnv.New64a()
	h.Write([]byte(incarnation))
	h.Write([]byte{byte(index), byte(index >> 8), byte(index >> 16), byte(index >> 24)})
	return h.Sum64()
}

// belongs reports an error when the directory that a partition's path leads to proves to be another
// one's: somebody exchanged them, or restored one to the wrong place. The file bounds has the mark
// of whose log it is; one without it, or a damaged one, proves nothing.
func (p *partition) belongs(dir vfs.Dir) error {
	b, err := vfs.ReadFile(dir, segment.BoundsFile, 1<<20)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	other, at := uint64(0), int64(0)
	for i := 0; i <= segment.BoundsCellAt && i < len(b); i += segment.BoundsCellAt {
		cell, err := segment.ParseBounds(b[i:])
		switch {
		case err != nil:
		case cell.Identity == p.identity():
			return nil
		default:
			other, at = cell.Identity, int64(i)
		}
	}
	if other == 0 {
		return nil
	}
	return &CorruptError{partitionPath(p.key.Topic, p.index) + "/" + segment.BoundsFile, at, fmt.Errorf("the directory is that of %s, not of partition %d of topic %s: "+
		"put the right one in its place; if it is the right one, remove this file", p.topic.engine.ownerOf(other), p.index, p.key.Topic)}
}

// ownerOf names the partition with an identity, if a topic of this node has it.
func (e *Engine) ownerOf(identity uint64) string {
	for _, t := range e.allTopics() {
		for _, p := range t.partitions() {
			if p.identity() == identity {
				return fmt.Sprintf("partition %d of topic %s", p.index, t.info.Name)
			}
		}
	}
	return "a partition of a topic that is not here"
}
