package schedule

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"

	"narad/internal/cron"
	"narad/internal/metastore"
	"narad/internal/phrase"
)

// Errors of a manual run.
var (
	// ErrRefused is wrapped with the reason. A repeat of the request would get the same.
	ErrRefused = errors.New("no run was produced")
	// ErrNotNow is like ErrRefused, for a reason that passes.
	ErrNotNow = errors.New("no run can be produced now")
	// ErrClaimed means that the run is claimed, and may or may not be stored.
	ErrClaimed = errors.New("the run's partition has not confirmed it; the scheduler goes on " +
		"trying until the next occurrence")

	errBusy = fmt.Errorf("%w: another is being produced; retry", ErrNotNow)
)

// A manual run waits for another claim to be closed.
const (
	busyWait = 3 * time.Second
	busyPoll = 100 * time.Millisecond
)

// Request asks for a manual run.
type Request struct {
	Topic string
	// For is a past occurrence, in the schedule's zone unless it has an offset. "" means now.
	For string
	// Force accepts a time that is no occurrence or has had its run, and an overlap.
	Force bool
	// Find reports whether the topic still stores a message with an ID. An error ends the request.
	Find func(id string) (found bool, _ error)
}

// RunManually produces a run, and returns its time in the schedule's zone. That is also set after
// an error that leaves the outcome unknown. The node need not lead. The guards apply to the claim.
func (s *Scheduler) RunManually(q Request, guards ...metastore.Guard) (at time.Time, err error) {
	for until := s.env.Now().Add(busyWait); ; s.env.Sleep(busyPoll) {
		if at, err = s.tryManually(q, guards); err != errBusy || s.env.Now() >= until {
			return at, err
		}
	}
}

func (s *Scheduler) tryManually(q Request, guards []metastore.Guard) (at time.Time, err error) {
	state := s.meta.State()
	t, _ := state.Topic(q.Topic)
	if t.Schedule == "" {
		return at, fmt.Errorf("%w: topic %s has no schedule", ErrRefused, q.Topic)
	}
	e := &entry{topic: &t}
	if e.cron, err = cron.Parse(t.Schedule, t.TimeZone); err != nil {
		return at, fmt.Errorf("%w: on this node, the schedule or its zone %v", ErrRefused, err)
	}

	basis, nowMs := state.Runs(t.Name), s.env.Wall().UnixMilli()
	claim := metastore.Claim{Incarnation: t.ID, SentMs: nowMs, IsManual: true}
	if claim.Occurrence, err = s.admit(e, q, basis, nowMs/1000); err != nil {
		return at, err
	}
	if claim.Partition, err = s.host.Choose(&t); err != nil {
		return at, err
	}

	at = e.local(claim.Occurrence)
	claimed := false
	err = edit(metastore.Guarded(s.meta, guards...), t.Name, func(now *metastore.Topic, r *metastore.Runs) {
		claimed = now.ID == t.ID && now.Scheduling == t.Scheduling && reflect.DeepEqual(*r, basis)
		if claimed {
			r.Claim = claim
		}
	})
	switch {
	case err != nil:
		return at, err
	case !claimed:
		return time.Time{}, errBusy
	case s.store(e, claim) != nil:
		return at, ErrClaimed
	}
	_ = edit(s.meta, t.Name, closing(e, claim)) // or else the scheduler closes it
	return at, nil
}

// edit bypasses the recorder, which cannot take two edits of one topic at once.
func edit(meta metastore.Store, topic string, edit func(*metastore.Topic, *metastore.Runs)) error {
	return meta.Propose(metastore.EditRuns([]metastore.RunsEdit{{Topic: topic, Edit: edit}}))
}

// admit returns the time of the run that q asks for, if it may be produced.
func (s *Scheduler) admit(e *entry, q Request, r metastore.Runs, now int64) (at int64, err error) {
	follow(&r, e.topic, now)
	switch {
	case r.Claim.IsOpen():
		return 0, errBusy
	case q.For != "":
		at, err = admitPast(e, q, &r, now)
	case now%60 == 0 || now == r.Manual.SentMs/1000: // its ID could be that of another run
		return 0, errBusy
	default:
		at = now
	}
	if err != nil || q.Force || e.topic.Overlap != metastore.OverlapSkip {
		return at, err
	}

	switch openRun, err := s.host.OpenRun(e.topic); {
	case err != nil:
		return 0, phrase.Errorf("%w: a partition cannot be asked whether one is open; %v", ErrNotNow, orForce)
	case !openRun.IsZero():
		return 0, phrase.Errorf("%w: the one for %s is still open, and the schedule skips overlaps; %v",
			ErrRefused, e.text(openRun.Unix()), orForce)
	}
	return at, nil
}

var orForce = phrase.Sprintf("use {force} to produce it anyway")

func (e *entry) text(seconds int64) string { return e.local(seconds).Format(time.RFC3339) }

// admitPast is admit for a given time, apart from the overlap.
func admitPast(e *entry, q Request, r *metastore.Runs, now int64) (int64, error) {
	at, err := parseTime(q.For, e.cron.Zone())
	if err != nil {
		return 0, err
	}
	after, _ := pending(r, e.cron, now)
	isOccurrence := e.cron.Next(at-1) == at
	switch {
	case at > now:
		return 0, fmt.Errorf("%w: %s is in the future", ErrRefused, e.text(at))
	case at >= e.cron.Next(after): // the scheduler would produce it again
		return 0, fmt.Errorf("%w: the scheduler has yet to get to %s", ErrNotNow, e.text(at))
	case q.Force:
		return at, nil
	case !isOccurrence:
		before, _ := e.cron.Latest(0, at)
		return 0, phrase.Errorf("%w: %s is not a time of the schedule, which has %s and then %s; %v",
			ErrRefused, e.text(at), e.text(before), e.text(e.cron.Next(at)), orForce)
	}

	switch found, err := q.Find(ID(e.local(at))); {
	case err != nil:
		return 0, err
	case found || at == r.Last || at == r.Manual.Occurrence:
		return 0, phrase.Errorf("%w: %s has had its run; %v", ErrRefused, e.text(at), orForce)
	case seemsProduced(r, at):
		return 0, phrase.Errorf("%w: %s has probably had its run, although that is no longer stored; %v",
			ErrRefused, e.text(at), orForce)
	}
	return at, nil
}

// seemsProduced reports whether the scheduler has passed an occurrence, and no trace says that it
// was missed or skipped.
func seemsProduced(r *metastore.Runs, at int64) bool {
	return max(r.Start, r.LastSkipped) < at && !wasMissed(r, at)
}

// timeLayouts are those of a header, an ID, the list of schedules, and what people type.
var timeLayouts = []string{
	time.RFC3339, IDPrefix + time.RFC3339, "Mon 2006-01-02 15:04", "2006-01-02T15:04Z07:00",
	"2006-01-02T15:04", "2006-01-02T15:04:05", "2006-01-02 15:04", time.DateTime, time.DateOnly,
}

// parseTime returns Unix seconds, which are positive.
func parseTime(text string, zone *time.Location) (int64, error) {
	for _, layout := range timeLayouts {
		if at, err := time.ParseInLocation(layout, strings.TrimSpace(text), zone); err == nil && at.Unix() > 0 {
			return at.Unix(), nil
		}
	}
	return 0, phrase.Errorf("%w time: {for} is %s, must be like 2027-03-01T02:30 or 2027-03-01T02:30:00+01:00",
		metastore.ErrInvalid, fmt.Sprintf("%.64q", text))
}
