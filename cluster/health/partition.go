package health

import (
	"fmt"

	"narad/cluster"
	"narad/engine/private"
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

// Backlog describes the unsettled messages of a partition.
type Backlog struct {
	Waiting    int64
	Leased     int
	AckedAhead int
	First      int64  // the first unacked offset
	AtLimit    string // a key of limitNotes, or empty
	// WaitingFor is the limit, chosen by an operator, that keeps the messages waiting, if any.
	WaitingFor private.Limit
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

// Limit returns the name of the limit that stops the partition's deliveries, or "".
func (b Backlog) Limit(l Limits) string {
	aheadFull := !l.Tracked && l.AckedAhead > 0 && b.AckedAhead >= l.AckedAhead
	switch {
	case b.AtLimit != "":
		return b.AtLimit
	case b.Waiting == 0:
	case aheadFull && b.Leased > 0:
		return LimitAckedAhead
	case l.InFlight > 0 && b.Leased >= l.InFlight && b.WaitingFor == "":
		return LimitInFlight
	}
	return ""
}

// Blocked completes "partition 1 is …" with that limit, or returns "".
func (b Backlog) Blocked(l Limits) string {
	switch limit := b.Limit(l); limit {
	case LimitAckedAhead:
		return fmt.Sprintf("at its acked-ahead limit (%d), waiting for the ack of message %d",
			l.AckedAhead, b.First)
	case LimitInFlight:
		return fmt.Sprintf("at its in-flight limit (%d)", b.Leased)
	default:
		return limitNotes[limit]
	}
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
