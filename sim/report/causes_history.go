package report

import (
	"cmp"
	"fmt"
	"slices"
	"sort"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/internal/base"
	"narad/segment"
	"narad/sim"
	"narad/sim/check"
	"narad/sim/scenario"
	"narad/sim/workload"
)

// history is a recording of a scenario, indexed by message.
type history struct {
	*Recording
	run *scenario.Run

	records    map[int][]*logRecord // by message, oldest first
	accepted   map[int][]walRecord  // by message
	produces   map[int][]produce    // by message
	deliveries []*delivery          // in the order of their leases
	leases     map[base.Nonce]grant

	ofPartition map[engine.Key][]Event // those that are about no single record
	stops       []stop                 // in order
}

// recordID names a record. A purged topic uses its offsets again.
type recordID struct {
	place
	incarnation base.Incarnation
}

// logRecord is one stored copy of a message. It stays the same when it is moved or replicated.
type logRecord struct {
	recordID
	message  int // or workload.Unnamed
	storedAt env.Instant
	events   []Event
}

func (r *logRecord) String() string { return fmt.Sprintf("offset %d of %v", r.offset, r.key) }

// grant is the event with which a lease began.
type grant struct {
	Event
	*logRecord
}

// delivery is a lease that has reached a step.
type delivery struct {
	*engine.Delivery
	step    *scenario.Step
	message int
	lease   grant
}

// produce is a call that has sent a message.
type produce struct {
	*scenario.Call
	step *scenario.Step
}

// stop is the end of a process, or a power loss.
type stop struct {
	at    env.Instant
	order int
	node  string
	name  string

	abrupt, lostPower, lostDisk bool
}

func (s stop) String() string { return s.name + " at " + when(s.at) }

func newHistory(r *Recording, run *scenario.Run) *history {
	h := &history{
		Recording: r, run: run,
		records: map[int][]*logRecord{}, accepted: map[int][]walRecord{}, produces: map[int][]produce{},
		leases: map[base.Nonce]grant{}, ofPartition: map[engine.Key][]Event{},
	}
	r.eachAccepted(func(message int, at walRecord, _ engine.Key) {
		h.accepted[message] = append(h.accepted[message], at)
	})
	h.indexEvents()
	h.indexCalls()
	h.indexStops()
	return h
}

// nodeLog is one node's log of a partition, as far as the events have been read.
type nodeLog struct {
	incarnation base.Incarnation
	end         int64
	written     []stored // and not yet visible
}

// indexer gives each record its events. These have offsets but no payloads, so it learns which
// message a record holds from the writes to its log, or else from a delivery.
type indexer struct {
	*history
	logs   map[logID]*nodeLog
	byID   map[recordID]*logRecord
	leased map[place]*logRecord // the latest at each place
}

type logID struct {
	node string
	key  engine.Key
}

func (h *history) indexEvents() {
	x := indexer{h, map[logID]*nodeLog{}, map[recordID]*logRecord{}, map[place]*logRecord{}}
	stores, responses := h.stores, h.Responses
	for _, e := range h.Events {
		for ; len(stores) > 0 && stores[0].order < e.Order; stores = stores[1:] {
			x.seeWrite(stores[0])
		}
		for ; len(responses) > 0 && responses[0].Order < e.Order; responses = responses[1:] {
			v := responses[0]
			x.identify(x.leased[place{v.Key, v.Offset}], v.Message)
		}
		x.seeEvent(e)
	}
}

func (x indexer) log(node string, key engine.Key) *nodeLog {
	id := logID{node, key}
	if x.logs[id] == nil {
		x.logs[id] = &nodeLog{}
	}
	return x.logs[id]
}

// identify notes which message a record holds. r may be nil.
func (x indexer) identify(r *logRecord, message int) {
	if r != nil && r.message == workload.Unnamed && message != workload.Unnamed {
		r.message = message
		x.records[message] = append(x.records[message], r)
	}
}

func (x indexer) seeWrite(s stored) {
	log := x.log(s.node, s.key)
	if s.offset < log.end && x.replicated(s.key.Topic) { // a replica writes what is already visible
		x.identify(x.byID[recordID{s.place, log.incarnation}], s.message)
	} else {
		log.written = append(log.written, s)
	}
}

func (x indexer) seeEvent(e Event) {
	key, offset, single := about(e.Event.Event)
	switch v := e.inner().(type) {
	case event.Log:
		x.seeLog(e, v)
	case event.LeaseResumed:
		key, offset, single = v.Key, v.Lease.Offset, true
	}
	if !single {
		key = keyOf(e.unwrapped())
		x.ofPartition[key] = append(x.ofPartition[key], e)
		return
	}
	r := x.recordAt(recordID{place{key, offset}, x.log(e.Node, key).incarnation}, e.At)
	r.events = append(r.events, e)
	if v, ok := e.inner().(event.Leased); ok {
		x.leases[v.Lease.Nonce], x.leased[r.place] = grant{e, r}, r
	}
}

// seeLog notes the records that a commit or a recovery has made visible.
func (x indexer) seeLog(e Event, v event.Log) {
	end, reported := highWatermark(v)
	if !reported {
		return
	}
	commit, _ := v.Event.(segment.Committed)
	for offset := commit.Base; offset < end; offset++ {
		id := recordID{place{v.Key, offset}, v.Incarnation}
		if offset < commit.Next && !x.replicated(v.Key.Topic) {
			delete(x.byID, id) // a log that has lost records uses their offsets again
		}
		x.recordAt(id, e.At)
	}
	log := x.log(e.Node, v.Key)
	for _, s := range slices.Backward(log.written) { // a write replaces one that has failed
		if s.offset < end {
			x.identify(x.byID[recordID{s.place, v.Incarnation}], s.message)
		}
	}
	*log = nodeLog{incarnation: v.Incarnation, end: end}
}

func (x indexer) recordAt(id recordID, now env.Instant) *logRecord {
	if x.byID[id] == nil {
		x.byID[id] = &logRecord{recordID: id, message: workload.Unnamed, storedAt: now}
	}
	return x.byID[id]
}

func (h *history) indexCalls() {
	for _, st := range h.run.Steps {
		for _, c := range cmp.Or(h.run.Results[st], &scenario.Result{}).Calls {
			for _, id := range c.Produced {
				h.produces[id] = append(h.produces[id], produce{c, st})
			}
			for _, d := range c.Received {
				id, _ := check.MessageID(d.Payload) // the checkers have accepted it
				h.deliveries = append(h.deliveries, &delivery{d, st, id, h.leases[d.Handle.Nonce]})
			}
		}
	}
	slices.SortFunc(h.deliveries, func(a, b *delivery) int { return a.lease.Order - b.lease.Order })
}

func (h *history) indexStops() {
	for _, c := range h.Crashes {
		s := stop{at: c.At, order: c.Order, node: c.Node, name: "the crash", abrupt: true}
		if c.Kind == sim.PowerFailure {
			s.name, s.lostPower = "the power loss", true
		}
		h.stops = append(h.stops, s)
	}
	for _, st := range h.run.Steps {
		if res := h.run.Results[st]; res != nil && st.Word == "lose-disk" {
			for _, node := range res.Victims {
				if s := h.firstStop(node, res.StruckAt, env.Forever); s != nil {
					s.name, s.lostDisk = "the loss of the disk", true
				}
			}
		}
	}
	for _, e := range h.Events {
		if _, closed := e.unwrapped().(committer.Closed); closed {
			last := h.lastOfProcess(e) // the ledgers are closed after the committer
			crashed := slices.ContainsFunc(h.Crashes, func(c Crashed) bool {
				return c.Node == e.Node && c.Boot == e.Boot && c.Kind == sim.ProcessCrash
			})
			if !crashed {
				h.stops = append(h.stops, stop{at: last.At, order: last.Order, node: e.Node, name: "the shutdown"})
			}
		}
	}
	slices.SortFunc(h.stops, func(a, b stop) int { return a.order - b.order })
	if h.run.Nodes > 1 {
		for i := range h.stops {
			h.stops[i].name += " of " + h.stops[i].node
		}
	}
}

func sameProcess(a, b Event) bool { return a.Node == b.Node && a.Boot == b.Boot }

// lastOfProcess returns the last event of the process that reported e.
func (h *history) lastOfProcess(e Event) Event {
	for _, later := range between(h.Events, e.Order, h.order) {
		if sameProcess(e, later) {
			e = later
		}
	}
	return e
}

// trueTime returns when the clock of the process that reported e showed a later reading. Clocks
// drift, so it measures from the first event that had reached that reading, if there is one.
func (h *history) trueTime(e Event, reading env.Instant) env.Instant {
	for _, later := range between(h.Events, e.Order, h.order) {
		if sameProcess(e, later) {
			if e = later; e.Clock >= reading {
				break
			}
		}
	}
	return e.At + reading - e.Clock
}

// unwrapped is like inner, but also unwraps the committer's events.
func (e Event) unwrapped() any {
	if v, ok := e.inner().(event.Consumer); ok {
		return v.Event
	}
	return e.inner()
}

// between returns the events whose order is above from, and at most to.
func between(events []Event, from, to int) []Event {
	above := func(order int) int {
		return sort.Search(len(events), func(i int) bool { return events[i].Order > order })
	}
	return events[above(from):above(max(from, to))]
}

// first returns the first of the events that has type T and matches, or nil.
func first[T any](events []Event, matches func(Event, T) bool) *Event {
	for i, e := range events {
		if v, ok := e.unwrapped().(T); ok && matches(e, v) {
			return &events[i]
		}
	}
	return nil
}

// orderAt returns the order of the last observation up to an instant.
func (h *history) orderAt(at env.Instant) int {
	i := sort.Search(len(h.Events), func(i int) bool { return h.Events[i].At > at })
	order := 0
	if i > 0 {
		order = h.Events[i-1].Order
	}
	for _, s := range h.stops {
		if s.at <= at {
			order = max(order, s.order)
		}
	}
	return order
}

// timeOf returns the time of the last event up to an observation. There must be one.
func (h *history) timeOf(order int) env.Instant {
	seen := between(h.Events, 0, order)
	return seen[len(seen)-1].At
}

// damaged reports whether a step has damaged a node's files between two observations.
func (h *history) damaged(node string, from, to int) bool {
	return slices.ContainsFunc(h.run.Steps, func(st *scenario.Step) bool {
		res := h.run.Results[st]
		return res != nil && st.Damage.File != "" && slices.Contains(res.Victims, node) &&
			h.timeOf(from) <= res.StruckAt && res.StruckAt <= h.timeOf(to)
	})
}

// endOf returns when a step ended.
func (h *history) endOf(st *scenario.Step) env.Instant {
	res := h.run.Results[st]
	if len(res.Calls) > 0 {
		return res.LastCall().End
	}
	return env.Instant(res.At + res.Took)
}

func (h *history) deliveryOf(d *engine.Delivery) *delivery {
	for _, known := range h.deliveries {
		if known.Delivery == d {
			return known
		}
	}
	return nil
}

// findStop returns the first matching stop of a node, which may be anyNode, or nil.
func (h *history) findStop(node string, matches func(stop) bool) *stop {
	for i, s := range h.stops {
		if (node == anyNode || s.node == node) && matches(s) {
			return &h.stops[i]
		}
	}
	return nil
}

func (h *history) firstStop(node string, from, to env.Instant) *stop {
	return h.findStop(node, func(s stop) bool { return from <= s.at && s.at <= to })
}

// diskLoss returns the loss of a node's disk between two observations, or nil.
func (h *history) diskLoss(node string, from, to int) *stop {
	return h.findStop(node, func(s stop) bool { return s.lostDisk && from < s.order && s.order <= to })
}

// downAt says since when a node had been down, or returns "" if it was running.
func (h *history) downAt(node string, at env.Instant) string {
	opened := 0
	for _, e := range h.ofPartition[engine.Key{}] {
		if _, ok := e.inner().(event.Opened); ok && e.Node == node && e.At <= at {
			opened = e.Order
		}
	}
	if s := h.findStop(node, func(s stop) bool { return s.order > opened && s.at <= at }); s != nil {
		return fmt.Sprintf("%s had been down since %v", node, s)
	}
	return ""
}

// replicated reports whether a topic has several copies.
func (h *history) replicated(topic string) bool {
	t := h.run.Topic(topic)
	return t != nil && t.Spec.Replicas > 1
}

// hasLedger reports whether a partition keeps its acks in a ledger.
func (h *history) hasLedger(r *logRecord) bool {
	return nil != first(h.ofPartition[r.key], func(_ Event, v event.LedgerOpened) bool {
		return v.Incarnation == r.incarnation
	})
}

// removal says how a record had left its log by an observation, or returns "".
func (h *history) removal(r *logRecord, until int) string {
	if cause := h.topicEnd(r.incarnation, until); cause != "" {
		return cause
	}
	e := first(between(h.ofPartition[r.key], 0, until), func(_ Event, v event.Log) bool {
		removed, ok := v.Event.(segment.Removed)
		return ok && !removed.Early && v.Incarnation == r.incarnation && removed.Oldest > r.offset
	})
	if e != nil {
		return "retention removed it at " + when(e.At)
	}
	return ""
}

// topicEnd says how an incarnation had ended by an observation, or returns "".
func (h *history) topicEnd(id base.Incarnation, until int) string {
	for _, e := range between(h.ofPartition[engine.Key{}], 0, until) {
		if v, ok := e.inner().(event.TopicPurged); ok && v.Old == id {
			return v.Topic.Name + " was purged at " + when(e.At)
		}
		if v, ok := e.inner().(event.TopicDeleted); ok && v.Incarnation == id {
			return v.Name + " was deleted at " + when(e.At)
		}
	}
	return ""
}
