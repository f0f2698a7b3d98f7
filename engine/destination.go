package engine

import (
	"fmt"
	"time"

	"narad/dispatch"
	"narad/engine/openfiles"
	"narad/env"
	"narad/internal/cleanmark"
	"narad/record"
	"narad/segment"
)

// newDispatcher returns the dispatcher of the engine. It does nothing until it is started.
func (e *Engine) newDispatcher() *dispatch.Dispatcher {
	o := dispatch.Options{
		Env: e.env, Root: e.root, Router: &router{engine: e},
		Window: e.opts.DispatchWindow, Bytes: e.opts.DispatchBytes,
		SegmentBytes: e.opts.WALSegmentBytes, Coarse: e.opts.Coarse,
	}
	o.Files = openfiles.Divide(e.opts.OpenFiles).Parked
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
	if r.engine.isDeleted(record.Produce{Topic: a.Topic, Incarnation: a.Incarnation}) {
		return nil, fmt.Errorf("%w: %w", dispatch.ErrDiscard, err)
	}
	return nil, err
}

func (r *router) find(a dispatch.Address) (*partition, error) {
	t := r.last
	if t == nil || t.info.Name != a.Topic || t.replaced.Load() {
		var err error
		if t, err = r.engine.topic(a.Topic); err != nil {
			return nil, err
		}
		r.last = t
	}
	parts := t.partitions()
	if a.Incarnation != t.info.ID || a.Partition < 0 || int(a.Partition) >= len(parts) {
		return nil, fmt.Errorf("the message is for partition %d of incarnation %s, topic %s is "+
			"incarnation %s with %d partitions",
			a.Partition, a.Incarnation, a.Topic, t.info.ID, len(parts))
	}
	return parts[a.Partition], nil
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
	if d := t.engine.dispatcher; d.Polling() && t.awaited(t.engine.env.Now()) {
		d.Wake()
	}
}

func (t *topic) awaited(now env.Instant) bool {
	return t.waiting.Present() || now < env.Instant(t.wantedUntil.Load())
}

// Address implements [dispatch.Destination], as do the methods below.
func (p *partition) Address() dispatch.Address {
	return dispatch.Address{Topic: p.key.Topic, Incarnation: p.topic.info.ID, Partition: p.index}
}

// Awaited reports whether consumers wait for messages of the topic.
func (p *partition) Awaited(now env.Instant) bool { return p.topic.awaited(now) }

// Gathering counts the partitions of the topic for which records wait in the dispatcher.
func (p *partition) Gathering(by int) { p.topic.gathering.Add(int32(by)) }

// Ready opens the partition log.
func (p *partition) Ready() error {
	_, err := p.openLog()
	return err
}

// Stored returns the records of an ingress log that the partition has.
func (p *partition) Stored(from record.Origin) ([]segment.Stored, error) {
	log, err := p.openLog()
	if err != nil {
		return nil, err
	}
	return log.Stored(from)
}

// Deliver commits records to the partition log. A log whose failure is lasting is dropped, so that
// the next attempt recovers it from disk.
func (p *partition) Deliver(records []segment.Record) (int64, error) {
	log, err := p.openLog()
	if err != nil {
		return 0, err
	}
	base, err := log.Commit(records)
	if err != nil && log.Err() != nil {
		p.dropLog(log)
	}
	return base, err
}

// ParkedLog describes the messages that wait in a parked log because their partition takes none.
type ParkedLog = dispatch.ParkedLog

// Parked describes all parked logs, ordered by the names of their directories. It does no I/O. So
// the size of a log from an earlier life is known only when its partition has been asked once.
func (e *Engine) Parked() []ParkedLog { return e.dispatcher.Parked() }

// findParked looks for the parked logs of an earlier life. mark is nil after an unclean stop.
func (e *Engine) findParked(mark *cleanmark.Mark) error {
	if mark == nil {
		return e.dispatcher.FindParked(nil)
	}
	return e.dispatcher.FindParked(mark.Parked)
}
