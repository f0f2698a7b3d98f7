package check

import (
	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/sim/model"
)

// This file checks two small promises that need no model: a start reports a clean shutdown only
// after a graceful stop (REC-07), and a client cannot guess the nonce of a lease (INF-23).

// seePromises gets every event before the models are updated.
func (n *Node) seePromises(v engine.Event) {
	switch v := v.(type) {
	case event.Opened:
		n.cleanStart(v)
	case event.Leased:
		n.checkNonce(v)
	case event.ConsumerSnapshot:
		n.readState(v)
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
		n.fail(model.Violate("REC-07", "startup after a crash reported a clean shutdown"))
	}
	n.mayBeClean = false
}

// CleanMarkDamaged records that the workload has damaged the clean mark, the file that a graceful
// stop leaves. The next start then has no proof of such a stop.
func (n *Node) CleanMarkDamaged() { n.mayBeClean = false }

// near is the distance below which two nonces count as related. Only one in 2^43 pairs of random
// nonces is that close.
const near = 1 << 20

// checkNonce checks that consecutive nonces are far apart. A nonce is the random part of a receipt
// handle, so a client that could predict one could ack another's message (INF-23, INF-25).
func (n *Node) checkNonce(v event.Leased) {
	if d := v.Lease.Nonce - n.lastNonce; n.lastNonce != 0 && d > -near && d < near {
		n.fail(model.Violate("INF-23",
			"nonce %d was followed by %d, so a client can guess the next one",
			n.lastNonce, v.Lease.Nonce))
	}
	n.lastNonce = v.Lease.Nonce
}

// Tampered records that a partition's files were modified externally, so the engine's complaints
// about them are not violations.
func (n *Node) Tampered(key engine.Key) {
	if n.tamperedKeys == nil {
		n.tamperedKeys = map[engine.Key]bool{}
	}
	n.tamperedKeys[key] = true
}
