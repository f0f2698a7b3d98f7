package report

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"narad/cluster/fanout"
	"narad/cluster/group"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/internal/record"
	"narad/segment"
	"narad/sim/workload"
)

// subject is the messages whose story a report tells, and everywhere they have been.
type subject struct {
	messages []int
	guessed  bool // the check has named no message, record or offset
	records  []walRecord
	places   []place
	keys     []engine.Key
	groups   []int    // counting from 1
	nodes    []string // that have stored or served them
}

type walRecord struct {
	node string
	seq  uint64
}

// maxSubjects limits the messages in a story.
const maxSubjects = 2

// justBefore allows for a response to reach the client that checks it.
const justBefore = 10 * time.Millisecond

func addNew[T comparable](list *[]T, v T) {
	var zero T
	if v != zero && !slices.Contains(*list, v) {
		*list = append(*list, v)
	}
}

// subjectOf finds the messages of a failure, and follows them across nodes and topics.
func (r *Recording) subjectOf(f Focus) (s subject) {
	s.messages = r.namedMessages(f)
	if len(s.messages) == 0 {
		s.messages, s.guessed = r.latestMessage(f), true
	}
	addNew(&s.nodes, f.Node)
	addNew(&s.keys, f.Key)
	for _, offset := range f.Offsets {
		addNew(&s.places, place{f.Key, offset})
	}
	for _, v := range r.stores {
		if slices.Contains(s.messages, v.message) {
			addNew(&s.nodes, v.node)
			addNew(&s.places, v.place)
			addNew(&s.keys, v.key)
		}
	}
	for _, v := range r.Responses {
		if s.isTold(v) {
			addNew(&s.nodes, nodeOf(v.Who))
		}
	}
	r.eachAccepted(func(message int, at walRecord, key engine.Key) {
		if slices.Contains(s.messages, message) {
			addNew(&s.records, at)
			addNew(&s.keys, key)
		}
	})
	for _, key := range s.keys {
		addNew(&s.groups, r.groups[key])
	}
	addNew(&s.groups, f.Group)
	if len(s.messages) > 0 && len(s.keys) == 0 {
		// A replicated message that has reached no partition may be for any group.
		s.groups = slices.AppendSeq(s.groups, maps.Values(r.groups)) // order-free: only searched
	}
	return s
}

// namedMessages returns the messages that the check has named, or whose records or offsets it has.
func (r *Recording) namedMessages(f Focus) []int {
	list := slices.Clone(f.Messages)
	if len(list) == 0 {
		for _, offset := range f.Offsets {
			list = append(list, r.lastStored(func(s stored) bool { return s.place == place{f.Key, offset} })...)
		}
	}
	if len(list) == 0 {
		r.eachAccepted(func(message int, at walRecord, _ engine.Key) {
			if at.node == f.Node && slices.Contains(f.Records, at.seq) {
				list = append(list, message)
			}
		})
	}
	list = slices.Compact(list)
	return list[:min(len(list), maxSubjects)]
}

// latestMessage returns the message that the failure's file or partition has seen last. Without
// either, it is the message of a produce that has just returned, if any.
func (r *Recording) latestMessage(f Focus) []int {
	inFile := func(s stored) bool { return s.node == f.Node && slices.Contains(f.Files, s.path) }
	if found := r.lastStored(inFile); found != nil {
		return found
	}
	if f.Key.Topic == "" {
		for _, c := range slices.Backward(r.Calls) {
			if !c.Pending && len(f.Files) == 0 && r.End.Sub(c.End) < justBefore {
				return c.Messages[:min(len(c.Messages), 1)]
			}
		}
		return nil
	}
	for _, e := range slices.Backward(r.Events) {
		if v, ok := e.Event.Event.(dispatch.Stored); ok && v.Key == f.Key {
			break
		}
		if key, offset, ok := about(e.Event.Event); ok && key == f.Key {
			return r.lastStored(func(s stored) bool { return s.place == place{key, offset} })
		}
	}
	return r.lastStored(func(s stored) bool { return s.key == f.Key })
}

// lastStored returns the message of the last matching write, or nothing.
func (r *Recording) lastStored(match func(stored) bool) []int {
	for _, s := range slices.Backward(r.stores) {
		if match(s) {
			return []int{s.message}
		}
	}
	return nil
}

// eachAccepted calls do for each WAL record of a produce.
func (r *Recording) eachAccepted(do func(message int, at walRecord, key engine.Key)) {
	left := map[int64][]int{} // by the task that serves the produce
	for _, v := range r.Responses {
		if v.isProduce() {
			left[v.task] = append(left[v.task], v.Message)
		}
	}
	for _, c := range r.Calls { // some never respond
		if len(c.Messages) > 0 && c.Start >= r.numberedAt {
			left[c.Task] = c.Messages
		}
	}
	for _, e := range r.Events {
		v, ok := e.Event.Event.(event.Accepted)
		if task := e.Task.ID(); ok && len(left[task]) > 0 {
			do(left[task][0], walRecord{e.Node, v.Seq}, v.Key)
			left[task] = left[task][1:]
		}
	}
}

// isTold reports whether a response is about the subject.
func (s *subject) isTold(v Response) bool {
	if v.Message == workload.Unnamed {
		return s.hasOffset(v.Key, v.Offset, v.Offset+1)
	}
	return slices.Contains(s.messages, v.Message)
}

func (s *subject) hasOffset(key engine.Key, from, to int64) bool {
	return slices.ContainsFunc(s.places, func(p place) bool {
		return p.key == key && from <= p.offset && p.offset < to
	})
}

func (s *subject) hasRecord(node string, seqs ...uint64) bool {
	return slices.ContainsFunc(s.records, func(r walRecord) bool {
		return r.node == node && slices.Contains(seqs, r.seq)
	})
}

// rankOf says how closely an event on any node concerns the subject.
func (s *subject) rankOf(e Event) rank {
	if key, offset, ok := about(e.Event.Event); ok {
		return own.when(s.hasOffset(key, offset, offset+1))
	}
	inPartition := slices.Contains(s.keys, keyOf(e.inner()))
	switch v := e.inner().(type) {
	case event.Accepted:
		return own.when(s.hasRecord(e.Node, v.Seq))
	case dispatch.Dispatched:
		return own.when(s.hasRecord(e.Node, v.Seq))
	case dispatch.Recognised:
		return own.when(s.hasRecord(e.Node, v.Seq))
	case dispatch.RecordDiscarded:
		return own.when(s.hasRecord(e.Node, v.Seq))
	case dispatch.Rerouted:
		return own.when(s.hasRecord(e.Node, v.Seqs...))
	case dispatch.Spilled:
		return own.when(s.hasRecord(e.Node, v.Seqs...))
	case dispatch.CallBegan:
		return own.when(s.hasRecord(e.Node, seqsOf(v.Origins)...))
	case fanout.Sending:
		return own.when(s.hasOffset(keyOf(v), v.From, v.Below))
	case fanout.Copied:
		return own.when(s.hasOffset(keyOf(v), v.From, v.Below))
	case group.Event:
		return turning.when(v.Group < 0 || slices.Contains(s.groups, v.Group+1))
	case event.Log:
		switch c := v.Event.(type) {
		case segment.Committed:
			// A follower reports this too, but shows the record to nobody.
			return own.when(len(s.groups) == 0 && s.hasOffset(v.Key, c.Base, c.Next))
		case segment.Rolled, segment.Closed:
			return unrelated
		}
	case event.LeaseTableOpened, event.LedgerOpened, event.ReplicaSaved, dispatch.DispatchFailed:
		return turning.when(inPartition)
	case dispatch.Routed, dispatch.Stored, event.Withheld, event.ConsumerSnapshot, event.LimitsSet,
		event.LedgerRead, event.LedgerSyncing, event.LeaseConfirmed, event.LeaseResumed,
		dispatch.DestinationBehind, dispatch.DestinationCaughtUp:
		return unrelated
	}
	return nearby.when(inPartition)
}

func seqsOf(origins []record.Origin) (seqs []uint64) {
	for _, o := range origins {
		seqs = append(seqs, o.Seq)
	}
	return seqs
}

// inner returns the event as its package reported it.
func (e Event) inner() any {
	if above, ok := e.Event.Event.(workload.Above); ok {
		return above.Event
	}
	return e.Event.Event
}

// keyOf returns the first partition that an event names, or the zero Key. Reflection lets a new
// event appear in reports without being listed here.
func keyOf(event any) engine.Key {
	v := reflect.ValueOf(event)
	if v.Kind() != reflect.Struct {
		return engine.Key{}
	}
	topic, partition := v.FieldByName("Topic"), v.FieldByName("Partition")
	if topic.Kind() == reflect.String && partition.CanInt() {
		return engine.Key{Topic: topic.String(), Partition: int32(partition.Int())}
	}
	for i := range v.NumField() {
		if field := v.Field(i); field.Kind() == reflect.Struct && field.CanInterface() {
			if key := keyOf(field.Interface()); key.Topic != "" {
				return key
			}
		}
	}
	return engine.Key{}
}
