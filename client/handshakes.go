package client

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// When a fleet connects at once, its TLS handshakes queue up at the server. The client's remedies
// for a silent node, a probe and a further fetch, would each add to that queue, until no handshake
// ended in time. So they wait for a slow handshake, as do calls that need another connection.
const (
	slowHandshake = overdueAfter / 2
	// stuckHandshake exceeds the 3 s for which a server queues a handshake. An older one holds
	// nothing back, because another connection to the same address may reach a different node.
	stuckHandshake = 4 * time.Second
	handshakePoll  = 100 * time.Millisecond
	// maxHandshakeBackoff limits the backoff after handshakes that the server has dropped.
	maxHandshakeBackoff = 16 * time.Second
	// A server that completes or drops a handshake only after congestedAfter is overloaded, and not
	// silent. For congestionLasts, the client then makes do with as few handshakes as it can.
	congestedAfter  = time.Second
	congestionLasts = 30 * time.Second
)

// handshakes follows the TLS handshakes with one node. It is safe for concurrent use.
type handshakes struct {
	succeeded atomic.Int64

	mu      sync.Mutex // guards the fields below
	began   time.Time  // of the first handshake since one has ended; zero if there is none
	setback time.Time  // when a slow handshake last ended, or an attempt got no connection

	pending   int
	congested time.Time     // when the server last proved overloaded; zero after a quick handshake
	backoff   time.Duration // doubles with each dropped handshake
	retryAt   time.Time     // the end of the current backoff
}

// begin notes the start of a handshake, and returns the argument for end.
func (h *handshakes) begin() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pending++
	if h.began.IsZero() || time.Since(h.began) >= stuckHandshake {
		h.began = time.Now()
	}
	return time.Now()
}

func (h *handshakes) end(began time.Time, err error) {
	if err == nil {
		h.succeeded.Add(1)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pending--
	took := time.Since(began)
	if took >= slowHandshake {
		h.setback = time.Now()
	}
	h.began = time.Time{}

	switch {
	case err == nil && took < congestedAfter:
		h.congested, h.backoff, h.retryAt = time.Time{}, 0, time.Time{}
	case err == nil:
		h.congested = time.Now()
	case took >= congestedAfter && isAlert(err):
		// The server has dropped it from its queue. That costs it CPU too, and a fleet that came
		// straight back would leave it none for the handshakes themselves.
		h.backoff = min(max(2*h.backoff, stuckHandshake), maxHandshakeBackoff)
		h.retryAt = time.Now().Add(rand.N(h.backoff))
		h.congested, h.setback = time.Now(), h.retryAt
	}
}

// isAlert reports whether the server itself has ended a handshake. A balancer whose node is down
// only closes the connection.
func isAlert(err error) bool {
	e, ok := errors.AsType[*net.OpError](err)
	return ok && e.Op == "remote error"
}

// isCongested reports whether connections should be kept, because a new one would be hard to get.
func (h *handshakes) isCongested() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Since(h.congested) < congestionLasts
}

// noteFailure records that an attempt got no connection.
func (h *handshakes) noteFailure() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.setback = time.Now()
}

// areSlow reports whether a handshake seems to be in the server's queue, or has just been
// dropped from it.
func (h *handshakes) areSlow() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.congested) < congestionLasts {
		return h.pending > 0 || time.Now().Before(h.retryAt)
	}
	age := time.Since(h.began)
	return slowHandshake <= age && age < stuckHandshake
}

// delayedWithin reports whether connecting has held up a call during the last d.
func (h *handshakes) delayedWithin(d time.Duration) bool {
	if h.areSlow() {
		return true
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Since(h.setback) < d
}

// awaitSlow waits while a handshake is slow, and reports whether one has succeeded meanwhile.
func (h *handshakes) awaitSlow(ctx context.Context) bool {
	before := h.succeeded.Load()
	for h.areSlow() {
		if !sleep(ctx, handshakePoll) {
			break
		}
	}
	return h.succeeded.Load() > before
}

// isConnecting reports whether connecting has held up calls to every node during the last d.
func (c *Client) isConnecting(d time.Duration) bool {
	for _, n := range c.nodes {
		if !n.handshakes.delayedWithin(d) {
			return false
		}
	}
	return true
}
