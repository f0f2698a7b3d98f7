package fanout

import (
	"cmp"
	"encoding/json"
	"errors"
	"math/big"
	"slices"
	"sync"
	"time"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/segment"
)

const (
	maxSenders = 16      // child partitions written concurrently per batch
	copyBytes  = 2 << 20 // a call ends with the record that reaches this size
	copyBudget = 10 * time.Second
)

// localSink is the sink for a child in this cluster. It never reroutes a record, so one unavailable
// child partition stops the cursor.
type localSink struct {
	fanout *Fanout
	name   Cursor
	source uint32 // identifies this sink in origins
	// childID is the incarnation of the child that the worker has prepared for (F14).
	childID base.Incarnation
	// storedBelow holds, per child partition, the offset below which it has every record. After a
	// failure, records are therefore resent only to the partitions that failed.
	storedBelow []base.Offset

	mu     sync.Mutex // guards the fields below
	calls  []*rpc.Pending
	closed bool
	ahead  []byte // an [Ahead] as JSON, if the last batch has failed
}

// Ahead says which records beyond a stalled cursor a local child has stored, because their
// partitions still work. A backup must not take those for pending.
type Ahead struct {
	First base.Offset `json:"first_offset"`
	// Bits is a big-endian number, whose bit i is set if the child has the record at First+i.
	Bits []byte `json:"bits"`
}

// origin identifies a record's copy. It includes the commit time in seconds, because a parent
// restored from a backup reuses offsets for different records, which are not duplicates.
func (s *localSink) origin(offset base.Offset, committedMs int64) record.Origin {
	second := uint32(committedMs / 1000)
	return record.Origin{Log: uint64(s.source)<<32 | uint64(second), Seq: uint64(offset)}
}

// partitionOf deterministically maps a record to a child partition. Records that are duplicates in
// the parent meet in one partition, where the child recognizes them too, unless their keys differ.
func (s *localSink) partitionOf(l metastore.Layout, offset base.Offset, r *segment.Record) int32 {
	hash, idempotent := r.Fields.Hash()
	switch own := s.name.Parent.Partition; {
	case len(r.Key) > 0:
		return engine.PartitionOfKey(r.Key, l.Partitions)
	case l.Aligned && own < l.Partitions:
		return own
	case idempotent:
		return hash.Partition(l.Partitions)
	default:
		return int32((offset + int64(own)) % int64(l.Partitions))
	}
}

// bucket is the part of a batch that goes to one child partition.
type bucket struct {
	partition int32
	records   []segment.Record // not stored yet
	err       error
}

// Send implements [Sink].
func (s *localSink) Send(b Batch) (taken int, err error) {
	if b.Layout.Partitions == 0 {
		return 0, errors.New("the child is not a topic in this cluster")
	}
	buckets := s.split(b)
	for some := range slices.Chunk(buckets, maxSenders) {
		senders := s.fanout.env.NewGroup()
		for _, k := range some[1:] {
			senders.Go("fan-out copy", func() { s.sendBucket(k) })
		}
		s.sendBucket(some[0])
		senders.Wait()
	}

	// The cursor stops at the lowest record that any partition has not stored.
	taken = len(b.Records)
	for _, k := range buckets {
		if k.err != nil {
			firstMissing := offsetOf(k.records[0].Origin)
			taken = min(taken, int(firstMissing-b.First))
			err = cmp.Or(err, k.err)
		}
	}
	s.noteAhead(b, taken)
	return taken, err
}

func (s *localSink) noteAhead(b Batch, taken int) {
	var bits big.Int
	for i := len(b.Records) - 1; i > taken; i-- {
		offset := b.First + int64(i)
		if offset < s.storedBelow[s.partitionOf(b.Layout, offset, &b.Records[i])] {
			bits.SetBit(&bits, i, 1)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ahead = nil; bits.Sign() != 0 {
		s.ahead, _ = json.Marshal(Ahead{b.First, bits.Bytes()})
	}
}

// offsetOf returns the offset in the parent that a copy came from.
func offsetOf(o record.Origin) base.Offset { return base.Offset(o.Seq) }

// split returns a batch's non-empty buckets.
func (s *localSink) split(b Batch) []*bucket {
	buckets := make([]*bucket, b.Layout.Partitions)
	for len(s.storedBelow) < len(buckets) {
		s.storedBelow = append(s.storedBelow, 0)
	}

	// The first pass sizes the buckets, so that each is allocated once.
	homes := make([]int32, len(b.Records))
	sizes := make([]int, len(buckets))
	for i := range b.Records {
		homes[i] = s.partitionOf(b.Layout, b.First+int64(i), &b.Records[i])
		sizes[homes[i]]++
	}
	for i, r := range b.Records {
		p, offset := homes[i], b.First+int64(i)
		if offset < s.storedBelow[p] || r.Fields.Redriven() {
			continue
		}
		// The child cannot recognize a duplicate whose key may differ from its original's, nor one
		// whose original it has from a backup.
		mayNotMeet := r.Fields.IsHashOnly() || b.Duplicates[offset].NoCopies
		if mayNotMeet && b.RepeatsSent(s.name.Parent.Partition, offset) {
			continue
		}
		if buckets[p] == nil {
			buckets[p] = &bucket{partition: p, records: make([]segment.Record, 0, sizes[p])}
		}
		r.Origin = s.origin(offset, r.CommittedMs)
		r.Fields = s.fieldsOfCopy(b, offset, r.Fields)
		buckets[p].records = append(buckets[p].records, r)
	}
	return slices.DeleteFunc(buckets, func(k *bucket) bool { return k == nil })
}

// fieldsOfCopy returns the fields for the copy of the record at offset. Its hash names the record's
// original (F12), so the child drops it only if the parent does and the child has that original.
func (s *localSink) fieldsOfCopy(b Batch, offset base.Offset, f segment.Fields) segment.Fields {
	hash, idempotent := f.Hash()
	if !idempotent {
		return f
	}
	original, duplicate := b.Duplicates[offset]
	if !duplicate {
		original = private.Original{Offset: offset, SentMs: f.SentMs()}
	}
	parent := s.name.Parent
	hash = hash.Within([]byte(parent.Incarnation), int64(parent.Partition), original.Offset, original.SentMs)
	limits, ok := f.Dedup()
	if ok {
		// The records of the parent's other partitions can come between the two copies.
		t, _ := s.fanout.store.Get(parent.Topic)
		sharing := int64((t.Partitions + b.Layout.Partitions - 1) / b.Layout.Partitions)
		records := max(limits.Records*sharing, metastore.DefaultDedupRecords)
		limits.Records = min(records, metastore.MaxDedupRecords)
	}
	return f.WithDedup(hash, limits)
}

// sendBucket stores a bucket's records in order (F5). After a failure, k.records holds the rest.
func (s *localSink) sendBucket(k *bucket) {
	for len(k.records) > 0 {
		n := recordsPerCall(k.records, s.fanout.env.Limit(copyBytes))
		m := &wire.Copy{To: s.target(k.partition), Records: k.records[:n], ChildID: s.childID}
		_, k.err = s.ask(m.To, wire.OpCopy, m, func() (wire.Copied, error) {
			return s.fanout.inbox.store(m)
		})
		if k.err != nil {
			return
		}
		s.storedBelow[k.partition] = offsetOf(k.records[n-1].Origin) + 1
		k.records = k.records[n:]
	}
}

// recordsPerCall returns how many of the leading records go into one call. It is at least one.
func recordsPerCall(records []segment.Record, maxBytes int) int {
	n, bytes := 0, 0
	for n < min(len(records), wire.MaxCopyRecords) && bytes < maxBytes {
		bytes += sizeOf(records[n])
		n++
	}
	return n
}

func (s *localSink) target(partition int32) wire.ChildPartition {
	return wire.ChildPartition{Child: s.name.Child, Epoch: s.name.Epoch, Partition: partition}
}

// Holds implements [Sink].
func (s *localSink) Holds(from, below base.Offset) (held int64, err error) {
	child, ok := s.fanout.store.Get(s.name.Child)
	if !ok {
		return 0, metastore.ErrNotAttached
	}
	for p := range child.Partitions {
		m := &wire.CountCopies{In: s.target(p), From: s.origin(from, 0), Below: below}
		reply, err := s.ask(m.In, wire.OpCountCopies, m, func() (wire.Copied, error) {
			return s.fanout.inbox.count(m)
		})
		if err != nil {
			return 0, err
		}
		held += reply.Count
	}
	return held, nil
}

// ask sends a request to a partition's owner, or calls here if that is this node.
func (s *localSink) ask(
	to wire.ChildPartition, op wire.Op, m wire.Message, here func() (wire.Copied, error),
) (reply wire.Copied, err error) {
	f := s.fanout
	home := assignmentOf(f.store.State(), base.Key{Topic: to.Child, Partition: to.Partition})
	if f.isHere(home) {
		return here()
	}
	if home.Owner == "" {
		return reply, metastore.ErrNotAttached
	}
	// The bulk lane keeps large batches out of the way of acks and consumes.
	call := f.opts.Calls.Start(rpc.Call{
		Peer: home.Owner, Op: op, Body: m, Budget: copyBudget, Bulk: true,
	})

	// Register the call for Close to cancel, or cancel it here if Close has already run.
	s.mu.Lock()
	s.calls = append(s.calls, call)
	closed := s.closed
	s.mu.Unlock()
	if closed {
		call.Cancel()
	}

	err = call.Wait(&reply)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls = slices.DeleteFunc(s.calls, func(c *rpc.Pending) bool { return c == call })
	return reply, err
}

// Detail implements [Sink]. It is an [Ahead], or nil.
func (s *localSink) Detail() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ahead
}

// Close implements [Sink].
func (s *localSink) Close() {
	s.mu.Lock()
	calls := slices.Clone(s.calls)
	s.closed = true
	s.mu.Unlock()
	for _, c := range calls {
		c.Cancel()
	}
}
