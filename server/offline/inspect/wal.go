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
	mustExist             bool // see wal.Options.MustExist
}

// options returns the options with which the server opens the log.
func (f walFacts) options() wal.Options {
	if f.spill {
		return wal.Options{Start: f.cleanStart}
	}
	return wal.Options{Start: f.cleanStart, End: f.cleanNext, MustExist: f.mustExist}
}

// refuses returns the effect of a log that the server does not accept, followed by why.
func (f walFacts) refuses(why string) string {
	effect := "The server refuses to start."
	if f.spill {
		effect = effectSpillRefused
	}
	return strings.TrimSpace(effect + " " + why)
}

// factsOf returns the facts about the log that n belongs to, unless that is a spill log.
func (x *inspector) factsOf(n *Node) walFacts {
	if x.inGroups(n.file) {
		return walFacts{} // the clean mark does not describe the Raft log
	}
	// Topics are created only once the WAL is durable. A member needs its WAL even without topics.
	existed := len(x.topics) > 0 || x.o.ForRepair
	return walFacts{
		cleanStart: x.mark.WALStart, cleanNext: x.mark.WALNext, mustExist: existed && !x.clean,
	}
}

// walChain is a log in the WAL's format, with the server's verdict on it.
type walChain struct {
	walFacts
	*wal.Plan
	whole          bool // the directory is being inspected, not just one of its files
	orphanReported bool // a record without a partition was reported
}

// listed is a directory with the entries that the report shows, whatever has changed since.
type listed struct {
	vfs.Dir
	entries []vfs.Info
}

func (d listed) List() ([]vfs.Info, error) { return d.entries, nil }

// readChain asks package wal what it would do with the given entries of a directory.
func (x *inspector) readChain(d vfs.Dir, entries []vfs.Info, facts walFacts) *walChain {
	// A running server may be writing to the last segment, which looks like damage for a moment.
	const attempts = 3
	for attempt := 1; ; attempt++ {
		plan, _ := wal.PlanRecovery(listed{d, entries}, facts.options()) // listing cannot fail
		if x.report.Locked || attempt == attempts || !slices.ContainsFunc(plan.Segments, isFlawed) {
			return &walChain{walFacts: facts, Plan: plan}
		}
	}
}

func isFlawed(s *wal.SegmentPlan) bool { return len(s.Holes) > 0 || s.Cut != nil || s.Refusal != nil }

// refusalFor returns the plan's first refusal for a reason, or nil.
func (c *walChain) refusalFor(reason wal.Reason) *wal.Refusal {
	for i, r := range c.Refusals {
		if r.Reason == reason {
			return &c.Refusals[i]
		}
	}
	return nil
}

// indexOf returns the index of the named segment in the plan, or -1.
func (c *walChain) indexOf(name string) int {
	return slices.IndexFunc(c.Segments, func(s *wal.SegmentPlan) bool { return s.File == name })
}

// point returns the checkpoint, or nil if the server would not trust it.
func (c *walChain) point() *uint64 {
	if c.Checkpoint == 0 {
		return nil
	}
	return &c.Checkpoint
}

// ingressDirectory inspects the ingress WAL.
func (x *inspector) ingressDirectory(d vfs.Dir, n *Node, entries []vfs.Info) {
	x.walDirectory(d, n, entries, x.factsOf(n))
}

// walDirectory inspects a log in the WAL's format.
func (x *inspector) walDirectory(d vfs.Dir, n *Node, entries []vfs.Info, facts walFacts) {
	n.Kind = KindIngressDir
	chain := x.readChain(d, entries, facts)
	chain.whole = true
	in := &Ingress{First: chain.Next, Next: chain.Next}
	if len(chain.Segments) > 0 {
		in.First = chain.Segments[0].First
	}
	n.Ingress = in

	var checkpoint *Node // inspected last, because it is checked against the log
	for _, e := range entries {
		c := x.child(n, e)
		misnamed := func(r wal.Refusal) bool { return r.Reason == wal.BadName && r.File == e.Name }
		switch at := chain.indexOf(e.Name); {
		case e.Dir:
			x.orphan(d, c)
		case at >= 0:
			x.walSegment(d, c, chain, at)
		case c.Kind == KindCheckpoint:
			checkpoint = c
		case c.Kind == KindProgress && x.inGroups(c.file): // groupsDirectory reads it
		case c.Kind == KindNames:
			x.names(d, c)
		case slices.ContainsFunc(chain.Refusals, misnamed):
			c.Kind, c.Summary = KindUnknown, "invalid segment name"
			x.damage(c, -1, 0, "wal-name",
				"the name ends in .wal but is not 20 digits",
				chain.refuses(""),
				manual("Find out where the file came from, and move it elsewhere."))
		default:
			x.orphan(d, c)
		}
	}

	x.checkExtent(n, chain)
	x.ingressSummary(n, chain.point())
	if checkpoint != nil {
		x.checkpoint(checkpoint, chain, in)
	}
}

// effectNoWAL describes a WAL without segments.
const effectNoWAL = "Messages that were accepted but not dispatched are gone. " +
	"The server refuses to start, unless it can tell that there were none."

// checkExtent reports a log that lacks its first records, its last ones, or all of them.
func (x *inspector) checkExtent(n *Node, chain *walChain) {
	endIsKnown := len(chain.Segments) == 0 || chain.Segments[len(chain.Segments)-1].Refusal == nil
	switch {
	case chain.refusalFor(wal.NoSegments) != nil && chain.Checkpoint <= 1: // or see checkpoint
		x.damage(n, -1, 0, "wal-missing", "all segments are missing", effectNoWAL, restoreOr(CreateWAL))
	case chain.Next < chain.cleanNext && endIsKnown:
		x.damage(n, -1, 0, "wal-shorter-than-it-was", shorterText(chain.cleanNext, chain.Next),
			chain.refuses(""), restoreOr(AcceptWALExtent))
	case len(chain.Segments) == 0 && chain.Next > 1 && len(chain.Refusals) == 0:
		x.damage(n, -1, 0, "wal-shorter-than-it-was", shorterText(chain.Next, 1),
			effectDispatched, noAdvice)
	}
	if chain.refusalFor(wal.StartMissing) != nil {
		x.damage(n, -1, 0, "wal-start-missing",
			fmt.Sprintf("records %d to %d were waiting at the last clean shutdown but are missing",
				chain.cleanStart, n.Ingress.First-1),
			chain.refuses(""), restoreOr(AcceptWALExtent))
	}
}

func shorterText(was, is uint64) string {
	return fmt.Sprintf("the WAL's next record was %d at the last clean shutdown but is now %d", was, is)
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

// singleWAL inspects one segment. Its siblings show whether it is sealed.
func (x *inspector) singleWAL(d vfs.Dir, n *Node, f vfs.File, siblings []vfs.Info) {
	name, facts := n.Name, x.factsOf(n)
	if _, named := wal.ParseSegmentName(name); !named {
		var first uint64
		b := make([]byte, record.WALHeaderSize)
		if _, err := f.ReadAt(b, 0); err == nil {
			if h, cause := record.ParseWALHeader(b); cause == nil {
				first = h.Sequence
			}
		}
		x.note(n, -1, "renamed",
			"the file does not have a segment name, so its first record is unknown",
			fmt.Sprintf("Using record %d from the first frame.", first))
		name = wal.SegmentName(first)
		d, siblings, facts = alias{d, name, n.Name}, nil, walFacts{}
	}
	if !has(siblings, name) { // a running server may also have just removed the file
		siblings = []vfs.Info{{Name: name}}
	}
	chain := x.readChain(d, siblings, facts)
	x.walSegment(d, n, chain, chain.indexOf(name))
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

// checkpointFile inspects a checkpoint without its log.
func (x *inspector) checkpointFile(d vfs.Dir, n *Node) {
	only := []vfs.Info{{Name: checkpointName}}
	x.checkpoint(n, x.readChain(d, only, x.factsOf(n)), nil)
}

// checkpoint inspects the checkpoint and, if in is not nil, checks it against the log.
func (x *inspector) checkpoint(n *Node, chain *walChain, in *Ingress) {
	n.Checkpoint = chain.point()
	unread := slices.IndexFunc(chain.Refusals, func(r wal.Refusal) bool {
		return r.Reason == wal.ReadFailed && r.File == checkpointName
	})
	switch {
	case unread >= 0:
		x.unread(n, chain.Refusals[unread].Err)
	case chain.CheckpointErr != nil:
		n.Summary = "damaged: the whole log is dispatched again"
		x.damage(n, min(n.Size, 8), 0, "checkpoint-damaged",
			reason(chain.CheckpointErr.Cause), effectCheckpoint, adviceNone)
	case chain.Checkpoint == 0:
		n.Summary = "not written yet: the whole log is dispatched again"
	default:
		n.Summary = fmt.Sprintf("everything below record %d is dispatched", chain.Checkpoint)
	}
	if chain.Checkpoint == 0 || in == nil {
		return
	}

	logIsGone := chain.refusalFor(wal.NoSegments) != nil && chain.Checkpoint > 1
	switch {
	case chain.refusalFor(wal.EndMissing) != nil || logIsGone:
		what := fmt.Sprintf("the log's next record is %d", in.Next)
		if len(chain.Segments) == 0 {
			what = "the log has no segments"
		}
		x.damage(n, 0, 8, "checkpoint-ahead",
			fmt.Sprintf("it claims that everything below record %d is dispatched, but %s",
				chain.Checkpoint, what),
			chain.refuses("The end of the log is missing. "+
				"Messages below the checkpoint are already in their partitions; "+
				"there is no way to tell whether later ones were accepted."),
			restoreOr(RewindWAL))
	case chain.Checkpoint < in.First:
		x.note(n, 0, "checkpoint-behind",
			fmt.Sprintf("it is %d, but the oldest record in the log is %d", chain.Checkpoint, in.First),
			"The server starts from the oldest record. This is expected after a power loss that "+
				"followed segment removal.")
	}
}
