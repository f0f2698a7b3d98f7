// Package worker is "narad work". It passes the messages of a topic to a [Command] or an
// [Endpoint].
//
// [client.Client.Work] owns every lease. This package runs a job for as long as Work's context
// allows, and translates the result. It keeps these rules:
//
//   - A job is acked only if its handler has succeeded without being told to end.
//   - A job that never reached its handler is released, which is no failure. If that is in doubt,
//     it is released only once, or a job that crashes the application would never fail.
//   - A failed job always waits before its next delivery.
//   - No process in a command's group outlives its job. Only Linux ensures that if the worker is
//     killed, and Windows ends only the command itself.
package worker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"narad/client"
)

// Handler runs jobs. It is safe for concurrent use.
type Handler interface {
	// handle runs one job, and returns soon after ctx has ended.
	handle(ctx context.Context, m *client.Message) result
}

// Options configures [Run].
type Options struct {
	client.WorkOptions               // Run sets Report
	Timeout            time.Duration // after which a job fails; zero means never
	Log                *slog.Logger
}

// outcome is how a job has ended.
type outcome int

const (
	done outcome = iota
	failed
	rejected
	interrupted  // the job's context has ended
	terminated   // somebody else has sent the command SIGTERM or SIGINT
	cutOff       // the application has gone away, before the job or because of it
	notReady     // the job has not reached a working handler
	outputClosed // the command has failed, and nobody reads its output any more
)

// result is what a Handler says about a job.
type result struct {
	outcome    outcome
	text       string        // why it has not succeeded
	retryAfter time.Duration // zero if the handler has no preference
	general    bool          // the failure suggests that the next jobs would fail too
}

var (
	errTimeout      = errors.New("timed out")
	errOutputClosed = errors.New("standard output is closed")
)

// worker holds the state of one call to Run.
type worker struct {
	Options
	handler Handler
	retries *retries
	running context.Context // ends when the drain begins
	stop    context.CancelCauseFunc

	warnPlain sync.Once
}

const plainAdvice = "in a plain topic, a job that keeps failing stops its partition once " +
	"--max-acked-ahead later ones are done; see narad topic edit --dead-letter"

// Run handles the messages of a topic until ctx ends or o.IdleTimeout passes. It returns an error
// if the server refuses the worker, or if nobody reads a command's output.
func Run(ctx context.Context, c *client.Client, topic string, h Handler, o Options) error {
	w := &worker{Options: o, handler: h, retries: &retries{client: c, topic: topic}}
	w.Log = o.Log.With("topic", topic)
	w.Report = w.report
	w.running, w.stop = context.WithCancelCause(ctx)
	defer w.stop(nil)

	// Work would retry for ten seconds before it mentions a wrong address.
	if err := w.retries.refresh(ctx); errors.Is(err, client.ErrNoResponse) && ctx.Err() == nil {
		w.Log.Warn("waiting for the server", "error", err)
	}
	w.Log.Info("started", "workers", w.Workers)
	defer context.AfterFunc(ctx, func() { w.Log.Info("stopping", "drain", w.Drain.String()) })()

	err := c.Work(w.running, topic, w.WorkOptions, w.handle)
	for err == nil && w.running.Err() == nil && mayHideJobs(w.running, c, topic) {
		w.Log.Warn("no job has come, but part of the topic is unavailable; waiting for it")
		err = c.Work(w.running, topic, w.WorkOptions, w.handle)
	}
	if context.Cause(w.running) == errOutputClosed {
		return errOutputClosed
	}
	return err
}

// mayHideJobs reports whether a topic may seem idle only because a node is down.
func mayHideJobs(ctx context.Context, c *client.Client, topic string) bool {
	t, err := c.Topic(ctx, topic)
	return ctx.Err() == nil && (err != nil || t.Partial)
}

// handle is Work's handler.
func (w *worker) handle(ctx context.Context, m *client.Message) error {
	began := time.Now()
	r := w.run(ctx, m)
	facts := []any{"partition", m.Partition, "offset", m.Offset}
	if m.DeliveryCount > 0 {
		facts = append(facts, "id", m.ID, "delivery", m.DeliveryCount)
	}
	facts = append(facts, "duration_ms", time.Since(began).Milliseconds())

	switch r.outcome {
	case done:
		w.retries.forget(m)
		w.Log.Info("job done", facts...)
		return nil
	case notReady: // Work reports it, once for all jobs
		return jobError{r.text, client.ErrNotReady}
	case interrupted:
		w.Log.Warn("job interrupted", append(facts, "error", r.text)...)
		return jobError{r.text, context.Canceled}
	}

	facts = append(facts, "error", r.text)
	policy := w.retries.policy(ctx)
	if r.outcome == rejected {
		if !policy.lacksDeadLetters {
			w.Log.Warn("job rejected", facts...)
			return jobError{r.text, client.ErrReject}
		}
		facts = append(facts, "note", "rejected, but kept because the topic has no dead-letter topic")
	}
	w.Log.Warn("job failed", facts...)
	if m.DeliveryCount == 0 {
		w.warnPlain.Do(func() { w.Log.Warn(plainAdvice) })
	}
	if r.retryAfter == 0 && !policy.hasBackoff {
		r.retryAfter = w.retries.nextBackoff(m)
	}
	verdict := client.ErrNack
	if r.retryAfter > 0 {
		verdict = client.RetryAfter(r.retryAfter)
	}
	if r.general {
		verdict = errors.Join(verdict, client.ErrNotReady)
	}
	return jobError{r.text, verdict}
}

// signalSkew is how much earlier than the worker a command may get a signal that is sent to both.
const signalSkew = 200 * time.Millisecond

// run calls the handler, and decides whether the job is to blame if it was cut short. The outcome
// is not terminated, cutOff or outputClosed.
func (w *worker) run(ctx context.Context, m *client.Message) result {
	if w.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, w.Timeout, errTimeout)
		defer cancel()
	}
	r := w.handler.handle(ctx, m)

	switch cause := context.Cause(ctx); {
	case r.outcome == interrupted && cause == errTimeout:
		return result{outcome: failed, text: describe(fmt.Sprint("timed out after ", w.Timeout), r.text)}
	case r.outcome == interrupted && errors.Is(cause, client.ErrLeaseLost):
		r.text = "its lease was lost"
	case r.outcome == interrupted:
		r.text = "it outlasted the drain"
	case r.outcome == cutOff && w.retries.tryExcuse(m):
		r.outcome = notReady
	case r.outcome == cutOff:
		r.outcome = failed
	case r.outcome == outputClosed:
		w.stop(errOutputClosed)
		r.outcome = interrupted
	case r.outcome == terminated: // by default, systemd stops a unit by signalling all its processes
		select {
		case <-w.running.Done():
			r.outcome = interrupted
		case <-time.After(signalSkew):
			r.outcome = failed
		}
	}
	return r
}

// report logs Work's errors, except those that handle has logged.
func (w *worker) report(err error) {
	switch _, isJobError := errors.AsType[jobError](err); {
	case errors.Is(err, client.ErrNotReady):
		w.Log.Warn("the handler is not ready, so jobs wait", "error", err)
	case !isJobError:
		w.Log.Warn("request to the server failed", "error", err)
	}
}

// jobError is a job's error text. It wraps the error that tells Work what to do with the job.
type jobError struct {
	text    string
	verdict error
}

func (e jobError) Error() string { return e.text }
func (e jobError) Unwrap() error { return e.verdict }

// maxDetail is how many bytes of a handler's own words go into a job's error. The server keeps 256,
// and the rest is for the status.
const maxDetail = 220

// describe joins a status and the handler's own words, if any, in one line.
func describe(status, detail string) string {
	words := strings.Fields(strings.ToValidUTF8(detail, ""))
	if len(words) == 0 {
		return status
	}
	return status + ": " + strings.Join(words, " ")
}
