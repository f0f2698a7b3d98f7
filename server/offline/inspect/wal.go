package inspect

import (
	"fmt"
	"slices"
	"strings"

	"narad/env/vfs"
	"narad/internal/record"
	"narad/wal"
)

// walFacts is what is known about a log in the WAL's format from outside its directory.
type walFacts struct {
	spill bool // it is a spill log
	// Its first undelivered record and its next one at the last clean shutdown, or 0 if unknown.
	cleanStart, cleanNext uint64
}

// factsOf returns the facts about the log that n belongs to, unless that is a spill log.
func (x *inspector) factsOf(n *Node) walFacts {
	if x.inGroups(n.file) {
		return walFacts{} // the clean mark does not describe the Raft log
	}
	return walFacts{cleanStart: x.mark.WALStart, cleanNext: x.mark.WALNext}
}

// walChain is the context in which a WAL segment is inspected.
type walChain struct {
	walFacts
	segments []vfs.Info // oldest first
	point    *uint64    // the checkpoint, or nil if the server would not trust it
	needed   int        // index of the oldest segment that the server reads
	ingest   ingest
}

// readChain finds the segments among a directory's entries, and reads the checkpoint.
func (x *inspector) readChain(d vfs.Dir, entries []vfs.Info, facts walFacts) *walChain {
	chain := &walChain{walFacts: facts, point: readCheckpoint(d, facts.cleanNext)}
	for _, e := range entries {
		first, ok := wal.ParseSegmentName(e.Name)
		if !ok || e.Dir {
			continue
		}
		if chain.point != nil && first <= *chain.point {
			chain.needed = len(chain.segments)
		}
		chain.segments = append(chain.segments, e)
	}
	return chain
}

// ingressDirectory inspects the ingress WAL.
func (x *inspector) ingressDirectory(d vfs.Dir, n *Node, entries []vfs.Info) {
	x.walDirectory(d, n, entries, x.factsOf(n))
}

// walDirectory inspects a log in the WAL's format.
func (x *inspector) walDirectory(d vfs.Dir, n *Node, entries []vfs.Info, facts walFacts) {
	n.Kind = KindIngressDir
	in := &Ingress{}
	n.Ingress = in
	chain := x.readChain(d, entries, facts)
	point := chain.point
	unreadBefore := x.report.Totals.Unread

	at := 0              // index of the next segment
	var checkpoint *Node // inspected last, because it is checked against the log
	for _, e := range entries {
		c := x.child(n, e)
		switch {
		case e.Dir:
			x.orphan(d, c)
		case c.Kind == KindWAL:
			x.walSegment(d, c, chain, at)
			if at == 0 {
				in.First = c.WAL.First
			}
			in.Next = c.WAL.Next
			at++
		case c.Kind == KindCheckpoint:
			checkpoint = c
		case c.Kind == KindProgress && x.inGroups(c.file): // groupsDirectory reads it
		case c.Kind == KindNames:
			x.names(d, c)
		case strings.HasSuffix(e.Name, ".wal"):
			c.Kind, c.Summary = KindUnknown, "invalid segment name"
			x.damage(c, -1, 0, "wal-name",
				"the name ends in .wal but is not 20 digits",
				"The server refuses to start.",
				manual("Find out where the file came from, and move it elsewhere."))
		default:
			x.orphan(d, c)
		}
	}

	if len(chain.segments) == 0 {
		in.First, in.Next = 1, 1
	}
	if in.Next < facts.cleanNext && x.report.Totals.Unread == unreadBefore {
		x.shortened(n, chain, in.Next)
	}
	if start := facts.cleanStart; start > 0 && in.First > start {
		x.damage(n, -1, 0, "wal-start-missing",
			fmt.Sprintf("records %d to %d were waiting at the last clean shutdown but are missing",
				start, in.First-1),
			"The server refuses this log until its first segments are restored.",
			restoreOr(AcceptWALExtent))
	}
	x.ingressSummary(n, point)
	if checkpoint != nil {
		x.checkpoint(d, checkpoint, chain, in)
	}
}

// effectNoWAL describes a WAL without segments.
const effectNoWAL = "Messages that were accepted but not dispatched are gone. " +
	"The server refuses to start, unless it can tell that there were none."

// checkWALExists reports an inspected WAL that has no segments, if neither the clean mark nor the
// checkpoint has shown that already. Topics are created only once the WAL is durable.
func (x *inspector) checkWALExists(n *Node) {
	in := n.Ingress
	mayBeNew := len(x.topics) == 0 && !x.o.ForRepair // a member refuses even without topics
	if in == nil || x.clean || mayBeNew || (in.Checkpoint != nil && *in.Checkpoint > 1) {
		return
	}
	if !slices.ContainsFunc(n.Children, func(c *Node) bool { return c.Kind == KindWAL }) {
		x.damage(n, -1, 0, "wal-missing", "all segments are missing", effectNoWAL, restoreOr(CreateWAL))
	}
}

// shortened reports a WAL that ends earlier than it did at the last clean shutdown.
func (x *inspector) shortened(n *Node, chain *walChain, next uint64) {
	end := chain.cleanNext
	what := fmt.Sprintf("the WAL's next record was %d at the last clean shutdown but is now %d",
		end, next)
	if chain.spill {
		x.damage(n, -1, 0, "wal-shorter-than-it-was", what, effectSpillRefused, restoreOr(AcceptWALExtent))
		return
	}
	if chain.point != nil && *chain.point == end { // everything had been dispatched
		x.damage(n, -1, 0, "wal-shorter-than-it-was", what,
			"None for the messages: all are already in their partitions. "+
				"The server continues with the next record.",
			noAdvice)
		return
	}
	x.damage(n, -1, 0, "wal-shorter-than-it-was", what,
		"The server refuses to start.", restoreOr(AcceptWALExtent))
}

// ingressSummary describes the WAL in one line.
func (x *inspector) ingressSummary(n *Node, point *uint64) {
	in := n.Ingress
	in.Checkpoint = point
	from := in.First
	if point != nil {
		from = max(from, *point)
	}
	if in.Next > from {
		in.Waiting = in.Next - from
	}
	switch {
	case in.Next == in.First:
		n.Summary = fmt.Sprintf("WAL: empty, next record %d", in.Next)
	default:
		n.Summary = fmt.Sprintf("WAL: records %d to %d, %s to dispatch",
			in.First, in.Next-1, plural(int64(in.Waiting), "message", "messages"))
	}
}

// walSegment inspects the segment at an index of its chain.
func (x *inspector) walSegment(d vfs.Dir, n *Node, chain *walChain, at int) {
	first, _ := wal.ParseSegmentName(n.Name)
	n.WAL = &WALSegment{First: first, Next: first, Done: at < chain.needed}
	sealed := at < len(chain.segments)-1
	x.open(d, n, func(s *source) {
		w := &walScan{
			walFacts: chain.walFacts,
			x:        x, n: n, s: s, seg: n.WAL, sealed: sealed, deep: x.deep, ingest: &chain.ingest,
		}
		if chain.point != nil {
			w.point = *chain.point
		}
		if sealed {
			w.end, _ = wal.ParseSegmentName(chain.segments[at+1].Name)
		}
		w.run()
		if n.Summary == "" {
			n.Summary = walSummary(n.WAL)
		}
		x.checkChain(n, w)
	})
}

// checkChain checks that the next segment continues where this one ends.
func (x *inspector) checkChain(n *Node, w *walScan) {
	if !w.sealed || n.WAL.Next == w.end || n.WAL.End < w.s.size {
		return // correct, or the damage at the end has been reported
	}
	what := fmt.Sprintf("it ends with record %d, but the next segment starts with %d",
		n.WAL.Next-1, w.end)
	if n.WAL.Records == 0 {
		what = fmt.Sprintf("it is empty, but the next segment starts with record %d", w.end)
	}
	if n.WAL.Next > w.end {
		x.damage(n, -1, 0, "wal-chain", what,
			"Two files hold the same records. "+refusal(n.WAL.Done),
			w.advice(CreateWALSegment))
		return
	}
	if n.WAL.Records == 0 || n.WAL.Done {
		x.damage(n, w.s.size, 0, "wal-chain", what, w.lost(w.end), w.advice(CreateWALSegment))
		return
	}
	x.damage(n, w.s.size, 0, "wal-chain", what,
		fmt.Sprintf("The server refuses to start: records %d to %d are missing, "+
			"possibly in a misplaced file.",
			n.WAL.Next, w.end-1),
		restoreOr(CreateWALSegment))
}

// refusal returns the effect of two overlapping segments. done means that the older one lies below
// the checkpoint.
func refusal(done bool) string {
	if done {
		return "The server no longer reads the older one."
	}
	return "The server refuses to start."
}

// singleWAL inspects one segment. Its siblings show whether it is sealed.
func (x *inspector) singleWAL(d vfs.Dir, n *Node, f vfs.File, siblings []vfs.Info) {
	first, named := wal.ParseSegmentName(n.Name)
	if named {
		chain := x.readChain(d, siblings, x.factsOf(n))
		at := slices.IndexFunc(chain.segments, func(e vfs.Info) bool { return e.Name == n.Name })
		x.walSegment(d, n, chain, max(at, 0)) // a running server may have just removed the file
		return
	}

	x.scanFile(f, n, func(s *source) {
		if b, err := s.at(0, record.WALHeaderSize); err == nil {
			if h, cause := record.ParseWALHeader(b); cause == nil {
				first = h.Sequence
			}
		}
		x.note(n, -1, "renamed",
			"the file does not have a segment name, so its first record is unknown",
			fmt.Sprintf("Using record %d from the first frame.", first))
		n.WAL = &WALSegment{First: first, Next: first}
		w := &walScan{walFacts: x.factsOf(n), x: x, n: n, s: s, seg: n.WAL, deep: true}
		w.run()
		if n.Summary == "" {
			n.Summary = walSummary(n.WAL)
		}
	})
}

// names inspects the WAL's names file.
func (x *inspector) names(d vfs.Dir, n *Node) {
	b, err := vfs.ReadFile(d, n.Name, maxNamesBytes)
	if err != nil {
		x.unread(n, err)
		return
	}
	names, err := record.ParseWALNames(b)
	if err != nil {
		n.Summary = "damaged WAL names"
		x.damage(n, -1, 0, "wal-names",
			fmt.Sprintf("the names that partitions use to deduplicate this log's messages are "+
				"unreadable: %s", reason(err)),
			"Nothing is lost. The log gets a new name on the next start, "+
				"and messages above the checkpoint that are already in their partitions may be "+
				"stored twice.",
			manual("Restore the file from a copy taken at the same time, or leave it."))
		return
	}
	last := names[len(names)-1]
	n.Summary = fmt.Sprintf("the log is named %016x starting at record %d", last.Name, last.First)
}

// maxNamesBytes is an upper bound on the names file's size.
const maxNamesBytes = 64 << 20

// maxCheckpointBytes is an upper bound on a checkpoint's size.
const maxCheckpointBytes = 64

// readCheckpoint returns the directory's checkpoint, or nil if there is none that the server would
// trust.
func readCheckpoint(d vfs.Dir, cleanNext uint64) *uint64 {
	b, err := vfs.ReadFile(d, checkpointName, maxCheckpointBytes)
	if err != nil {
		return nil
	}
	seq, err := wal.ParseCheckpoint(b)
	pastCleanEnd := cleanNext > 0 && seq > cleanNext
	if err != nil || seq == 0 || pastCleanEnd {
		return nil
	}
	return &seq
}

// checkpointFile inspects a checkpoint without its log.
func (x *inspector) checkpointFile(d vfs.Dir, n *Node) {
	x.checkpoint(d, n, x.readChain(d, nil, x.factsOf(n)), nil)
}

// checkpoint inspects the checkpoint and, if in is not nil, checks it against the log.
func (x *inspector) checkpoint(d vfs.Dir, n *Node, chain *walChain, in *Ingress) {
	point := chain.point
	stored, cause, ok := x.checkpointBytes(d, n)
	n.Checkpoint = point
	switch {
	case !ok:
	case cause != nil:
		n.Summary = "damaged: the whole log is dispatched again"
		x.damage(n, min(n.Size, 8), 0, "checkpoint-damaged",
			reason(cause), effectCheckpoint, adviceNone)
	case point == nil && stored > 0:
		n.Summary = "damaged: the whole log is dispatched again"
		x.damage(n, 0, 8, "checkpoint-damaged",
			fmt.Sprintf("it claims that everything below record %d is dispatched, "+
				"but the log's next record was %d at the last clean shutdown",
				stored, chain.cleanNext),
			effectCheckpoint, adviceNone)
	case point == nil:
		n.Summary = "not written yet: the whole log is dispatched again"
	default:
		n.Summary = fmt.Sprintf("everything below record %d is dispatched", *point)
	}
	if point == nil || in == nil {
		return
	}

	logIsGone := len(chain.segments) == 0 && *point > 1
	switch {
	case *point == chain.cleanNext: // gaps are reported for the directory
	case *point > in.Next || logIsGone:
		x.damage(n, 0, 8, "checkpoint-ahead",
			fmt.Sprintf("it claims that everything below record %d is dispatched, "+
				"but the log's next record is %d",
				*point, in.Next),
			"The server refuses to start because the end of the WAL is missing. "+
				"Messages below the checkpoint are already in their partitions; "+
				"there is no way to tell whether later ones were accepted.",
			restoreOr(RewindWAL))
	case *point < in.First && in.First > 1:
		x.note(n, 0, "checkpoint-behind",
			fmt.Sprintf("it is %d, but the oldest record in the log is %d", *point, in.First),
			"The server starts from the oldest record. This is expected after a power loss that "+
				"followed segment removal.")
	}
}

// checkpointBytes returns a checkpoint's sequence number, or why it is damaged. ok is false if the
// file could not be read.
func (x *inspector) checkpointBytes(d vfs.Dir, n *Node) (seq uint64, damage error, ok bool) {
	x.open(d, n, func(s *source) {
		b, err := s.at(0, maxCheckpointBytes)
		if err != nil {
			x.unread(n, err)
			return
		}
		seq, damage = wal.ParseCheckpoint(b)
		ok = true
	})
	return seq, damage, ok
}
