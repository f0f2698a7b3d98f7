package client

import (
	"cmp"
	"errors"
	"time"
)

const (
	maxFetch   = 100 // messages; the server's limit for one consume
	maxFetches = 4   // in flight for one call to Work
	// fetchGrowth is how many times more messages a fetch asks for than the previous one got.
	fetchGrowth = 4
	// maxVisibility is the longest lease that a consume can ask for.
	maxVisibility = 12 * time.Hour
	// avoidWaits is for how many long polls' time Work avoids a node that alone has no messages.
	avoidWaits = 10
)

// fetcher is the state from which Work decides when to fetch, and how much.
type fetcher struct {
	terms leaseTerms // zero until the topic has been described
	// limit caps the size of a fetch. A waiting consume counts against its user's limit with all
	// that it asks for, so the cap follows the supply: 1 in an idle topic, maxFetch in a busy one.
	limit    int
	backlog  bool // the last fetch got all that it asked for
	inFlight int
	claimed  int              // sum of the claims of the fetches in flight
	failures int              // consecutive failed fetches
	backoff  <-chan time.Time // if not nil, no fetch starts until it fires

	supplied bool  // the last successful fetch got messages
	dry      *node // see noteSupply
	dryUntil time.Time
}

// leaseTerms describes the leases that Work takes.
type leaseTerms struct {
	length  time.Duration
	tracked bool // the length is Work's choice, and every consume asks for it
}

// termsFor returns the terms for a topic with the given visibility timeout.
func (w *work) termsFor(timeout time.Duration, tracked bool) leaseTerms {
	length := cmp.Or(timeout, w.opts.Visibility)
	if tracked {
		length = min(cmp.Or(w.opts.Visibility, timeout), maxVisibility)
	}
	return leaseTerms{max(length, time.Millisecond), tracked}
}

// fetch is one batch consume.
type fetch struct {
	size  int // messages asked for
	claim int // room that dispatch keeps for it: size, or 0 once it is overdue

	// The fetch's goroutine owns these until it sends the fetch to work.fetched.
	terms  leaseTerms
	detour detour
	jobs   []*job
	err    error
}

// startFetches asks for as many messages as there is room for. Workers that become idle during a
// fetch wait for the next one, unless they could fill a whole batch of their own.
func (w *work) startFetches() {
	for w.backoff == nil && w.inFlight < maxFetches {
		size := min(w.room()-w.claimed, w.limit)
		first := w.claimed == 0 && size > 0
		worthAnother := w.backlog && size == maxFetch
		if !first && !worthAnother {
			return
		}
		ticket, ok := w.client.isolator.tryEnter()
		if !ok {
			return
		}

		f := &fetch{size: size, claim: size, terms: w.terms}
		if time.Now().Before(w.dryUntil) {
			f.detour.avoid = w.dry
		}
		w.inFlight++
		w.claimed += size
		w.pending.Go(func() {
			defer ticket.leave()
			w.runFetch(f)
		})
	}
}

// runFetch performs f and hands it to dispatch. If Work has stopped, it releases the messages.
func (w *work) runFetch(f *fetch) {
	// A fetch that is stuck at one node must not keep Work from asking the others. Even a single
	// address may have several nodes behind it.
	timer := time.AfterFunc(w.opts.Wait+overdueAfter, func() { send(w.leasing, w.overdue, f) })
	defer timer.Stop()

	f.err = w.consume(f)
	if !send(w.leasing, w.fetched, f) {
		for _, j := range f.jobs {
			j.release()
		}
	}
}

// send sends v, and returns false if p ends first.
func send[T any](p phase, to chan<- T, v T) bool {
	select {
	case to <- v:
		return true
	case <-p.ctx.Done():
		return false
	}
}

// consume fills in f.jobs, and f.terms if they are unknown or out of date.
func (w *work) consume(f *fetch) error {
	inDoubt := w.termsInDoubt.Swap(false)
	termsKnown := f.terms != leaseTerms{} && !inDoubt
	if !termsKnown {
		t, err := w.client.Topic(w.leasing.ctx, w.topic)
		if err != nil {
			return err
		}
		f.terms = w.termsFor(time.Duration(t.VisibilityMs)*time.Millisecond, t.Tracked)
	}
	if w.leasing.ended() {
		return nil
	}

	o := ConsumeOptions{
		Wait: w.client.isolator.shorten(w.opts.Wait), Partition: w.opts.Partition, Max: f.size,
		Fair: true, retryCtx: w.leasing.ctx, detour: &f.detour,
	}
	if f.terms.tracked {
		o.Visibility = f.terms.length
		o.tentative = w.opts.isolates()
	}
	got, err := w.client.ConsumeBatch(w.awaiting.ctx, w.topic, o)
	// A tracked topic may have been deleted, and a plain one created in its place.
	mayBePlain := termsKnown && f.terms.tracked && errors.Is(err, ErrExists)
	switch {
	case mayBePlain:
		f.terms = leaseTerms{}
		return nil
	case errors.Is(err, ErrEmpty):
		return nil
	case err != nil:
		return err
	}

	becameTracked := !f.terms.tracked && len(got) > 0 && got[0].DeliveryCount > 0
	if becameTracked {
		f.terms = w.termsFor(f.terms.length, true)
	}
	f.jobs = make([]*job, len(got))
	for i := range got {
		f.jobs[i] = w.newJob(&got[i], f.terms.length, becameTracked)
	}
	return nil
}

// unclaim makes the room that was kept for f available again.
func (w *work) unclaim(f *fetch) {
	w.claimed -= f.claim
	f.claim = 0
}

// noteSupply avoids a node that has no messages while the others do. It may be cut off from them,
// and each of its turns would then leave the workers idle for a whole long poll.
func (w *work) noteSupply(f *fetch) {
	switch {
	case len(f.jobs) > 0:
	case w.supplied:
		w.dry, w.dryUntil = f.detour.asked, time.Now().Add(avoidWaits*w.opts.Wait)
	case f.detour.asked != w.dry: // the topic is idle
		w.dry = nil
	}
	w.supplied = len(f.jobs) > 0
}

// receive takes in the result of a fetch.
func (w *work) receive(f *fetch) {
	w.unclaim(f)
	w.inFlight--
	w.terms = f.terms
	for _, j := range f.jobs {
		w.accept(j)
	}

	w.backlog = len(f.jobs) >= f.size
	limit := min(max(fetchGrowth*len(f.jobs), 1), maxFetch)
	if w.backlog {
		limit = max(limit, w.limit) // it was small for lack of room, not of messages
	}
	w.limit = limit

	switch {
	case f.err == nil:
		w.failures = 0
		w.noteSupply(f)
	case w.leasing.ended():
	case retryable(f.err):
		w.opts.Report(f.err)
		w.failures++
		w.backoff = time.After(w.client.backoff(w.failures, asError(f.err)))
	default:
		w.rejection = f.err
		w.leasing.end()
	}
}
