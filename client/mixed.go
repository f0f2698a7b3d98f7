package client

import (
	"bytes"
	"context"
	"net/http"
	"slices"
	"time"

	"narad/internal/frames"
)

// Produces to different topics share a lane, whose requests are mixed batches. The server gives
// each message its own result, and refuses at once any that could hold up the others, such as one
// for a replicated topic. That topic then keeps to its own lane for a while.
//
// A client mixes only after an empty batch has got through. If a proxy refused one with messages,
// their outcome would be unknown.

const (
	mixedPath = "/v1/produce"
	// mixingBackoff is the time from a failure of the route to the next probe.
	mixingBackoff = 10 * time.Second
	// unmixedFor is how long the client remembers the topics that the server does not mix.
	unmixedFor = time.Minute
	// maxTopicBytes is at least the length of any topic's name.
	maxTopicBytes = 255
)

// mixing decides which produces go into mixed batches. lanes.mu guards it.
type mixing struct {
	enabled   bool
	nextProbe time.Time

	last   batchKey // of the latest produce, in its topic's own lane
	streak int      // how many produces in a row before it had its topic, up to maxGroupItems

	unmixed      map[string]bool // by topic
	unmixedUntil time.Time
}

// shouldMix reports whether m goes into a mixed batch. It starts a probe when produces to different
// topics overlap.
func (c *Client) shouldMix(m *produceItem) bool {
	key := m.key()
	if key.partition != "" || len(m.Topic) > maxTopicBytes {
		return false
	}
	c.lanes.mu.Lock()
	defer c.lanes.mu.Unlock()
	x := &c.lanes.mixing
	if x.last.topic == m.Topic {
		x.streak = min(x.streak+1, maxGroupItems)
	} else {
		x.streak = 0
		if !x.enabled && c.lanes.byKey[x.last] != nil && time.Now().After(x.nextProbe) {
			x.nextProbe = time.Now().Add(mixingBackoff)
			go c.probeMixing()
		}
	}
	x.last = key
	if x.unmixed != nil && time.Now().After(x.unmixedUntil) {
		x.unmixed = nil
	}
	// A batch for one topic is cheaper, because the server checks the topic only once.
	return x.enabled && x.streak < maxGroupItems && !x.unmixed[m.Topic]
}

// probeMixing enables mixing if an empty batch succeeds. A failure says nothing about the node.
func (c *Client) probeMixing() {
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	_, err := c.once(ctx, c.pick(nil), mixedCall("", nil, &mixedResults{}))
	c.setMixing(err == nil)
}

func (c *Client) setMixing(enabled bool) {
	c.lanes.mu.Lock()
	defer c.lanes.mu.Unlock()
	c.lanes.mixing.enabled = enabled
	c.lanes.mixing.nextProbe = time.Now().Add(mixingBackoff)
}

// keepUnmixed keeps a topic out of mixed batches for up to unmixedFor.
func (c *Client) keepUnmixed(topic string) {
	c.lanes.mu.Lock()
	defer c.lanes.mu.Unlock()
	x := &c.lanes.mixing
	if x.unmixed == nil {
		x.unmixed, x.unmixedUntil = map[string]bool{}, time.Now().Add(unmixedFor)
	}
	x.unmixed[topic] = true
}

// doMixed is like [Client.doShared], with a mixed batch as the first attempt. A message that is
// refused starts again at its topic's own route, and so gets the very error that it would alone.
func (c *Client) doMixed(ctx context.Context, m *produceItem) (response, error) {
	first := c.attemptMixed(ctx, mixedItem{m})
	if first.err == nil {
		return first.response, nil
	}
	e := asError(first.err)
	if e.Status == http.StatusPreconditionFailed {
		c.keepUnmixed(m.Topic)
	}
	if e.isRefusal() && ctx.Err() == nil {
		return c.doShared(ctx, m, m.call)
	}
	op := m.call()
	if !e.isRefusal() {
		op.first = &first
	}
	return c.do(ctx, op)
}

// attemptMixed sends a message in a mixed batch, even if it is the only one. At its topic's own
// route it might take long, while the lane's other calls wait for it.
func (c *Client) attemptMixed(ctx context.Context, it mixedItem) outcome {
	l, g, i := c.join(it)
	if g != nil {
		return c.await(ctx, l, g, i)
	}
	defer c.finish(l, i)
	encoded := newBuffer()
	defer encoded.free()
	encoded.bytes = it.appendTo(encoded.bytes)
	n := c.pick(nil)
	each, err := c.sendBatch(ctx, n, l.key, encoded.bytes, 1)
	if err != nil {
		return outcome{node: n, err: err}
	}
	return each[0].outcomeAt(n)
}

// sendMixed is sendBatch for a mixed batch. For mayLeave, see [Client.attempt].
func (c *Client) sendMixed(
	ctx context.Context, n *node, key batchKey, items []byte, count int, mayLeave bool,
) ([]response, error) {
	results := mixedResults{n: count}
	_, err := c.attempt(ctx, n, mixedCall(key.query, items, &results), mayLeave)
	if err == nil {
		return results.each, nil
	}
	// Unless the cause is clearly another, a proxy may have closed the route.
	e := asError(err)
	nodeFailed := e.Unsent || (e.Status >= http.StatusInternalServerError && !e.foreign)
	if !nodeFailed && !e.abandoned {
		c.setMixing(false)
	}
	return nil, err
}

func mixedCall(query string, items []byte, into *mixedResults) call {
	return call{
		method: http.MethodPost, path: mixedPath, query: query,
		kind: framesBody, body: items, want: http.StatusOK, into: into,
	}
}

// mixedItem is the item of a produce in a mixed batch.
type mixedItem struct{ m *produceItem }

func (it mixedItem) key() batchKey { return batchKey{mixed: true, query: it.m.batchQuery()} }

func (it mixedItem) appendTo(dst []byte) []byte {
	return frames.Append(dst, it.appendFields, it.m.Payload)
}

func (it mixedItem) appendFields(dst []byte) []byte {
	dst = appendQuoted(append(dst, `{"topic":`...), it.m.Topic)
	rest := len(dst)
	if dst = it.m.appendFields(dst); len(dst) == rest {
		return append(dst, '}')
	}
	dst[rest] = ',' // replaces the opening brace, to merge the two objects
	return dst
}

// mixedResults is the decoder of a mixed batch of n messages.
type mixedResults struct {
	n    int
	each []response
}

func (r *mixedResults) decode(a response) (err error) {
	if !bytes.Contains(a.body, []byte(`"results"`)) {
		return errForeign
	}
	stored := response{status: http.StatusAccepted, ok: true}
	if allResultsAre(a.body, `{"status":202`, r.n) {
		r.each = slices.Repeat([]response{stored}, r.n)
		return nil
	}
	r.each, err = decodeResults(a.body, r.n)
	for i := range r.each {
		if r.each[i].status == http.StatusAccepted {
			r.each[i] = stored
		}
	}
	return err
}
