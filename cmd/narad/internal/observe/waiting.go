package observe

import (
	"fmt"
	"slices"
	"strings"

	"narad/engine"
)

// idleAfterS is how old, in seconds, the oldest message of a topic without consumers must be before
// the page flags it.
const idleAfterS = 60

// waitingNamed limits how many blocked topics the page names.
const waitingNamed = 5

// heldBack names the topic limit that is blocking deliveries from a partition, or returns "".
func heldBack(t *engine.Topic, p *engine.PartitionView) string {
	first := max(p.Committed+1, p.Oldest)
	waiting := p.HighWatermark - first - int64(p.AckedAhead+p.Leases)
	if p.Tracked {
		waiting = p.Waiting
	}
	if p.Leases == 0 || waiting <= 0 {
		return ""
	}
	switch {
	case !p.Tracked && int64(p.AckedAhead) >= int64(t.MaxAckedAhead):
		return fmt.Sprintf("is waiting for the ack of message %d", first)
	case int64(p.Leases) >= int64(t.MaxInFlight):
		return fmt.Sprintf("is at its in-flight limit (%d)", p.Leases)
	}
	return ""
}

// explain notes the reasons for the topic's backlog. Call it after the rates are filled in.
func (t *topicStatus) explain() {
	for i := range t.view.Partitions {
		p := &t.view.Partitions[i]
		if why := heldBack(&t.view.Topic, p); why != "" {
			t.Notes = append(t.Notes, fmt.Sprintf("partition %d %s", p.Partition, why))
		}
	}
	acked := slices.ContainsFunc(t.OutRun, func(rate float32) bool { return rate > 0 })
	if t.Lag > 0 && t.AgeS >= idleAfterS && t.Leases == 0 && t.Parked == 0 && !acked {
		t.Notes = append(t.Notes, "no consumers")
	}
}

// nameWaiting adds blocked topics to the list of problems.
func (n *nodeStatus) nameWaiting(topics []topicStatus) {
	var named []string
	more := 0
	for i := range topics {
		switch {
		case len(topics[i].Notes) == 0:
		case len(named) == waitingNamed:
			more++
		default:
			named = append(named, topics[i].Name+": "+topics[i].Notes[0])
		}
	}
	if len(named) == 0 {
		return
	}
	text := "Messages are waiting. " + strings.Join(named, "; ")
	if more > 0 {
		text += fmt.Sprintf("; and %d more topics", more)
	}
	n.Problems = append(n.Problems, problem{Text: text + "."})
}
