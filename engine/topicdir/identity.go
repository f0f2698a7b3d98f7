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
	b, err := vfs.ReadFile(dir, segment.BoundsFile, maxSmallFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	// The file has two cells. One that names this partition is proof enough.
	var other uint64 // the identity found instead
	var at int64
	for i := 0; i <= segment.BoundsCellAt && i < len(b); i += segment.BoundsCellAt {
		cell, err := segment.ParseBounds(b[i:])
		switch {
		case err != nil:
			continue
		case cell.Identity == Identity(id, key.Partition):
			return nil
		default:
			other, at = cell.Identity, int64(i)
		}
	}
	if other == 0 {
		return nil
	}
	return &CorruptError{
		File:   PartitionPath(key) + "/" + segment.BoundsFile,
		Offset: at,
		Cause: fmt.Errorf("the directory belongs to %s, not to partition %d of topic %s: "+
			"put the correct directory in its place or, if this is the correct one, "+
			`stop the node and run "narad repair"`, t.ownerOf(other), key.Partition, key.Topic),
	}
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
