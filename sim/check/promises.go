package check

import (
	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/internal/base"
	"narad/sim/model"
)

// This file checks two small promises that need no model: a start reports a clean shutdown only
// after a graceful stop (REC-07), and a client cannot guess the nonce of a lease (INF-23).

// promiseChecker checks that a clean start follows a clean stop, and nonces cannot be guessed.
type promiseChecker struct {
	*Node
	// mayBeClean is set once a graceful stop has begun, so the next start may report a clean one.
	mayBeClean bool
	lastNonce  base.Nonce
}

// see gets every event before the models are updated.
func (ck *promiseChecker) see(v engine.Event) {
	switch v := v.(type) {
	case event.Opened:
		ck.cleanStart(v)
	case event.Leased:
		ck.checkNonce(v)
	case event.ConsumerSnapshot:
		ck.window.readState(v)
	case event.Consumer:
		ck.cadence.see(v.Event)
		if c, closed := v.Event.(committer.Closed); closed && c.Err != nil {
			ck.mayBeClean = false // the disk does not hold the whole state
		}
	}
}

// cleanStart checks that a start treats the previous stop as graceful only if a graceful stop had
// begun (REC-07).
func (ck *promiseChecker) cleanStart(v event.Opened) {
	if v.Clean && !ck.mayBeClean {
		ck.fail(model.Violate("REC-07", "startup after a crash reported a clean shutdown"))
	}
	ck.mayBeClean = false
}

// CleanMarkDamaged records that the workload has damaged the clean mark, the file that a graceful
// stop leaves. The next start then has no proof of such a stop.
func (n *Node) CleanMarkDamaged() { n.promises.mayBeClean = false }

// near is the distance below which two nonces count as related. Only one in 2^43 pairs of random
// nonces is that close.
const near = 1 << 20

// checkNonce checks that consecutive nonces are far apart. A nonce is the random part of a receipt
// handle, so a client that could predict one could ack another's message (INF-23, INF-25).
func (ck *promiseChecker) checkNonce(v event.Leased) {
	if d := v.Lease.Nonce - ck.lastNonce; ck.lastNonce != 0 && d > -near && d < near {
		ck.fail(model.Violate("INF-23",
			"nonce %d was followed by %d, so a client can guess the next one",
			ck.lastNonce, v.Lease.Nonce))
	}
	ck.lastNonce = v.Lease.Nonce
}

// Tampered records that a partition's files were modified externally, so the engine's complaints
// about them are not violations.
func (n *Node) Tampered(key engine.Key) {
	if n.tamperedKeys == nil {
		n.tamperedKeys = map[engine.Key]bool{}
	}
	n.tamperedKeys[key] = true
}
