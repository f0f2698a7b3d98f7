package metastore

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"

	"narad/internal/phrase"
)

// Retry holds the settings of a tracked topic. All fields are zero for a plain topic, and are then
// omitted from its encoding.
type Retry struct {
	// Tracked gives messages IDs, headers, delays and delivery counts. It is never turned off.
	Tracked bool    `json:"tracked,omitempty"`
	Backoff Backoff `json:"backoff_ms,omitempty"`
	// After MaxDeliveries failures a message goes to DeadLetterTopic. Both or neither are set.
	MaxDeliveries   int32  `json:"max_deliveries,omitempty"`
	DeadLetterTopic string `json:"dead_letter_topic,omitempty"`
	// A message is dropped as a duplicate if one of the DedupRecords records before it in its
	// partition has the same ID, user, key and partition parameter, was sent within DedupWindowMs
	// of it, and is or will be delivered. The values at the message's produce apply.
	DedupWindowMs int64 `json:"dedup_window_ms,omitempty"`
	DedupRecords  int32 `json:"dedup_records,omitempty"`
	// DurableLeases stores leases, and gives deliveries receipts. It is never turned off.
	DurableLeases bool `json:"durable_leases,omitempty"`
	// Ordered makes the messages of each key take turns. It implies DurableLeases, and is fixed at
	// creation.
	Ordered bool `json:"ordered,omitempty"`
}

// Defaults for the deduplication settings of a tracked topic.
const (
	DefaultDedupWindowMs = 600_000
	DefaultDedupRecords  = 100_000
)

// Limits of the retry settings. A delay of the backoff is at most [MaxDelayMs].
const (
	MaxBackoffDelays = 16
	MaxMaxDeliveries = 1000
	MaxDedupWindowMs = 24 * 3_600_000
	MaxDedupRecords  = 1_000_000
)

// ErrRetryConflict means that a change conflicts with tracking or with a dead-letter link. Its text
// never names the source of a link, which the caller may have no right to see.
var ErrRetryConflict = errors.New("retry settings conflict")

// MissingTargetError reports that a change names a dead-letter topic that does not exist. It wraps
// [ErrRetryConflict].
type MissingTargetError struct{ Name string }

func (e *MissingTargetError) Error() string {
	return fmt.Sprintf("%v: the dead-letter topic %s does not exist; create it first",
		ErrRetryConflict, e.Name)
}

// Unwrap returns ErrRetryConflict.
func (e *MissingTargetError) Unwrap() error { return ErrRetryConflict }

// WithDefaults returns r as it is stored: any setting turns tracking on, and a tracked topic has
// both deduplication settings.
func (r Retry) WithDefaults() Retry {
	if r != (Retry{}) {
		r.Tracked = true
		r.DurableLeases = r.DurableLeases || r.Ordered
		r.DedupWindowMs = cmp.Or(r.DedupWindowMs, DefaultDedupWindowMs)
		r.DedupRecords = cmp.Or(r.DedupRecords, DefaultDedupRecords)
	}
	return r
}

// Validate returns an error wrapping ErrInvalid if the named topic cannot have these settings in
// any state.
func (r Retry) Validate(topic string) error {
	switch {
	case r == Retry{}:
		return nil
	case r != r.WithDefaults():
		return fmt.Errorf("%w settings: they lack what they imply", ErrInvalid)
	case (r.MaxDeliveries == 0) != (r.DeadLetterTopic == ""):
		return invalidSettings(phrase.Errorf(
			"set both {max_deliveries} (1 to %d) and {dead_letter_topic}, or neither", MaxMaxDeliveries))
	case r.DeadLetterTopic != "" && r.DeadLetterTopic == topic:
		return invalidSettings(phrase.Errorf(
			"a topic cannot be its own {dead_letter_topic}; name another one"))
	}
	return invalidSettings(retryForm.Get(&r).Check())
}

var retryForm = FormOf[Retry]()

// Downstream returns the topics that get messages from a topic: its local children and its
// dead-letter topic. These links never form a cycle.
func (s *State) Downstream(name string) (names []string) {
	e := s.entry(name)
	if e == nil {
		return nil
	}
	for _, l := range e.Children {
		if l.Remote == nil {
			names = append(names, l.Child)
		}
	}
	if e.DeadLetterTopic != "" {
		names = append(names, e.DeadLetterTopic)
	}
	return names
}

// propagateRetry completes a change to the named topic that is already applied to s: it makes
// everything downstream of a tracked topic tracked, or removes the links to a deleted one. It
// rejects a change that breaks M13. before is the topic as it was, or nil.
func (s *State) propagateRetry(name string, before *entry) error {
	e := s.entry(name)
	if e != nil && e.Declared != "" && (before == nil || before.Declared == "") {
		if err := s.Knows(levelFanoutOnly); err != nil {
			return err
		}
	}
	if e != nil {
		err := cmp.Or(s.checkReplication(e), s.checkScheduling(e), s.checkFanoutOnly(e))
		if err != nil {
			return err
		}
	}
	switch {
	case e == nil:
		for name := range s.DeadLetterSources(name) {
			source := s.editEntry(name)
			source.MaxDeliveries, source.DeadLetterTopic = 0, ""
		}
		return nil
	case !e.Tracked:
		return nil // nothing tracked leads here, so no dead letter does
	}
	s.trackDownstream(name, before)
	s.unmarkTarget(e.DeadLetterTopic)
	// The rest of the state was valid, so a fault must be in a link to or from this topic.
	if err := s.checkRetry(e); err != nil || !s.TakesDeadLetters(name) {
		return err
	}
	return s.checkTarget(name)
}

// trackDownstream makes the topics downstream of a tracked one tracked. A child that has no
// deduplication settings of its own follows its parent's. They apply to what is produced directly
// to it.
func (s *State) trackDownstream(name string, before *entry) {
	from := s.entry(name).Retry
	for _, next := range s.Downstream(name) {
		e := s.entry(next)
		if e == nil {
			continue
		}
		r, wasTracked := e.Retry, e.Tracked
		inherited := before != nil && r.dedup() == before.dedup()
		if e.Parent == name && (!wasTracked || inherited) {
			r.DedupWindowMs, r.DedupRecords = from.DedupWindowMs, from.DedupRecords
		}
		r.Tracked = true
		if r != e.Retry {
			s.editEntry(next).Retry = r.WithDefaults()
		}
		if !wasTracked { // otherwise everything below it is tracked already
			s.trackDownstream(next, nil)
		}
	}
}

// dedup returns the deduplication settings in a comparable form.
func (r Retry) dedup() [2]int64 { return [2]int64{r.DedupWindowMs, int64(r.DedupRecords)} }

// checkRetry returns an error wrapping ErrRetryConflict unless the links downstream of some topics
// satisfy M13. It searches them depth first: meeting a topic whose search has not finished reveals
// a cycle.
func (s *State) checkRetry(from ...*entry) error {
	finished := map[string]bool{} // false while the search is below the topic
	var search func(e *entry) error
	search = func(e *entry) error {
		done, seen := finished[e.Name]
		if done {
			return nil
		}
		if seen {
			return fmt.Errorf("%w: dead letters would return to their source through dead-letter or "+
				"fan-out links; use a dead-letter topic that does not lead back to it", ErrRetryConflict)
		}
		finished[e.Name] = false
		if err := s.checkTarget(e.DeadLetterTopic); err != nil {
			return err
		}
		for _, name := range s.Downstream(e.Name) {
			next := s.entry(name)
			if !next.Tracked {
				return fmt.Errorf("%w: %s gets tracked messages, but is not tracked", ErrRetryConflict, name)
			}
			if err := search(next); err != nil {
				return err
			}
		}
		finished[e.Name] = true
		return nil
	}
	for _, e := range from {
		if e.Tracked && (e.DeadLetterTopic != "" || len(e.Children) > 0) {
			if err := search(e); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkTarget returns an error if the named topic cannot take dead letters. "" names none.
func (s *State) checkTarget(name string) error {
	if name == "" {
		return nil
	}
	target := s.entry(name)
	_, isRemoteChild := s.RemoteChild(name)
	isLocalChild := target != nil && target.Parent != ""
	switch {
	case isRemoteChild || isLocalChild:
		return fmt.Errorf("%w: %s cannot be both a child and a dead-letter topic; "+
			"send dead letters to a topic without a parent", ErrRetryConflict, name)
	case target == nil:
		return &MissingTargetError{Name: name}
	case len(target.Schemas) > 0:
		return fmt.Errorf("%w: %s cannot both have a schema and be a dead-letter topic; "+
			"send dead letters to a topic without a schema", ErrRetryConflict, name)
	}
	return nil
}

// Backoff lists the delays after a message's first, second and later failures. It is packed into a
// string so that [Topic] stays comparable. In JSON it is an array of milliseconds.
type Backoff string

// NewBackoff packs delays given in milliseconds.
func NewBackoff(delaysMs ...int64) Backoff {
	var b []byte
	for _, ms := range delaysMs {
		b = binary.BigEndian.AppendUint64(b, uint64(ms))
	}
	return Backoff(b)
}

// DelaysMs returns the delays in milliseconds.
func (b Backoff) DelaysMs() (delays []int64) {
	for ; len(b) >= 8; b = b[8:] {
		delays = append(delays, int64(binary.BigEndian.Uint64([]byte(b[:8]))))
	}
	return delays
}

// MarshalJSON implements [json.Marshaler].
func (b Backoff) MarshalJSON() ([]byte, error) { return json.Marshal(b.DelaysMs()) }

// UnmarshalJSON implements [json.Unmarshaler].
func (b *Backoff) UnmarshalJSON(text []byte) error {
	var delays []int64
	err := json.Unmarshal(text, &delays)
	*b = NewBackoff(delays...)
	return err
}
