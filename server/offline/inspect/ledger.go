package inspect

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"narad/committer"
	"narad/engine/ledger"
	"narad/env/vfs"
	"narad/inflight"
)

// Effects of damage to a ledger.
const (
	effectLedger = "The partition delivers nothing once the server needs these bytes. " +
		"No message is lost."
	effectRebuilt = "The server rebuilds it from the log. Messages that were acked above the " +
		"frontier are delivered again, and failure counts and backoffs start over. " +
		"No message is lost."
)

// stopped reports whether no server can be changing the files.
func (x *inspector) stopped() bool { return x.report.Locked || x.clean }

// ledgerFile inspects a ledger's journal. It returns nil if the journal is unusable.
func (x *inspector) ledgerFile(d vfs.Dir, n *Node, o owner) *ledger.State {
	var end ledger.End
	if n.Name == ledger.JournalName {
		end, _ = ledger.ReadEnd(d) // endFile reports errors
	}
	b := x.readAll(d, n)
	if b == nil {
		return nil
	}
	s, report, err := end.Decode(o.identity(), b)
	if err != nil {
		x.ledgerDamage(n, err)
		return nil
	}

	n.Ledger = &Ledger{
		Mark: s.Mark, WrittenMs: s.WallMs,
		Batches: report.Batches, Torn: report.Torn, Entries: len(s.Entries),
	}
	inRuns := int64(0)
	for _, r := range s.Runs {
		n.Ledger.Runs = append(n.Ledger.Runs, r.Name())
		inRuns += r.Count - r.Cursor
	}
	n.Summary = fmt.Sprintf("%s open below offset %d",
		plural(int64(len(s.Entries))+inRuns, "message", "messages"), s.Mark)
	if inRuns > 0 {
		n.Summary += fmt.Sprintf(", %d of them in %s",
			inRuns, plural(int64(len(s.Runs)), "run", "runs"))
	}
	n.Summary += tornText(report.Torn)
	for _, e := range s.Entries {
		x.listEntry(n, &s, e)
	}
	if report.Torn != 0 {
		x.ledgerTail(n, int64(len(b))-report.Torn, report.Batches)
	}
	return &s
}

// ledgerTail reports the bytes from position at, which follow the journal's last intact batch.
func (x *inspector) ledgerTail(n *Node, at int64, batches int) {
	const effect = "The server ignores the rest of the file. Messages that were acked or failed " +
		"after the last intact batch may be delivered again, or early. No message is lost."
	what := fmt.Sprintf("the batch after %s is incomplete or does not match its checksum",
		plural(int64(batches), "intact batch", "intact batches"))
	if x.clean { // corruption, unless the partition has not been written since a crash
		x.warn(n, at, "ledger-tail-after-clean-stop",
			what+", although the last shutdown was clean",
			effect)
		return
	}
	x.note(n, at, "ledger-torn-tail", "torn write: "+what, effect)
}

// endFile inspects the record of how much of the journal was synced.
func (x *inspector) endFile(d vfs.Dir, n *Node) ledger.End {
	b := x.readAll(d, n)
	end := ledger.DecodeEnd(b)
	if end.Size > 0 {
		n.Summary = fmt.Sprintf("the journal was synced up to byte %d and offset %d",
			end.Size, end.Mark)
	} else if b != nil {
		n.Summary = "unusable"
		x.note(n, 0, "ledger-end-ignored",
			"it is incomplete or does not match its checksum",
			"None: the server rewrites it.")
	}
	return end
}

// ledgerDamage reports an error from package ledger.
func (x *inspector) ledgerDamage(n *Node, err error) {
	d, damaged := errors.AsType[*ledger.DamageError](err)
	if !damaged {
		x.unread(n, err)
		return
	}
	n.Summary = "damaged"
	x.damage(n, d.At, 0, string(n.Kind), d.Why, effectLedger, adviceLedger)
}

// listEntry adds an entry of s to a file's listing. Times are converted to the wall clock.
func (x *inspector) listEntry(n *Node, s *ledger.State, e ledger.Entry) {
	if x.takeRecordSlot(len(n.Entries)) {
		dueMs := e.DueMs - s.ClockMs + s.WallMs
		entry := LedgerEntry{Offset: e.Offset, DueMs: dueMs, Failures: e.Failures, Expired: e.Expired}
		if e.Dying != 0 {
			entry.Dying = e.Dying.String()
		}
		n.Entries = append(n.Entries, entry)
	} else if x.o.Records {
		n.Withheld++
	}
}

// runFile inspects a run of the journal s, which is nil if there is no usable one.
func (x *inspector) runFile(d vfs.Dir, n *Node, s *ledger.State) {
	if s == nil {
		n.Summary = "ledger run without a usable journal; not read"
		return
	}
	i := slices.IndexFunc(s.Runs, func(r ledger.Run) bool { return r.Name() == n.Name })
	if i < 0 {
		n.Summary = "ledger run that the journal does not name; not read"
		x.note(n, -1, "ledger-run-unused",
			"a run that is obsolete or was never finished",
			"None: the server removes it.")
		return
	}

	run := s.Runs[i]
	n.Summary = fmt.Sprintf("%s open among %s, due by %s",
		plural(run.Count-run.Cursor, "message", "messages"), offsets(run.Low, run.High),
		timeText(run.LastMs-s.ClockMs+s.WallMs))
	if !x.deep && n.Size >= run.Size() {
		return // a truncated run is read regardless, to locate the damage
	}

	x.meter.begin(n.file, n.Size)
	defer x.meter.end()
	for e, err := range (ledger.State{Runs: []ledger.Run{run}}).All(d) {
		if err != nil {
			x.runError(d, n, err)
			return
		}
		x.listEntry(n, s, e)
	}

	// Also verify the entries before the cursor, which the server has already loaded.
	loaded := run
	loaded.Count, loaded.Cursor = run.Cursor, 0
	for _, err := range (ledger.State{Runs: []ledger.Run{loaded}}).All(d) {
		if bad, ok := errors.AsType[*ledger.DamageError](err); ok {
			x.damage(n, bad.At, 0, string(n.Kind),
				bad.Why,
				"None: the server has loaded this part already, and never reads it again.",
				noAdvice)
		} else if err != nil {
			x.unread(n, err)
		}
	}
}

// runError reports a failure to read a run, which a running server may have removed.
func (x *inspector) runError(d vfs.Dir, n *Node, err error) {
	if _, gone := d.Stat(n.Name); gone != nil {
		x.unread(n, gone)
	} else {
		x.ledgerDamage(n, err)
	}
}

// singleRun inspects one run, using the journal next to it.
func (x *inspector) singleRun(d vfs.Dir, n *Node) {
	if s, report, err := ledger.Read(d, x.ownerAbove().identity()); err == nil && report.Found {
		x.runFile(d, n, &s)
	} else {
		x.runFile(d, n, nil)
	}
}

// checkLedger checks the journal s, from the file n, against the rest of its partition.
func (x *inspector) checkLedger(partition, n *Node, s *ledger.State) {
	// A running server changes the files while they are read, so they may only seem to disagree.
	report := func(code, what, effect string, advice remedy) {
		if x.stopped() {
			x.damage(n, -1, 0, code, what, effect, advice)
		} else {
			x.warn(n, -1, code,
				what,
				"None if a server is running. Otherwise, --verify gives the effect.")
		}
	}
	if hw := partition.Partition.HighWatermark; s.Mark > hw && !x.refused {
		report("ledger-above-log",
			fmt.Sprintf("it covers the offsets below %d, but the log's end offset is %d",
				s.Mark, hw),
			"The end of the log is missing. The server cuts the ledger, "+
				"so that new messages that reuse the offsets are delivered.", adviceLost)
	}
	for _, r := range s.Runs {
		if !slices.ContainsFunc(partition.Children, func(c *Node) bool { return c.Name == r.Name() }) {
			report("ledger-run-missing", "its run "+r.Name()+" is missing", effectLedger, adviceLedger)
		}
	}
}

// countOpen replaces the counts that assume a plain partition, in which every offset above the
// frontier is open unless it is acked ahead. It counts as of the journal's last batch (N4).
func countOpen(d vfs.Dir, n *Node, stored ledger.State, settled committer.State) {
	p, c := n.Partition, n.Partition.Consumer
	stored = stored.Cut(p.HighWatermark)
	stored.Leases = nil // a leased message is open too, and Stats would leave it out

	// This policy neither kills nor revives a message.
	policy := ledger.Policy{MaxDeliveries: math.MaxInt32}
	l := ledger.New(ledger.Options{WallMs: stored.WallMs, Policy: policy},
		stored, inflight.State{Committed: settled.Committed, Ahead: settled.Ahead})
	l.DropBelow(p.Oldest)
	open := l.Stats(p.HighWatermark)
	c.Tracked = true
	c.Waiting = open.Waiting
	c.Delayed = open.Delayed
	c.Dying = open.Dying
	if p.Lost > 0 {
		subtractLost(d, n, stored, settled)
	}
}

// subtractLost moves the open messages that cannot be read from the consumer's counts to
// Partition.LostUnsettled.
func subtractLost(d vfs.Dir, n *Node, stored ledger.State, settled committer.State) {
	p, c := n.Partition, n.Partition.Consumer

	// Below the mark, a lost offset is settled unless it has an entry.
	passed, _ := slices.BinarySearch(settled.Ahead, stored.Mark)
	p.LostUnsettled = p.Lost - settledOf(n.Children, committer.State{
		Committed: max(settled.Committed, stored.Mark-1), Ahead: settled.Ahead[passed:],
	})
	c.Waiting -= p.LostUnsettled

	for e, err := range stored.All(d) {
		if err != nil || e.Offset <= settled.Committed || !isLost(n.Children, e.Offset) {
			continue // runFile reports errors
		}
		p.LostUnsettled++
		switch {
		case e.Dying != 0:
			c.Dying--
		case e.DueMs > stored.ClockMs:
			c.Delayed--
		default:
			c.Waiting--
		}
	}

	// How a run splits into waiting and delayed messages is only an estimate.
	c.Waiting = max(c.Waiting, 0)
	c.Delayed = max(c.Delayed, 0)
}

// isLost reports whether an offset lies in a gap of one of a partition's segments.
func isLost(files []*Node, offset int64) bool {
	contains := func(g Gap) bool { return g.contains(offset) }
	return slices.ContainsFunc(files, func(f *Node) bool {
		return f.Log != nil && slices.ContainsFunc(f.Log.Gaps, contains)
	})
}
