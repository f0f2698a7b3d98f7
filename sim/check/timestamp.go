package check

import (
	"time"

	"narad/engine"
	"narad/sim/model"
)

// This file checks that the timestamp of a delivered message is plausible (INV-01). The tolerance
// is wide, because the timestamp comes from a wall clock that drifts and may be stepped.

// CheckTimestamp checks that a message's commit time lies between its first produce and now.
func (n *Node) CheckTimestamp(id int, d *engine.Delivery) error {
	at := d.Timestamp.UnixMilli()*int64(time.Millisecond) - n.wallOffset()
	first := n.Messages.list[id].first
	// The wall clock's offset is the present one, and has drifted since the message was stamped.
	const tolerance = int64(30 * time.Second)
	tooOldBy := first - tolerance - maxDrift(n.now()-first) - at
	tooNewBy := at - n.now() - tolerance
	if tooOldBy <= 0 && tooNewBy <= 0 {
		return nil
	}
	// A clock that has since been set forward makes the message seem older by as much, and one that
	// has been set back makes it seem newer.
	explained := tooOldBy <= n.retention.age.forward && tooNewBy <= n.retention.age.backward
	if !n.Waive(WrongTimestamp, clockStepped.If(explained)) {
		return model.Violate("INV-01",
			"%s: message %d of %s was first sent at %v but has timestamp %v",
			model.Node(n.name), model.MessageID(id), d.Topic, time.Duration(first), time.Duration(at))
	}
	return nil
}
