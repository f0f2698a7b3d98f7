package inspect

import (
	"fmt"
	"strings"

	"narad/env/vfs"
	"narad/internal/record"
	"narad/wal"
)

// ingressDirectory inspects the directory of the ingress log.
func (x *inspector) ingressDirectory(d vfs.Dir, n *Node, entries []vfs.Info) {
	n.Kind = KindIngressDir
	var segments []vfs.Info
	point := x.readPoint(d)
	for _, e := range entries {
		if _, ok := wal.ParseSegmentName(e.Name); ok && !e.Dir {
			segments = append(segments, e)
		}
	}
	needed := 0 // the oldest segment that the broker reads
	for i, e := range segments {
		if first, _ := wal.ParseSegmentName(e.Name); i > 0 && point != nil && first <= *point {
			needed = i
		}
	}
	in, unread := &Ingress{}, x.report.Totals.Unread
	n.Ingress = in
	ing := &ingest{}
	at := 0
	var checkpoint *Node
	for _, e := range entries {
		c := x.child(n, e)
		switch {
		case e.Dir:
			x.stray(d, c)
		case c.Kind == KindWAL:
			x.chained(d, c, segments, at, needed, point, ing)
			if at == 0 {
				in.First = c.WAL.First
			}
			in.Next = c.WAL.Next
			at++
		case c.Kind == KindCheckpoint:
			checkpoint = c
		case c.Kind == KindNames:
			x.names(d, c)
		case strings.HasSuffix(e.Name, ".wal"):
			c.Kind, c.Summary = KindUnknown, "not the name of a segment"
			x.damage(c, -1, 0, "wal-name", "the name ends like that of a segment of the ingress log, and is none: those are 20 digits",
				"The broker refuses to start.", "Find out who put it here, and move it away.")
		default:
			x.stray(d, c)
		}
	}
	if len(segments) == 0 {
		in.First, in.Next = 1, 1
	}
	if end := x.mark.WALNext; in.Next < end && x.report.Totals.Unread == unread {
		x.shortened(n, end, in.Next, point != nil && *point == end)
	}
	x.ingressSummary(n, point)
	if checkpoint != nil {
		x.checkpoint(d, checkpoint, point, segments, in)
	}
}

// shortened reports an ingress log that ends earlier than at the last graceful stop. All of it was
// dispatched if the checkpoint was at its end.
func (x *inspector) shortened(n *Node, end, next uint64, done bool) {
	what := fmt.Sprintf("the ingress log ended before record %d at the graceful stop and ends before %d now", end, next)
	if done {
		x.damage(n, -1, 0, "wal-shorter-than-it-was", what,
			"None for the messages: all of them are in their partitions already. The broker goes on with the next record.", "")
		return
	}
	x.damage(n, -1, 0, "wal-shorter-than-it-was", what, "The broker refuses to start, until the log is restored or the file clean is removed.",
		"Copy the whole data directory. Then restore ingress/produce from a snapshot of the volume, or remove the file clean to go on without what is missing.")
}

// ingressSummary describes the state of the ingress log in one line.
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
		n.Summary = fmt.Sprintf("ingress log: empty, the next record is %d", in.Next)
	default:
		n.Summary = fmt.Sprintf("ingress log: records %d to %d, %s to dispatch", in.First, in.Next-1, plural(int64(in.Waiting), "message", "messages"))
	}
}

// chained inspects one segment as a part of its log.
func (x *inspector) chained(d vfs.Dir, n *Node, segments []vfs.Info, at, needed int, point *uint64, ing *ingest) {
	first, _ := wal.ParseSegmentName(n.Name)
	n.WAL = &WALSegment{First: first, Next: first, Done: at < needed}
	sealed := at < len(segments)-1
	x.open(d, n, func(s *source) {
		w := &walScan{x: x, n: n, s: s, seg: n.WAL, sealed: sealed, deep: x.deep, ingest: ing}
		if point != nil {
			w.point = *point
		}
		if sealed {
			w.end, _ = wal.ParseSegmentName(segments[at+1].Name)
		}
		w.run()
		if n.Summary == "" {
			n.Summary = walSummary(n.WAL)
		}
		x.link(n, w)
	})
}

// link checks that the next segment continues where this one ends.
func (x *inspector) link(n *Node, w *walScan) {
	if !w.sealed || n.WAL.Next == w.end || n.WAL.End < w.s.size {
		return // correct, or the damage at the end has been reported
	}
	what := fmt.Sprintf("it ends with record %d, the next segment begins with %d", n.WAL.Next-1, w.end)
	if n.WAL.Records == 0 {
		what = fmt.Sprintf("it is empty, the next segment begins with record %d", w.end)
	}
	if n.WAL.Next > w.end {
		x.damage(n, -1, 0, "wal-chain", what, "Two files hold the same records. "+refusal(n.WAL.Done), w.advice())
		return
	}
	if n.WAL.Records == 0 || n.WAL.Done {
		x.damage(n, w.s.size, 0, "wal-chain", what, w.lost(w.end), w.advice())
		return
	}
	x.damage(n, w.s.size, 0, "wal-chain", what, fmt.Sprintf("The broker refuses to start: records %d to %d are missing, and may be somewhere else.", n.WAL.Next, w.end-1),
		fmt.Sprintf("Restore the file %020d.wal, or make an empty one of that name to go on without what is missing.", n.WAL.Next))
}

func refusal(done bool) string {
	if done {
		return "The broker does not read the older one any more."
	}
	return "The broker refuses to start."
}

// singleWAL inspects one segment. The files beside it show whether another segment follows.
func (x *inspector) singleWAL(d vfs.Dir, n *Node, f vfs.File, beside []vfs.Info) {
	first, named := wal.ParseSegmentName(n.Name)
	if named {
		var segments []vfs.Info
		for _, e := range beside {
			if _, ok := wal.ParseSegmentName(e.Name); ok && !e.Dir {
				segments = append(segments, e)
			}
		}
		point := x.readPoint(d)
		at, needed := 0, 0
		for i, e := range segments {
			other, _ := wal.ParseSegmentName(e.Name)
			if e.Name == n.Name {
				at = i
			}
			if i > 0 && point != nil && other <= *point {
				needed = i
			}
		}
		x.chained(d, n, segments, at, needed, point, &ingest{})
		return
	}
	x.with(f, n, func(s *source) {
		if b, err := s.at(0, record.WALHeaderSize); err == nil {
			if h, cause := record.ParseWALHeader(b); cause == nil {
				first = h.Sequence
			}
		}
		x.note(n, -1, "renamed", "the name is not that of a segment, so it does not give the first record", fmt.Sprintf("The first frame gave it: record %d.", first))
		n.WAL = &WALSegment{First: first, Next: first}
		w := &walScan{x: x, n: n, s: s, seg: n.WAL, deep: true}
		w.run()
		if n.Summary == "" {
			n.Summary = walSummary(n.WAL)
		}
	})
}

// names inspects the file with the names of the ingress log.
func (x *inspector) names(d vfs.Dir, n *Node) {
	b, err := vfs.ReadFile(d, n.Name, maxNamesBytes)
	if err != nil {
		x.unread(n, err)
		return
	}
	names, err := record.ParseWALNames(b)
	if err != nil {
		n.Summary = "not the names of an ingress log"
		x.damage(n, -1, 0, "wal-names", fmt.Sprintf("the names by which partitions recognise messages of this log cannot be read: %s", reason(err)),
			"Nothing is lost. The log gets new names at the next start, and messages above the checkpoint that are in their partitions already may be stored there once more.",
			"Restore the file from a copy of the same time, or leave it.")
		return
	}
	last := names[len(names)-1]
	n.Summary = fmt.Sprintf("the log is called %016x from record %d on", last.Name, last.First)
}

// maxNamesBytes is more than the file ever has.
const maxNamesBytes = 64 << 20

// pointBytes is more than a checkpoint has.
const pointBytes = 64

// readPoint returns the checkpoint in a directory, nil when there is none that the broker believes.
func (x *inspector) readPoint(d vfs.Dir) *uint64 {
	b, err := vfs.ReadFile(d, checkpointName, pointBytes)
	if err != nil {
		return nil
	}
	seq, err := wal.ParseCheckpoint(b)
	if err != nil || seq == 0 || x.mark.WALNext > 0 && seq > x.mark.WALNext {
		return nil
	}
	return &seq
}

// checkpointFile inspects a checkpoint without its log.
func (x *inspector) checkpointFile(d vfs.Dir, n *Node) {
	x.checkpoint(d, n, x.readPoint(d), nil, nil)
}

// checkpoint inspects the checkpoint, and compares it with the log when that is known. The point is
// nil if the broker ignores it.
func (x *inspector) checkpoint(d vfs.Dir, n *Node, point *uint64, segments []vfs.Info, in *Ingress) {
	b, cause, ok := x.checkpointBytes(d, n)
	n.Checkpoint = point
	switch {
	case !ok:
	case cause != nil:
		n.Summary = "damaged: everything in the log is dispatched again"
		x.damage(n, min(n.Size, 8), 0, "checkpoint-damaged", reason(cause), effectPoint, adviceNone)
	case point == nil && b > 0:
		n.Summary = "damaged: everything in the log is dispatched again"
		x.damage(n, 0, 8, "checkpoint-damaged", fmt.Sprintf("it says that everything below record %d is dispatched, the log ended before record %d at the graceful stop",
			b, x.mark.WALNext), effectPoint, adviceNone)
	case point == nil:
		n.Summary = "none stored yet: everything in the log is dispatched again"
	default:
		n.Summary = fmt.Sprintf("everything below record %d is dispatched", *point)
	}
	if point == nil || in == nil {
		return
	}
	switch {
	case *point == x.mark.WALNext: // the report of the directory names the gaps of the log
	case *point > in.Next || len(segments) == 0 && *point > 1:
		x.damage(n, 0, 8, "checkpoint-ahead", fmt.Sprintf("it says that everything below record %d is dispatched, the log ends before record %d", *point, in.Next),
			"The broker refuses to start, because the end of the ingress log is missing. The messages below the checkpoint are in their partitions already; whether others were accepted after them cannot be told.", adviceRewind)
	case *point < in.First && in.First > 1:
		x.note(n, 0, "checkpoint-behind", fmt.Sprintf("it is %d, the oldest record in the log is %d", *point, in.First),
			"The broker begins with the oldest record. It is what a power failure leaves after segments were removed.")
	}
}

// checkpointBytes reads a checkpoint: its number, or why it is damaged. It reports false if the
// file could not be read.
func (x *inspector) checkpointBytes(d vfs.Dir, n *Node) (seq uint64, damage error, ok bool) {
	x.open(d, n, func(s *source) {
		b, err := s.at(0, pointBytes)
		if err != nil {
			x.unread(n, err)
			return
		}
		seq, damage = wal.ParseCheckpoint(b)
		ok = true
	})
	return seq, damage, ok
}
