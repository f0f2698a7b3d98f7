// Package worker is "narad work". It passes the messages of one or more topics to a [Command] or an
// [Endpoint].
//
// [client.Client.Work] owns every lease. This package runs a job for as long as Work's context
// allows, and translates the result. It keeps these rules:
//
//   - A job is acked only if its handler has succeeded without being told to end.
//   - A job that never reached its handler is released, which is no failure. If that is in doubt,
//     it is released only once, or a job that crashes the application would never fail.
//   - A job that is put off uses no delivery. One whose application dies is reported as a crash, so
//     that the server can find out which job is to blame.
//   - A job gets none of the worker's credentials.
//   - No process in a command's group outlives its job. Only Linux ensures that if the worker is
//     killed, and Windows ends only the command itself.
package worker

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"narad/client"
)

// Handler runs jobs. It is safe for concurrent use.
type Handler interface {
	// handle runs one job, and returns soon after ctx has ended.
	handle(ctx context.Context, m *client.Message) result
	// probe checks that jobs can run; see [client.WorkOptions.Probe].
	probe(ctx context.Context) error
}

// Options configures [Run].
type Options struct {
	client.WorkOptions // Run sets Probe, Report and Monitor
	Log                *slog.Logger
	// Metrics, if not nil, is where Run serves health checks and metrics. Run closes it.
	Metrics net.Listener
}

// outcome is how a job has ended.
type outcome int

const (
	done outcome = iota
	failed
	rejected
	later        // the handler has asked for the job to be put off
	crashed      // the application has gone away during the job
	interrupted  // the job's context has ended
	terminated   // somebody else has sent the command a signal that also stops the worker
	cutOff       // the application has gone away, probably before it had read the job
	notReady     // the job has not reached a working handler
	outputClosed // the command has failed, and nobody reads its output any more
)

// result is what a Handler says about a job.
type result struct {
	outcome outcome
	text    string        // why it has not succeeded
	delay   time.Duration // for how long it is put off
}

// defaultDelay is how long a job is put off if its handler names no time.
const defaultDelay = 10 * time.Second

var errOutputClosed = errors.New("standard output is closed")

// worker holds the state of one call to Run.
type worker struct {
	Options
	handler          Handler
	hasSeveralTopics bool
	excuses          excuses
	metrics          *metrics
	running          context.Context // ends when the drain begins
	stop             context.CancelCauseFunc

	warnPlain sync.Once
}

// adviseIfPlain warns, once, if a job that has not succeeded is in a plain topic.
func (w *worker) adviseIfPlain(m *client.Message) {
	const advice = "in a plain topic, a job that keeps failing or is put off stops its partition once " +
		"--max-acked-ahead later ones are done; narad topic edit --tracked prevents that"
	if m.DeliveryCount == 0 {
		w.warnPlain.Do(func() { w.Log.Warn(advice) })
	}
}

// Run handles the messages of the topics until ctx ends or o.IdleTimeout passes. It returns an
// error if the server refuses the worker, or if nobody reads a command's output.
func Run(ctx context.Context, c *client.Client, topics []client.WeightedTopic, h Handler, o Options) error {
	w := &worker{Options: o, handler: h, hasSeveralTopics: len(topics) > 1}
	var names []string
	for _, t := range topics {
		names = append(names, t.Name)
	}
	var started []any
	if len(names) == 1 {
		w.Log = o.Log.With("topic", names[0])
	} else { // each job's lines name its topic
		started = []any{"topics", strings.Join(names, ",")}
	}
	w.Probe, w.Report = h.probe, w.report
	w.running, w.stop = context.WithCancelCause(ctx)
	defer w.stop(nil)
	w.Monitor = new(client.WorkMonitor)
	w.metrics = newMetrics(names, o.Workers, w.Monitor)
	if o.Metrics != nil {
		defer w.serve(o.Metrics)()
	}

	// Work would retry for ten seconds before it mentions a wrong address.
	if err := reach(ctx, c, names[0]); errors.Is(err, client.ErrNoResponse) && ctx.Err() == nil {
		w.Log.Warn("waiting for the server", "error", err)
	}
	w.Log.Info("started", append(started, "workers", w.Workers)...)
	defer context.AfterFunc(ctx, func() { w.Log.Info("stopping", "drain", w.Drain.String()) })()

	hidesJobs := func(topic string) bool { return mayHideJobs(w.running, c, topic, w.hasSeveralTopics) }
	err := c.WorkTopics(w.running, topics, w.WorkOptions, w.handle)
	for err == nil && w.running.Err() == nil && slices.ContainsFunc(names, hidesJobs) {
		w.Log.Warn("no job has come, but part of the topic is unavailable; waiting for it")
		err = c.WorkTopics(w.running, topics, w.WorkOptions, w.handle)
	}
	if context.Cause(w.running) == errOutputClosed {
		return errOutputClosed
	}
	return err
}

// reach makes one brief request about a topic.
func reach(ctx context.Context, c *client.Client, topic string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, err := c.Topic(ctx, topic)
	return err
}

// mayHideJobs reports whether a topic may seem idle only because a node is down.
func mayHideJobs(ctx context.Context, c *client.Client, topic string, isOneOfSeveral bool) bool {
	t, err := c.Topic(ctx, topic)
	isRejected := errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrForbidden) ||
		errors.Is(err, client.ErrBadRequest)
	if isOneOfSeveral && isRejected {
		return false // the worker has gone on without it
	}
	return ctx.Err() == nil && (err != nil || t.Partial)
}

// maxLoggedKey is how many bytes of a job's key the log has.
const maxLoggedKey = 128

// logOf returns a log whose lines name a job.
func (w *worker) logOf(m *client.Message) *slog.Logger {
	var attrs []any
	if w.hasSeveralTopics {
		attrs = append(attrs, "topic", m.Topic)
	}
	attrs = append(attrs, "partition", m.Partition, "offset", m.Offset)
	if len(m.Key) > 0 {
		attrs = append(attrs, "key", string(m.Key[:min(len(m.Key), maxLoggedKey)]))
	}
	if m.DeliveryCount > 0 {
		attrs = append(attrs, "id", m.ID, "delivery", m.DeliveryCount)
	}
	return w.Log.With(attrs...)
}

// handle is Work's handler.
func (w *worker) handle(ctx context.Context, m *client.Message) error {
	log := w.logOf(m)
	began := time.Now()
	w.metrics.begin(m, began)
	stopLogging := logWhileRunning(log, began)
	r := w.run(ctx, m)
	stopLogging()
	w.metrics.end(m, r.outcome)
	log = log.With("duration_ms", time.Since(began).Milliseconds())

	switch r.outcome {
	case done:
		w.excuses.forget(m)
		log.Info("job done")
		return nil
	case notReady: // Work reports it, once for all jobs
		return jobError{r.text, client.ErrNotReady}
	case later:
		log.Info("job put off", "delay", r.delay.String(), "reason", r.text)
		w.adviseIfPlain(m)
		return jobError{r.text, client.Later(r.delay)}
	case interrupted:
		log.Warn("job interrupted", "error", r.text)
		return jobError{r.text, context.Canceled}
	}
	return jobError{r.text, w.fail(m, r.outcome, log.With("error", r.text))}
}

// fail logs a job that has failed, crashed or been rejected, and returns the verdict for Work.
func (w *worker) fail(m *client.Message, o outcome, log *slog.Logger) error {
	defer w.adviseIfPlain(m)
	switch o {
	case rejected:
		log.Warn("job rejected")
		return client.ErrReject
	case crashed:
		log.Warn("job failed", "note", "the application has gone away, possibly because of another job")
		return errors.Join(client.ErrNack, client.ErrCrashed)
	}
	log.Warn("job failed")
	return client.ErrNack
}

// A job is logged once it has run for longJob, and again whenever its age has doubled, but at least
// once in maxSilence. So the log shows which worker has a job that hangs.
const (
	longJob    = 10 * time.Second
	maxSilence = time.Hour
)

// logWhileRunning logs a long job until stop is called.
func logWhileRunning(log *slog.Logger, began time.Time) (stop func()) {
	ended := make(chan struct{})
	go func() {
		for wait := longJob; !waitAtMost(wait, ended); wait = min(time.Since(began), maxSilence) {
			log.Info("job still running", "duration_ms", time.Since(began).Milliseconds())
		}
	}()
	return func() { close(ended) }
}

// signalSkew is how much earlier than the worker a handler may get a signal that is sent to both.
const signalSkew = 200 * time.Millisecond

// run calls the handler, and decides whether the job is to blame if it was cut short. The outcome
// is not terminated, cutOff or outputClosed.
func (w *worker) run(ctx context.Context, m *client.Message) result {
	r := w.handler.handle(ctx, m)

	switch cause := context.Cause(ctx); {
	case r.outcome == interrupted && errors.Is(cause, client.ErrTimedOut):
		return result{outcome: failed, text: describe(cause.Error(), r.text)}
	case r.outcome == interrupted && errors.Is(cause, client.ErrLeaseLost):
		r.text = "its lease was lost"
	case r.outcome == interrupted:
		r.text = "it outlasted the drain"
	case r.outcome == cutOff && w.excuses.try(m):
		r.outcome = notReady
	case r.outcome == cutOff || r.outcome == crashed:
		r.outcome = w.unlessStopping(crashed)
	case r.outcome == outputClosed:
		w.stop(errOutputClosed)
		r.outcome = interrupted
	case r.outcome == terminated:
		r.outcome = w.unlessStopping(failed)
	}
	return r
}

// unlessStopping returns o, the outcome of a job whose process has gone, or interrupted if the
// worker is being stopped too. Kubernetes signals all containers of a pod at once, and by default
// systemd does the same to the processes of a unit.
func (w *worker) unlessStopping(o outcome) outcome {
	select {
	case <-w.running.Done():
		return interrupted
	case <-time.After(signalSkew):
		return o
	}
}

// report logs Work's errors, except those that handle has logged.
func (w *worker) report(err error) {
	switch _, isJobError := errors.AsType[jobError](err); {
	case errors.Is(err, client.ErrNotReady):
		w.Log.Warn("the handler is not ready, so jobs wait", "error", err)
	case errors.Is(err, client.ErrSlowdown):
		w.Log.Error("no job succeeds, so the worker slows down; check the handler", "error", err)
	case errors.Is(err, client.ErrHeld):
		w.Log.Info("topic held back", "reason", err)
	case isJobError:
	case errors.Is(err, client.ErrReject):
		w.Log.Warn("rejected job kept", "error", err)
	default:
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
