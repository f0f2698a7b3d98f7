package client

import (
	"cmp"
	"net/http"
	"slices"
	"sync/atomic"
	"time"
)

// Work gathers acks for a moment, and sends them in one of three ways:
//
//   - With its next fetch, which saves a request. This is for quick handlers, and for a client with
//     one address, since an ack should go to the node that delivered its message.
//   - In a request for several topics.
//   - In a batch at the topic's own route. The server sends an ack here if it has to wait for
//     another node or for the disk, so that it holds up nothing else.

const (
	// ackLinger is how long an ack waits for others while Work has more jobs.
	ackLinger = 5 * time.Millisecond
	// fetchLinger is how long a fetch waits for quick handlers, in order to carry their acks.
	fetchLinger = 2 * time.Millisecond
	// acksAloneFor is how long a topic's acks keep to its own route after a refusal.
	acksAloneFor = 10 * time.Second
	// noCarryingFor is how long a client's fetches carry no acks after the route has failed. The
	// server may be too old for it, or a proxy may not pass it on.
	noCarryingFor = time.Minute
)

// ackQueue gathers the acks for one node. work.mu guards it.
type ackQueue struct {
	jobs  []*job
	timer *time.Timer // runs while there are jobs
}

// ackLocked queues the ack of a job that has been taken. No batch waits for an earlier one, so a
// silent owner holds up no other partition's acks.
func (w *work) ackLocked(j *job) {
	q := w.acks[j.batch.node]
	if q == nil {
		q = new(ackQueue)
		q.timer = time.AfterFunc(ackLinger, func() {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.flushLocked(q)
		})
		w.acks[j.batch.node] = q
	}
	q.jobs = append(q.jobs, j)
	switch len(q.jobs) {
	case 1:
		q.timer.Reset(ackLinger)
	case maxSettle:
		w.flushLocked(q)
	}
}

// flushLocked sends the acks in q, if there are any.
func (w *work) flushLocked(q *ackQueue) {
	shared := w.takeSharedLocked(q)
	if len(shared) == 0 {
		return
	}
	if shared[0].batch.topic == shared[len(shared)-1].batch.topic {
		w.ackByTopic(shared)
	} else {
		go w.ackTogether(shared)
	}
}

// takeSharedLocked empties q. It sends the acks that must keep to their topic's route, and returns
// the others, sorted by topic.
func (w *work) takeSharedLocked(q *ackQueue) (shared []*job) {
	q.timer.Stop()
	jobs := q.jobs
	q.jobs = nil
	slices.SortStableFunc(jobs, func(a, b *job) int { return cmp.Compare(a.batch.topic.name, b.batch.topic.name) })

	var alone []*job
	now := time.Now()
	shared = slices.DeleteFunc(jobs, func(j *job) bool {
		isAlone := now.Before(j.batch.topic.acksAloneUntil)
		if isAlone {
			alone = append(alone, j)
		}
		return isAlone
	})
	w.ackByTopic(alone)
	return shared
}

// ackByTopic starts to ack jobs, which are sorted by topic, at their topics' own routes.
func (w *work) ackByTopic(jobs []*job) {
	for len(jobs) > 0 {
		n := 1
		for n < len(jobs) && jobs[n].batch.topic == jobs[0].batch.topic {
			n++
		}
		go w.apply(action{verb: VerbAck}, jobs[:n], (*job).end)
		jobs = jobs[n:]
	}
}

// ackTogether acks jobs of several topics in one request.
func (w *work) ackTogether(jobs []*job) {
	shortest := slices.MinFunc(jobs, func(a, b *job) int { return cmp.Compare(a.batch.length, b.batch.length) })
	ctx, cancel := shortest.batch.requestContext()
	defer cancel()
	n := w.nodeFor(jobs)
	var got topicsResponse
	_, err := w.client.attempt(ctx, n, topicsRequest{acks: jobs}.call(&got), true)
	w.endSharedAcks(jobs, n, got.acks, err)
}

// endSharedAcks takes in the results of acks that have shared a request to n, or its error. Those
// that it has not settled go on at their topics' own routes.
func (w *work) endSharedAcks(jobs []*job, n *node, results []response, err error) {
	var refused []*job
	for i, j := range jobs {
		first := outcome{node: n}
		switch {
		case err == nil:
			first = results[i].outcomeAt(n)
		case asError(err).NotDone() || asError(err).noRoute():
			first.err = ownCopy(err)
		default:
			// The server applies the acks first, so whatever has failed, they may have taken
			// effect.
			first.err = &Error{Cause: err}
		}
		switch e := asError(first.err); {
		case first.err == nil:
			j.end(nil)
		case err != nil && e.isRefusal(), e.Status == http.StatusPreconditionFailed:
			refused = append(refused, j)
		default:
			go func() { j.end(j.persist(action{verb: VerbAck}, &first)) }()
		}
	}
	if len(refused) == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, j := range refused {
		j.batch.topic.acksAloneUntil = time.Now().Add(acksAloneFor)
	}
	w.ackByTopic(refused)
}

// mayCarryAcks reports whether fetches may carry acks at all.
func (w *work) mayCarryAcks() bool {
	c := w.client
	return len(c.nodes) == 1 && w.opts.Partition == nil && time.Now().UnixNano() >= c.noCarryingUntil.Load()
}

// expectAcks is called for a fetch that has brought jobs. If the handlers are quick, the next fetch
// waits a moment for their acks, and those wait for the fetch.
func (w *work) expectAcks(f *fetch) {
	// The result of an ack comes only after the long poll. If it is overdue, there must be time
	// left to send the ack again.
	isShort := func(b *batch) bool { return min(b.length, offerLength) < 2*(w.opts.Wait+overdueAfter) }
	mayCarry := w.mayCarryAcks() && !slices.ContainsFunc(f.batches, isShort)

	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	goesAlone := func(b *batch) bool { return now.Before(b.topic.acksAloneUntil) }
	w.carryUntil = time.Time{}
	if mayCarry && w.pace.lastWasQuick && !slices.ContainsFunc(f.batches, goesAlone) {
		w.carryUntil = now.Add(fetchLinger)
	}
}

// awaitsAcks returns how long the next fetch should still wait for acks. With a prefetch it need
// not, because it finds those of earlier jobs.
func (w *work) awaitsAcks() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if busy := len(w.running) + len(w.queue); busy == 0 || busy > w.opts.Workers || w.carryUntil.IsZero() {
		return 0
	}
	return time.Until(w.carryUntil)
}

// takeAcks returns the acks that a fetch which starts now carries.
func (w *work) takeAcks() []*job {
	w.mu.Lock()
	defer w.mu.Unlock()
	expected := !w.carryUntil.IsZero()
	w.carryUntil = time.Time{}
	if q := w.acks[w.client.nodes[0]]; expected && q != nil {
		return w.takeSharedLocked(q)
	}
	return nil
}

// carriedAcks holds the acks of a fetch. Whoever takes them must see to it that they end.
type carriedAcks struct{ jobs atomic.Pointer[[]*job] }

func (c *carriedAcks) put(jobs []*job) {
	if len(jobs) > 0 {
		c.jobs.Store(&jobs)
	}
}

func (c *carriedAcks) peek() []*job { return derefJobs(c.jobs.Load()) }
func (c *carriedAcks) take() []*job { return derefJobs(c.jobs.Swap(nil)) }

func derefJobs(p *[]*job) []*job {
	if p == nil {
		return nil
	}
	return *p
}

// consumeWithAcks makes one attempt at a fetch that carries acks, and returns the response. It
// returns nil if f has no acks, or the attempt has failed. The caller then fetches without them.
func (w *work) consumeWithAcks(f *fetch) *topicsResponse {
	r := w.topicsRequest(f)
	if r.acks = f.acks.peek(); r.acks == nil {
		return nil
	}
	c, n := w.client, w.client.nodes[0]
	f.avoidNode.asked, f.avoidNode.askedAt = n, time.Now()
	got := new(topicsResponse)
	_, err := c.attempt(w.awaiting.ctx, n, r.call(got), true)
	w.endSharedAcks(f.acks.take(), n, got.acks, err)
	if err == nil {
		return got
	}
	if e := asError(err); e.foreign || e.noRoute() {
		c.noCarryingUntil.Store(time.Now().Add(noCarryingFor).UnixNano())
	}
	return nil
}

// resendAcks sends the acks of an overdue fetch again, by themselves.
func (w *work) resendAcks(f *fetch) {
	w.endSharedAcks(f.acks.take(), w.client.nodes[0], nil, &Error{Cause: errSilent})
}
