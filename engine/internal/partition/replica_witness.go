package partition

import (
	"bytes"
	"errors"
	"fmt"
	"maps"

	"narad/engine/event"
	"narad/engine/internal/entry"
	"narad/engine/ledger"
	"narad/segment"
)

// A replica checks its files against the [entry.Witness] in its group's log (R8).

var errDiverged = errors.New("differs from the leader's")

// Witness implements [routing.Replica].
func (g *replicaGroup) Witness() []byte {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.witness.Encode()
}

// Expect implements [routing.Replica].
func (g *replicaGroup) Expect(b []byte) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.witness = entry.ParseWitness(b)
}

// pruneWitness drops the partitions that have ended. After a restart, the engine may not know of
// some others yet.
func (g *replicaGroup) pruneWitness() {
	held, applied := len(g.held()), g.shared.host.AppliedVersion()
	g.mu.Lock()
	due := len(g.witness.Extents) > held && applied >= g.witness.Version
	g.mu.Unlock()
	if !due {
		return
	}
	exists := map[uint64]bool{}
	for _, r := range g.all() {
		exists[r.p.identity()] = true
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.witness.Extents, func(identity uint64, _ entry.Extent) bool { return !exists[identity] })
}

// noteExtent adds the saved state to the witness for an index. Acks and ledgers from beyond it are
// left out, since a replay from there passes through earlier ones. It requires openMu.
func (r *replica) noteExtent(index uint64) {
	r.p.queue.mu.Lock()
	end := r.p.highWatermark()
	r.p.queue.mu.Unlock()
	if end == 0 {
		return
	}
	var frontier, ledgerMs int64
	if s := r.state; s.acksIndex != 0 && s.acksIndex <= index {
		frontier = s.acks.Committed + 1
	}
	if s := r.state; s.ledgerIndex <= index {
		ledgerMs = s.ledgerMs
	}
	g, identity, version := r.group.Load(), r.p.identity(), r.p.shared.meta.Version()
	g.mu.Lock()
	defer g.mu.Unlock()
	was := g.witness.Extents[identity]
	g.witness.Extents[identity] = entry.Extent{
		End: max(was.End, end), Frontier: max(was.Frontier, frontier), LedgerMs: max(was.LedgerMs, ledgerMs),
	}
	g.witness.Version = max(g.witness.Version, version)
}

// noteLedger follows entries that have moved the ledger's clock. A leader never sets it back, but
// if one did, a witness that is ahead of the log would stop every replica. It requires openMu.
func (r *replica) noteLedger(index uint64) {
	s := r.state
	s.ledgerMs, s.ledgerIndex = s.journal.ClockMs(), index
	g, identity := r.group.Load(), r.p.identity()
	g.mu.Lock()
	defer g.mu.Unlock()
	if x := g.witness.Extents[identity]; x.LedgerMs > s.ledgerMs {
		x.LedgerMs = s.ledgerMs
		g.witness.Extents[identity] = x
	}
}

// keepClock keeps a leader's new ledger from starting before the applied journal's clock, as it
// would if the file had been lost and the wall clock were behind. It requires openMu.
func (r *replica) keepClock(stored *ledger.State) {
	if r == nil || r.state == nil {
		return
	}
	lagMs := max(r.state.journal.ClockMs()-stored.ClockMs, 0)
	stored.ClockMs += lagMs
	stored.WallMs += lagMs
}

// dropExtent is for a partition that starts over.
func (r *replica) dropExtent() {
	g := r.group.Load()
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.witness.Extents, r.p.identity())
}

// checkExtent asks for a fill if the open files fall short of the witness. The partition is not
// marked as damaged, since a founder's witness is withdrawn. It requires openMu.
func (r *replica) checkExtent(log *segment.Log) error {
	g := r.group.Load()
	g.mu.Lock()
	had := g.witness.Extents[r.p.identity()]
	g.mu.Unlock()
	end, frontier := log.HighWatermark(), r.state.acks.Committed+1
	var lack string
	switch lagMs := had.LedgerMs - r.state.journal.ClockMs(); {
	case end < had.End || frontier < had.Frontier:
		lack = fmt.Sprintf("they end at offset %d and are acked below %d, but had reached %d and %d",
			end, frontier, had.End, had.Frontier)
	case lagMs > 0:
		lack = fmt.Sprintf("its ledger lacks the changes of %d ms", lagMs)
	default:
		return nil
	}
	err := r.damageError(fmt.Errorf("its files are older than its Raft log: %s", lack))
	r.askForFill(err)
	return err
}

// checkSkipped compares the records that belong at the offsets from base on with those that the log
// has there already, and would therefore skip (R1).
func (r *replica) checkSkipped(log *segment.Log, base int64, records []segment.Record) error {
	for i := 0; i < len(records) && base+int64(i) < log.HighWatermark(); i++ {
		offset, want := base+int64(i), &records[i]
		got, err := log.View(offset)
		if limitOfRead(err) == event.LimitRetention {
			continue // it has been removed
		}
		if err != nil {
			return err
		}
		if !sameRecord(&got, want) {
			return r.damaged(fmt.Errorf("its record at offset %d %w", offset, errDiverged))
		}
	}
	return nil
}

// sameRecord reports whether two replicas agree on a record. It ignores the fields, which include a
// duplicate's verdict, because that is each replica's own.
func sameRecord(a, b *segment.Record) bool {
	if a.IsStandIn() || b.IsStandIn() {
		return true
	}
	sameContent := bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Payload, b.Payload)
	compacted := a.IsTombstone() || b.IsTombstone()
	return a.CommittedMs == b.CommittedMs && (sameContent || compacted)
}
