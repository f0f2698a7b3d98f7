package engine

import (
	"fmt"
	"time"

	"narad/env"
	"narad/internal/dispatch"
	"narad/internal/metastore"
	"narad/internal/openfiles"
	"narad/internal/record"
	"narad/internal/routing"
	"narad/internal/statefile"
	"narad/segment"
)

// newDispatcher returns the dispatcher of the engine. It does nothing until it is started.
func (e *Engine) newDispatcher() *dispatch.Dispatcher {
	o := dispatch.Options{
		Env: e.env, Root: e.root, Router: &router{engine: e},
		Window: e.opts.DispatchWindow, Bytes: e.opts.DispatchBytes,
		SegmentBytes: e.opts.WALSegmentBytes, Coarse: e.opts.Coarse, WithSpace: e.writeAccepted,
	}
	o.Files = openfiles.Divide(e.opts.OpenFiles).Parked
	if e.opts.Cluster != nil {
		o.Authority = authority{e}
	}
	if e.listening() {
		o.Event = func(v dispatch.Event) { e.emit(v) }
	}
	return dispatch.New(o)
}

// router implements [dispatch.Router]: the partitions of this engine are the destinations.
type router struct {
	engine *Engine
	last   *topic // of the last call; nil: none yet
}

// Route finds the partition that a message was accepted for. A message fits only the incarnation of
// its topic that it was accepted for.
func (r *router) Route(a dispatch.Address) (dispatch.Destination, error) {
	p, err := r.find(a)
	if err == nil {
		return p, nil
	}
	if r.engine.opts.Cluster == nil && r.engine.isDeleted(record.Produce{Topic: a.Topic, Incarnation: a.Incarnation}) {
		return nil, fmt.Errorf("%w: %w", dispatch.ErrDiscard, err)
	}
	if r.engine.awaitsLeader(a) {
		return nil, fmt.Errorf("%w: %w", dispatch.ErrLater, err)
	}
	return nil, err
}

// awaitsLeader reports whether an address has no partition for a routine reason in a cluster: the
// replica is catching up after a start, or the leader has yet to confirm the topic's deletion.
func (e *Engine) awaitsLeader(a Address) bool {
	return e.opts.Cluster != nil && (!e.follower.cleared.Load() ||
		e.isDeleted(record.Produce{Topic: a.Topic, Incarnation: a.Incarnation}))
}

// Partitions returns the number of partitions of an incarnation that is in service.
func (r *router) Partitions(a dispatch.Address) int32 {
	t, err := r.topic(a)
	if err != nil {
		return 0
	}
	return int32(len(t.partitions()))
}

func (r *router) topic(a dispatch.Address) (t *topic, err error) {
	if t = r.last; t == nil || t.info.Name != a.Topic || t.replaced.Load() {
		if t, err = r.engine.topic(a.Topic); err != nil {
			return nil, err
		}
		r.last = t
	}
	if a.Incarnation != t.info.ID {
		return nil, fmt.Errorf("%w: the message is for incarnation %s, topic %s is incarnation %s",
			ErrTopicChanged, a.Incarnation, a.Topic, t.info.ID)
	}
	return t, nil
}

func (r *router) find(a dispatch.Address) (*partition, error) {
	t, err := r.topic(a)
	if err != nil {
		return nil, err
	}
	parts := t.partitions()
	if a.Partition < 0 || int(a.Partition) >= len(parts) {
		return nil, fmt.Errorf("%w: the message is for partition %d, topic %s has %d partitions",
			ErrElsewhere, a.Partition, a.Topic, len(parts))
	}
	return parts[a.Partition], nil
}

// authority implements [dispatch.Authority] with the replica of the metastore.
type authority struct{ engine *Engine }

// Confirm fails until the engine has looked at its directories: it may keep some of them.
func (a authority) Confirm() error {
	if !a.engine.follower.cleared.Load() {
		return metastore.ErrNoLeader
	}
	return a.engine.meta.Confirm()
}

func (a authority) Ended(at Address) (heir Address, ended bool) {
	ended = a.engine.isDeleted(record.Produce{Topic: at.Topic, Incarnation: at.Incarnation})
	if t, found := a.engine.meta.Get(at.Topic); ended && found {
		heir = Address{Topic: t.Name, Incarnation: t.ID, Partition: at.Partition % t.Partitions}
	}
	return heir, ended
}

// undispatch has the dispatcher discard all messages for a topic that no name leads to any more.
func (t *topic) undispatch() {
	t.replaced.Store(true) // before the dispatcher looks: it routes nothing to t from here on
	var gone []dispatch.Destination
	for _, p := range t.partitions() {
		gone = append(gone, p)
	}
	t.engine.dispatcher.Retire(gone)
}

// wantedFor is how long a topic counts as awaited after a consume has found nothing.
const wantedFor = 100 * time.Millisecond

// want notes that a consume found nothing, and has the dispatcher commit the records that gather
// for the topic without further delay.
func (t *topic) want() {
	now := t.engine.env.Now()
	until := env.Instant(t.wantedUntil.Swap(int64(now.Add(wantedFor))))
	if d := t.engine.dispatcher; d.Polling() || now >= until && t.gathering.Load() > 0 {
		d.Wake()
	}
}

// accepted wakes the dispatcher for records that became durable, if consumers wait for them.
func (t *topic) accepted() {
	e := t.engine
	if !e.dispatcher.Polling() {
		return
	}
	now := e.env.Now()
	if t.awaited(now) || e.opts.Cluster != nil && now >= env.Instant(t.quietUntil.Load()) {
		e.dispatcher.Wake()
	}
}

func (t *topic) awaited(now env.Instant) bool {
	return t.waiting.Present() || now < env.Instant(t.wantedUntil.Load())
}

// Address implements [dispatch.Destination], as do the methods below.
func (p *partition) Address() dispatch.Address {
	return dispatch.Address{Topic: p.key.Topic, Incarnation: p.topic.info.ID, Partition: p.index}
}

// Awaited reports whether consumers wait for messages of the topic. For a partition of another node
// the answer is yes, unless the owner has just denied it.
func (p *partition) Awaited(now env.Instant) bool {
	return p.topic.awaited(now) || !p.here() && now >= env.Instant(p.quietUntil.Load())
}

// Gathering counts the partitions of the topic for which records wait in the dispatcher.
func (p *partition) Gathering(by int) { p.topic.gathering.Add(int32(by)) }

// Reach returns the location of the partition.
func (p *partition) Reach() dispatch.Reach {
	if p.here() {
		return dispatch.Here
	}
	return p.topic.engine.opts.Cluster.Reach(p.Address())
}

// Commit stores the records that the partition does not have yet.
func (p *partition) Commit(records []segment.Record) (segment.Receipt, error) {
	return p.send(routing.Commit{Records: records})
}

// Find returns the records that the partition has.
func (p *partition) Find(records []segment.Record) ([]segment.Stored, error) {
	receipt, err := p.send(routing.Commit{Records: records, Find: true})
	return receipt.Had, err
}

// ParkedLog describes the messages that wait in a parked log because their partition takes none.
type ParkedLog = dispatch.ParkedLog

// Parked describes all parked logs, ordered by the names of their directories. It does no I/O. So
// the size of a log from an earlier life is known only when its partition has been asked once.
func (e Internals) Parked() []ParkedLog { return e.dispatcher.Parked() }

// findParked looks for the parked logs of an earlier life. mark is nil after an unclean stop.
func (e *Engine) findParked(mark *statefile.CleanMark) error {
	if mark == nil {
		return e.dispatcher.FindParked(nil)
	}
	return e.dispatcher.FindParked(mark.Parked)
}
