package engine

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"narad/engine/event"
	"narad/segment"
)

// A partition's files may be consistent in themselves, and yet older than the entries that its
// group's log has dropped, as when topics/ is put back from a copy. As a leader it would then give
// new records the offsets of those that it lacks. So the log stores a witness with its base, which
// says how far each partition had got (R8):
//
//	metastore version                      a uvarint; the metastore had all the partitions by then
//	for each partition: identity (8 bytes, little-endian), end, frontier (uvarints)

// extent is how far a partition's files have durably got. Neither offset decreases.
type extent struct {
	end      int64 // the high watermark
	frontier int64 // all is settled below it
}

// witness holds the extents of a group's partitions.
type witness struct {
	version uint64
	extents map[uint64]extent // by identity
}

func (w witness) encode() []byte {
	if len(w.extents) == 0 {
		return nil
	}
	b := binary.AppendUvarint(nil, w.version)
	for _, identity := range slices.Sorted(maps.Keys(w.extents)) {
		x := w.extents[identity]
		b = binary.LittleEndian.AppendUint64(b, identity)
		b = binary.AppendUvarint(b, uint64(x.end))
		b = binary.AppendUvarint(b, uint64(x.frontier))
	}
	return b
}

// parseWitness ignores whatever is malformed. The log that carries a witness has the checksum.
func parseWitness(b []byte) witness {
	r := entryReader{rest: b}
	w := witness{version: r.uvarint(), extents: map[uint64]extent{}}
	for len(r.rest) > 8 {
		identity := binary.LittleEndian.Uint64(r.rest)
		r.skip(8)
		end, frontier := r.uvarint(), r.uvarint()
		if !r.bad && frontier <= end && end <= maxEntryOffset {
			w.extents[identity] = extent{int64(end), int64(frontier)}
		}
	}
	return w
}

// Witness implements [routing.Replica].
func (g *replicaGroup) Witness() []byte {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.witness.encode()
}

// Expect implements [routing.Replica].
func (g *replicaGroup) Expect(b []byte) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.witness = parseWitness(b)
}

// pruneWitness drops the partitions that have ended. After a restart, the engine may not know of
// some others yet.
func (g *replicaGroup) pruneWitness() {
	held, applied := len(g.held()), g.engine.AppliedVersion()
	g.mu.Lock()
	due := len(g.witness.extents) > held && applied >= g.witness.version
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
	maps.DeleteFunc(g.witness.extents, func(identity uint64, _ extent) bool { return !exists[identity] })
}

// noteExtent adds the saved state to the witness for an index. Acks from beyond it are left out,
// since a replay from there passes through earlier ones. It requires the fence.
func (r *replica) noteExtent(index uint64) {
	r.p.queue.mu.Lock()
	end := r.p.highWatermark()
	r.p.queue.mu.Unlock()
	if end == 0 {
		return
	}
	var frontier int64
	if s := r.state; s.acksIndex != 0 && s.acksIndex <= index {
		frontier = s.acks.Committed + 1
	}
	g, identity, version := r.group.Load(), r.p.identity(), r.p.topic.engine.meta.Version()
	g.mu.Lock()
	defer g.mu.Unlock()
	was := g.witness.extents[identity]
	g.witness.extents[identity] = extent{max(was.end, end), max(was.frontier, frontier)}
	g.witness.version = max(g.witness.version, version)
}

// dropExtent is for a partition that starts over.
func (r *replica) dropExtent() {
	g := r.group.Load()
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.witness.extents, r.p.identity())
}

// checkExtent asks for a fill if the open files fall short of the witness. The partition is not
// marked as damaged, since a founder's witness is withdrawn. It requires the fence.
func (r *replica) checkExtent(log *segment.Log) error {
	g := r.group.Load()
	g.mu.Lock()
	had := g.witness.extents[r.p.identity()]
	g.mu.Unlock()
	end, frontier := log.HighWatermark(), r.state.acks.Committed+1
	if end >= had.end && frontier >= had.frontier {
		return nil
	}
	err := r.damageError(fmt.Errorf("its files are older than its Raft log: they end at offset %d "+
		"and are acked below %d, but had reached %d and %d", end, frontier, had.end, had.frontier))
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
		// The fields include a duplicate's verdict, which is each replica's own.
		sameContent := bytes.Equal(got.Key, want.Key) && bytes.Equal(got.Payload, want.Payload)
		compacted := got.IsTombstone() || want.IsTombstone()
		if got.CommittedMs != want.CommittedMs || (!sameContent && !compacted) {
			return r.damaged(fmt.Errorf("its record at offset %d differs from the leader's", offset))
		}
	}
	return nil
}
