package metastore

import (
	"math"

	"narad/internal/base"
)

// The retention removes finished messages from every topic. The functions here say when it also
// removes open ones: if the topic expires them, or if they are only copies of jobs that are done in
// another topic.

// Expiry is the stored form of the setting expire. The zero value stands for [Topic.expiresUnset].
type Expiry string

const (
	expiryOn  Expiry = "on"
	expiryOff Expiry = "off"
)

// Expires reports whether the retention removes messages by their age alone, open or not. That is
// always so in a plain topic.
func (t *Topic) Expires() bool {
	if t.Expiry == "" {
		return t.expiresUnset()
	}
	return t.Expiry == expiryOn
}

// ExpiryMs returns the age from which the retention removes an open message, or 0 if it never does.
func (t *Topic) ExpiryMs() int64 {
	if !t.Expires() {
		return 0
	}
	return t.RetentionMs
}

// SetExpires stores the setting expire, which a plain topic ignores. Call it after any other change
// to t. It stores only what differs from [Topic.expiresUnset], so that topics and SQS queues can be
// created and edited while a member is below [LevelExpire].
func (t *Topic) SetExpires(expires bool) {
	switch {
	case !t.Tracked || expires == t.expiresUnset():
		t.Expiry = ""
	case expires:
		t.Expiry = expiryOn
	default:
		t.Expiry = expiryOff
	}
}

// expiresUnset is the meaning of a record without an Expiry, which includes every record of
// directory format 1. Such a record does not say that it is an SQS queue, so a queue is recognized
// by the settings that CreateQueue gave it. These values are part of the format.
func (t *Topic) expiresUnset() bool {
	const standardInFlight, fifoInFlight = 40_000, 120_000
	queueCap := t.MaxInFlight == standardInFlight || (t.Ordered && t.MaxInFlight == fifoInFlight)
	_, hasPeriod := t.Properties.Get("MessageRetentionPeriod")
	isQueue := t.DurableLeases && (hasPeriod || (t.DeleteAcked && queueCap))
	return !t.Tracked || isQueue
}

// Marks record how a topic has been used. They are not settings.
type Marks struct {
	// Unconsumed means that the topic has never had a consumer. It may be missing although that is
	// so.
	Unconsumed bool `json:"unconsumed,omitempty"`
	// Spare means that the topic was set up as a second copy, and has had no job of its own.
	Spare bool `json:"spare,omitempty"`
	// BackupMs is when the backup began from which the topic was restored, or 0.
	BackupMs int64 `json:"backup_ms,omitempty"`
}

// Marks returns a topic's marks, or none if it does not exist.
func (s *State) Marks(name string) Marks {
	if e := s.entry(name); e != nil {
		return e.Marks
	}
	return Marks{}
}

// lacksWorkers reports whether a topic has never had a consumer, and nothing suggests that it is
// waiting for one: neither a setting that only workers need, nor dead letters.
func (s *State) lacksWorkers(e *entry) bool {
	if !e.Unconsumed {
		return false
	}
	forWorkers := e.DeliveryPaused || e.Backoff != "" || e.MaxDeliveries > 0 || e.Limits != Limits{}
	// Making the link clears the marks, but they can be set again while it exists: when an operator
	// removes a message from a parent, in this release and in directory format 1.
	return !forWorkers && !s.TakesDeadLetters(e.Name)
}

// RunsItsJobs reports whether a topic has had workers, and keeps each job until they have done it.
// Only such a topic can relieve another of its copies.
func (t *Topic) RunsItsJobs() bool { return !t.Unconsumed && !t.Expires() }

// IsSpare reports whether a topic holds only second copies of jobs that workers take from another
// topic. It is then a replica child, or the target of a remote child.
func (s *State) IsSpare(name string) bool {
	e := s.entry(name)
	if e == nil || !e.Spare || len(e.Children) > 0 || !s.lacksWorkers(e) {
		return false
	}
	parent := s.entry(e.Parent)
	return parent == nil || parent.RunsItsJobs()
}

// NotHandedOn is the result of [State.HandedOnFrom] for a partition whose jobs are its own.
const NotHandedOn base.Offset = math.MaxInt64

// HandedOnFrom returns the offset from which the messages of a parent's partition are jobs only in
// its children. That needs a parent without workers, and a child that runs its jobs or is remote.
func (s *State) HandedOnFrom(name string, partition int32) base.Offset {
	from := NotHandedOn
	e := s.entry(name)
	if e == nil || len(e.Children) == 0 || !s.lacksWorkers(e) {
		return from
	}
	for _, l := range e.Children {
		if l.Remote != nil || s.entry(l.Child).RunsItsJobs() {
			from = min(from, l.Start(partition).Offset)
		}
	}
	return from
}

// parentExpiryMs is like [Topic.ExpiryMs] for the messages that a child lacks. A member below
// [LevelExpire] removes them by their age in any topic.
func (s *State) parentExpiryMs(parent *Topic) int64 {
	if s.Knows(LevelExpire) != nil {
		return parent.RetentionMs
	}
	return parent.ExpiryMs()
}
