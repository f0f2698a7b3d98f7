package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"narad/client"
	"narad/cluster/health"
	"narad/engine/private"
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

// noteOn returns the server's verdict on a topic in one line, or "" if it is healthy.
func noteOn(t client.Topic) string {
	var texts []string
	for _, p := range t.Problems {
		texts = append(texts, p.Text)
	}
	return strings.Join(texts, "; ")
}

// remediesFor returns the different remedies in that verdict.
func remediesFor(t client.Topic) (remedies []string) {
	for _, p := range t.Problems {
		if p.Remedy != "" && !slices.Contains(remedies, p.Remedy) {
			remedies = append(remedies, p.Remedy)
		}
	}
	return remedies
}

// whyBlocked names the limit that a partition has reached, or returns "".
func whyBlocked(t client.Topic, p client.PartitionStats) string {
	b := orZero(p.Backlog)
	return health.Backlog{
		Waiting:    b.Waiting,
		Leased:     b.Leased,
		AckedAhead: b.AckedAhead,
		First:      b.FirstUnconsumed,
		AtLimit:    b.AtLimit,
		WaitingFor: private.Limit(b.WaitingFor),
	}.Blocked(health.Limits{Tracked: t.Tracked, InFlight: t.MaxInFlight, AckedAhead: t.MaxAckedAhead})
}

// partitionState returns "ok", "degraded", "blocked" or "unavailable", with the reason.
func partitionState(t client.Topic, p client.PartitionStats) string {
	switch why := whyBlocked(t, p); {
	case p.Spilled > 0:
		return fmt.Sprintf("unavailable (%d spilled)", p.Spilled)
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
