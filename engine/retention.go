package engine

import (
	"errors"
	"math"
	"slices"
	"sync/atomic"

	"narad/engine/age"
	"narad/env"
	"narad/segment"
)

// unknownExpiry is earlier than every cutoff that removes anything.
const unknownExpiry = math.MinInt64

// coldRounds is the default of ColdRetentionInterval, in retention rounds.
const coldRounds = 5

// retention is the task that removes expired messages (RET-03…RET-05). It looks at open logs once a
// minute, and at closed logs in every fifth round. It opens a closed log only if a segment in it is
// known to have expired, and closes it again.
//
// A message lives at least for the retention of its topic, and is gone at most about twice that
// time after it was written. A segment can be removed when its last record is that old, and it is
// sealed when its first record is that old.
type retention struct {
	engine *Engine
	loop   *env.Loop
	ages   age.Clock
	shown  atomic.Pointer[age.Clock] // a copy of ages for other tasks
	rounds int64
}

func (e *Engine) startRetention() *retention {
	r := &retention{engine: e, loop: e.env.NewLoop()}
	if err := r.ages.Load(e.root, e.env.Now(), e.env.Wall().UnixMilli()); err != nil {
		e.emit(ClockMarkIgnored{Err: err})
	}
	r.readClocks()
	r.loop.Every("retention", e.opts.RetentionInterval, r.run)
	return r
}

func (r *retention) stop() {
	r.loop.Stop()
	r.readClocks()
}

// readClocks looks for a jump of the wall clock, and saves the result if a topic has a retention.
func (r *retention) readClocks() {
	e := r.engine
	r.ages.Observe(e.env.Now(), e.env.Wall().UnixMilli())
	r.shown.Store(r.ages.Clone())
	if slices.ContainsFunc(e.allTopics(), func(t *topic) bool { return t.settings.Load().RetentionMs > 0 }) {
		r.ages.Save(e.root)
	}
}

func (r *retention) run() {
	e := r.engine
	r.readClocks()
	r.rounds++
	cold, begun := r.rounds%int64(e.opts.ColdRetentionInterval/e.opts.RetentionInterval) == 0, e.env.Now()
	opened := r.round(cold)
	e.emit(RetentionRun{Took: e.env.Now().Sub(begun), Cold: cold, Opened: opened})
}

// round visits the partitions of all topics that have a retention (RET-10), and returns how many
// closed ones it opened.
func (r *retention) round(cold bool) (opened int) {
	for _, t := range r.engine.allTopics() {
		retention := t.settings.Load().RetentionMs
		if retention <= 0 {
			continue
		}
		cutoff := r.ages.Cutoff(retention)
		for _, p := range t.partitions() {
			if r.loop.Stopped() {
				return opened
			}
			if p.retain(cutoff, cold) {
				opened++
			}
		}
	}
	return opened
}

// retain removes the segments whose records were all committed before the cutoff. It reports
// whether it opened a closed partition for that.
func (p *partition) retain(cutoff int64, cold bool) (opened bool) {
	p.queue.mu.Lock()
	cutoff = p.shift.Cutoff(cutoff)
	p.queue.mu.Unlock()
	log, _, err := p.opened()
	switch {
	case err != nil:
	case log != nil:
		p.retainLog(log, cutoff)
	case cold && cutoff > p.expiry.Load():
		return p.retainClosed(cutoff)
	}
	return false
}

func (p *partition) retainLog(log *segment.Log, cutoff int64) (segment.Retained, error) {
	e := p.topic.engine
	r, err := log.Retain(cutoff)
	if r.Segments > 0 {
		e.emit(RetentionRemoved{
			Key: p.key, Incarnation: p.topic.info.ID, Segments: r.Segments, Records: r.Records, Bytes: r.Bytes, Oldest: r.Oldest,
		})
	}
	if err != nil && !errors.Is(err, segment.ErrClosed) {
		e.emit(RetentionFailed{p.key, err})
		if log.Err() != nil {
			p.dropLog(log)
		}
	}
	return r, err
}

// retainClosed examines a closed partition and opens it only if a segment in it has expired. If
// another task is using the partition, retainClosed does not wait: the next round looks again.
func (p *partition) retainClosed(cutoff int64) (opened bool) {
	if !p.queue.fence.TryLock() {
		return false
	}
	defer p.queue.fence.Unlock()
	e := p.topic.engine
	if log, _, err := p.opened(); log != nil || err != nil {
		return false
	}
	next, known, err := p.peek()
	if err != nil {
		e.emit(RetentionFailed{p.key, err})
		return false
	}
	if known && cutoff <= next {
		p.expiry.Store(next)
		return false
	}
	since := e.env.Now()
	log, err := p.openLogLocked()
	if err != nil {
		e.emit(RetentionFailed{p.key, err})
		return false
	}
	r, err := p.retainLog(log, cutoff)
	if p.closeUnused(log, since) && err == nil {
		p.expiry.Store(r.Next)
	}
	return true
}

// peek needs p.queue.fence.
func (p *partition) peek() (next int64, known bool, err error) {
	dir, err := p.topic.engine.root.OpenDir(p.path())
	if err != nil {
		return 0, false, err
	}
	defer dir.Close()
	return segment.Peek(dir)
}

// closeUnused closes a log that was opened only to examine it, unless another task has used the
// partition since. It needs p.queue.fence.
func (p *partition) closeUnused(log *segment.Log, since env.Instant) bool {
	p.queue.mu.Lock()
	if p.log != log || p.queue.table != nil || env.Instant(p.used.Load()) >= since {
		p.queue.mu.Unlock()
		return false
	}
	_, dir := p.detach()
	p.queue.mu.Unlock()
	log.Close()
	dir.Close()
	return true
}
