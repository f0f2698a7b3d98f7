//go:build integration

package systemtest

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/health"
)

// rule is a promise to the application. docs/internals/system-test.md describes each.
type rule string

const (
	invisible rule = "routine operations are invisible"
	received  rule = "a lease that no worker received ends soon"
	exclusive rule = "a handler ends before its lease"
	blameless rule = "a job pays nothing for its neighbour"
	contained rule = "trouble stays where it is"
)

const (
	unservedTime   = 2 * time.Second
	unreceivedTime = 20 * time.Second // until another worker has the message, with a failover
	deadLetterTime = 6 * time.Second  // until its key goes on
)

// The situations without which a run would prove nothing.
const (
	outlastedRestart = "a job that runs while a node stops"
	takenOver        = "a job that is taken over from a failed worker"
	killedInBacklog  = "a kill in the middle of a backlog"
	allPollsWaiting  = "all idle polls waiting at once"
	fifoRetried      = "a retry in a FIFO group"
	allHandlersBusy  = "a backlog behind busy handlers"
)

// situations gives the feature or step that must lead to each.
var situations = map[string]string{
	outlastedRestart: "routine", takenOver: "cut-worker", killedInBacklog: "kill-worker",
	allPollsWaiting: "quiet-queues", fifoRetried: "routine", allHandlersBusy: "application",
}

func (r *run) broken(rule rule, format string, args ...any) {
	r.violation("[%s] %s", rule, fmt.Sprintf(format, args...))
}

// waiveAfterCrash waives an anomaly if a node hung or crashed during an interval or shortly before
// it, and reports whether it did. No other fault leads to a waiver, and routine runs have neither.
func (r *run) waiveAfterCrash(anomaly string, from, to time.Duration) bool {
	return r.waive(anomaly, causeAmong(r.during(from-failoverTime, to), "", []string{"freeze", "crash"}))
}

// count returns the number of attempts that match.
func (a *application) count(match func(*job, *attempt) bool) (n int) {
	a.history.Lock()
	defer a.history.Unlock()
	for _, j := range a.jobs {
		for _, at := range j.attempts {
			if match(j, at) {
				n++
			}
		}
	}
	return n
}

// judge checks the history once the application has stopped.
func (a *application) judge() {
	a.checkCalls()
	for _, w := range workloads {
		jobs := slices.DeleteFunc(slices.Clone(a.jobs), func(j *job) bool { return j.workload != w || j.accepted == 0 })
		for _, j := range jobs {
			a.checkAttempts(j)
		}
		a.checkUnstarted(w, jobs)
		a.checkWaits(w, jobs)
	}
	for situation, cause := range situations {
		if a.plan.enables(cause) && !a.reached[situation] {
			a.violation("the run never had %s", situation)
		}
	}
}

// checkCalls checks that no call about a topic with three copies has failed or stalled.
func (a *application) checkCalls() {
	wasSlow := func(from, to time.Duration) string {
		return causeAmong(a.during(from, to), "", []string{"slow-survivors"})
	}
	for _, e := range a.errs {
		switch {
		case e.replicas == 1, e.at >= e.pod.harmed:
		case a.waiveAfterCrash("call failed", e.at-defaultLease/3, e.at): // the next renewal finds out
		case wasSlow(e.at, e.at) != "":
			a.broken(contained, "a call failed at %v, although nodes were up: %v", e.at, e.err)
		default:
			a.broken(invisible, "a call about %s failed at %v: %v", e.topic, e.at, e.err)
		}
	}
	for _, j := range a.jobs {
		if j.replicas == 3 && j.accepted-j.sent > unservedTime &&
			!a.waive("slow produce", wasSlow(j.sent, j.accepted)) && !a.waiveAfterCrash("slow produce", j.sent, j.accepted) {
			a.broken(invisible, "the produce of %v took from %v to %v", j, j.sent, j.accepted)
		}
	}
}

// checkAttempts checks that a job starts again only if its worker could not finish it, and only
// after that worker's handler has ended.
func (a *application) checkAttempts(j *job) {
	for i, at := range j.attempts {
		if j.length == longJob && causeAmong(a.during(at.from, at.to), "", []string{"stop"}) != "" {
			a.reach(outlastedRestart)
		}
		if i == 0 {
			continue
		}
		last := j.attempts[i-1]
		harmed := last.pod.harmed <= at.from
		if harmed {
			a.reach(takenOver)
		}
		drained := last.interrupted == context.Canceled && last.to >= last.pod.stopped+defaultDrain
		switch {
		case last.to <= at.from && (harmed || drained && at.delivery == last.delivery):
		case drained && a.releasedToVictim(j, last, at):
		case a.waiveAfterCrash("job repeated", last.from, at.from):
		case last.offset != at.offset:
			if !a.waiveAfterCrash("job stored twice", j.sent, j.accepted) {
				a.broken(invisible, "%v, sent at %v, was stored twice", j, j.sent)
			}
		case harmed:
			a.broken(exclusive, "%v started again at %v, but its handler ran until %v", j, at.from, last.to)
		default:
			a.broken(invisible, "%v ran from %v to %v, and again at %v", j, last.from, last.to, at.from)
		}
	}
}

// releasedToVictim reports whether a job that a stopping worker released has spent one lease with a
// worker that failed just then. No node can tell that nobody reads the response to its last poll.
func (a *application) releasedToVictim(j *job, released, next *attempt) bool {
	const transit = 100 * time.Millisecond
	wasPolling := func(p *pod) bool {
		return p.harmed-transit <= released.to && released.to <= p.harmed+p.lingers+transit
	}
	late := next.from - released.to - j.lease
	expired := next.delivery == released.delivery+1 && 0 <= late && late <= unreceivedTime
	return j.exposed && expired && next.offset == released.offset && slices.ContainsFunc(a.victims, wasPolling)
}

func TestReleasedJobIsChargedOnlyToAFailedWorker(t *testing.T) {
	const s = time.Second
	passes := func(w *workload, harmed time.Duration, next attempt) bool {
		a := &application{victims: []*pod{{harmed: harmed, lingers: defaultWait}}}
		return a.releasedToVictim(&job{workload: w}, &attempt{to: 13 * s, delivery: 1}, &next)
	}
	expired := attempt{from: 43 * s, delivery: 2}
	require.True(t, passes(longJobs, 12*s, expired))
	require.False(t, passes(longJobs, 11*s, expired), "its last poll had ended")
	require.False(t, passes(longJobs, 14*s, expired), "it would have started the job")
	require.False(t, passes(doomedJobs, 12*s, expired), "it does not consume that topic")
	require.False(t, passes(longJobs, 12*s, attempt{from: 41 * s, delivery: 2}), "never released")
	require.False(t, passes(longJobs, 12*s, attempt{from: 73 * s, delivery: 2}), "two leases")
	require.False(t, passes(longJobs, 12*s, attempt{from: 43 * s, delivery: 3}), "the release counted")
	require.False(t, passes(longJobs, 12*s, attempt{from: 43 * s, delivery: 2, offset: 1}), "a copy")
}

// checkUnstarted checks that no job has failed before its first start. A worker that fails may take
// with it a response for its idle handlers, but no more.
func (a *application) checkUnstarted(w *workload, jobs []*job) {
	var failed []*job
	for _, j := range jobs {
		if len(j.attempts) > 0 && j.attempts[0].delivery > 1 {
			failed = append(failed, j)
		}
	}
	rule, allowed := received, 0
	for _, fault := range []string{"cut-worker", "kill-worker"} {
		if w.exposed && a.plan.enables(fault) {
			rule, allowed = blameless, allowed+defaultHandlers
		}
	}
	if len(failed) > allowed {
		a.broken(rule, "%d jobs had failed before any handler saw them, such as %v", len(failed), failed[0])
	}
}

// checkWaits checks when the jobs started: in the order of their keys, and promptly where they have
// three copies and healthy workers.
func (a *application) checkWaits(w *workload, jobs []*job) {
	previous := map[string]*job{} // by key
	for _, j := range jobs {
		ready, started := j.accepted, j.started()
		if before := previous[j.key]; before != nil && w.retry.Ordered {
			freed := cmp.Or(before.finished, forever)
			if started < freed {
				a.violation("%v started at %v, before %v was done", j, started, before)
			}
			ready = max(ready, freed)
		}
		previous[j.key] = j
		if w.exposed || w.replicas == 1 {
			continue
		}
		if w == busyJobs && started-ready > w.length {
			a.reach(allHandlersBusy)
		}

		unserved := max(ready, j.lastProgress(jobs))
		switch {
		case started-ready > unreceivedTime:
			a.broken(received, "%v was ready at %v, and did not start within %v", j, ready, unreceivedTime)
		case started-unserved > unservedTime && !a.waiveAfterCrash("partition unserved", ready, started):
			a.broken(invisible, "%s/%d was unserved for %v from %v", w.topic, j.partition, started-unserved, unserved)
		}
	}
}

// lastProgress returns the last start in j's partition before its own. Where jobs queue for a
// handler, older jobs of other partitions count too, because it was not j's turn until then.
func (j *job) lastProgress(jobs []*job) (last time.Duration) {
	for _, other := range jobs {
		hadPriority := j.workload == busyJobs && other.sent < j.sent
		if other.started() < j.started() && (other.partition == j.partition || hadPriority) {
			last = max(last, other.started())
		}
	}
	return last
}

// started returns when the job first started, or forever.
func (j *job) started() time.Duration {
	if len(j.attempts) == 0 {
		return forever
	}
	return j.attempts[0].from
}

var recoveryAdvice = regexp.MustCompile(`narad (salvage|repair|cluster recover|cluster restored)`)

// checkLogLine checks that a node raises no alarm while the application runs.
func (r *run) checkLogLine(p *process, line slog.Record) {
	if !r.plan.has("application") || !r.loading.Load() {
		return
	}
	text := line.Message
	line.Attrs(func(a slog.Attr) bool { text += " " + a.String(); return true })
	if recoveryAdvice.MatchString(text) || line.Level >= slog.LevelError && r.plan.has("routine") {
		r.broken(invisible, "%s logs %v: %s", p.name, line.Level, text)
	}
}

// watchAdvice checks that "narad cluster status" never advises a recovery. No volume is harmed.
func (a *application) watchAdvice() {
	for ; a.loading.Load(); time.Sleep(time.Second) {
		var status health.Cluster
		if a.any().admin("GET", "members?detail=true", &status) != nil {
			continue
		}
		if text := fmt.Sprint(status.Problems()); recoveryAdvice.MatchString(text) {
			a.broken(invisible, "the status advises a recovery: %s", text)
		}
	}
}

func (a *application) writeJobs(w io.Writer) {
	for _, j := range a.jobs {
		fmt.Fprintf(w, "%v..%v %v", j.sent, j.accepted, j)
		for _, at := range j.attempts {
			fmt.Fprintf(w, "; %v..%v delivery %d at %s: %v", at.from, at.to, at.delivery, at.pod.host.machine, at.interrupted)
		}
		fmt.Fprintln(w)
	}
	for _, e := range a.errs {
		fmt.Fprintf(w, "%v error about %s at %s: %v\n", e.at, e.topic, e.pod.host.machine, e.err)
	}
}
