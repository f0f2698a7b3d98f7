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

// Raft assumes that a state machine keeps what it has synced. If a partition's files are replaced
// by older ones, as from a backup, they look intact, but the group's log no longer has the entries
// to bring them up to date. To detect that, each sync notes how far every partition has got. This
// record, the [entry.Witness], is stored with the group's log, and a replica checks its files
// against it (R8).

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

// pruneWitness removes the partitions of ended incarnations from the witness. It waits until the
// engine has reached the witness's metastore version, because after a restart a live partition may
// just not be known yet.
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

// noteExtent records the saved state in the witness of a sync that began at a Raft index. Acks and
// ledger changes from later entries are left out: a replay from that index passes through earlier
// states, which would seem to fall short of the witness. It requires openMu.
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

// noteLedger records that the entries up to a Raft index have moved the ledger's clock. A leader
// should never set that clock back. If one did, the witness would be ahead of the group's log, and
// every replica would count as damaged, so the witness is lowered to match. It requires openMu.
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

// keepClock keeps the clock of a leader's new ledger from starting before that of the applied
// journal. That would happen if the journal's file had been lost and the wall clock were behind. It
// requires openMu.
func (r *replica) keepClock(stored *ledger.State) {
	if r == nil || r.state == nil {
		return
	}
	lagMs := max(r.state.journal.ClockMs()-stored.ClockMs, 0)
	stored.ClockMs += lagMs
	stored.WallMs += lagMs
}

// dropExtent removes a partition that starts over from the witness.
func (r *replica) dropExtent() {
	g := r.group.Load()
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.witness.Extents, r.p.identity())
}

// checkExtent asks for a fill if the open files fall short of the witness. It does not set
// r.damage, because the survivor of a recovery discards its witness, and must then be able to open
// the same files. It requires openMu.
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

// checkSkipped is for records that belong at the offsets from base on. The log skips those whose
// offsets it already has (R1), so checkSkipped compares them with the stored ones, and reports
// damage if they differ (R8).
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

// sameRecord reports whether two replicas agree on a record. It ignores the record's fields,
// because they include the verdict on whether it is a duplicate, which each replica makes itself.
func sameRecord(a, b *segment.Record) bool {
	if a.IsStandIn() || b.IsStandIn() {
		return true
	}
	sameContent := bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Payload, b.Payload)
	compacted := a.IsTombstone() || b.IsTombstone()
	return a.CommittedMs == b.CommittedMs && (sameContent || compacted)
}
