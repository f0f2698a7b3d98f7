package inspect

import (
	"fmt"
	"math"

	"narad/committer"
	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/segment"
)

// partitionDirectory inspects a partition's segments, in order, and its consumer state.
func (x *inspector) partitionDirectory(d vfs.Dir, n *Node, entries []vfs.Info, o owner) {
	n.Kind = KindPartitionDir
	p := &Partition{}
	n.Partition = p
	x.refused = false

	var bases []int64 // of the segments, ascending like the entries
	for _, e := range entries {
		if base, ok := segment.ParseFileName(e.Name); ok && !e.Dir {
			bases = append(bases, base)
		}
	}
	var newest int64
	if len(bases) > 0 {
		newest = bases[len(bases)-1]
		p.Oldest = bases[0]
		p.HighWatermark = newest
	}

	// First inspect each file on its own, and collect what the cross-checks need.
	var (
		ahead, offset, journal *Node
		tracked                *ledger.State // nil without a usable journal
		bounds                 *segment.StoredBounds
		indexes                []*segment.Index
		logs                   []*Node
	)
	hadJournal := x.endOf(o).Ledger
	stamp := int64(math.MinInt64)
	unreadBefore := x.report.Totals.Unread
	for _, e := range entries {
		c := x.child(n, e)
		switch {
		case e.Name == fillMarkName:
			x.fillEntry(d, c)
		case e.Dir:
			x.orphan(d, c)
		case c.Kind == KindLog:
			logs = append(logs, c)
		case c.Name == segment.ActiveIndexFile:
			x.indexFile(d, c) // it proves nothing about the segments
		case c.Kind == KindIndex:
			index := x.indexFile(d, c)
			x.checkSuccessor(c, index, newest)
			if index != nil {
				indexes = append(indexes, index)
			}
		case c.Kind == KindBounds:
			bounds = x.boundsFile(d, c, o)
		case c.Kind == KindAhead:
			ahead = c
			x.aheadFile(d, c, o)
		case e.Name == topicdir.ManifestName, e.Name == topicdir.ProgressName:
			c.Kind, c.Summary = KindMoveNote, "move state; not read"
		case e.Name == topicdir.LeaderClockName:
			c.Kind, c.Summary = KindClock, "the skew from the last leader's clock; not read"
		case c.Kind == KindCursors:
			x.cursorFile(d, c)
		case c.Kind == KindEndings:
			x.endingsFile(d, c)
		case c.Kind == KindLedger:
			journal = c
			tracked = x.ledgerFile(d, c, o)
		case c.Kind == KindLedgerEnd:
			if end := x.endFile(d, c); end.Size > 0 {
				hadJournal = true
			}
		case c.Kind == KindLedgerRun: // listed after the journal
			x.runFile(d, c, tracked)
		case c.Kind == KindOffset:
			offset = c
			x.offsetFile(d, c)
		default:
			x.orphan(d, c)
		}
	}
	recorded := x.extentOf(o, bounds)

	// The log comes last, or on a running server the other files would seem to be ahead of it.
	for i, c := range logs {
		file := segment.PlanOptions{Base: bases[i], Limit: math.MaxInt64}
		if i+1 < len(bases) {
			file.Limit = bases[i+1]
		}
		if bounds != nil {
			file.Bounds = bounds.Bounds
		}
		x.open(d, c, func(s *source) { x.logSegment(c, s, file, recorded, &stamp) })
		if c.Log != nil { // or the file could not be opened
			p.Lost += c.Log.Lost
			p.HighWatermark = max(p.HighWatermark, c.Log.Next)
		}
	}

	// With an unreadable file, the log's extent is unknown and the cross-checks would mislead.
	if x.report.Totals.Unread == unreadBefore {
		x.checkEnd(n, -1, 0, p.HighWatermark, recorded)
		x.checkStart(n, recorded)
		x.checkIndexes(n, indexes)
		x.checkConsumerState(d, n, ahead, offset, o, tracked)
		if tracked != nil {
			x.checkLedger(n, journal, tracked)
		}
	}
	if hadJournal && journal == nil {
		x.warn(n, -1, "ledger-missing",
			"its ledger is missing, or was quarantined by narad repair",
			effectRebuilt)
	}
	x.partitionSummary(n)
}

// checkConsumerState recovers the consumer state as the server would, and checks it against the
// log. tracked is nil unless the partition has a usable ledger.
func (x *inspector) checkConsumerState(
	d vfs.Dir, n, ahead, offset *Node, o owner, tracked *ledger.State,
) {
	p := n.Partition
	s, r, err := committer.Recover(d, o.identity(), p.HighWatermark)
	if err != nil {
		return // already reported for the unreadable file
	}

	c := &Consumers{Frontier: s.Committed, Ahead: len(s.Ahead), Wins: "none"}
	p.Consumer = c
	p.LostUnsettled = p.Lost - settledOf(n.Children, s)
	_, open := n.OpenWithoutLedger()
	c.Waiting = max(0, open-p.LostUnsettled)
	if tracked != nil {
		countOpen(d, n, *tracked, s)
	}

	// Both files record a frontier. Work out which of them recovery uses.
	if w := r.Slots.Newest; w >= 0 {
		frontier := r.Slots.Slot[w].State.Committed
		c.AheadFrontier, c.Wins = &frontier, aheadName
	}
	if offset != nil && offset.Frontier != nil {
		c.OffsetFrontier = offset.Frontier
		switch {
		case r.OffsetIgnored:
			x.damage(offset, 0, offset.Size, "offset",
				fmt.Sprintf("its frontier %d is above consumer.ahead's %d",
					r.OffsetFrontier, r.AheadFrontier),
				"The server repairs it from consumer.ahead. No message is lost.", adviceState)
		case c.AheadFrontier == nil || *c.AheadFrontier < *c.OffsetFrontier:
			c.Wins = offsetName
		case *c.AheadFrontier == *c.OffsetFrontier:
			c.Wins = "both"
		}
	}

	if c.AheadFrontier != nil && c.OffsetFrontier != nil && c.Wins != "both" {
		offset.Summary += fmt.Sprintf("; %s wins, with %d",
			c.Wins, r.Frontier)
	}
	if r.Clamped && !x.refused {
		x.settledAboveLog(ahead, offset, p, r)
	}
}

// OpenWithoutLedger returns the first offset that a partition would deliver if it had no ledger,
// and an upper bound on the number of its messages. n must be a partition's directory.
func (n *Node) OpenWithoutLedger() (from, count int64) {
	p := n.Partition
	from = p.Oldest
	var ahead, tombstones int64
	if c := p.Consumer; c != nil { // nil if a file is unreadable
		from, ahead = max(from, c.Frontier+1), int64(c.Ahead)
	}
	for _, c := range n.Children {
		if c.Log != nil {
			earlier := max(from-c.Log.Base, 0) // records of the file, all of which may be tombstones
			tombstones += max(c.Log.Tombstones-earlier, 0)
		}
	}
	// A record may be both acked ahead and a tombstone.
	return from, max(p.HighWatermark-from-max(ahead, tombstones), 0)
}

// settledOf counts the lost offsets that were already settled, and so would never have been
// delivered again.
func settledOf(files []*Node, s committer.State) (settled int64) {
	for _, f := range files {
		if f.Log == nil {
			continue
		}
		for _, g := range f.Log.Gaps {
			settled += max(0, min(g.To, s.Committed+1)-g.From)
			for _, o := range s.Ahead {
				if g.contains(o) {
					settled++
				}
			}
		}
	}
	return settled
}

// settledAboveLog reports consumer state that extends past the end of the log.
func (x *inspector) settledAboveLog(ahead, offset *Node, p *Partition, r committer.Report) {
	effect := fmt.Sprintf("The end of the log is missing: its end offset is %d. "+
		"The server treats the remaining messages up to %d as settled; "+
		"new messages that reuse the missing offsets are delivered.",
		p.HighWatermark, p.HighWatermark-1)
	if ahead != nil && r.Slots.Newest >= 0 {
		s := r.Slots.Slot[r.Slots.Newest].State
		top := s.Committed
		if len(s.Ahead) > 0 {
			top = s.Ahead[len(s.Ahead)-1]
		}
		if top >= p.HighWatermark {
			x.damage(ahead, int64(r.Slots.Newest)*aheadSlotSize, 0, "settled-above-log",
				fmt.Sprintf("offsets up to %d are settled, but the log's end offset is %d",
					top, p.HighWatermark),
				effect, adviceLost)
		}
	}
	if offset != nil && !r.OffsetIgnored && r.OffsetFrontier >= p.HighWatermark {
		x.damage(offset, 0, 8, "settled-above-log",
			fmt.Sprintf("offsets up to %d are settled, but the log's end offset is %d",
				r.OffsetFrontier, p.HighWatermark),
			effect, adviceLost)
	}
}

// partitionSummary describes a partition in one line.
func (x *inspector) partitionSummary(n *Node) {
	p := n.Partition
	if p.HighWatermark == p.Oldest {
		n.Summary = fmt.Sprintf("empty, next offset %d", p.HighWatermark)
	} else {
		n.Summary = offsets(p.Oldest, p.HighWatermark)
	}
	if p.Lost > 0 && x.inReplica(n.file) {
		n.Summary += fmt.Sprintf(", %d missing from this copy", p.Lost)
	} else if p.Lost > 0 {
		n.Summary += fmt.Sprintf(", %d LOST", p.Lost)
		if p.Consumer != nil {
			n.Summary += fmt.Sprintf(" (%d unconsumed)", p.LostUnsettled)
		}
	}
	if c := p.Consumer; c != nil && p.HighWatermark > p.Oldest {
		n.Summary += "; " + settledText(c.Frontier, c.Ahead, "")
		n.Summary += fmt.Sprintf("; %d to deliver", c.Waiting)
		if c.Tracked {
			n.Summary += fmt.Sprintf(", %d delayed, %d dying", c.Delayed, c.Dying)
		}
	}
}
