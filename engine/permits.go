package engine

import (
	"fmt"

	"narad/engine/routing"
)

// The engine's side of the calls in [routing.Grantors]. None of these methods blocks.

// AnswerReport handles the report of another node, if this one is the topic's grantor.
func (e *core) AnswerReport(node string, r *routing.LeaseReport) (routing.Permits, error) {
	if t, err := e.topic(r.Topic); err == nil && t.info.ID == r.Incarnation {
		if reply, isGrantor := t.throttle.Answer(node, r); isGrantor {
			return reply, nil
		}
	}
	return routing.Permits{}, fmt.Errorf("%w: this node does not keep the limits of %s", ErrUnavailable, r.Topic)
}

// ReportNow has this node report to a topic's grantor.
func (e *core) ReportNow(topic string) {
	if t, err := e.topic(topic); err == nil {
		t.throttle.ReportNow()
	}
}

// LimitBlockedBy returns the partitions whose silence keeps this node, as a topic's grantor, from
// allowing any lease, because their jobs may still be running. isDown must not block.
func (e *core) LimitBlockedBy(topic string, isDown func(partition int32) bool) []int32 {
	t, err := e.topic(topic)
	if err != nil {
		return nil
	}
	return t.throttle.BlockedBy(isDown)
}
