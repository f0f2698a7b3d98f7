package client

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// Outgoing is a message to produce.
type Outgoing struct {
	Topic     string
	Key       []byte // messages with the same key go to the same partition; may be empty
	Partition *int   // overrides Key; if nil, the server chooses
	Payload   []byte // 1 byte to 1 MiB, stored verbatim

	// The fields below need a tracked topic. In any other the produce fails with [ErrExists].

	// ID is 1 to 128 bytes of text; by default the server picks a UUID. It makes the produce
	// idempotent and so safe to repeat: of a user's messages with the same ID, Key and Partition,
	// only the first is delivered, within the topic's deduplication window. In an ordered topic the
	// client picks the default, so that its retries within one call are idempotent.
	ID      string
	NoDedup bool // ID only names the message
	// Headers has at most 32 entries of 16 KiB in total. Names consist of [a-z0-9._-], and values
	// are text without control characters.
	Headers    map[string]string
	Attributes []Attribute   // at most 16, which SQS clients receive as message attributes
	Delay      time.Duration // postpones the first delivery; see [Retry.Expire] for its limit
}

// needsTracked reports whether m uses a feature that only tracked topics have.
func (m Outgoing) needsTracked() bool {
	return m.ID != "" || len(m.Headers) > 0 || len(m.Attributes) > 0 || m.Delay != 0
}

// Produce stores a message. A nil error means it is durable on the server's disk. Produce returns
// [ErrNotFound] for an unknown topic, [ErrTooLarge] for an oversized message, and [ErrBadRequest]
// for an empty payload, an invalid partition or a schema violation.
//
// Concurrent calls share requests; see the package comment. The caller may reuse m's buffers once
// Produce returns.
func (c *Client) Produce(ctx context.Context, m Outgoing) error {
	return c.withLayout(m.Topic, func(l layout) error {
		return c.produce(ctx, &produceItem{l.identify(m), l})
	})
}

func (c *Client) produce(ctx context.Context, m *produceItem) (err error) {
	switch {
	case m.size() > maxItemBytes || ctx.Err() != nil:
		_, err = c.do(ctx, m.call())
	case c.shouldMix(m):
		_, err = c.doMixed(ctx, m)
	default:
		_, err = c.doShared(ctx, m, m.call)
	}
	return err
}

// maxQueryKeyBytes is the longest key that travels in a URL. Escaped, it still fits the lowest
// limit that a server can set for a request's headers, 4 KiB.
const maxQueryKeyBytes = 512

// call returns the request that produces m alone.
func (m Outgoing) call() call {
	// A batch carries headers in its body. As HTTP headers their values would be trimmed, and
	// proxies drop some names. It also has room for attributes, and for any key.
	if len(m.Headers) > 0 || len(m.Attributes) > 0 || len(m.Key) > maxQueryKeyBytes {
		return batchCall(m.Topic, m.batchQuery(), appendFrame(nil, &m))
	}

	var q params
	if len(m.Key) > 0 {
		q.add("key", string(m.Key))
	}
	q.addInt("partition", m.Partition)
	if m.ID != "" {
		q.add("id", m.ID)
	}
	if m.refusesDedup() {
		q.add("dedup", "false")
	}
	if m.Delay != 0 {
		q.add("delay", m.Delay.String())
	}

	return call{
		method: http.MethodPost, path: topicPath(m.Topic, "/produce"), query: q.String(),
		kind: bytesBody, body: m.Payload, want: http.StatusAccepted,
	}
}

// ProduceBatch stores up to 1,000 messages, totalling at most 16 MiB with their fields, in one
// topic. Each message's Topic field is ignored. A nil error means all of them are durable on the
// server's disk. Errors and buffer ownership are as for [Client.Produce].
//
// The server rejects the whole batch if one message is invalid. The write is not atomic, however:
// after an error for which [Error.NotDone] is false, any prefix of the batch may have been stored,
// or in a replicated or ordered topic any of its messages.
//
// The messages that have an ID must agree on NoDedup.
func (c *Client) ProduceBatch(ctx context.Context, topic string, messages []Outgoing) error {
	if len(messages) == 0 {
		return nil
	}
	return c.withLayout(topic, func(l layout) error {
		return c.produceBatch(ctx, topic, l, l.identifyAll(messages))
	})
}

func (c *Client) produceBatch(ctx context.Context, topic string, l layout, messages []Outgoing) error {
	query, err := batchQuery(messages)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(messages, Outgoing.hasKey) {
		query = l.addTo(query)
	}
	_, err = c.do(ctx, batchCall(topic, query, encodeBatch(messages)))
	return err
}

// batchCall returns the request that produces an encoded batch.
func batchCall(topic, query string, body []byte) call {
	return call{
		method: http.MethodPost, path: topicPath(topic, "/produce/batch"), query: query,
		kind: framesBody, body: body, want: http.StatusAccepted, into: batchAccepted{},
	}
}

// batchQuery returns the query string of a batch, where deduplication is on or off for all.
func batchQuery(messages []Outgoing) (string, error) {
	switch {
	case !slices.ContainsFunc(messages, Outgoing.refusesDedup):
		return "", nil
	case slices.ContainsFunc(messages, Outgoing.wantsDedup):
		return "", fmt.Errorf("%w: the messages of a batch that have an ID must agree on NoDedup",
			ErrBadRequest)
	}
	return noDedupQuery, nil
}

const noDedupQuery = "dedup=false"

// batchQuery returns the query string of a batch that m can be part of.
func (m Outgoing) batchQuery() string {
	if m.refusesDedup() {
		return noDedupQuery
	}
	return ""
}

// A message without an ID neither wants nor refuses deduplication, and fits into any batch.
func (m Outgoing) wantsDedup() bool { return m.ID != "" && !m.NoDedup }

func (m Outgoing) refusesDedup() bool { return m.ID != "" && m.NoDedup }
