package engine

import (
	"errors"

	"narad/engine/event"
	"narad/env"
	"narad/segment"
)

// manyPartitions is the largest number of partitions whose open logs a scan looks up in one go
// (CON-14).
const manyPartitions = 16

// try tries the partitions once and takes the first available message. It never waits:
// it returns ErrEmpty if no partition has one.
func (t *topic) try(pinned int32, via event.Handout) (found *Delivery, err error) {
	var clock scanClock
	err = t.pass(pinned, func(p *partition, log *segment.Log) (done bool, err error) {
		if found, err = p.take(log, &clock, via); errors.Is(err, ErrEmpty) {
			return false, nil
		}
		return true, err
	})
	if found == nil && err == nil {
		if via == event.HandoutScan {
			t.want()
		}
		return nil, ErrEmpty
	}
	return found, err
}

// pass calls visit for the pinned partition, or for all partitions from a start that rotates
// until visit is done.
//
// For the first partition visit gets a nil log and resolves the log alone (CON-12). Most scans end
// there. Otherwise pass looks up the open logs of all others under one lock (CON-13). visit gets a
// nil log for a partition that is not open, and for every partition if the topic has more than
// manyPartitions (CON-14). So a partition that cannot be opened matters only when the pass reaches
// it (CON-15), and it ends the pass only if all other partitions are refused, too.
func (t *topic) pass(pinned int32, visit visitor) error {
	all := t.partitions()
	if len(all) == 1 && t.engine.opts.Cluster == nil {
		pinned = 0
	}
	if pinned != AnyPartition {
		_, err := visit(all[pinned], nil)
		return all[pinned].judged(err)
	}
	var refused refusals
	n := uint32(len(all))
	start := t.start.Add(1) % n
	if done, err := t.visitOne(all[start], nil, &refused, visit); done || err != nil {
		return err
	}
	var open [manyPartitions]*segment.Log
	if n <= manyPartitions {
		t.logs.many(open[:])
	}
	for i := uint32(1); i < n; i++ {
		at := (start + i) % n
		var log *segment.Log
		if n <= manyPartitions {
			log = open[at]
		}
		if done, err := t.visitOne(all[at], log, &refused, visit); done || err != nil {
			return err
		}
	}
	return refused.outcome(n)
}

// scanClock remembers its reading, so that a scan of empty partitions reads the clock once.
type scanClock struct {
	reading env.Instant
	valid   bool
}

func (c *scanClock) now(e *env.Env) env.Instant {
	if !c.valid {
		c.reading, c.valid = e.Now(), true
	}
	return c.reading
}

// forget goes with each step that can take time: the next lease must not begin in the past.
func (c *scanClock) forget() { c.valid = false }

// Available implements [waitqueue.Source]. It opens closed partitions as a consume does (TOK-06).
// It counts only after that, so that no count grows old during I/O.
func (t *topic) Available() (n int) {
	for _, p := range t.partitions() {
		if p.here() && p.refusedNow() == nil {
			if _, err := p.open(); err != nil {
				_ = p.judged(err) // a refusal is noted; any other failure ends with a notify
			}
		}
	}
	for _, p := range t.partitions() {
		if p.refusedNow() == nil {
			n += p.available()
		} else {
			t.refused.Store(true)
		}
	}
	return n
}

// available returns how many reservations would succeed now, within the caps.
func (p *partition) available() int {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if p.log == nil || p.queue.table == nil || p.halted() {
		return 0
	}
	return int(p.queue.table.Available(p.log.HighWatermark(), p.log.Oldest()))
}
