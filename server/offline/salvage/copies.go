package salvage

import (
	"path"

	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/segment"
)

// A node may have several copies of a partition: the one that it serves, and older ones that it has
// quarantined. An old copy lacks later acks, so salvaging all that it calls unacked would run
// finished jobs again. Salvage each record only from the newest copy that has it. The served copy
// is the newest, and quarantined ones are ordered by name.
//
// Skipping a record wrongly loses a message, while salvaging it wrongly only repeats one. So a
// record is skipped only on evidence that a newer copy has, or once had, that same record.

// superseded returns the records of a quarantined copy, from an offset on, that are left to a newer
// copy. If r.Root is the copy itself, the others are out of reach, and it returns none.
func (r *Reader) superseded(log Item, from int64) map[recordID]bool {
	name := path.Base(log.Path)
	if c, _ := topicdir.ParseCopy(name); c.Kind != topicdir.Quarantined {
		return nil
	}
	var ids []recordID
	_, hasGaps := r.scanIDs(log.Path, from, func(id recordID) { ids = append(ids, id) })
	s := newSearch(ids)
	s.mayBeSkipped = hasGaps
	return r.inNewerCopy(path.Dir(log.Path), base.Key{Topic: log.Topic, Partition: log.Partition}, name, s)
}

// inNewerCopy reports for each record of s whether a newer copy in topicDir has had it. after is
// the name of the copy that the records come from, or "" if every copy counts as newer.
func (r *Reader) inNewerCopy(topicDir string, at base.Key, after string, s *search) map[recordID]bool {
	r.searchServed(s, topicDir, at)
	f := &finder{root: r.Root}
	for _, e := range f.list(topicDir) {
		c, _ := topicdir.ParseCopy(e.Name)
		if c.Kind == topicdir.Quarantined && c.Partition == at.Partition && e.Name > after {
			r.scanIDs(path.Join(topicDir, e.Name), s.from, s.see)
		}
	}
	return s.found
}

// search looks for some records in other copies of their partition.
type search struct {
	found   map[recordID]bool // has a key for each wanted record
	offsets map[int64]bool    // of those records
	from    int64             // the lowest offset
	// mayBeSkipped is set if the records come from a damaged copy. A recovery may then have found
	// no intact one, and have gone on without some of them.
	mayBeSkipped bool

	matched    bool // a wanted record was seen
	conflicted bool // a different record was seen at the offset of a wanted one
}

func newSearch(ids []recordID) *search {
	s := &search{found: map[recordID]bool{}, offsets: map[int64]bool{}, from: metastore.NoEnd}
	for _, id := range ids {
		s.found[id], s.offsets[id.offset] = false, true
		s.from = min(s.from, id.offset)
	}
	return s
}

func (s *search) see(id recordID) {
	if _, wanted := s.found[id]; wanted {
		s.found[id], s.matched = true, true
	} else if s.offsets[id.offset] {
		s.conflicted = true
	}
}

// searchServed finds the records that the served copy has, and those that it has had and removed.
// It must be the first copy that s sees.
func (r *Reader) searchServed(s *search, topicDir string, at base.Key) {
	bounds, _ := r.scanIDs(path.Join(topicDir, topicdir.PartitionName(at.Partition)), s.from, s.see)

	// The records below bounds.Oldest are gone, so they cannot be compared. Without replicas,
	// "narad repair" may have given them up undelivered, and they must be salvaged.
	group := r.groupOf(at, bounds.Identity)
	if group == nil {
		return
	}
	// A replica removes only what is settled or expired. But a recovery of its group gives the
	// offsets of lost records to new ones, so it may have removed other records than ours. Two
	// things rule that out: the logs agree on a later record, and so on all before it that the
	// recovery has not skipped; or there was no recovery.
	neverRecovered := group.Lineage == 1 && !s.conflicted
	if agree := s.matched && !s.mayBeSkipped; !agree && !neverRecovered {
		return
	}
	for id := range s.found { // order-free: each entry is set by itself
		if id.offset < bounds.Oldest {
			s.found[id] = true
		}
	}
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
func (r *Reader) scanIDs(
	at string, from int64, visit func(recordID),
) (bounds segment.StoredBounds, hasGaps bool) {
	_ = within(r.Root, at, func(dir vfs.Dir) error {
		err := segment.Scan(dir, segment.StoredBounds{}, segment.Visitor{
			From: from,
			Record: func(offset int64, rec segment.Record) error {
				if offset >= from && !rec.IsStandIn() {
					visit(recordID{offset, rec.CommittedMs})
				}
				return nil
			},
			Lost:    func(_, _ int64) { hasGaps = true },
			Segment: func(int64, error) {},
		})
		bounds = segment.ReadBounds(dir)
		return err
	})
	return bounds, hasGaps
}
