package metastore

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"unicode/utf8"

	"narad/internal/base"
	"narad/internal/cron"
	"narad/internal/phrase"
)

// Scheduling holds the settings with which a topic gets a message at fixed times. All fields are
// zero for a topic without them, and are then omitted from its encoding.
//
// Applying a change does not parse them. That would depend on the node's zone data, and so could
// make replicas diverge.
type Scheduling struct {
	Schedule        string `json:"schedule,omitempty"`         // a cron expression
	TimeZone        string `json:"time_zone,omitempty"`        // empty for UTC
	SchedulePayload string `json:"schedule_payload,omitempty"` // see [Scheduling.Payload]
	Overlap         string `json:"overlap,omitempty"`          // empty for [OverlapAllow]
	// ScheduledAt is when Schedule or TimeZone was last changed, in Unix seconds.
	ScheduledAt int64 `json:"scheduled_at,omitempty"`
}

// The default and the limit of [Scheduling.SchedulePayload].
const (
	DefaultSchedulePayload = "{}"
	MaxSchedulePayload     = 16 << 10 // bytes
)

// Values of [Scheduling.Overlap], which says what becomes of an occurrence while a run is open.
const (
	OverlapAllow = "allow"
	OverlapSkip  = "skip"
)

// Payload returns the payload of the schedule's messages.
func (s Scheduling) Payload() []byte {
	return []byte(cmp.Or(s.SchedulePayload, DefaultSchedulePayload))
}

func checkExpression(text string) error {
	_, err := cron.Parse(text, "")
	return err
}

func checkZone(name string) error {
	_, err := cron.LoadZone(name)
	return err
}

func checkSchedulePayload(text string) error {
	switch {
	case len(text) > MaxSchedulePayload:
		return fmt.Errorf("has %d bytes, must have at most %d", len(text), MaxSchedulePayload)
	case !utf8.ValidString(text):
		return errors.New("must be UTF-8")
	}
	return nil
}

func checkOverlap(text string) error {
	if text != OverlapAllow && text != OverlapSkip {
		return fmt.Errorf("is %.64q, must be %s or %s", text, OverlapAllow, OverlapSkip)
	}
	return nil
}

// checkScheduling rejects the schedule of a child, whose link may delay its messages and dictates
// their schema.
func (s *State) checkScheduling(e *entry) error {
	switch {
	case e.Scheduling == Scheduling{}:
		return nil
	case e.Schedule != "" && e.Parent != "":
		return fmt.Errorf("%w: %s cannot both be a child and have a schedule; schedule its parent",
			ErrLinkConflict, e.Name)
	case e.Schedule != "" && !e.Tracked:
		return fmt.Errorf("%w topic: a schedule needs a tracked topic", ErrInvalid)
	case e.Schedule != "" && e.Overlap == OverlapSkip && e.FanoutOnly:
		return phrase.Errorf("%w topic: with {fanout_only}, a run is finished once the children have "+
			"it, so {overlap} cannot be %s", ErrInvalid, OverlapSkip)
	case e.Overlap != "":
		return s.Knows(levelFanoutOnly)
	}
	return nil
}

// Runs records how far a topic's schedule has got; package schedule has the rules. It survives a
// purge, and ends with the schedule. Times are Unix seconds, or 0 for never.
type Runs struct {
	// ScheduledAt is the value in the topic's [Scheduling] that the record has taken into account.
	ScheduledAt int64 `json:"scheduled_at,omitempty"`
	// Start is that time by the scheduler's clock. Only later occurrences count.
	Start int64 `json:"start,omitempty"`
	// Through is the latest occurrence that has ever been claimed or skipped.
	Through int64 `json:"through,omitempty"`
	// Gaps has the latest stretches before Through that were missed, in order. States share it.
	Gaps []Gap `json:"gaps,omitempty"`
	// At MissedAt, the occurrences from FirstMissed to LastMissed were given up.
	MissedAt    int64 `json:"missed_at,omitempty"`
	FirstMissed int64 `json:"first_missed,omitempty"`
	LastMissed  int64 `json:"last_missed,omitempty"`
	// Last is the occurrence whose message was last stored.
	Last  int64 `json:"last,omitempty"`
	Claim Claim `json:"claim,omitzero"`
	// Skipped counts the occurrences that [OverlapSkip] has left out, up to LastSkipped.
	Skipped     int64 `json:"skipped,omitempty"`
	LastSkipped int64 `json:"last_skipped,omitempty"`
	// Manual is the last manual claim that was closed.
	Manual Claim `json:"manual,omitzero"`
}

// Gap stands for the occurrences between two times, both excluded.
type Gap struct {
	Start int64 `json:"start"`
	End   int64 `json:"end"`
}

// Claim is an occurrence whose message may or may not be stored yet. It fixes all that makes a
// second attempt a duplicate of the first.
type Claim struct {
	Occurrence  int64            `json:"occurrence"`
	Incarnation base.Incarnation `json:"id"`
	Partition   int32            `json:"partition"`
	SentMs      int64            `json:"sent_ms"`
	// IsManual is set if a user has asked for the run. Its Occurrence can then be any time.
	IsManual bool `json:"manual,omitempty"`
}

// IsOpen reports whether there is a claim.
func (c Claim) IsOpen() bool { return c != Claim{} }

// Runs returns the record of a topic's schedule, which is zero if it has none.
func (s *State) Runs(topic string) Runs {
	if e := s.entry(topic); e != nil {
		return e.Runs
	}
	return Runs{}
}

// Scheduled yields the topics that have a schedule, in name order. They must not be modified.
func (s *State) Scheduled() iter.Seq[*Topic] {
	return func(yield func(*Topic) bool) {
		for e := range s.entries.Values() {
			if e.Schedule != "" && !yield(&e.Topic) {
				return
			}
		}
	}
}

const opSetRuns = "set-runs"

// runsStep is one topic's part of an opSetRuns.
type runsStep struct {
	Topic string `json:"topic"`
	Runs  Runs   `json:"runs"`
}

// RunsEdit changes the record of a topic's schedule. Edit may be called several times, and must not
// modify the topic. If the topic or its schedule is gone, it gets zero values, and has no effect.
type RunsEdit struct {
	Topic string
	Edit  func(*Topic, *Runs)
}

// EditRuns plans one change for the edits of different topics.
func EditRuns(edits []RunsEdit) Plan {
	return func(s *State) (c Change, _ error) {
		for _, edit := range edits {
			e := s.entry(edit.Topic)
			if e == nil || e.Schedule == "" {
				edit.Edit(&Topic{}, &Runs{})
				continue
			}
			runs := e.Runs
			if edit.Edit(&e.Topic, &runs); !reflect.DeepEqual(runs, e.Runs) {
				c.Op, c.Runs = opSetRuns, append(c.Runs, runsStep{edit.Topic, runs})
			}
		}
		return c, nil
	}
}

func (s *State) setRuns(c *Change) error {
	for _, step := range c.Runs {
		if e := s.entry(step.Topic); e == nil || e.Schedule == "" {
			return ErrNotFound
		}
		s.editEntry(step.Topic).Runs = step.Runs
	}
	return nil
}
