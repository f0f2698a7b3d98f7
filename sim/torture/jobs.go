package torture

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"narad/client"
)

// flaw is how a job fails at every attempt.
type flaw uint8

const (
	healthy flaw = iota
	returnsError
	panics
)

// ending is how a handler's attempt at a job ended.
type ending string

const (
	completed   ending = "completed"
	failed      ending = "failed"
	interrupted ending = "interrupted by a deploy"
	lostLease   ending = "lost its lease"
)

type (
	job struct {
		number   int
		payload  string
		flaw     flaw
		length   time.Duration
		marathon bool
		sent     time.Duration

		accepted bool
		attempts []*attempt // in the order in which they began
		letter   *client.DeadLetter
		died     time.Duration // when the dead letter was consumed
	}
	attempt struct {
		copy         copyID
		count        int
		began, ended time.Duration
		end          ending
	}
	// exit is an error that Work returned.
	exit struct {
		at  time.Duration
		err error
	}
)

func (j *job) errorText() string { return fmt.Sprintf("job %d is broken", j.number) }

func (j *job) has(end ending) bool {
	return slices.ContainsFunc(j.attempts, func(a *attempt) bool { return a.end == end })
}

// jobHistory is what the [Workers] observed.
type jobHistory struct {
	jobs      []*job
	byPayload map[string]*job
	exits     []exit
	deploys   int
}

// Jobs counts what the [Workers] did.
type Jobs struct {
	Accepted, Completed, Dead int // jobs
	Interrupted, LostLeases   int // attempts
	Deploys                   int
}

// jobChecker checks the promises of docs/guides/retries.md to the author of a worker:
//
//   - RTY-03: an accepted job is completed or dead-lettered.
//   - RTY-08, RTY-09: only its own failures count against a job, so a healthy one is never
//     dead-lettered. Neither a deploy nor one frozen node is an excuse.
//   - A broken job's dead letter has its error text.
//   - A job runs again only after it has failed or a deploy has interrupted it, or because of a
//     fault of its partition's owner, or of two other nodes at once.
//   - Work outlasts every outage.
//
// A busy machine can let any lease expire. In real time, single failures and repeats therefore
// pass, but a healthy job's dead letter does not.
type jobChecker struct {
	*evidence
	lease      time.Duration
	violations []string
}

func (c *jobChecker) violation(j *job, format string, args ...any) {
	c.violations = append(c.violations, fmt.Sprintf(format, args...)+": "+j.String())
}

// check returns the violations in the history of drained topics.
func (h *jobHistory) check(e *evidence, lease time.Duration) []string {
	c := &jobChecker{evidence: e, lease: lease}
	for _, j := range h.jobs {
		c.checkEnd(j)
		if !e.realTime {
			c.checkAttempts(j)
		}
	}
	for _, x := range h.exits {
		// A node on a replaced volume may not know the topic or the user yet.
		if !e.waive("Work ended", e.find(Diverges, x.at-lease, x.at, anywhere)) {
			c.violations = append(c.violations, fmt.Sprintf("Work ended at %v: %v", x.at, x.err))
		}
	}
	return c.violations
}

func (c *jobChecker) checkEnd(j *job) {
	switch {
	case j.letter == nil:
		lost := j.accepted && !j.has(completed)
		mayBeDestroyed := c.Destroyed != nil && !c.hasThreeCopies(jobTopic)
		if lost && (!mayBeDestroyed || !c.waive("job lost", c.Destroyed(j.payload))) {
			c.violation(j, "RTY-03: a job was neither completed nor dead-lettered")
		}
	case j.flaw == healthy:
		// Only the last failure is judged here; checkAttempts judges those before it.
		if c.realTime || !c.waive("healthy job dead-lettered", c.causeOfDeath(j)) {
			c.violation(j, "RTY-09: a healthy job was dead-lettered")
		}
	case !strings.Contains(j.letter.Error, j.errorText()):
		expired := j.letter.Error == ""
		if !expired || !(c.realTime || c.waive("no error text", c.causeOfDeath(j))) {
			c.violation(j, "RTY-09: a dead letter lacks its job's error text")
		}
	}
}

// checkAttempts compares each attempt with the previous one at the same copy.
func (c *jobChecker) checkAttempts(j *job) {
	latest := map[copyID]*attempt{}
	for _, a := range j.attempts {
		since, failures, mayRepeat := j.sent, 0, true
		if p := latest[a.copy]; p != nil {
			since, failures, mayRepeat = p.began, p.count-1, p.end == interrupted || p.end == failed
			if p.end == failed {
				failures++
			}
		}
		latest[a.copy] = a

		onOwner := func(f *Fault) bool { return f.hits(a.copy) }
		blamed := a.count-1 > failures
		if blamed && !c.waive("job blamed", c.causeOfExpiry(since, a.began, onOwner)) {
			c.violation(j, "RTY-08: the delivery at %v counts a failure that is not the job's", a.began)
		}
		if !mayRepeat && !c.waive("job repeated", c.causeOfRepeat(since, a.began, onOwner)) {
			c.violation(j, "a job ran again at %v, though its owner had no fault", a.began)
		}
	}
}

// causeOfDeath returns a fault that can have let a job's last lease expire as a failure, or "".
func (c *jobChecker) causeOfDeath(j *job) string {
	if len(j.attempts) == 0 {
		return c.causeOfExpiry(j.sent, j.died, anywhere)
	}
	last := j.attempts[len(j.attempts)-1]
	return c.causeOfExpiry(last.began, j.died, func(f *Fault) bool { return f.hits(last.copy) })
}

// causeOfExpiry returns a fault that can have let a lease expire as a failure although its worker
// was well, or "". The owner was running but hard to reach, or a node died with a response on the
// wire.
func (c *jobChecker) causeOfExpiry(from, to time.Duration, onOwner func(*Fault) bool) string {
	cause := c.find(Unavailable|Diverges, from-c.lease, to, func(f *Fault) bool {
		died := f.Effects&UndoesAcks != 0 && f.From >= from-c.lease
		return died || (onOwner(f) && f.Effects&Freezes == 0)
	})
	return cmp.Or(cause, c.twoFaultyNodes(from, to))
}

// causeOfRepeat returns a fault that can have ended a lease or undone its ack, or "".
func (c *jobChecker) causeOfRepeat(from, to time.Duration, onOwner func(*Fault) bool) string {
	cause := c.find(EndsLeases|UndoesAcks|Unavailable|Diverges, from-c.lease, to, onOwner)
	return cmp.Or(cause, c.twoFaultyNodes(from, to))
}

// twoFaultyNodes returns a cause if two nodes had separate faults at once, or "". A lease leaves
// Work the time to wait for one node that cannot reach the owner, but not for a second.
func (c *jobChecker) twoFaultyNodes(from, to time.Duration) string {
	const effects = Unavailable | Diverges
	overlapsAnother := func(f *Fault) bool {
		// Both ends of a cut link have a fault, with one cause and one beginning.
		isSeparate := func(g *Fault) bool {
			return g.Node != "" && g.Node != f.Node && (g.Cause != f.Cause || g.From != f.From)
		}
		return f.Node != "" && c.first(effects, max(from, f.From), min(to, f.To), isSeparate) != nil
	}
	if c.first(effects, from, to, overlapsAnother) == nil {
		return ""
	}
	return "two faulty nodes"
}

// String implements fmt.Stringer.
func (j *job) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "job %d, sent at %v", j.number, rounded(j.sent))
	for _, a := range j.attempts {
		fmt.Fprintf(&b, "; %v..%v delivery %d of %v %s",
			rounded(a.began), rounded(a.ended), a.count, a.copy, a.end)
	}
	if j.letter != nil {
		fmt.Fprintf(&b, "; %v dead letter %+v", rounded(j.died), *j.letter)
	}
	return b.String()
}

func (h *jobHistory) write(w io.Writer) {
	for _, j := range h.jobs {
		fmt.Fprintln(w, j)
	}
}

func (h *jobHistory) count() Jobs {
	n := Jobs{Deploys: h.deploys}
	for _, j := range h.jobs {
		if j.accepted {
			n.Accepted++
		}
		if j.letter != nil {
			n.Dead++
		} else if j.has(completed) {
			n.Completed++
		}
		for _, a := range j.attempts {
			switch a.end {
			case interrupted:
				n.Interrupted++
			case lostLease:
				n.LostLeases++
			}
		}
	}
	return n
}

// checkJobs adds the results of the Workers, if there were any, to a report.
func (r *run) checkJobs(v *Report) {
	if r.workers != nil {
		h := &r.workers.history
		v.Jobs = h.count()
		v.Violations = append(v.Violations, h.check(r.seen.evidence, r.Visibility)...)
	}
}
