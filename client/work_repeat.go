package client

import (
	"maps"
	"slices"
	"time"
)

// A crash or a failover undoes the acks of its last moments. If leases are durable, it keeps those
// that the acks had ended. Each would hold up its key until it expires, and then count as a
// failure. So whenever a request of the client fails, Work sends its recent acks once more. One
// that was not undone finds no lease, and changes nothing.

const (
	// ackMemory covers the ack window of a power loss, and the time to notice a silent node.
	ackMemory   = 5 * time.Second
	repeatEvery = 250 * time.Millisecond
)

// pastAck is an ack that the server has confirmed.
type pastAck struct {
	handle    string
	partition int
	at        time.Time
	expiry    time.Time // of the lease that it ended
}

// acked ends a job, given the result of its ack.
func (j *job) acked(err error) {
	if w := j.batch.work; err == nil && w.durable.Load() {
		w.mu.Lock()
		w.recent = append(w.recent, pastAck{j.handle, j.partition, time.Now(), j.expiry})
		w.mu.Unlock()
	}
	j.end(err)
}

// repeatAcks runs until leasing ends.
func (w *work) repeatAcks() {
	inDoubt := map[int][]pastAck{} // by partition
	seen := w.client.faults.Load()
	for sleep(w.leasing.ctx, repeatEvery) {
		faults := w.client.faults.Load()
		if faults == seen {
			w.takeRecent(ackMemory) // these are safe
		} else {
			for _, a := range w.takeRecent(0) {
				inDoubt[a.partition] = append(inDoubt[a.partition], a)
			}
		}
		seen = faults

		for partition, acks := range inDoubt {
			inDoubt[partition] = w.repeat(acks)
		}
		maps.DeleteFunc(inDoubt, func(_ int, acks []pastAck) bool { return len(acks) == 0 })
	}
}

// takeRecent removes and returns the acks that have at least the given age.
func (w *work) takeRecent(age time.Duration) []pastAck {
	w.mu.Lock()
	defer w.mu.Unlock()
	n, limit := 0, time.Now().Add(-age)
	for n < len(w.recent) && !w.recent[n].at.After(limit) {
		n++
	}
	taken := w.recent[:n]
	w.recent = w.recent[n:]
	return taken
}

// repeat sends the acks of one partition again, newest first. It returns those that must wait until
// the partition is back.
func (w *work) repeat(acks []pastAck) []pastAck {
	c, now := w.client, time.Now()
	acks = slices.DeleteFunc(acks, func(a pastAck) bool { return a.expiry.Before(now) })
	for len(acks) > 0 {
		from := max(len(acks)-maxSettle, 0)
		var handles []string
		for _, a := range acks[from:] {
			handles = append(handles, a.handle)
		}
		errs := c.applyOnce(w.leasing.ctx, c.pick(nil), w.topic, action{verb: VerbAck}, handles, true)
		if slices.ContainsFunc(errs, isTransient) {
			break
		}
		acks = acks[:from]
	}
	return acks
}
