package topicdir

import (
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"

	"narad/env/vfs"
	"narad/internal/base"
	"narad/segment"
)

// Identity ties the files of a partition to its incarnation and index. A file that strayed here
// from another directory never counts.
func Identity(incarnation base.Incarnation, index int32) uint64 {
	h := fnv.New64a()
	h.Write([]byte(incarnation))
	h.Write([]byte{byte(index), byte(index >> 8), byte(index >> 16), byte(index >> 24)})
	return h.Sum64()
}

// Belongs returns an error if dir is the directory of another partition: somebody exchanged them,
// or restored one to the wrong place. The file bounds has the identity of its log. A missing or
// damaged file proves nothing. Belongs needs no lock.
func (t *Tree) Belongs(dir vfs.Dir, key base.Key, id base.Incarnation) error {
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
		case cell.Identity == Identity(id, key.Partition):
			return nil
		default:
			other, at = cell.Identity, int64(i)
		}
	}
	if other == 0 {
		return nil
	}
	return &CorruptError{PartitionPath(key) + "/" + segment.BoundsFile, at, fmt.Errorf("the directory is that of %s, not of partition %d of topic %s: "+
		"put the right one in its place; if it is the right one, remove this file", t.ownerOf(other), key.Partition, key.Topic)}
}

// ownerOf names the partition with an identity.
func (t *Tree) ownerOf(identity uint64) string {
	for _, info := range t.opts.Store.List("", 0) {
		for p := range info.Partitions {
			if Identity(info.ID, p) == identity {
				return fmt.Sprintf("partition %d of topic %s", p, info.Name)
			}
		}
	}
	return "a partition of a topic that is not here"
}
