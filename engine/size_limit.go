package engine

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"

	"narad/engine/dispatch"
	"narad/engine/routing"
	"narad/env"
	"narad/internal/metastore"
)

// This file enforces [TopicSpec.MaxSizeBytes].
//
// The limit has to be checked by the node that accepts a produce. Once a message is in the WAL it
// must be kept, so a partition that refused it would only move it to a spill log on the same disks.
// But the topic's messages are spread over the cluster, and a produce must not wait for a peer. So
// each node compares the limit with an estimate:
//
//	estimate = what all nodes held at the last measurement + what this node has admitted since
//
// A background task measures. It asks each node for the sizes of the partitions that it serves, and
// for the bytes that it has accepted and not yet passed to their partitions. Nothing is stored, and
// a topic that is neither full nor getting produces is not measured. The size of a partition leaves
// out the acked messages that are about to be removed; see reclaim_limit.go in package partition.
//
// Consumers may have made room since the last measurement. So before a node refuses a produce, it
// looks again at its own part, which takes no I/O.

const (
	// measureInterval is the time between two measurements of a topic that is in use or full.
	measureInterval = time.Second
	// A node also measures as soon as it has admitted 1/measuresPerLimit of the limit. Its peers do
	// not know of those bytes, so this bounds how far a fast flood overshoots.
	measuresPerLimit = 32
	// peerWait is how long a slow or silent peer can hold up the next measurement.
	peerWait = 50 * time.Millisecond
	// confirmInterval is the least time between two looks that confirm a refusal.
	confirmInterval = 2 * time.Millisecond
	// refusingInterval is the time between two measurements while produces are being refused.
	refusingInterval = 100 * time.Millisecond
	// marksPerLimit sets how precisely a topic's share of the WAL's backlog is known.
	marksPerLimit = 256
	// storedOverhead is roughly what a partition's log adds to each message, in bytes.
	storedOverhead = 32
)

// sizeGauge estimates the size of one incarnation of a topic.
type sizeGauge struct {
	storing  atomic.Int64 // bytes of the produces that are under way
	admitted atomic.Int64 // of those that have ended since the last measurement began
	measured atomic.Int64 // the result of that measurement
	watched  atomic.Bool  // the topic is in sizeMeter.watched
	doubted  atomic.Bool  // a produce has found it full since the last measurement began

	mu sync.Mutex // guards the fields below
	// The latest reports, whose sum is measured.
	partitions map[int32]int64
	inTransit  map[string]int64 // by peer, or thisNode
	backlog    []backlogMark    // oldest first
	// What this run has put in the WAL, for the mean size of a record.
	loggedBytes, loggedRecords int64
	confirmed                  *env.Instant // when hasMadeRoom last found none
}

const thisNode = ""

func (g *sizeGauge) estimate() int64 {
	// Bytes move from each of these counters to the next, so this order misses none.
	return g.storing.Load() + g.admitted.Load() + g.measured.Load()
}

// backlogMark stands for some of a topic's records in the WAL, until the dispatcher has read them.
type backlogMark struct {
	end   uint64 // the sequence number after the last of them
	bytes int64
}

// admission is a produce that a size limit has let through. The zero value needs no end.
type admission struct {
	topic *topic
	bytes int64
}

// admitBySize returns an error wrapping ErrTopicFull if the topic has reached its size limit. A
// batch may cross the limit, or a large one might never fit.
func (t *topic) admitBySize(messages []Message) (admission, error) {
	settings, g := t.settings.Load(), &t.size
	if settings.MaxSizeBytes == 0 {
		return admission{}, nil
	}
	t.engine.sizes.watch(t)
	if size := g.estimate(); size >= settings.MaxSizeBytes && !t.hasMadeRoom(settings) {
		return admission{}, topicFullError(settings, size)
	}
	a := admission{topic: t}
	for i := range messages {
		a.bytes += messages[i].storedBytes()
	}
	g.storing.Add(a.bytes)
	return a, nil
}

// hasMadeRoom reports whether a topic that was full at the last measurement is below its limit by
// now, as far as this node's own partitions show. It has the peers asked soon.
func (t *topic) hasMadeRoom(settings *metastore.Topic) bool {
	e, g := t.engine, &t.size
	if !settings.DeleteAcked {
		return false
	}
	if !g.doubted.Swap(true) {
		e.sizes.loop.Wake()
	}
	now := e.env.Now()
	g.mu.Lock()
	isConfirmed := g.confirmed != nil && now.Sub(*g.confirmed) < confirmInterval
	g.mu.Unlock()
	if isConfirmed {
		return false
	}

	// The report is not stored, because it could overwrite a newer one of the meter's.
	size := g.storing.Load() + g.admitted.Load()
	undone, unread := e.dispatcher.UndoneRecords()
	own := t.localSize(t.undispatchedBytes(undone[t.info.ID], unread))
	g.mu.Lock()
	defer g.mu.Unlock()
	if size+g.sumWith(own) < settings.MaxSizeBytes {
		return true
	}
	g.confirmed = &now
	return false
}

// storedBytes estimates what m adds to a partition's log.
func (m *Message) storedBytes() int64 {
	n := storedOverhead + len(m.Key) + len(m.Payload) + len(m.ID) + len(m.Fields)
	for name, value := range m.Headers { // order-free: a sum
		n += len(name) + len(value)
	}
	for _, a := range m.Attributes {
		n += len(a.Name) + len(a.Type) + len(a.Value)
	}
	return int64(n)
}

// end must be called when the produce has succeeded or failed. A measurement that begins after that
// finds whatever it has stored.
func (a admission) end() {
	t := a.topic
	if t == nil {
		return
	}
	admitted := t.size.admitted.Add(a.bytes)
	t.size.storing.Add(-a.bytes)
	t.engine.sizes.watch(t)
	if step := t.settings.Load().MaxSizeBytes / measuresPerLimit; admitted > step && admitted-a.bytes <= step {
		t.engine.sizes.loop.Wake()
	}
}

func topicFullError(t *metastore.Topic, size int64) error {
	remedy := `wait for its consumers, or raise the limit with "narad topic edit %[1]s --max-size SIZE"`
	if !t.DeleteAcked {
		remedy = `acked messages count until their retention ends: free them with ` +
			`"narad topic edit %[1]s --delete-acked", or raise the limit with --max-size`
	}
	return fmt.Errorf("%w: %s stores about %s, and its limit is %s; %s", ErrTopicFull, t.Name,
		humanize.IBytes(uint64(size)), humanize.IBytes(uint64(t.MaxSizeBytes)), fmt.Sprintf(remedy, t.Name))
}

// noteLogged records that the WAL has gained some bytes for t, in the records before end.
func (t *topic) noteLogged(end uint64, records [][]byte) {
	limit, g := t.settings.Load().MaxSizeBytes, &t.size
	if limit == 0 {
		return
	}
	t.engine.sizes.watch(t) // dead letters are not admitted, but can fill the topic too
	g.mu.Lock()
	defer g.mu.Unlock()
	if n := len(g.backlog); n == 0 || g.backlog[n-1].bytes > limit/marksPerLimit {
		g.backlog = append(g.backlog, backlogMark{})
	}
	last := &g.backlog[len(g.backlog)-1]
	last.end = max(last.end, end) // concurrent appends report in any order
	for _, r := range records {
		last.bytes += int64(len(r))
		g.loggedBytes += int64(len(r))
	}
	g.loggedRecords += int64(len(records))
}

// undispatchedBytes estimates what the WAL has for t and has not passed on, from the results of
// [dispatch.Dispatcher.UndoneRecords].
func (t *topic) undispatchedBytes(undone dispatch.Undone, unread uint64) int64 {
	g := &t.size
	g.mu.Lock()
	defer g.mu.Unlock()
	bytes := undone.Bytes + undone.Skipped*(g.loggedBytes/max(g.loggedRecords, 1))
	g.backlog = slices.DeleteFunc(g.backlog, func(m backlogMark) bool { return m.end <= unread })
	for _, m := range g.backlog {
		bytes += m.bytes
	}
	return bytes
}

// followSizeLimit applies a new limit, or its removal.
func (t *topic) followSizeLimit(limit int64) {
	if limit > 0 {
		t.engine.sizes.watch(t) // the topic may be full already
		return
	}
	// What is known would be out of date by the time of the next limit.
	g := &t.size
	g.mu.Lock()
	defer g.mu.Unlock()
	g.partitions, g.inTransit, g.backlog = nil, nil, nil
	g.measured.Store(0)
}

// Sizes reports what this node holds of some topics, in the order of the questions. The report on
// a topic that it does not have is empty. It may open partitions.
func (e *core) Sizes(questions []routing.SizeQuestion) ([]routing.TopicSize, error) {
	if !e.gate.Enter() {
		return nil, ErrClosed
	}
	defer e.gate.Leave()
	sizes := make([]routing.TopicSize, len(questions))
	undone, unread := e.dispatcher.UndoneRecords()
	for i, q := range questions {
		t, err := e.topic(q.Topic)
		if err != nil || t.info.ID != q.Incarnation {
			continue
		}
		if q.Full { // so that this node refuses even its first produce
			e.sizes.watch(t)
		}
		t.loadSizes()
		sizes[i] = t.localSize(t.undispatchedBytes(undone[t.info.ID], unread))
	}
	return sizes, nil
}

// loadSizes reads what localSize needs to know of the closed partitions.
func (t *topic) loadSizes() {
	for _, p := range t.Partitions() {
		v := p.View()
		isKnown := v.LogKnown && (v.ConsumerKnown || !t.settings.Load().DeleteAcked)
		if !v.Elsewhere && !isKnown && v.Refused == "" {
			_ = p.NoteOutcome(p.LoadStats()) // after a failure its size stays unknown
		}
	}
}

// localSize adds the spill logs and the partitions to what the WAL had before. That is the order in
// which messages travel, so it may count one twice, but does not miss one.
func (t *topic) localSize(undispatched int64) routing.TopicSize {
	size := routing.TopicSize{InTransit: undispatched, Partitions: map[int32]int64{}}
	for _, spill := range t.engine.SpillLogs() {
		if spill.Incarnation == t.info.ID {
			size.InTransit += spill.Bytes
		}
	}
	for _, p := range t.Partitions() {
		if v := p.View(); !v.Elsewhere && v.LogKnown {
			size.Partitions[p.Index()] = v.Bytes - v.ExemptBytes
		}
	}
	return size
}

// sizeMeter is the task that measures the topics with a size limit. It starts on first use.
type sizeMeter struct {
	engine *core
	loop   *env.Loop
	calls  *env.Group // to peers

	mu      sync.Mutex
	started bool
	stopped bool
	watched []watchedTopic
}

type watchedTopic struct {
	*topic
	due        env.Instant // of its next measurement
	measuredAt env.Instant
	// isChanging is set if produces were under way at the last measurement. That may have missed a
	// message on its way from one node to another, or counted it twice.
	isChanging bool
}

// watch has t measured at once, unless it is being measured regularly.
func (m *sizeMeter) watch(t *topic) {
	if t.size.watched.Load() || t.size.watched.Swap(true) {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.watched = append(m.watched, watchedTopic{topic: t})
	if !m.started && !m.stopped {
		m.started = true
		m.loop.Start("size meter", m.round)
	}
	m.loop.Wake()
}

func (m *sizeMeter) stop() {
	m.mu.Lock()
	m.stopped = true
	m.mu.Unlock()
	m.loop.Stop()
	m.calls.Wait()
}

func (m *sizeMeter) round() env.Instant {
	due, next := m.takeDue()
	if len(due) == 0 {
		return next
	}
	if err := m.measure(due); err != nil {
		// The engine is closing, so no measurement is due again.
		m.mu.Lock()
		defer m.mu.Unlock()
		m.watched = nil
		return env.Forever
	}
	return env.Again // a topic may have admitted its next share meanwhile
}

// takeDue returns the topics to measure now, and when the next of the others is due. It stops
// watching those that need no more measurements.
func (m *sizeMeter) takeDue() (due []*topic, next env.Instant) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now, next := m.engine.env.Now(), env.Forever
	kept := m.watched[:0]
	for _, w := range m.watched {
		g, limit := &w.size, w.settings.Load().MaxSizeBytes
		isOver := limit == 0 || w.replaced.Load()
		isChanging := w.due == 0 || g.admitted.Load() > 0
		if g.doubted.Load() {
			w.due = min(w.due, w.measuredAt.Add(refusingInterval))
		}
		switch {
		case !isOver && now < w.due && g.admitted.Load() <= limit/measuresPerLimit:
			next = min(next, w.due)
		case isOver || !isChanging && !w.isChanging && g.measured.Load() < limit:
			// A produce that has just missed this is counted, and the next one resumes the watch.
			g.watched.Store(false)
			continue
		default:
			// Whole intervals let the topics share their requests to the peers.
			w.due = now - now%env.Instant(measureInterval) + env.Instant(measureInterval)
			w.isChanging, w.measuredAt = isChanging, now
			g.doubted.Store(false)
			due = append(due, w.topic)
		}
		kept = append(kept, w)
	}
	clear(m.watched[len(kept):])
	m.watched = kept
	return due, next
}

// measure asks all nodes about the topics, and renews their estimates.
func (m *sizeMeter) measure(topics []*topic) error {
	e := m.engine
	questions := make([]routing.SizeQuestion, len(topics))
	admitted := make([]int64, len(topics))
	for i, t := range topics {
		isFull := t.size.measured.Load() >= t.settings.Load().MaxSizeBytes
		questions[i] = routing.SizeQuestion{Topic: t.info.Name, Incarnation: t.info.ID, Full: isFull}
		admitted[i] = t.size.admitted.Load()
	}
	own, err := e.Sizes(questions)
	if err != nil {
		return err
	}

	var peers []string
	if e.opts.Cluster != nil {
		peers = e.opts.Cluster.Peers()
	}
	for i, t := range topics {
		t.size.forgetPeersExcept(peers)
		t.noteSize(thisNode, own[i])
	}
	m.askPeers(peers, topics, questions)
	for i, t := range topics {
		t.size.admitted.Add(-admitted[i])
	}
	return nil
}

// askPeers applies each response when it arrives, and waits for them for at most peerWait.
func (m *sizeMeter) askPeers(peers []string, topics []*topic, questions []routing.SizeQuestion) {
	e := m.engine
	done := make([]*env.Event, len(peers))
	for i, peer := range peers {
		done[i] = e.env.NewEvent()
		m.calls.Go("size call", func() {
			defer done[i].Set()
			sizes, _ := e.opts.Cluster.SizesAt(peer, questions) // a silent peer counts as before
			for k, size := range sizes {
				topics[k].noteSize(peer, size)
			}
		})
	}
	deadline := e.env.Now().Add(peerWait)
	for _, responded := range done {
		responded.WaitUntil(deadline)
	}
}

// noteSize applies a node's report. A partition that nobody reports keeps its last known size.
func (t *topic) noteSize(node string, report routing.TopicSize) {
	g := &t.size
	g.mu.Lock()
	defer g.mu.Unlock()
	if t.settings.Load().MaxSizeBytes == 0 { // see followSizeLimit
		return
	}
	if g.partitions == nil {
		g.partitions, g.inTransit = map[int32]int64{}, map[string]int64{}
	}
	maps.Copy(g.partitions, report.Partitions)
	g.inTransit[node] = report.InTransit
	g.measured.Store(g.sumWith(routing.TopicSize{InTransit: g.inTransit[thisNode]}))
}

// sumWith returns the sum of the latest reports, with own in place of what they say about this
// node's backlog and about the partitions that it names. It requires g.mu.
func (g *sizeGauge) sumWith(own routing.TopicSize) int64 {
	size := own.InTransit - g.inTransit[thisNode]
	for index, bytes := range own.Partitions { // order-free: a sum
		size += bytes - g.partitions[index]
	}
	for _, bytes := range g.partitions { // order-free: a sum
		size += bytes
	}
	for _, bytes := range g.inTransit { // order-free: a sum
		size += bytes
	}
	return size
}

// forgetPeersExcept drops the reports of members that have been removed.
func (g *sizeGauge) forgetPeersExcept(peers []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.inTransit, func(node string, _ int64) bool {
		return node != thisNode && !slices.Contains(peers, node)
	})
}
