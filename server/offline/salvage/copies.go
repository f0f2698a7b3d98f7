package salvage

import (
	"path"

	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/segment"
)

// A former copy of a partition knows only the acks of its own time. Producing what a later copy has
// had too would run finished jobs again, so the latest copy of a record speaks for it.

// superseded returns the records of a quarantined copy, from an offset on, that a later copy next
// to it has had. It finds none if r.Root is the copy itself.
func (r *Reader) superseded(log Item, from int64) map[recordID]bool {
	name := path.Base(log.Path)
	if c, _ := topicdir.ParseCopy(name); c.Kind != topicdir.Quarantined {
		return nil
	}
	var ids []recordID
	r.scanIDs(log.Path, from, func(id recordID) { ids = append(ids, id) })
	return r.heldElsewhere(path.Dir(log.Path), base.Key{Topic: log.Topic, Partition: log.Partition}, name, ids)
}

// heldElsewhere reports for each record whether its partition in topicDir has had it, or a
// quarantined copy has it whose name sorts after the given one.
func (r *Reader) heldElsewhere(topicDir string, at base.Key, after string, ids []recordID) map[recordID]bool {
	held := make(map[recordID]bool, len(ids))
	offsets := make(map[int64]bool, len(ids))
	from := int64(metastore.NoEnd)
	for _, id := range ids {
		held[id], offsets[id.offset] = false, true
		from = min(from, id.offset)
	}
	note := func(id recordID) (wanted bool) {
		if _, wanted = held[id]; wanted {
			held[id] = true
		}
		return wanted
	}

	shared, differs := false, false
	served := path.Join(topicDir, path.Base(topicdir.PartitionPath(at)))
	bounds := r.scanIDs(served, from, func(id recordID) {
		if note(id) {
			shared = true
		} else if offsets[id.offset] {
			differs = true
		}
	})
	// The partition has removed its oldest records, so they cannot be compared. They were the same
	// if later ones are, or if the group was never recovered, so no offset was used twice. With
	// a single copy, a repair may have given them up instead.
	if g := r.groupOf(at, bounds.Identity); g != nil && (shared || (g.Lineage == 1 && !differs)) {
		for _, id := range ids {
			held[id] = held[id] || id.offset < bounds.Oldest
		}
	}

	f := &finder{root: r.Root}
	for _, e := range f.list(topicDir) {
		c, _ := topicdir.ParseCopy(e.Name)
		if c.Kind == topicdir.Quarantined && c.Partition == at.Partition && e.Name > after {
			r.scanIDs(path.Join(topicDir, e.Name), from, func(id recordID) { note(id) })
		}
	}
	return held
}

// groupOf returns the group that replicates the partition with this identity, or nil.
func (r *Reader) groupOf(at base.Key, identity uint64) *metastore.Group {
	t, found := r.State.Topic(at.Topic)
	if !found || identity != topicdir.Identity(t.ID, at.Partition) {
		return nil
	}
	return r.State.Group(r.State.Placement(at.Topic).Of(at.Partition).Group)
}

// scanIDs visits a log's intact records from an offset on. It ignores errors, which only cause
// repeats. It reads the bounds last, because a running node may remove records meanwhile.
func (r *Reader) scanIDs(at string, from int64, visit func(recordID)) (bounds segment.StoredBounds) {
	_ = within(r.Root, at, func(dir vfs.Dir) error {
		err := segment.Scan(dir, segment.StoredBounds{}, segment.Visitor{
			From: from,
			Record: func(offset int64, rec segment.Record) error {
				if offset >= from {
					visit(recordID{offset, rec.CommittedMs})
				}
				return nil
			},
			Lost:    func(_, _ int64) {},
			Segment: func(int64, error) {},
		})
		bounds = segment.ReadBounds(dir)
		return err
	})
	return bounds
}
