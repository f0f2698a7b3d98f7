package client

import (
	"context"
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
)

// handshakes follows the TLS handshakes with one node. It is safe for concurrent use.
type handshakes struct {
	succeeded atomic.Int64

	mu      sync.Mutex // guards the fields below
	began   time.Time  // of the first handshake since one has ended; zero if there is none
	setback time.Time  // when a slow handshake last ended, or an attempt got no connection
}

func (h *handshakes) begin() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.began.IsZero() || time.Since(h.began) >= stuckHandshake {
		h.began = time.Now()
	}
}

func (h *handshakes) end(err error) {
	if err == nil {
		h.succeeded.Add(1)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.began.IsZero() && time.Since(h.began) >= slowHandshake {
		h.setback = time.Now()
	}
	h.began = time.Time{}
}

// noteFailure records that an attempt got no connection.
func (h *handshakes) noteFailure() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.setback = time.Now()
}

// areSlow reports whether a handshake seems to be in the server's queue.
func (h *handshakes) areSlow() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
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
