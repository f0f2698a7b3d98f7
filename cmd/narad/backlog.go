package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"narad/client"
	"narad/cluster"
	"narad/cluster/health"
)

// backlog counts the unsettled messages of one or more partitions.
type backlog struct {
	Waiting  int64 `json:"waiting_messages"`
	Leased   int64 `json:"leased_messages"`
	OldestMs int64 `json:"oldest_unconsumed_age_ms"`   // 0: all messages are settled
	Delayed  int64 `json:"delayed_messages,omitempty"` // unlike in the API, without Retrying
	Retrying int64 `json:"retrying_messages,omitempty"`
	Dying    int64 `json:"dying_messages,omitempty"`
}

func (b *backlog) add(more backlog) {
	b.Waiting += more.Waiting
	b.Leased += more.Leased
	b.Delayed += more.Delayed
	b.Retrying += more.Retrying
	b.Dying += more.Dying
	b.OldestMs = max(b.OldestMs, more.OldestMs)
}

// oldestText returns the OLDEST column.
func (b backlog) oldestText() string {
	if b.OldestMs == 0 {
		return "-"
	}
	return ageText(millis(b.OldestMs))
}

// backlogIn returns the backlog of one partition, or zero if it is unknown.
func backlogIn(p client.PartitionStats) backlog {
	if p.Backlog == nil {
		return backlog{}
	}
	return backlog{
		Waiting: p.Waiting, Leased: int64(p.Leased), OldestMs: p.OldestAgeMs,
		Delayed: p.Delayed - p.Retrying, Retrying: p.Retrying, Dying: p.Dying,
	}
}

// backlogOf adds up the known backlogs of a topic's partitions.
func backlogOf(t client.Topic) (sum backlog) {
	for _, p := range t.PartitionStats {
		sum.add(backlogIn(p))
	}
	return sum
}

// longLease is the age from which `topic info` shows the oldest lease. Younger ones come and go too
// quickly to tell anything.
const longLease = 10 * time.Second

// oldestLeaseOf returns how long the oldest lease of a topic has been held.
func oldestLeaseOf(t client.Topic) (age time.Duration) {
	for _, p := range t.PartitionStats {
		age = max(age, millis(orZero(p.Backlog).OldestLeaseMs))
	}
	return age
}

// backlogTable is a table that has the columns of a backlog after its first one.
type backlogTable struct {
	table
	retries bool // include RETRYING, DELAYED and DYING
}

func (a *app) backlogTable(retries bool, first string, rest ...string) backlogTable {
	head := []string{first, "WAITING", "LEASED", "OLDEST"}
	if retries {
		head = slices.Insert(head, 3, "RETRYING", "DELAYED", "DYING")
	}
	return backlogTable{a.table(append(head, rest...)...), retries}
}

// row adds a row. b is nil if the backlog is unknown.
func (t backlogTable) row(first any, b *backlog, rest ...any) {
	cells := []any{first, "-", "-", "-", "-", "-", "-"}
	if b != nil {
		cells = []any{first, b.Waiting, b.Leased, b.Retrying, b.Delayed, b.Dying, b.oldestText()}
	}
	if !t.retries {
		cells = slices.Delete(cells, 3, 6) // RETRYING, DELAYED and DYING
	}
	t.table.row(append(cells, rest...)...)
}

// manyRetrying is how many failed messages earn a note. A few retries are routine.
const manyRetrying = 10

// noteOn explains why a topic has a backlog, and which copies it lacks. It may return "".
func noteOn(t client.Topic) string {
	expiring := slices.ContainsFunc(t.PartitionStats, func(p client.PartitionStats) bool { return p.PausedExpiring })
	var notes []string
	if isFull(t) {
		notes = append(notes, health.Full)
	}
	if t.DeliveryPaused {
		return strings.Join(append(notes, health.PausedNote(expiring)), "; ")
	}

	var reasons []string
	for _, p := range t.PartitionStats {
		reasons = append(reasons, whyBlocked(t, p))
	}
	notes = append(notes, health.PartitionNotes(reasons)...)

	if expiring {
		notes = append(notes, health.LimitedExpiring)
	}
	b := backlogOf(t)
	if b.Retrying >= manyRetrying {
		notes = append(notes, fmt.Sprintf("%d jobs have failed", b.Retrying))
	}
	all := health.Backlog{
		Waiting:   b.Waiting,
		Leased:    int(b.Leased),
		Age:       millis(b.OldestMs),
		Consumers: t.Consumers,
		Limited:   waitingFor(t) != "",
	}
	needsConsumers := func(p client.PartitionStats) bool { return p.Backlog != nil && !p.FanoutOnly }
	if all.Idle() && slices.ContainsFunc(t.PartitionStats, needsConsumers) {
		notes = append(notes, health.NoConsumers)
	}
	var missing []string
	for _, p := range t.PartitionStats {
		if p.Replication != nil {
			missing = append(missing, p.Replication.Missing...)
		}
	}
	if len(missing) > 0 {
		notes = append(notes, health.MissingCopies(missing))
	}
	return strings.Join(notes, "; ")
}

// whyBlocked explains why a partition is blocked: it has failed, or it has reached the topic's
// in-flight or acked-ahead limit.
func whyBlocked(t client.Topic, p client.PartitionStats) string {
	if p.Spilled > 0 {
		return fmt.Sprintf("unavailable (%d spilled)", p.Spilled)
	}
	return healthOf(p).Blocked(limitsOf(t))
}

// remedyFor says what to change about a blocked topic, or returns "".
func remedyFor(t client.Topic) string {
	capped := func(p client.PartitionStats) bool { return healthOf(p).AheadCapped(limitsOf(t)) }
	if slices.ContainsFunc(t.PartitionStats, capped) {
		return health.AheadRemedy(t.Name)
	}
	for _, p := range t.PartitionStats {
		if limit := healthOf(p).AtLimit; limit != "" {
			return health.Remedy(cluster.ReachedLimit{Name: limit, Topic: t.Name})
		}
	}
	return ""
}

// healthOf returns what decides whether a partition is blocked, or zero if that is unknown.
func healthOf(p client.PartitionStats) health.Backlog {
	if p.Backlog == nil {
		return health.Backlog{}
	}
	return health.Backlog{
		Waiting:    p.Waiting,
		Leased:     p.Leased,
		AckedAhead: p.AckedAhead,
		First:      p.FirstUnconsumed,
		AtLimit:    p.AtLimit,
		Limited:    p.WaitingFor != "",
	}
}

func limitsOf(t client.Topic) health.Limits {
	return health.Limits{Tracked: t.Tracked, InFlight: t.MaxInFlight, AckedAhead: t.MaxAckedAhead}
}

// partitionState returns "ok", "degraded", "blocked" or "unavailable", with the reason.
func partitionState(t client.Topic, p client.PartitionStats) string {
	switch why := whyBlocked(t, p); {
	case p.Spilled > 0:
		return why
	case p.Status != "ok":
		if reason := health.WhyUnavailable[p.Liveness]; reason != "" {
			return "unavailable: " + reason
		}
		return "unavailable"
	case why != "":
		return "blocked: " + why
	case p.Replication != nil && len(p.Replication.Missing) > 0:
		return "degraded: " + health.MissingCopies(p.Replication.Missing)
	}
	return "ok"
}

// ageText formats a duration roughly, in the largest unit of which it has at least two: "12m".
func ageText(d time.Duration) string {
	switch {
	case d < time.Second:
		return "1s"
	case d < 2*time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/day)
}
