package traffic

import (
	"cmp"
	"time"

	"narad/sim/history"
)

// excuses finds the faults that explain an anomaly of a job, and counts those anomalies. A cause of
// "" means that there is none.
type excuses struct {
	faults []history.Fault
	lease  time.Duration
	waived map[string]int
}

// waive counts an anomaly and reports true, provided that it has a cause.
func (e *excuses) waive(anomaly, cause string) bool {
	if cause != "" {
		e.waived[anomaly+": "+cause]++
	}
	return cause != ""
}

// find returns the kind of a matching fault between two times.
func (e *excuses) find(from, to time.Duration, matches func(history.Fault) bool) string {
	for _, f := range e.faults {
		if f.Kind != history.Clock && f.Start <= to && from <= f.End && matches(f) {
			return string(f.Kind)
		}
	}
	return ""
}

// causeOfDeath returns what can have let the last lease of a job expire as a failure.
func (e *excuses) causeOfDeath(j *job) string {
	if len(j.attempts) == 0 { // its partition is not known
		return e.causeOfExpiry(j.sent, j.died, func(history.Fault) bool { return true })
	}
	last := j.attempts[len(j.attempts)-1]
	return e.causeOfExpiry(last.began, j.died, last.isHitBy)
}

// causeOfExpiry returns what can have let a lease expire as a failure although its worker was well:
// the owner was running but hard to reach, or any node died with a response on the wire.
func (e *excuses) causeOfExpiry(from, to time.Duration, hitsOwner func(history.Fault) bool) string {
	cause := e.find(from-e.lease, to, func(f history.Fault) bool {
		switch f.Kind {
		case history.Move, history.Pause:
			return false
		case history.Crash, history.PowerLoss, history.LoseDisk, history.Failover:
			return f.Start >= from-e.lease || hitsOwner(f)
		}
		return hitsOwner(f)
	})
	return cmp.Or(cause, e.twoFaultyNodes(from, to))
}

// causeOfRepeat returns what can have ended a lease or undone its ack.
func (e *excuses) causeOfRepeat(from, to time.Duration, hitsOwner func(history.Fault) bool) string {
	return cmp.Or(e.find(from-e.lease, to, hitsOwner), e.twoFaultyNodes(from, to))
}

// twoFaultyNodes returns a cause if two nodes have had separate faults at once. A lease leaves Work
// the time to wait for one node that cannot reach the owner, but not for a second.
func (e *excuses) twoFaultyNodes(from, to time.Duration) string {
	overlapsAnother := func(f history.Fault) bool {
		isSeparate := func(g history.Fault) bool {
			isOtherEnd := f.Kind == history.Cut && g.Kind == history.Cut && g.Start == f.Start
			return g.Node != "" && g.Node != f.Node && !isOtherEnd
		}
		return f.Node != "" && e.find(max(from, f.Start), min(to, f.End), isSeparate) != ""
	}
	if e.find(from, to, overlapsAnother) == "" {
		return ""
	}
	return "two faulty nodes"
}
