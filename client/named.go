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

// Action is what [Client.Act] does.
type Action string

// Values of Action.
const (
	ActionDelete     Action = "delete"      // see [Client.DeleteMessages]
	ActionRun        Action = "run"         // see [Client.RunMessages]
	ActionDeadLetter Action = "dead-letter" // see [Client.DeadLetterMessages]
	ActionRedrive    Action = "redrive"     // see [Client.RedriveMessages]
)

// ActionOptions configures an action on named messages.
type ActionOptions struct {
	// Force ends a message's lease instead of returning [ErrLeased]. It does not stop the worker,
	// which then gets [ErrLeaseLost]. It also redrives a message that is not due. It needs the
	// purge grant.
	Force bool `json:"force,omitempty"`
	// To is as in [RedriveOptions]. Only [Client.RedriveMessages] accepts it.
	To string `json:"to,omitempty"`
	// Progress, if set, is called before each batch, in the caller's goroutine, with the number of
	// names that have been tried. An error ends the action, and is the result of the other names.
	Progress func(tried int) error `json:"-"`
}

// DeleteMessages deletes messages by their [OpenMessage.Name], of which there may be any number, in
// the order of their list. It needs the purge grant, or ownership of the topic. A topic's children
// keep their copies. A deleted message's ID is free for a new one.
//
// It returns one result for each name; [errors.Join] makes them one. After nil or [ErrMessageGone],
// no crash or failover brings the message back. The latter means that it had finished, or, unless
// [Error.NotDone] is true, that an attempt whose response was lost may have deleted it. A leased
// message gets [ErrLeased], and one that the action cannot apply to [ErrExists].
func (c *Client) DeleteMessages(ctx context.Context, topic string, names []string, o ActionOptions) []error {
	return c.Act(ctx, ActionDelete, Selection{Topic: topic, Names: names}, o)
}

// RunMessages is like [Client.DeleteMessages], but ends each message's delay or backoff, and puts
// it first in its partition. It needs a tracked topic, and refuses a message in [StateBlocked].
func (c *Client) RunMessages(ctx context.Context, topic string, names []string, o ActionOptions) []error {
	return c.Act(ctx, ActionRun, Selection{Topic: topic, Names: names}, o)
}

// DeadLetterMessages is like [Client.DeleteMessages], but sends the messages to the dead-letter
// topic. One in [StateBlocked] goes there when its turn comes.
func (c *Client) DeadLetterMessages(ctx context.Context, topic string, names []string, o ActionOptions) []error {
	return c.Act(ctx, ActionDeadLetter, Selection{Topic: topic, Names: names}, o)
}

// RedriveMessages is [Client.Redrive] for named dead letters, with results as for
// [Client.DeleteMessages]. It refuses one in [StateBlocked], unless those before it are named too.
func (c *Client) RedriveMessages(ctx context.Context, topic string, names []string, o ActionOptions) []error {
	return c.Act(ctx, ActionRedrive, Selection{Topic: topic, Names: names}, o)
}

// Act applies an action to a selection, with results as for [Client.DeleteMessages]. In an ordered
// topic, no selected message starts after an earlier one of its key was deleted or dead-lettered,
// even if the action fails midway. Messages that are kept for that reason get [ErrExists].
func (c *Client) Act(ctx context.Context, action Action, s Selection, o ActionOptions) []error {
	r := &actionRun{
		path: topicPath(s.Topic, "/messages/"+string(action)), opts: o,
		names: s.Names, results: slices.Repeat([]error{errUntried}, len(s.Names)),
	}
	var err error
	for b := s.firstBatch(); b != nil && err == nil; {
		if o.Progress != nil {
			err = o.Progress(r.tried)
		}
		if err == nil {
			b, err = c.sendNamed(ctx, r, b)
		}
	}
	for i := range r.results {
		if r.results[i] == errUntried {
			r.results[i] = cmp.Or(err, errUntried)
		}
	}
	return r.results
}

var errUntried = errors.New("the server has not asked for this name")

// actionBatch is the part of a selection that goes into one request. The server chooses it.
type actionBatch struct {
	From, To int
	raw      json.RawMessage // what to send back; nil if the action has only this batch
}

func (s *Selection) firstBatch() *actionBatch {
	stopped := []int{}
	for _, p := range s.Unavailable {
		if !p.Arriving {
			stopped = append(stopped, p.Partition)
		}
	}
	switch {
	case len(s.Names) == 0:
		return nil
	case len(s.Names) <= MaxPage && len(stopped) == 0:
		return &actionBatch{To: len(s.Names)}
	}
	raw, _ := json.Marshal(map[string]any{"total": len(s.Names), "stopped_partitions": stopped}) // only numbers
	return &actionBatch{raw: raw}
}

// actionRun is the state of one call to Act.
type actionRun struct {
	path    string
	opts    ActionOptions
	names   []string
	results []error
	tried   int
}

// set stores a result. An error inherits the doubt of the earlier attempts.
func (r *actionRun) set(i int, err error, uncertain bool) {
	if e, ok := err.(*Error); ok {
		own := *e
		earlier, retried := errors.AsType[*Error](r.results[i])
		own.uncertain = own.uncertain || uncertain || (retried && !earlier.NotDone())
		err = &own
	}
	if r.results[i] == errUntried {
		r.tried++
	}
	r.results[i] = err
}

// sendNamed repeats a batch while it has errors that may pass, as [Client.do] would for one name.
func (c *Client) sendNamed(ctx context.Context, r *actionRun, b *actionBatch) (next *actionBatch, _ error) {
	var failedAt time.Time
	for attempt := 1; ; {
		next, failure, err := c.attemptNamed(ctx, r, b)
		if failure == nil {
			return next, err
		}
		if failure.Code == notReached {
			continue
		}
		op := new(call)
		failedAt = cmp.Or(failedAt, time.Now())
		exhausted := attempt >= c.opts.Attempts && !(failure.mayBeRestart() && c.awaitsRestart(op, failedAt))
		if exhausted || !sleep(ctx, c.retryDelay(op, attempt, failure)) {
			return next, nil
		}
		attempt++
	}
}

// notReached is the code of a name for which the server merely needs more time.
const notReached = "not_reached"

// attemptNamed sends the names of b that are not done. That includes those that were refused, since
// they decide what else must stay. failure is one of their errors that may pass, notReached if any.
func (c *Client) attemptNamed(
	ctx context.Context, r *actionRun, b *actionBatch,
) (next *actionBatch, failure *Error, err error) {
	request := struct {
		Names []string        `json:"names"`
		Batch json.RawMessage `json:"batch,omitempty"`
		ActionOptions
	}{[]string{}, b.raw, r.opts}
	var sent []int
	for i := max(b.From, 0); i < min(b.To, len(r.names)); i++ {
		if r.results[i] != nil && !errors.Is(r.results[i], ErrMessageGone) {
			sent, request.Names = append(sent, i), append(request.Names, r.names[i])
		}
	}
	body, _ := json.Marshal(request) // b.raw is valid
	results := actionResults{leaseResults: leaseResults{n: len(sent)}}
	repeated := false
	_, err = c.do(ctx, call{
		method: http.MethodPost, path: r.path, kind: jsonBody, body: body,
		wait: redriveWait, want: http.StatusOK, into: &results,
		mayBeDone:  func(e *Error) bool { repeated = mayBeDone(e); return repeated },
		provesDone: func(*Error) bool { return false },
	})
	for k, i := range sent {
		if err != nil || results.each[k].ok {
			r.set(i, err, false)
			continue
		}
		e := results.each[k].asError()
		if r.set(i, e, repeated); retryable(e) && (failure == nil || e.Code == notReached) {
			failure = e
		}
	}
	return results.next, failure, err
}

type actionResults struct {
	leaseResults
	next *actionBatch
}

func (r *actionResults) decode(a response) error {
	var w struct {
		Next json.RawMessage `json:"next_batch"`
	}
	if err := cmp.Or(json.Unmarshal(a.body, &w), r.leaseResults.decode(a)); err != nil || w.Next == nil {
		return err
	}
	r.next = &actionBatch{raw: w.Next}
	return json.Unmarshal(w.Next, r.next)
}
