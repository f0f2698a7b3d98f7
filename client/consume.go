package client

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"
)

// ErrEmpty reports that no message became available within the wait time.
var ErrEmpty = errors.New("nothing to consume")

// ConsumeOptions configures a consume. The zero value reads from any partition without waiting.
type ConsumeOptions struct {
	Wait      time.Duration // long-poll time; the server caps it, at 10 s by default
	Partition *int          // if nil, any partition
	Max       int           // batch size for ConsumeBatch: 1 to 100, default 100
	// Visibility is how long the lease lasts, from 1 ms to 12 h. It needs a tracked topic. Default:
	// the topic's visibility timeout.
	Visibility time.Duration
	// Grace lets a consume run for this long from its start even if its context ends. A consume
	// that is abandoned while its response is on the way leaves leases that expire as failures. If
	// messages are available the response comes at once, so a second is enough for a consumer that
	// stops under load to receive and release them. By default a consume ends with its context.
	Grace time.Duration
	// Fair matters for a plain topic in a cluster. By default a node serves its own messages first,
	// so while it has any, those of a node without consumers wait. With Fair it takes turns with
	// such nodes. A tracked topic is always served roughly oldest first.
	Fair bool

	retryCtx  context.Context // see call; only for ConsumeBatch
	avoidNode *avoidNode      // likewise
	tentative bool            // see job.confirm
	flexible  bool            // a batch counts as one consume, and may be smaller if its user has many
}

// withGrace returns the context for a consume that starts now. It ends with ctx, but not before
// o.Grace has passed.
func (o ConsumeOptions) withGrace(ctx context.Context) (context.Context, func()) {
	if o.Grace <= 0 || ctx.Err() != nil {
		return ctx, func() {}
	}
	until := time.Now().Add(o.Grace)
	extended, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		sleep(extended, time.Until(until))
		cancel()
	})
	return extended, func() {
		stop()
		cancel()
	}
}

func (o ConsumeOptions) params() (q params) {
	if o.Wait > 0 {
		q.add("wait", o.Wait.String())
	}
	if o.Visibility != 0 {
		q.add("visibility", o.Visibility.String())
	}
	if o.tentative {
		q.add("tentative", "true")
	}
	if o.flexible {
		q.add("flexible", "true")
	}
	if o.Fair {
		q.add("fair", "true")
	}
	q.addInt("partition", o.Partition)
	return q
}

// Consume leases one message. It returns [ErrEmpty] if none becomes available within o.Wait, and
// [ErrNotFound] for an unknown topic.
func (c *Client) Consume(ctx context.Context, topic string, o ConsumeOptions) (*Message, error) {
	ctx, cancel := o.withGrace(ctx)
	defer cancel()
	q := o.params()
	return c.consume(ctx, call{path: topicPath(topic, "/consume"), query: q.String(), wait: o.Wait})
}

// ConsumeBatch leases up to o.Max messages. It waits up to o.Wait for the first message, but does
// not wait to fill the batch. It returns [ErrEmpty] if none becomes available; other errors are as
// for [Client.Consume].
func (c *Client) ConsumeBatch(
	ctx context.Context, topic string, o ConsumeOptions,
) ([]Message, error) {
	ctx, cancel := o.withGrace(ctx)
	defer cancel()
	o.Max = cmp.Or(o.Max, 100)
	q := o.params()
	q.addInt("max", &o.Max)
	var batch deliveries
	a, err := c.do(ctx, call{
		method: http.MethodGet, path: topicPath(topic, "/consume"), query: q.String(), wait: o.Wait,
		want: http.StatusOK, alsoWant: http.StatusNoContent, into: &batch, retryCtx: o.retryCtx,
		avoidNode: o.avoidNode, kind: acceptsFrames,
	})
	if err != nil {
		return nil, err
	}
	if a.status == http.StatusNoContent {
		return nil, ErrEmpty
	}
	c.noteDeliveries(batch)
	return batch, nil
}

// Replay reads the record at a partition offset without leasing it. It returns [ErrEmpty] if the
// offset has not been written yet, and [ErrOffsetGone] if the record was deleted or is corrupt.
func (c *Client) Replay(
	ctx context.Context, topic string, partition int, offset int64,
) (*Message, error) {
	var q params
	q.addInt("partition", &partition)
	q.add("offset", strconv.FormatInt(offset, 10))
	return c.consume(ctx, call{path: topicPath(topic, "/consume"), query: q.String(), replay: true})
}

// consume completes and runs a call that returns at most one message.
func (c *Client) consume(ctx context.Context, op call) (*Message, error) {
	op.method = http.MethodGet
	op.kind = acceptsFrames
	op.want = http.StatusOK
	op.alsoWant = http.StatusNoContent
	var got deliveries
	op.into = &got
	a, err := c.do(ctx, op)
	if err != nil {
		return nil, err
	}
	if a.status == http.StatusNoContent {
		return nil, ErrEmpty
	}
	c.noteDeliveries(got)
	return &got[0], nil
}
