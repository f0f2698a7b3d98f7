package health

import (
	"fmt"
	"time"

	"narad/cluster"
	"narad/internal/metastore"
)

// WhyUnavailable gives the reason for each owner_liveness of an unavailable partition.
var WhyUnavailable = map[string]string{
	cluster.OwnerDead:        "its owner is dead",
	cluster.OwnerUnreachable: "its owner is silent",
	cluster.OwnerUnknown:     "its owner cannot read it",
	cluster.OwnerUnassigned:  "it has no owner",
	cluster.OwnerLeaderless:  "its copies have no leader",
}

// Backlog describes the unsettled messages of a partition or a topic.
type Backlog struct {
	Waiting    int64
	Leased     int
	AckedAhead int           // partitions only
	First      int64         // partitions only: the first unacked offset
	AtLimit    string        // partitions only: a key of limitNotes, or empty
	Age        time.Duration // of the oldest unacked message
	Consumers  int           // topics only: consumers in a long poll
	// Limited is set while a limit that an operator has chosen keeps the messages waiting.
	Limited bool
}

// Limits are a topic's limits per partition. 0 means none.
type Limits struct {
	Tracked              bool // a tracked topic ignores AckedAhead
	InFlight, AckedAhead int
}

// LimitsOf returns the limits of t.
func LimitsOf(t *metastore.Topic) Limits {
	return Limits{Tracked: t.Tracked, InFlight: int(t.MaxInFlight), AckedAhead: int(t.MaxAckedAhead)}
}

// Blocked completes "partition 1 is …" with the limit that stops its deliveries, or returns "".
func (b Backlog) Blocked(l Limits) string {
	switch {
	case b.AtLimit != "":
		return limitNotes[b.AtLimit]
	case b.AheadCapped(l):
		return fmt.Sprintf("at its acked-ahead limit (%d), waiting for the ack of message %d",
			l.AckedAhead, b.First)
	case b.InFlightCapped(l):
		return fmt.Sprintf("at its in-flight limit (%d)", b.Leased)
	}
	return ""
}

// InFlightCapped reports whether the limit on leases keeps a partition's messages waiting.
func (b Backlog) InFlightCapped(l Limits) bool {
	return b.Waiting > 0 && l.InFlight > 0 && b.Leased >= l.InFlight && !b.Limited
}

// AheadCapped reports whether the acked-ahead limit keeps a partition's messages waiting.
func (b Backlog) AheadCapped(l Limits) bool {
	full := !l.Tracked && l.AckedAhead > 0 && b.AckedAhead >= l.AckedAhead
	return full && b.Waiting > 0 && b.Leased > 0
}

// AheadRemedy says how to keep long jobs from stopping a topic at its acked-ahead limit.
func AheadRemedy(topic string) string {
	return `if some jobs take long, run "narad topic edit ` + topic + ` --tracked", which removes ` +
		"the limit, or raise --max-acked-ahead"
}

// limitNotes completes "partition 1 is …" for each value of at_limit.
var limitNotes = map[string]string{
	LimitLookahead: "at its lookahead limit (131,072), so other keys wait too",
	LimitFair:      "at its limit of waiting keys, so newer ones wait too",
	LimitDying:     "at its limit of dying messages (65,536), so later ones wait",
}

// idleFor allows for consumers that poll only occasionally.
const idleFor = 10 * time.Second

// NoConsumers is the note on a topic that is [Backlog.Idle].
const NoConsumers = "no consumers"

// PausedNote returns the note on a paused topic. expiring means that some partition has unsettled
// messages in the last quarter of their retention.
func PausedNote(expiring bool) string {
	if expiring {
		return "paused, and retention is about to remove its messages"
	}
	return "paused"
}

// Full is the note on a topic that has reached its size limit.
const Full = "full, so produces are refused"

// LimitedExpiring is like [PausedNote], for a topic whose limits keep its messages waiting.
const LimitedExpiring = "limited, and retention is about to remove its messages"

// Idle reports whether a topic's messages have been waiting without a consumer.
func (b Backlog) Idle() bool {
	return b.Waiting > 0 && b.Leased == 0 && b.Consumers == 0 && b.Age >= idleFor && !b.Limited
}

// PartitionNotes turns the reasons why partitions are blocked, indexed by partition and empty for
// the others, into at most two notes on their topic.
func PartitionNotes(reasons []string) (notes []string) {
	for i, why := range reasons {
		if why != "" {
			notes = append(notes, fmt.Sprintf("partition %d is %s", i, why))
		}
	}
	if len(notes) > 2 {
		notes = append(notes[:1], fmt.Sprintf("%d more partitions are blocked", len(notes)-1))
	}
	return notes
}
