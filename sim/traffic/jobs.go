package traffic

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"narad/client"
	"narad/sim/history"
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
		at           offset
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

// Jobs counts what the [Workers] did.
type Jobs struct {
	Accepted, Completed, Dead int // jobs
	Interrupted, LostLeases   int // attempts
	Deploys                   int
	Waived                    map[string]int // by anomaly and cause
}

// Check objects to each broken promise of docs/guides/retries.md to the author of a worker, and
// counts the jobs. Each of the faults lists the partitions of [JobTopic] that its node has served,
// or nil for all.
//
//   - RTY-03: an accepted job is completed or dead-lettered, unless destroyed reports that a fault
//     has taken its only copy.
//   - RTY-08, RTY-09: only its own failures count against a job, so a healthy one is never
//     dead-lettered. Neither a deploy nor one frozen node is an excuse.
//   - A broken job's dead letter has its error text.
//   - A job runs again only after it has failed or a deploy has interrupted it, or because of a
//     fault of its partition's owner, or of two other nodes at once.
//   - Work outlasts every outage.
//
// A busy machine can let any lease expire. With realTime, single failures and repeats therefore
// pass, but a healthy job's dead letter never does.
func (w *Workers) Check(realTime bool, faults []history.Fault, destroyed func(payload string) bool) Jobs {
	e := &excuses{faults: faults, lease: w.lease, waived: map[string]int{}}
	for _, j := range w.jobs {
		switch {
		case j.letter == nil:
			if j.accepted && !j.has(completed) && !destroyed(j.payload) {
				w.t.Object("RTY-03", "a job was neither completed nor dead-lettered: %v", j)
			}
		case j.flaw == healthy:
			if realTime || !e.waive("healthy job dead-lettered", e.causeOfDeath(j)) {
				w.t.Object("RTY-09", "a healthy job was dead-lettered: %v", j)
			}
		case j.letter.Error == "" && (realTime || e.waive("no error text", e.causeOfDeath(j))):
		case !strings.Contains(j.letter.Error, j.errorText()):
			w.t.Object("RTY-09", "a dead letter lacks its job's error text: %v", j)
		}
		if !realTime {
			w.checkAttempts(j, e)
		}
	}
	for _, x := range w.exits {
		// A node on a replaced volume may not know the topic or the user yet.
		isReplaced := func(f history.Fault) bool { return f.Kind == history.LoseDisk }
		if !e.waive("Work ended", e.find(x.at-w.lease, x.at, isReplaced)) {
			w.t.Object("RTY-03", "Work ended at %v: %v", x.at, x.err)
		}
	}
	n := w.count()
	n.Waived = e.waived
	return n
}

// checkAttempts compares each attempt with the previous one at the same offset.
func (w *Workers) checkAttempts(j *job, e *excuses) {
	latest := map[offset]*attempt{}
	for _, a := range j.attempts {
		since, failures, mayRepeat := j.sent, 0, true
		if p := latest[a.at]; p != nil {
			since, failures, mayRepeat = p.began, p.count-1, p.end == interrupted || p.end == failed
			if p.end == failed {
				failures++
			}
		}
		latest[a.at] = a

		if a.count-1 > failures && !e.waive("job blamed", e.causeOfExpiry(since, a.began, a.isHitBy)) {
			w.t.Object("RTY-08", "the delivery at %v counts a failure that is not the job's: %v", a.began, j)
		}
		if !mayRepeat && !e.waive("job repeated", e.causeOfRepeat(since, a.began, a.isHitBy)) {
			w.t.Object("INV-05", "a job ran again at %v, although its owner had no fault: %v", a.began, j)
		}
	}
}

// isHitBy reports whether f has struck the owner of the attempt's partition.
func (a *attempt) isHitBy(f history.Fault) bool {
	return f.Partitions == nil || slices.Contains(f.Partitions, a.at.Partition)
}

// String implements fmt.Stringer.
func (j *job) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "job %d, sent at %v", j.number, j.sent.Round(time.Millisecond))
	for _, a := range j.attempts {
		fmt.Fprintf(&b, "; %v..%v delivery %d of %v %s",
			a.began.Round(time.Millisecond), a.ended.Round(time.Millisecond), a.count, a.at, a.end)
	}
	if j.letter != nil {
		fmt.Fprintf(&b, "; %v dead letter %+v", j.died.Round(time.Millisecond), *j.letter)
	}
	return b.String()
}

func (w *Workers) count() Jobs {
	n := Jobs{Deploys: w.deploys}
	for _, j := range w.jobs {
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
