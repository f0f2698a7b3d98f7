package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"time"
)

// ActionOptions configures an action on named messages.
type ActionOptions struct {
	// Force ends a message's lease instead of returning [ErrLeased]. It does not stop the worker,
	// which then gets [ErrLeaseLost]. It also redrives a message that is not due. It needs the
	// purge grant.
	Force bool `json:"force,omitempty"`
	// To is as in [RedriveOptions]. Only [Client.RedriveMessages] accepts it.
	To string `json:"to,omitempty"`
}

// DeleteMessages deletes messages by their [OpenMessage.Name], of which there may be any number. It
// needs the purge grant, or ownership of the topic. A topic's children keep their copies.
//
// It returns one result for each name; [errors.Join] makes them one. After nil or [ErrMessageGone],
// no crash or failover brings the message back. The latter means that it had finished, or, unless
// [Error.NotDone] is true, that an attempt whose response was lost may have deleted it. A leased
// message gets [ErrLeased], and one that the action cannot apply to [ErrExists].
func (c *Client) DeleteMessages(ctx context.Context, topic string, names []string, o ActionOptions) []error {
	return c.remove(ctx, topic, "/messages/delete", names, o)
}

// RunMessages is like [Client.DeleteMessages], but ends each message's delay or pause, and puts it
// first in its partition. It needs a tracked topic, and refuses a message in [StateBlocked].
func (c *Client) RunMessages(ctx context.Context, topic string, names []string, o ActionOptions) []error {
	return c.actOn(ctx, topicPath(topic, "/messages/run"), names, o)
}

// DeadLetterMessages is like [Client.DeleteMessages], but sends the messages to the dead-letter
// topic. One in [StateBlocked] goes there when its turn comes.
func (c *Client) DeadLetterMessages(ctx context.Context, topic string, names []string, o ActionOptions) []error {
	return c.remove(ctx, topic, "/messages/dead-letter", names, o)
}

// RedriveMessages is [Client.Redrive] for named dead letters, with results as for
// [Client.DeleteMessages]. It refuses one in [StateBlocked], unless those before it are named too.
func (c *Client) RedriveMessages(ctx context.Context, topic string, names []string, o ActionOptions) []error {
	return c.actOn(ctx, topicPath(topic, "/messages/redrive"), names, o)
}

// remove is actOn for an action that lets a key go on. In an ordered topic, each batch would hand
// the first message of the next one to a worker, so it works through a list from its end.
func (c *Client) remove(ctx context.Context, topic, route string, names []string, o ActionOptions) (results []error) {
	if len(names) > MaxPage {
		t, err := c.Topic(ctx, topic)
		if err != nil {
			return slices.Repeat([]error{err}, len(names))
		}
		if t.Ordered {
			names = slices.Clone(names)
			slices.Reverse(names)
			defer func() { slices.Reverse(results) }()
		}
	}
	return c.actOn(ctx, topicPath(topic, route), names, o)
}

// actOn sends the names in batches. If a whole request fails, the rest get its error.
func (c *Client) actOn(ctx context.Context, path string, names []string, o ActionOptions) []error {
	results := make([]error, len(names))
	var err error
	for from := 0; from < len(names); from += MaxPage {
		b := namedBatch{names: names, results: results}
		for i := from; i < min(from+MaxPage, len(names)); i++ {
			b.pending = append(b.pending, i)
		}
		if err == nil {
			err = c.sendNamed(ctx, path, &b, o)
		}
		if err != nil {
			for _, i := range b.pending {
				b.set(i, err, false)
			}
		}
	}
	return results
}

// namedBatch is the part of an action that fits in one request.
type namedBatch struct {
	names   []string
	results []error
	pending []int // the indexes that need another attempt
}

// set stores a result. An error inherits the doubt of the earlier attempts.
func (b *namedBatch) set(i int, err error, uncertain bool) {
	if e, ok := err.(*Error); ok {
		own := *e
		earlier, retried := errors.AsType[*Error](b.results[i])
		own.uncertain = own.uncertain || uncertain || (retried && !earlier.NotDone())
		err = &own
	}
	b.results[i] = err
}

// sendNamed repeats a request for the names whose errors may pass, as [Client.do] would for one.
func (c *Client) sendNamed(ctx context.Context, path string, b *namedBatch, o ActionOptions) error {
	var failedAt time.Time
	for attempt := 1; len(b.pending) > 0; {
		failure, err := c.attemptNamed(ctx, path, b, o)
		if err != nil {
			return err
		}
		if failure == nil {
			continue
		}
		op := new(call)
		failedAt = cmp.Or(failedAt, time.Now())
		exhausted := attempt >= c.opts.Attempts && !(failure.mayBeRestart() && c.awaitsRestart(op, failedAt))
		if exhausted || !sleep(ctx, c.pause(op, attempt, failure)) {
			break
		}
		attempt++
	}
	return nil
}

// attemptNamed sends the pending names once. failure is one of their errors that needs a pause. It
// is nil while the server merely needs more time for some.
func (c *Client) attemptNamed(
	ctx context.Context, path string, b *namedBatch, o ActionOptions,
) (failure *Error, err error) {
	request := struct {
		Names []string `json:"names"`
		ActionOptions
	}{ActionOptions: o}
	for _, i := range b.pending {
		request.Names = append(request.Names, b.names[i])
	}
	body, _ := json.Marshal(request) // it has only strings and a bool
	results := leaseResults{n: len(b.pending)}
	repeated := false
	_, err = c.do(ctx, call{
		method: http.MethodPost, path: path, kind: jsonBody, body: body,
		wait: redriveWait, want: http.StatusOK, into: &results,
		mayBeDone:  func(e *Error) bool { repeated = mayBeDone(e); return repeated },
		provesDone: func(*Error) bool { return false },
	})
	if err != nil {
		return nil, err
	}
	sent, advancing := b.pending, false
	b.pending = nil
	for k, i := range sent {
		if results.each[k].ok {
			b.results[i] = nil
			continue
		}
		e := results.each[k].asError()
		if b.set(i, e, repeated); retryable(e) {
			b.pending, failure = append(b.pending, i), e
			advancing = advancing || e.Code == "not_reached"
		}
	}
	if advancing {
		return nil, nil
	}
	return failure, nil
}
