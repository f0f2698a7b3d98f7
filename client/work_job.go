package client

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"
)

// job is a message that Work has leased. Its lease is renewed until somebody calls take, and that
// caller must then call settle.
type job struct {
	work    *work
	message *Message // belongs to the handler, which may change it
	ticket  *ticket

	handle    string
	partition int
	offset    int64
	tracked   bool
	length    time.Duration // of the lease
	renewal   action
	trail     trail // of the requests about the lease

	ctx    context.Context // the handler's
	cancel context.CancelCauseFunc

	mu      sync.Mutex
	timer   *time.Timer // for the next renewal
	expiry  time.Time   // the lease cannot last longer, as far as the client knows
	refused bool        // the server has refused a renewal
	taken   bool
}

// newJob starts to look after a message's lease. If the lease may have another length than the
// given one, set resize.
func (w *work) newJob(m *Message, length time.Duration, resize bool) *job {
	j := &job{
		work: w, message: m, ticket: w.client.isolator.enter(),
		handle: m.Handle, partition: m.Partition, offset: m.Offset, tracked: m.DeliveryCount > 0,
		length: length, renewal: action{verb: VerbExtend}, expiry: time.Now().Add(length),
	}
	j.ctx, j.cancel = context.WithCancelCause(w.handling.ctx)
	w.pending.Add(1)

	first := j.renewEvery()
	if resize {
		j.renewal.d = &j.length
		first = 0
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.timer = time.AfterFunc(first, j.renew)
	return j
}

// renewEvery is the time between renewals, and the limit for one request about the lease. If a
// request gets no response, that leaves a third of the lease to ask another node.
func (j *job) renewEvery() time.Duration { return j.length / 3 }

// renew extends the lease and schedules the next renewal, or else cancels the handler's context.
func (j *job) renew() {
	began := time.Now()
	err := j.persist(j.renewal)

	j.mu.Lock()
	defer j.mu.Unlock()
	switch {
	case j.taken:
	case err == nil:
		j.expiry = time.Now().Add(j.length)
		j.timer.Reset(j.renewEvery() - time.Since(began))
	default:
		j.refused = !isTransient(err)
		j.cancel(errors.Join(ErrLeaseLost, err))
	}
}

// confirm tells the server that a last delivery is about to start, or else cancels the handler's
// context. Until then its lease is tentative: if another job crashes the process, the expiry is no
// failure. The server takes an extension for a confirmation only if it names a length.
func (j *job) confirm() {
	if err := j.persist(action{verb: VerbExtend, d: &j.length}); err != nil {
		j.cancel(errors.Join(ErrLeaseLost, err))
	}
}

// errGoexit is the failure of a handler that neither returned nor panicked.
var errGoexit = errors.New("the handler called runtime.Goexit")

// run calls the handler and settles the message.
func (j *job) run() {
	// These stand unless the handler returns or panics.
	outcome, complaint := action{verb: VerbNack, text: errGoexit.Error()}, errGoexit
	defer func() {
		if p := recover(); p != nil {
			err := fmt.Errorf("panic: %v", p)
			outcome, complaint = failure(err), fmt.Errorf("%w\n%s", err, debug.Stack())
		}
		taken := j.take()
		j.work.returned <- j
		if taken {
			j.conclude(outcome, complaint)
		}
	}()

	if j.message.Isolated && j.work.opts.isolates() {
		j.confirm()
	}
	if j.ctx.Err() != nil { // the lease was lost before the start
		outcome, complaint = action{verb: VerbRelease}, nil
		return
	}
	outcome, complaint = j.classify(j.work.handle(j.ctx, j.message))
}

// classify returns what to do with the message, given its handler's result, and what to report.
func (j *job) classify(err error) (action, error) {
	// Once the handler's context has ended, any error but a deliberate one is taken to come from
	// that. A handler may also have used Work's own context, which ends earlier.
	sawStop := j.work.leasing.ended() && errors.Is(err, context.Canceled)
	interrupted := j.ctx.Err() != nil || sawStop
	switch {
	case err == nil:
		return action{verb: VerbAck}, nil
	case errors.Is(err, ErrNack):
		return failure(err), nil
	case interrupted && !errors.Is(err, ErrReject):
		return action{verb: VerbRelease}, err
	}
	return failure(err), err
}

// conclude reports how a handler ended, and settles its message.
func (j *job) conclude(outcome action, complaint error) {
	cause := context.Cause(j.ctx)
	switch {
	case errors.Is(cause, ErrLeaseLost):
		j.report(cause)
	case complaint != nil:
		j.report(fmt.Errorf("handler failed: %w", complaint))
	}
	j.settle(outcome)
}

// release gives back, in the background, a message whose handler has not been started.
func (j *job) release() {
	if j.take() {
		go j.settle(action{verb: VerbRelease})
	}
}

// abandon releases the message if its handler is still running. The process is probably about to
// exit, and the lease would then expire as a failure.
func (j *job) abandon() {
	if j.take() {
		j.report(errors.New("the handler ignores its context, so the message is released without it"))
		go j.settle(action{verb: VerbRelease})
	}
}

// take ends the renewals. It returns true only to its first caller.
func (j *job) take() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	first := !j.taken
	j.taken = true
	j.timer.Stop()
	return first
}

// settle acks, nacks or releases the message, and ends the job.
func (j *job) settle(a action) {
	defer j.work.pending.Done()
	defer j.ticket.leave()
	j.cancel(nil)
	// If renewals merely got no response, the lease may be alive, so it is worth one try.
	if j.refused {
		return
	}

	// A plain topic counts no failures, so it needs neither an error text nor a release.
	if !j.tracked {
		a.text = ""
		if a.verb == VerbRelease {
			a.verb = VerbNack
		}
	}
	err := j.persist(a)

	// A pause beyond the retention is refused. Without any pause the job would be retried at once.
	for errors.Is(err, ErrBadRequest) && a.d != nil && *a.d > time.Second {
		a.d = new(*a.d / 2)
		err = j.persist(a)
		if err == nil {
			j.report(fmt.Errorf("the topic refused the pause, so it was cut to %v", *a.d))
		}
	}

	// An old server refuses a release, and a topic may refuse a pause or a rejection. Fall back
	// to a plain nack.
	nack := action{verb: VerbNack, text: a.text}
	refused := errors.Is(err, ErrBadRequest) || errors.Is(err, ErrExists)
	if refused && a.verb != VerbAck && a != nack {
		j.report(err)
		err = j.persist(nack)
	}
	if err != nil {
		j.report(fmt.Errorf("ack or nack failed; the message will be redelivered: %w", err))
	}
}

// minLeaseTimeout keeps a very short lease from cutting off every request about it.
const minLeaseTimeout = 250 * time.Millisecond

// persist applies a to the lease. It tries once, and then again for as long as the lease can last.
func (j *job) persist(a action) error {
	c, settling := j.work.client, j.work.settling.ctx
	op := settleCall(j.work.topic, j.handle, a)
	op.trail = &j.trail
	op.maxPause = j.length / 10
	mayBeDone := false // as in Client.do
	for tries := 1; ; tries++ {
		ctx, cancel := context.WithTimeout(settling, max(j.renewEvery(), minLeaseTimeout))
		_, err := c.do(ctx, op)
		cancel()
		if mayBeDone && errors.Is(err, ErrLeaseLost) {
			return nil
		}
		if !j.tracked && errors.Is(err, ErrLeaseLost) {
			j.work.termsInDoubt.Store(true)
		}
		if !isTransient(err) {
			return err
		}

		e := asError(err)
		mayBeDone = mayBeDone || (a.ends() && mayBeSettled(e))
		pause := min(c.backoff(tries, e), op.maxPause)
		if !j.stillWants(a) || !sleep(settling, pause) {
			return err
		}
	}
}

// stillWants reports whether it is worth trying a again.
func (j *job) stillWants(a action) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	superseded := j.taken && !a.ends()
	return !superseded && time.Now().Before(j.expiry)
}

// isTransient reports whether a request with a deadline of its own may succeed if it is repeated.
func isTransient(err error) bool {
	return retryable(err) || errors.Is(err, context.DeadlineExceeded)
}

// report passes an error about the message to WorkOptions.Report.
func (j *job) report(err error) {
	j.work.opts.Report(fmt.Errorf("[p%d @%d]: %w", j.partition, j.offset, err))
}
