package move

import (
	"cmp"
	"errors"
	"slices"

	"narad/cluster/transport/wire"
	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/segment"
)

// A tracked partition's ledger travels as a checkpoint in the manifest, and the runs that it names
// are copied like segments. Runs are immutable and their names are never reused, so each is copied
// once. The source removes none during a move, so a round can always finish.

// ledgerOf returns the ledger in a manifest, or the zero state if it has none. The checkpoint was
// validated on receipt, and the manifest's file has a checksum.
func (c *incoming) ledgerOf(m topicdir.Manifest) ledger.State {
	s, _, _ := ledger.Decode(c.identity, m.Ledger)
	return s
}

func (c *incoming) runsOf(m topicdir.Manifest) []ledger.Run { return c.ledgerOf(m).Runs }

// missingRuns returns the runs of goal that the copy does not have.
func (c *incoming) missingRuns(goal topicdir.Manifest) []ledger.Run {
	have := c.runsOf(c.Manifest)
	return slices.DeleteFunc(c.runsOf(goal), func(r ledger.Run) bool {
		return slices.ContainsFunc(have, func(h ledger.Run) bool { return h.ID == r.ID })
	})
}

// receiveLedger validates the source's checkpoint, and ties its clock to this node's wall clock, so
// that the difference between the two nodes' clocks changes no delay.
func (c *incoming) receiveLedger(m *wire.Manifest, wallMs int64) ([]byte, error) {
	if len(m.Ledger) == 0 {
		return nil, nil
	}
	s, _, err := ledger.Decode(c.identity, m.Ledger)
	if err != nil {
		return nil, blameSource(err)
	}
	s.WallMs = wallMs
	return ledger.Encode(c.identity, s), nil
}

// copyRuns durably copies and verifies the runs of goal that are missing.
func (c *incoming) copyRuns(goal topicdir.Manifest, fetch fetcher) error {
	for i, r := range c.missingRuns(goal) {
		f := file{segment.File{Base: goal.End + 1 + int64(i), Size: r.Size()}, r.Name()}
		if err := c.extend(f, fetch); err != nil {
			return err
		}
		// Reading all entries verifies the run.
		for _, err := range (ledger.State{Runs: []ledger.Run{r}}).All(c.dir) {
			if err != nil {
				return blameSource(err) // each chunk matched the source's checksum
			}
		}
	}
	return nil
}

// blameSource makes ledger damage count as a failure of the source.
func blameSource(err error) error {
	if _, damaged := errors.AsType[*ledger.DamageError](err); damaged {
		return wire.Errorf(wire.Invalid, `the source's %v; stop the source and run "narad repair"`, err)
	}
	return err
}

// writeLedger writes the journal of a copy that ends at m.End.
func (c *incoming) writeLedger(m topicdir.Manifest) error {
	if len(m.Ledger) == 0 {
		return nil
	}
	journal := ledger.Journal{Identity: c.identity}
	return journal.Checkpoint(c.dir, c.ledgerOf(m).Cut(m.End))
}

// openMessages is what a leftover's ledger knows. The zero value calls every message open.
type openMessages struct {
	mark            int64      // a message below it is settled unless it has an entry
	clockMs, wallMs int64      // one moment, on the ledger's clock and on the wall clock
	entries         []dueEntry // sorted by offset
}

type dueEntry struct{ offset, dueMs int64 }

// readLedger loads the entries at or above from. A damaged ledger counts as none, so that no
// message is lost.
func (r *reingester) readLedger(c *incoming, from int64) (err error) {
	// An incoming copy has its ledger in the manifest, and an old copy in its directory.
	s := c.ledgerOf(c.Manifest)
	if r.Kind == topicdir.Old {
		s, _, err = ledger.Read(r.dir, c.identity)
	}

	open := openMessages{mark: s.Mark, clockMs: s.ClockMs, wallMs: s.WallMs}
	for e, readErr := range s.All(r.dir) {
		err = cmp.Or(err, readErr)
		if err == nil && e.Offset >= from {
			open.entries = append(open.entries, dueEntry{e.Offset, e.DueMs})
		}
	}
	if _, damaged := errors.AsType[*ledger.DamageError](err); damaged {
		return nil
	}

	slices.SortFunc(open.entries, func(a, b dueEntry) int { return cmp.Compare(a.offset, b.offset) })
	r.ledger = open
	return err
}

func (o *openMessages) find(offset int64) (int, bool) {
	return slices.BinarySearchFunc(o.entries, offset, func(e dueEntry, offset int64) int {
		return cmp.Compare(e.offset, offset)
	})
}

func (o *openMessages) settled(offset int64) bool {
	_, found := o.find(offset)
	return offset < o.mark && !found
}

// fields returns the fields with which a record is produced again: its own, with what is left of
// its delay or backoff.
func (r *reingester) fields(offset int64, rec *segment.Record) segment.Fields {
	if topic, _ := r.node.State().Topic(r.at.Topic); !topic.Tracked && len(rec.Fields) == 0 {
		return nil
	}
	a := rec.Attributes()
	since := r.shift.Local(rec.CommittedMs) // when a.DelayMs began
	if i, found := r.ledger.find(offset); found {
		a.DelayMs = r.ledger.entries[i].dueMs - r.ledger.clockMs
		since = r.ledger.wallMs
	}
	passed := max(r.mover.env.Wall().UnixMilli()-since-1, 0) // less the rounding
	a.DelayMs = max(a.DelayMs-passed, 0)
	return a.Append(nil)
}
