package check

import (
	"time"

	"narad/engine"
	"narad/sim/model"
)

// CheckTimestamp checks that a message's commit time lies between its first produce and now. Unless
// it has jumped, the wall clock is close to true time.
func (n *Node) CheckTimestamp(id int, d *engine.Delivery) error {
	if n.age.moved > 0 {
		return nil
	}
	at := d.Timestamp.UnixMilli()*int64(time.Millisecond) - n.wallOffset()
	first := n.Messages.list[id].first
	// The wall clock's offset is the present one, and has drifted since the message was stamped.
	const tolerance = int64(30 * time.Second)
	if at < first-tolerance-maxDrift(n.now()-first) || at > n.now()+tolerance {
		return model.Violate("INV-01",
			"%s: message %d of %s was first sent at %v but has timestamp %v",
			n.name, id, d.Topic, time.Duration(first), time.Duration(at))
	}
	return nil
}
