package check

import (
	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/sim/model"
)

// This file checks single requirement lines, each at the event that shows them.

// seePromises gets every event before the models are updated.
func (n *Node) seePromises(v engine.Event) {
	switch v := v.(type) {
	case event.Opened:
		n.cleanStart(v)
	case event.Leased:
		n.guessable(v)
	case event.ConsumerSnapshot:
		n.tellsState(v)
	case event.Consumer:
		n.seeCadence(v.Event)
		if c, closed := v.Event.(committer.Closed); closed && c.Err != nil {
			n.mayBeClean = false // the disk does not hold the whole state
		}
	}
}

// cleanStart checks that a start treats the previous stop as graceful only if a graceful stop had
// begun (REC-07).
func (n *Node) cleanStart(v event.Opened) {
	if v.Clean && !n.mayBeClean {
		n.fail(model.Violate("REC-07", "a start after a crash treats the stop as a graceful one"))
	}
	n.mayBeClean = false
}

// near is a distance that only one in 2^43 pairs of random nonces falls below.
const near = 1 << 20

// guessable checks that a nonce does not reveal the next one (INF-23, INF-25).
func (n *Node) guessable(v event.Leased) {
	if d := v.Lease.Nonce - n.lastNonce; n.lastNonce != 0 && d > -near && d < near {
		n.fail(model.Violate("INF-23", "the nonce %d was followed by %d: a client that knows one can guess the next", n.lastNonce, v.Lease.Nonce))
	}
	n.lastNonce = v.Lease.Nonce
}

// Meddled records that the files of a partition were changed behind the back of the node. Its
// reports about this partition are then no violations.
func (n *Node) Meddled(key engine.Key) {
	if n.meddled == nil {
		n.meddled = map[engine.Key]bool{}
	}
	n.meddled[key] = true
}
