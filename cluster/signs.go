package cluster

import (
	"time"

	"narad/engine"
	"narad/engine/private"
)

// SampleStep is the time between two samples of the rates in [Signs].
const SampleStep = 2 * time.Second

// Signs is what one node has observed of a topic, beyond the current figures of its partitions. It
// crosses the network as JSON, between different releases too.
type Signs struct {
	// SinceDeliveryMs is the time since the node last delivered a message, and SinceConsumerMs
	// since any consumer last polled, acked or returned one. They are 0 if that has not happened.
	SinceDeliveryMs int64 `json:"since_delivery_ms,omitzero"`
	SinceConsumerMs int64 `json:"since_consumer_ms,omitzero"`
	// Acked and Failed are deliveries per second, oldest first and up to the latest sample. They go
	// back to the last sample with an ack, or three minutes, and lack leading zeros.
	Acked  []float32 `json:"acked,omitempty"`
	Failed []float32 `json:"failed,omitempty"`
	// SinceAckMs is the time since the node's last ack, or 0. SinceFailuresMs has the times since
	// the latest failures after that, up to [FailureStreak] of them, however long ago they were.
	SinceAckMs      int64   `json:"since_ack_ms,omitzero"`
	SinceFailuresMs []int64 `json:"since_failures_ms,omitempty"`
	// Limited is set if a concurrency or a rate has kept messages waiting for a quarter of the last
	// three minutes.
	Limited bool `json:"limited,omitzero"`
	// DyingMs is how long the node has had dying messages without forwarding any.
	DyingMs int64 `json:"dying_ms,omitzero"`
	// EstimatedBytes is [private.TopicView.EstimatedBytes].
	EstimatedBytes int64          `json:"estimated_bytes,omitzero"`
	Stuck          []StuckMessage `json:"stuck,omitempty"`
	// Damage has the state of each partition in whose local copy a scrub has found damage.
	Damage map[int32]private.ScrubState `json:"damage,omitempty"`
}

// FailureStreak is how many failures without an ack mark a topic. A few retries are routine.
const FailureStreak = 10

// Examine is like [Node.TopicStats] for all partitions, but also asks the members that own none.
// They may have consumers or copies of the topic.
func (n *Node) Examine(topic string) (TopicStats, error) {
	return n.topicStats(topic, engine.AnyPartition, 0, n.livePeers())
}

// AskStatuses is like [Node.AskMembers] for all members, without the cost of checking their links.
func (n *Node) AskStatuses() []MemberView {
	views := n.Members()
	asking := n.env.NewGroup()
	for i := range views {
		asking.Go("status of "+views[i].ID, func() { n.ask(&views[i]) })
	}
	asking.Wait()
	return views
}
