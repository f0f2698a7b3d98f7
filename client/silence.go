package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// A frozen or cut-off node fails no request until Options.Timeout, which is too late for its
// breaker. So a client with several nodes suspects one as soon as a request to it is overdue. It
// avoids a suspect, and probes it with a request that needs no other node and no disk. That tells a
// silent node from one that is merely busy, or is forwarding to a silent one.
const (
	overdueAfter = 500 * time.Millisecond // counted from the end of the request's wait
	probeTimeout = 2 * time.Second
)

// errLeftSilentNode is the cause of an attempt that was given up in favor of another node.
var errLeftSilentNode = errors.New("responds neither to the request nor to a health check")

// attempt makes one attempt against n, and records what it shows about the node. If mayLeave is
// set, the caller would retry elsewhere, so the attempt fails as soon as n proves silent.
func (c *Client) attempt(ctx context.Context, n *node, op call, mayLeave bool) (response, error) {
	if err := checkPath(op.path); err != nil {
		return response{}, err
	}
	hasQueryTimeout := op.readOnly && c.opts.QueryTimeout > 0
	if len(c.nodes) == 1 || hasQueryTimeout {
		a, err := c.once(ctx, n, op)
		n.record(err)
		return a, err
	}

	watched, leave := context.WithCancelCause(ctx)
	defer leave(nil)
	due := time.Now().Add(op.wait)
	watch := time.AfterFunc(op.wait+overdueAfter, func() {
		if c.provesSilent(watched, n) && mayLeave {
			leave(errLeftSilentNode)
		}
	})
	a, err := c.once(watched, n, op)
	watch.Stop()

	switch {
	case !isAbandoned(err):
	case context.Cause(watched) == errLeftSilentNode:
		cause := fmt.Errorf("%s %w", n.url.Host, errLeftSilentNode)
		err = &Error{Cause: cause, Unsent: asError(err).Unsent}
	case time.Now().After(due):
		// Callers with short deadlines never wait until a request is overdue.
		c.suspect(n)
	}
	n.record(err)
	return a, err
}

// provesSilent probes n until ctx ends, or until n is silent while another node is neither
// suspected nor down. If there is none, the fault is more likely in the client's own link.
func (c *Client) provesSilent(ctx context.Context, n *node) bool {
	isAlternative := func(other *node) bool {
		if other.down.Load() {
			c.startProbe(other) // it may be back by the next round
			return false
		}
		return other != n && !other.suspected.Load()
	}
	for {
		p := c.suspect(n)
		select {
		case <-p.done:
		case <-ctx.Done():
			return false
		}
		if p.silent && slices.ContainsFunc(c.nodes, isAlternative) {
			return true
		}
		if !sleep(ctx, probeTimeout) {
			return false
		}
	}
}

// probe is one health check of a node that is suspected or down.
type probe struct {
	done   chan struct{}
	silent bool // valid once done is closed
}

// suspect makes requests avoid n until a probe clears it, and returns that probe.
func (c *Client) suspect(n *node) *probe {
	n.suspected.Store(true)
	return c.startProbe(n)
}

// startProbe returns n's probe in progress, and starts one if there is none.
func (c *Client) startProbe(n *node) *probe {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.probe == nil {
		n.probe = &probe{done: make(chan struct{})}
		go c.runProbe(n, n.probe)
	}
	return n.probe
}

// runProbe clears n of suspicion unless it times out. Other failures are left to the breaker.
func (c *Client) runProbe(n *node, p *probe) {
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	var err error
	if !n.handshakes.awaitSlow(ctx) { // its success is as good a sign of life
		_, err = c.once(ctx, n, call{method: http.MethodGet, path: "/healthz", want: http.StatusOK})
	}
	p.silent = isAbandoned(err) || errors.Is(err, context.DeadlineExceeded)

	n.mu.Lock()
	defer n.mu.Unlock()
	n.down.Store(errors.Is(err, ErrNoResponse))
	n.silent.Store(p.silent)
	n.suspected.Store(p.silent)
	n.probe = nil
	close(p.done)
}
