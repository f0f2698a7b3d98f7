package client

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Each node has a circuit breaker, which opens for breakerCooldown after breakerFailures
// consecutive failures. A single request then tries the node, and others avoid it until one
// succeeds.
const (
	breakerFailures = 5
	breakerCooldown = 2 * time.Second
)

// node is one server address.
type node struct {
	url        url.URL      // scheme, host and the path prefix of all routes
	failures   atomic.Int32 // consecutive failures
	avoidUntil atomic.Int64 // breaker is open until this Unix time in ns; 0 if closed
	down       atomic.Bool  // the latest attempt or probe got no response

	handshakes handshakes

	// suspected is set when a request is overdue, and cleared when a probe ends in time.
	suspected atomic.Bool
	silent    atomic.Bool // the latest probe has timed out
	mu        sync.Mutex
	probe     *probe // the probe in progress, or nil
}

func newNode(text string) (*node, error) {
	u, err := url.Parse(text)
	if err != nil || !isServerURL(u) {
		return nil, fmt.Errorf("client: %s is not a valid server URL (example: %s)",
			redactURL(text, u), DefaultServer)
	}
	u.Path = strings.TrimRight(u.Path, "/")
	u.RawPath = ""
	return &node{url: *u}, nil
}

// isServerURL reports whether u is an HTTP URL with a host, and at most a path besides.
func isServerURL(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	hasExtras := u.RawQuery != "" || u.Fragment != "" || u.User != nil
	return isHTTP && u.Host != "" && !hasExtras
}

// redactURL formats a URL for an error message, redacting any password.
func redactURL(text string, u *url.URL) string {
	if u == nil {
		return "the given text" // unparseable, so a password could not be redacted
	}
	if u.User != nil {
		return fmt.Sprintf("%q, which contains credentials,", u.Redacted())
	}
	return fmt.Sprintf("%q", text)
}

// skipTurnEvery keeps the round-robin out of step with the application's loop. With two nodes, a
// worker would otherwise always consume at one and ack at the other, and never see the partitions
// that the first is cut off from. It is prime, so that no likely loop has this period.
const skipTurnEvery = 31

// pick chooses the node for the next attempt. It goes round-robin, skipping the node that just
// failed, suspected nodes and those with an open breaker. If none is left it falls back to the
// failed node, or to the most promising other one, so a request is always sent somewhere.
func (c *Client) pick(failed *node) *node {
	if len(c.nodes) == 1 {
		return c.nodes[0]
	}

	turn := c.turn.Add(1)
	first := int((turn + turn/skipTurnEvery) % uint32(len(c.nodes)))
	now := time.Now().UnixNano()
	var failing *node // the best of those with an open breaker
	var suspect *node
	for i := range c.nodes {
		n := c.nodes[(first+i)%len(c.nodes)]
		switch {
		case n.suspected.Load():
			c.startProbe(n)
			if suspect == nil || n.isBetterSuspect(suspect, failed) {
				suspect = n
			}
		case n == failed:
		case n.usable(now):
			return n
		case failing == nil || n.isBetterFailing(failing):
			failing = n
		}
	}

	failedResponds := failed != nil && !failed.suspected.Load()
	if failedResponds && (failing == nil || failed.isBetterFailing(failing)) {
		failing = failed
	}
	// A node that responds with errors at least does so quickly, so it is better than a suspect.
	// But a suspect may be merely slow, which is better than down.
	if failing != nil && failing.down.Load() && suspect != nil {
		c.startProbe(failing) // nothing else may notice its return
		return suspect
	}
	return cmp.Or(failing, suspect, failed)
}

// isBetterFailing reports whether n is more likely to succeed than other, though both have failed.
func (n *node) isBetterFailing(other *node) bool {
	if down := n.down.Load(); down != other.down.Load() {
		return !down
	}
	return n.avoidUntil.Load() < other.avoidUntil.Load()
}

// isBetterSuspect reports whether n is more likely to respond than other. While one node is silent,
// those that forward requests to it keep coming under suspicion too.
func (n *node) isBetterSuspect(other, failed *node) bool {
	if silent := n.silent.Load(); silent != other.silent.Load() {
		return !silent
	}
	return other == failed
}

// pickExcept is like pick, but never returns an excluded node. At least one node must remain.
func (c *Client) pickExcept(failed *node, excluded []*node) *node {
	allowed := func(n *node) bool { return !slices.Contains(excluded, n) }
	if n := c.pick(failed); allowed(n) {
		return n
	}
	return c.nodes[slices.IndexFunc(c.nodes, allowed)]
}

// isHealthy reports whether n is neither suspected nor avoided.
func (n *node) isHealthy() bool { return !n.suspected.Load() && n.avoidUntil.Load() == 0 }

// usable reports whether n may be tried. Once its cooldown has elapsed, only one caller gets true
// and the cooldown restarts for the rest.
func (n *node) usable(now int64) bool {
	until := n.avoidUntil.Load()
	if until == 0 {
		return true
	}
	return now >= until && n.avoidUntil.CompareAndSwap(until, now+int64(breakerCooldown))
}

// record updates the breaker with the result of an attempt. One that its caller abandoned has no
// result.
func (n *node) record(err error) {
	if isAbandoned(err) {
		return
	}
	n.down.Store(errors.Is(err, ErrNoResponse))
	if e, ok := err.(*Error); ok && e.Unsent {
		n.handshakes.noteFailure()
	}
	if !isNodeFailure(err) {
		n.failures.Store(0)
		n.avoidUntil.Store(0)
		return
	}
	if n.failures.Add(1) >= breakerFailures {
		n.avoidUntil.Store(time.Now().Add(breakerCooldown).UnixNano())
	}
}

// isNodeFailure reports whether err is the node's fault rather than the request's.
func isNodeFailure(err error) bool {
	e, ok := err.(*Error)
	if !ok {
		return false
	}
	switch e.Status {
	case 0, http.StatusMisdirectedRequest, http.StatusInternalServerError, http.StatusBadGateway,
		http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return true
	}
	return e.foreign
}

// isAbandoned reports whether an attempt ended because its context did.
func isAbandoned(err error) bool {
	e, ok := err.(*Error)
	return ok && e.abandoned
}
