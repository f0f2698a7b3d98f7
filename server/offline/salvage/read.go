package salvage

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"narad/committer"
	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/segment"
	"narad/wal"
)

// Message is a message that is unacked, or that a child of its topic may lack. Its attributes are
// zero unless its topic was tracked.
type Message struct {
	record.Attributes
	Source       string // the path of its log
	Topic        string
	Partition    int32
	Offset       int64 // -1 if it had not reached its partition
	Key, Payload []byte
	StoredMs     int64 // Unix milliseconds
	DueMs        int64 // when its delay or backoff ends, in Unix milliseconds; 0 if it has none
	// AfterGap is set if an earlier record of its log is corrupt or missing, and not known to be
	// settled. That record may have had the same key.
	AfterGap bool
}

// Counts counts records.
type Counts struct {
	Unacked int64
	Settled int64 // acked or dropped as duplicates, and owed to no child
	Present int64 // unacked here, but a later copy has had them
	Corrupt int64 // unreadable or missing, and not known to be settled
}

// Reader reads the logs that [Logs] has found. All its functions must be set.
type Reader struct {
	Root  vfs.Dir
	Topic string // if set, other topics are ignored
	// State is the metadata of the log's node. It must be set, but may be empty or out of date.
	State *metastore.State
	// Visit is called for each unacked message, which it may retain.
	Visit func(Message) error
	// Progress is called with the number of bytes read since the last call.
	Progress func(bytes int64)
	// Failed is called for each I/O error. The reader goes on with what it can still read.
	Failed func(error)

	Counts  Counts // of all calls of Read
	stopped error  // from Visit
}

// Read reads one log. The only error that it returns is one from Visit.
func (r *Reader) Read(log Item) error {
	var err error
	switch log.Kind {
	case KindWALBytes:
		err = r.readLostBytes(log)
	case KindRaftLog, KindEntries:
		err = r.readRaftLog(log)
	case KindPartition:
		err = within(r.Root, log.Path, func(dir vfs.Dir) error { return r.readPartition(dir, log) })
	default:
		err = within(r.Root, log.Path, func(dir vfs.Dir) error { return r.readWAL(dir, log) })
	}
	if r.stopped == nil {
		r.fail(log, err)
	}
	return r.stopped
}

// Wants reports whether an item can belong to r.Topic.
func (r *Reader) Wants(item Item) bool {
	shared := []Kind{KindWAL, KindWALBytes, KindRaftLog, KindGroups, KindEntries}
	return r.Topic == "" || item.Topic == r.Topic || slices.Contains(shared, item.Kind)
}

// ignores reports whether a record of a shared log is of another topic, or of an incarnation that
// is known to have been deleted or purged.
func (r *Reader) ignores(topic string, id base.Incarnation) bool {
	return (r.Topic != "" && topic != r.Topic) || r.State.HasTopicTombstone(id)
}

func (r *Reader) fail(log Item, err error) {
	if err != nil {
		r.Failed(fmt.Errorf("%s: %w", log.Path, err))
	}
}

func (r *Reader) visit(m Message) error {
	if m.DueMs == 0 && m.DelayMs > 0 {
		m.DueMs = m.StoredMs + m.DelayMs
	}
	r.Counts.Unacked++
	r.stopped = r.Visit(m)
	return r.stopped
}

func (r *Reader) readWAL(dir vfs.Dir, log Item) error {
	lost, err := wal.Scan(dir, func(_ uint64, b []byte) error { return r.visitProduce(log, b) })
	r.Counts.Corrupt += int64(lost)
	r.Progress(log.Bytes)
	return err
}

func (r *Reader) readLostBytes(log Item) error {
	defer r.Progress(log.Bytes)
	return r.scanLost(log, func(b []byte) error { return r.visitProduce(log, b) })
}

// scanLost calls visit for the intact payloads in a .lost file.
func (r *Reader) scanLost(log Item, visit func([]byte) error) error {
	b, err := vfs.ReadFile(r.Root, log.Path, log.Bytes)
	if err != nil {
		return err
	}
	lost, err := wal.ScanLost(b, visit)
	r.Counts.Corrupt += int64(lost)
	return err
}

// visitProduce takes a record of a WAL or a spill log.
func (r *Reader) visitProduce(log Item, b []byte) error {
	p, damage := parseProduce(log, bytes.Clone(b))
	if damage != nil {
		r.Counts.Corrupt++
		return nil
	}
	otherIncarnation := log.only != "" && p.Incarnation != log.only
	if r.ignores(p.Topic, p.Incarnation) || otherIncarnation {
		return nil
	}
	return r.visit(Message{
		Attributes: p.Fields.Attributes(), Key: p.Key, Payload: p.Payload, StoredMs: p.CreatedMs,
		Source: log.Path, Topic: p.Topic, Partition: p.Partition, Offset: -1,
	})
}

func parseProduce(log Item, b []byte) (record.Produce, error) {
	if log.spilled {
		_, p, err := record.ParseSpilled(b)
		return p, err
	}
	return record.ParseProduce(b)
}

func (r *Reader) readPartition(dir vfs.Dir, log Item) error {
	// The identity comes from the bounds, because a copy may have been moved away from its topic.
	// Without them it is 0, which matches any.
	bounds := segment.ReadBounds(dir)
	acks := readAcks(dir, bounds.Identity)
	acks.fanned = r.lowestCursor(dir, log, bounds.Identity)
	seen, corruptBefore := originals{}, r.Counts.Corrupt
	superseded := r.superseded(log, min(acks.Committed+1, acks.fanned))
	return segment.Scan(dir, bounds, segment.Visitor{
		Record: func(offset int64, rec segment.Record) error {
			original, duplicate := seen.note(offset, rec.Fields)
			if original < acks.fanned && offset >= acks.fanned {
				duplicate = false // a child that was attached after the original needs this one
			}
			if duplicate || acks.isSettled(offset) || rec.IsTombstone() {
				r.Counts.Settled++
				return nil
			}
			if superseded[recordID{offset, rec.CommittedMs}] {
				r.Counts.Present++
				return nil
			}
			m := newMessage(log.Path, base.Key{Topic: log.Topic, Partition: log.Partition}, offset, rec)
			m.DueMs, m.AfterGap = acks.open[offset], r.Counts.Corrupt > corruptBefore
			return r.visit(m)
		},
		Lost: func(from, to int64) { r.Counts.Corrupt += acks.countUnsettled(from, to) },
		Segment: func(bytes int64, err error) {
			r.Progress(bytes)
			r.fail(log, err)
		},
	})
}

// lowestCursor returns the first offset of a partition that a child may lack. A child whose cursor
// is missing or unreadable may lack everything.
func (r *Reader) lowestCursor(dir vfs.Dir, log Item, identity uint64) int64 {
	file, err := topicdir.ReadCursors(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0
	}
	t, _ := r.State.Topic(log.Topic)
	if identity == 0 || identity == topicdir.Identity(t.ID, log.Partition) {
		for _, link := range r.State.Children(log.Topic) {
			ofLink := func(c topicdir.Cursor) bool { return c.Epoch == link.Epoch }
			if !slices.ContainsFunc(file.Cursors, ofLink) {
				return 0
			}
		}
	}
	lowest := int64(metastore.NoEnd)
	for _, c := range file.Cursors {
		lowest = min(lowest, c.Next)
	}
	return lowest
}

func newMessage(source string, at base.Key, offset int64, rec segment.Record) Message {
	m := Message{
		Key: rec.Key, Payload: rec.Payload, StoredMs: rec.CommittedMs,
		Source: source, Topic: at.Topic, Partition: at.Partition, Offset: offset,
	}
	if len(rec.Fields) > 0 {
		m.Attributes = rec.Attributes()
	}
	return m
}

// acks is what a partition's files prove to be settled.
type acks struct {
	committer.State
	mark int64           // an offset below it is settled unless it is open
	open map[int64]int64 // the ledger's entries, each with its Message.DueMs
	// fanned is the first offset that a child may lack. Nothing is settled from there on.
	fanned int64
}

// readAcks ignores a file that is unreadable or corrupt, and consumer.offset, which has no
// checksum.
func readAcks(dir vfs.Dir, identity uint64) acks {
	a := acks{State: committer.State{Committed: -1}}
	if slots, err := committer.ReadSlots(dir, identity); err == nil && slots.Newest >= 0 {
		a.State = slots.Slot[slots.Newest].State
	}
	s, _, err := ledger.Read(dir, identity)
	if err != nil {
		return a
	}
	open := map[int64]int64{}
	for e, err := range s.All(dir) {
		if err != nil {
			return a
		}
		open[e.Offset] = 0
		if e.DueMs > s.ClockMs {
			open[e.Offset] = e.DueMs - s.ClockMs + s.WallMs
		}
	}
	a.mark, a.open = s.Mark, open
	return a
}

func (a *acks) isSettled(offset int64) bool {
	if offset >= a.fanned {
		return false
	}
	_, ahead := slices.BinarySearch(a.Ahead, offset)
	_, open := a.open[offset]
	return offset <= a.Committed || ahead || (offset < a.mark && !open)
}

func (a *acks) countUnsettled(from, to int64) (count int64) {
	known := max(a.Committed+1, a.mark) // nothing is settled from here on
	if n := len(a.Ahead); n > 0 {
		known = max(known, a.Ahead[n-1]+1)
	}
	known = min(known, a.fanned)
	for offset := max(from, min(a.Committed+1, a.fanned)); offset < min(to, known); offset++ {
		if !a.isSettled(offset) {
			count++
		}
	}
	return count + max(to-max(from, known), 0)
}

// originals has the hashes of a log's idempotent messages, by offset. A log also stores their
// duplicates, which are needed only if the original is unreadable.
type originals map[int64]record.Hash

// maxOriginals bounds the memory. A forgotten original only causes a repeat.
const maxOriginals = 1 << 20

// note takes the next record, and reports whether it duplicates an earlier one, and which.
func (o originals) note(offset int64, f record.Fields) (original int64, duplicate bool) {
	hash, idempotent := f.Hash()
	if !idempotent {
		return 0, false
	}
	if distance, _ := f.Verdict(); distance > 0 {
		return offset - distance, o[offset-distance] == hash
	}
	if len(o) == maxOriginals {
		clear(o)
	}
	o[offset] = hash
	return 0, false
}
