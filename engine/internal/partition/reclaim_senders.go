package partition

import (
	"slices"

	"narad/engine/private"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/segment"
)

// A sender is anything that commits records to a partition and may send them again after a crash:
// the WAL of any node, with its spill log, and each partition of a parent topic. A partition
// recognizes a resent record only by finding the record's origin in its log. If the record had been
// removed, it would be stored and delivered again. So it must stay until its sender has durably
// moved past it (RCL-04). The reclaimer finds that out with a survey of all nodes.

// savedCursor is a fan-out cursor that is known to be durable.
type savedCursor struct {
	link   string // the link's epoch
	next   int64
	source uint32 // the source in the origins of the records it copies; 0 for a remote child
}

// SaveCursors durably replaces the fan-out cursors; see the engine's method of that name.
func (p *Partition) SaveCursors(term uint64, file topicdir.Cursors, sources []uint32) error {
	saved := make([]savedCursor, len(file.Cursors))
	for i, c := range file.Cursors {
		saved[i] = savedCursor{link: c.Epoch, next: c.Next, source: sources[i]}
	}
	if p.replica != nil {
		return p.replica.saveCursors(term, file, saved)
	}
	return p.InDirectory(func(dir vfs.Dir) error {
		if err := file.Write(dir); err != nil {
			return err
		}
		p.queue.mu.Lock()
		defer p.queue.mu.Unlock()
		p.reclaimInfo().cursors = saved
		p.progress.Add(1)
		return nil
	})
}

// savedCursor returns a link's durable cursor, if this process has saved one.
func (p *Partition) savedCursor(l metastore.Link) (savedCursor, bool) {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	cursors := p.reclaimInfo().cursors
	i := slices.IndexFunc(cursors, func(c savedCursor) bool { return c.link == l.Epoch })
	if i < 0 {
		return savedCursor{}, false
	}
	return cursors[i], true
}

// AppendFeeds appends t's local partitions whose cursor for l is known.
func AppendFeeds(feeds []routing.Feed, t Topic, l metastore.Link) []routing.Feed {
	for _, p := range t.Partitions() {
		c, saved := p.savedCursor(l)
		if !saved {
			continue
		}
		if v := p.View(); v.LogKnown {
			feeds = append(feeds, routing.Feed{
				Sender: routing.Sender{Source: c.source, Floor: uint64(c.next), End: uint64(v.HighWatermark)},
				Link:   l.Epoch, Parent: p.info.ID, Partition: p.index,
			})
		}
	}
	return feeds
}

// survey is what all nodes have reported in one round. The reports are not simultaneous; each is
// only known to be newer than the start of the survey.
type survey struct {
	began   env.Instant
	state   *metastore.State // confirmed after the start of the survey
	reports []routing.Senders
}

// confirmSettings reports whether this node's metastore state is current. A stale state could lack
// a new member or a new child, or show DeleteAcked although it has been turned off (RCL-03).
func (sh *Shared) confirmSettings() bool {
	return sh.opts.Cluster == nil || (!sh.host.IsProvisional() && sh.meta.Confirm() == nil)
}

// hasSenders reports whether anything can resend a topic's records. A replicated topic's messages
// pass through no WAL, so only a parent can.
func (s survey) hasSenders(topic string) bool {
	t, _ := s.state.Topic(topic)
	return !t.Replicated() || s.state.Parent(topic) != ""
}

// survey asks all nodes what they may still send. If it cannot get a complete answer, it returns a
// pin that names the cause, such as a node that does not respond.
func (sh *Shared) survey() (survey, private.DiskPin) {
	s := survey{began: sh.env.Now()}
	if !sh.confirmSettings() {
		return s, private.DiskPin{By: private.PinQuorum}
	}
	s.state = sh.meta.State()
	if sh.opts.Cluster != nil {
		var silent string
		if s.reports, silent = sh.opts.Cluster.Senders(); silent != "" {
			return s, private.DiskPin{By: private.PinNode, Node: silent}
		}
	}
	own, err := sh.host.Senders()
	if err != nil {
		return s, private.DiskPin{By: private.PinPending}
	}
	s.reports = append(s.reports, own)
	return s, private.DiskPin{}
}

// sender is a source of records, with the pin that it causes while it is behind.
type sender struct {
	routing.Sender
	pin private.DiskPin
}

// wals returns the WALs as senders to a topic.
func (s survey) wals(topic string) (all []sender) {
	for _, r := range s.reports {
		wal := sender{r.WAL, private.DiskPin{By: private.PinIngress, Node: r.Node}}
		if floor, spilled := r.Spilled[topic]; spilled {
			wal.Floor = min(wal.Floor, floor)
		}
		all = append(all, wal)
	}
	return all
}

// feeds returns the partitions of a topic's parent, if it has one. complete is false if no node has
// reported one of them, as happens when it moves between two reports.
func (s survey) feeds(topic string) (all []sender, complete bool) {
	parent, isChild := s.state.Topic(s.state.Parent(topic))
	if !isChild {
		return nil, true
	}
	link, _ := s.state.Link(parent.Name, topic)
	reported := make([]bool, parent.Partitions)
	for _, r := range s.reports {
		for _, f := range r.Feeds {
			known := f.Partition >= 0 && f.Partition < parent.Partitions
			if known && f.Link == link.Epoch && f.Parent == parent.ID {
				all = append(all, sender{f.Sender, private.DiskPin{By: private.PinParent, Node: r.Node}})
				reported[f.Partition] = true
			}
		}
	}
	return all, !slices.Contains(reported, false)
}

// resender returns the pin of a sender that may still resend one of a segment's records, if there
// is one. ceilings bounds the sequence numbers that the segment has from each source. The records
// must have been committed before the survey began.
func (s survey) resender(topic string, ceilings []segment.Ceiling) private.DiskPin {
	feeds, complete := s.feeds(topic)
	if !complete {
		return private.DiskPin{By: private.PinParent}
	}
	for _, from := range append(s.wals(topic), feeds...) {
		for _, c := range ceilings {
			if c.Source == from.Source && !from.Passed(c.Next) {
				return from.pin
			}
		}
	}
	return private.DiskPin{}
}
