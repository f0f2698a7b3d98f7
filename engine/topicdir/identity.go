package topicdir

import (
	"fmt"
	"hash/fnv"

	"narad/env/vfs"
	"narad/internal/base"
	"narad/segment"
)

// Identity ties a partition's files to its incarnation and index, so that a file copied from
// another directory is ignored.
func Identity(incarnation base.Incarnation, index int32) uint64 {
	h := fnv.New64a()
	h.Write([]byte(incarnation))
	h.Write([]byte{byte(index), byte(index >> 8), byte(index >> 16), byte(index >> 24)})
	return h.Sum64()
}

// Belongs returns an error if dir is another partition's directory, because two were swapped or one
// was restored to the wrong place. It checks the identity in the bounds file; a missing or corrupt
// file proves nothing. It requires no lock.
func (t *Tree) Belongs(dir vfs.Dir, key base.Key, id base.Incarnation) error {
	own := Identity(id, key.Partition)
	other, at, err := identityOf(dir, own)
	if err != nil || other == 0 || other == own {
		return err
	}
	return &CorruptError{
		File:   PartitionPath(key) + "/" + segment.BoundsFile,
		Offset: at,
		Cause: fmt.Errorf("the directory belongs to %s, not to partition %d of topic %s: "+
			"put the correct directory in its place or, if this is the correct one, "+
			`stop the node and run "narad repair"`, t.ownerOf(other), key.Partition, key.Topic),
	}
}

// identityOf returns the identity in a partition's bounds file and its position there, or 0 if the
// file is missing or corrupt. The file has two cells, and one that has own is proof enough.
func identityOf(dir vfs.Dir, own uint64) (identity uint64, at int64, err error) {
	b, err := vfs.ReadFile(dir, segment.BoundsFile, maxSmallFile)
	if err != nil {
		return 0, 0, ignoreMissing(err)
	}
	for i := 0; i <= segment.BoundsCellAt && i < len(b) && identity != own; i += segment.BoundsCellAt {
		if cell, err := segment.ParseBounds(b[i:]); err == nil {
			identity, at = cell.Identity, int64(i)
		}
	}
	return identity, at, nil
}

// ownerOf describes the partition that has the given identity.
func (t *Tree) ownerOf(identity uint64) string {
	for _, info := range t.opts.Store.List("", 0) {
		for p := range info.Partitions {
			if Identity(info.ID, p) == identity {
				return fmt.Sprintf("partition %d of topic %s", p, info.Name)
			}
		}
	}
	return "a partition of an unknown topic"
}
