package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// State says what an open message is waiting for.
type State string

// Values of State. A plain topic has only StateReady and StateLeased.
const (
	StateReady    State = "ready"    // due, and has never failed
	StateDelayed  State = "delayed"  // not due, and has never failed
	StateRetrying State = "retrying" // has failed, whether or not its backoff is over
	StateLeased   State = "leased"
	StateBlocked  State = "blocked" // behind another message of its key
	StateDying    State = "dying"   // on its way to the dead-letter topic
)

// OpenMessage is a message that has not been acked, deleted or dead-lettered.
type OpenMessage struct {
	// Name identifies it within its topic, for [Client.OpenMessage] and the actions such as
	// [Client.DeleteMessages]. No other message ever gets the name, not even after a purge.
	Name string
	// Message has no Handle or DeliveryCount. In a list, its Payload is cut to at most 128 bytes,
	// unless [PageOptions.Whole] is set.
	Message      Message
	PayloadBytes int // the size of the whole payload

	State    State
	Age      time.Duration // since it was written to its partition
	DueIn    time.Duration // what is left of its delay, backoff or lease
	Delay    time.Duration // what was left of its delay when it was written to its partition
	Failures int           // nacks and expired leases in this topic
	// LastError is the text of its last failure. An expired lease has none, and a partition with
	// thousands of failed messages may not keep all.
	LastError string
	// NoCopies means that the topic's children skip it, because it was redriven or restored.
	NoCopies bool
	// CopyOf is the parent's message that it is a copy of, if any. Dedup is set if it was produced
	// idempotently, and the user is an admin. Both need [PageOptions.Complete].
	CopyOf *Place
	Dedup  *Dedup
}

// Place is where a topic stores a message.
type Place struct {
	Partition int   `json:"partition"`
	Offset    int64 `json:"offset"`
}

// wireOpenMessage is an open message in the HTTP API's format.
type wireOpenMessage struct {
	wireMessage
	Name          string `json:"name"`
	State         State  `json:"state"`
	AgeMs         int64  `json:"age_ms"`
	DueInMs       int64  `json:"due_in_ms"`
	DelayMs       int64  `json:"delay_ms"`
	Failures      int    `json:"failures"`
	LastError     string `json:"last_error"`
	PayloadBytes  int    `json:"payload_bytes"`
	PayloadText   string `json:"payload_text"`
	PayloadBase64 []byte `json:"payload_base64"`
	NoCopies      bool   `json:"no_copies"`
	CopyOf        *Place `json:"copy_of"`
	Dedup         *Dedup `json:"dedup"`
}

func (m *OpenMessage) fromWire(w *wireOpenMessage) error {
	*m = OpenMessage{
		Delay: time.Duration(w.DelayMs) * time.Millisecond,
		Name:  w.Name, PayloadBytes: w.PayloadBytes, State: w.State, Failures: w.Failures, LastError: w.LastError,
		Age: time.Duration(w.AgeMs) * time.Millisecond, DueIn: time.Duration(w.DueInMs) * time.Millisecond,
	}
	if w.Name == "" {
		return errForeign
	}
	err := m.Message.fromWire(&w.wireMessage)
	m.NoCopies, m.CopyOf, m.Dedup = w.NoCopies, w.CopyOf, w.Dedup
	m.Message.Payload = append(w.PayloadBase64, w.PayloadText...)
	return err
}

func (m *OpenMessage) decode(a response) error {
	var w wireOpenMessage
	if err := unmarshalMessages(a.body, &w); err != nil {
		return err
	}
	return m.fromWire(&w)
}

// MessageFilter selects the open messages that match all of its nonzero fields. Key, ID, Source and
// Error make the server read every message that the other fields select.
//
// The zero filter is an error that matches [ErrBadRequest], so that an ID which happens to be empty
// does not select every message. Beside other fields, use [MessageFilter.WithID] and
// [MessageFilter.WithKey] for the same protection.
type MessageFilter struct {
	All       bool    // every message; no other field may be set
	States    []State // any of them
	Partition *int
	Key       []byte
	ID        string
	Source    string // the topic that a dead letter failed in
	Error     string // a part of [OpenMessage.LastError] or of [DeadLetter.Error]

	hasEmpty bool // WithID or WithKey got an empty value
}

// WithID returns f with an ID. If that is empty, calls with the result fail.
func (f MessageFilter) WithID(id string) MessageFilter {
	f.ID, f.hasEmpty = id, f.hasEmpty || id == ""
	return f
}

// WithKey returns f with a key. If that is empty, calls with the result fail.
func (f MessageFilter) WithKey(key []byte) MessageFilter {
	f.Key, f.hasEmpty = key, f.hasEmpty || len(key) == 0
	return f
}

func (f MessageFilter) params() (q params, _ error) {
	states := make([]string, len(f.States))
	for i, s := range f.States {
		states[i] = string(s)
	}
	if len(states) > 0 {
		q.add("state", strings.Join(states, ","))
	}
	for _, p := range [...][2]string{{"key", string(f.Key)}, {"id", f.ID}, {"source", f.Source}, {"error", f.Error}} {
		if p[1] != "" {
			q.add(p[0], p[1])
		}
	}
	q.addInt("partition", f.Partition)
	switch selects := q.String() != ""; {
	case f.hasEmpty:
		return q, fmt.Errorf("%w: the filter has an empty ID or key", ErrBadRequest)
	case !selects && !f.All:
		return q, fmt.Errorf("%w: the filter is empty; set All to select every message", ErrBadRequest)
	case selects && f.All:
		return q, fmt.Errorf("%w: a filter with All can have no other field", ErrBadRequest)
	}
	return q, nil
}

// MaxPage is the most messages that a [MessagePage] can have.
const MaxPage = 1000

// PageOptions selects a page of a list.
type PageOptions struct {
	Limit int    // 1 to [MaxPage]; default 100
	Token string // [MessagePage.Next] of the previous page, or "" for the first
	Whole bool   // do not cut the payloads; a page then ends at about 1 MiB
	// Complete has the server wait for every node to pass on what it has accepted, which can take
	// several seconds, and report [MessagePage.Omissions]. Set it for all pages of a list or none.
	Complete bool
	// StoredFrom, if set, lists a partition's messages from that offset on, even those that have
	// finished. Each is shown as if it had never been delivered. The filter must name the
	// partition.
	StoredFrom *int64
	// OpenFrom, unless 0, is like StoredFrom for the open messages only.
	OpenFrom int64
}

// MessagePage has open messages, by partition and then by offset. The server works on it for about
// 100 ms, so it may be short or empty and yet have a successor.
type MessagePage struct {
	Messages    []OpenMessage
	Unavailable []UnavailablePartition // the list lacks some or all of their messages
	Progress    float64                // about how much of the topic is covered so far, from 0 to 1
	Next        string                 // "" on the last page
	// UnknownErrors counts the messages that [MessageFilter.Error] has passed over, because they
	// have failed but have no [OpenMessage.LastError].
	UnknownErrors int
	// Omissions has a sentence for each cause of missing messages that Unavailable does not name:
	// corrupt records, and nodes that may still hold some. It needs [PageOptions.Complete].
	Omissions []string
	// Vacant has the offsets that a complete list with [PageOptions.StoredFrom] has passed over
	// because they never had a message of their own, but for example a duplicate.
	Vacant []int64
}

// UnavailablePartition is a partition whose messages are missing from a list. As an error, it
// matches [ErrUnavailable].
type UnavailablePartition struct {
	Partition int    `json:"partition"`
	Reason    string `json:"error"`
	// Arriving is set if the list lacks only messages that are in a spill log or in the parent.
	Arriving bool `json:"arriving"`
	// Spilled is set beside Arriving if some of them are in a spill log of this very partition.
	Spilled bool `json:"spilled"`
}

func (p UnavailablePartition) Error() string {
	if p.Arriving {
		return "the list is incomplete: " + p.Reason
	}
	return fmt.Sprintf("partition %d could not be asked: %s", p.Partition, p.Reason)
}

// Unwrap returns [ErrUnavailable].
func (UnavailablePartition) Unwrap() error { return ErrUnavailable }

// joinUnavailable leaves out repeated texts: a child that lags has one for all of its partitions.
func joinUnavailable(partitions []UnavailablePartition) (err error) {
	for i, p := range partitions {
		if i == 0 || p.Error() != partitions[i-1].Error() {
			err = errors.Join(err, p)
		}
	}
	return err
}

func (p *MessagePage) decode(a response) error {
	var w struct {
		Messages      []wireOpenMessage      `json:"messages"`
		Unavailable   []UnavailablePartition `json:"unavailable_partitions"`
		Progress      float64                `json:"progress"`
		Next          string                 `json:"next_page_token"`
		UnknownErrors int                    `json:"unknown_errors"`
		Omissions     []string               `json:"omissions"`
		Vacant        []int64                `json:"vacant_offsets"`
	}
	if unmarshalMessages(a.body, &w) != nil || w.Messages == nil {
		return errForeign
	}
	*p = MessagePage{
		Messages: make([]OpenMessage, len(w.Messages)), Unavailable: w.Unavailable, Progress: w.Progress,
		Next: w.Next, UnknownErrors: w.UnknownErrors, Omissions: w.Omissions, Vacant: w.Vacant,
	}
	for i := range w.Messages {
		if err := p.Messages[i].fromWire(&w.Messages[i]); err != nil {
			return err
		}
	}
	return nil
}

// ListMessages returns one page of a topic's open messages, without leasing them. It needs the
// read or the consume grant. Together, the pages have each message that stays open and matches
// exactly once.
func (c *Client) ListMessages(
	ctx context.Context, topic string, f MessageFilter, o PageOptions,
) (page MessagePage, err error) {
	q, err := f.params()
	if err != nil {
		return page, err
	}
	q.add("page_token", o.Token)
	if o.Whole {
		q.add("payload", "whole")
	}
	if o.Complete {
		q.add("complete", "true")
	}
	if o.StoredFrom != nil {
		q.add("stored_from", strconv.FormatInt(*o.StoredFrom, 10))
	}
	if o.OpenFrom != 0 {
		q.add("open_from", strconv.FormatInt(o.OpenFrom, 10))
	}
	if o.Limit != 0 {
		q.add("limit", strconv.Itoa(o.Limit))
	}
	_, err = c.do(ctx, call{
		method: http.MethodGet, path: topicPath(topic, "/messages"), query: q.String(),
		want: http.StatusOK, into: &page,
	})
	return page, err
}

// OpenMessages yields the messages of all pages of [Client.ListMessages]. An error comes last. If
// the list is incomplete, it wraps an [UnavailablePartition] for each cause.
func (c *Client) OpenMessages(ctx context.Context, topic string, f MessageFilter) iter.Seq2[OpenMessage, error] {
	return func(yield func(OpenMessage, error) bool) {
		var failed error
		for o, more := (PageOptions{Limit: MaxPage}), true; more; {
			page, err := c.ListMessages(ctx, topic, f, o)
			if err != nil {
				failed = err
				break
			}
			for _, m := range page.Messages {
				if !yield(m, nil) {
					return
				}
			}
			failed = errors.Join(failed, joinUnavailable(page.Unavailable))
			o.Token, more = page.Next, page.Next != ""
		}
		if failed != nil {
			yield(OpenMessage{}, failed)
		}
	}
}

// OpenMessage returns the named message with its whole payload, or [ErrMessageGone]. It needs the
// read or the consume grant.
func (c *Client) OpenMessage(ctx context.Context, topic, name string) (m OpenMessage, err error) {
	_, err = c.do(ctx, call{
		method: http.MethodGet, path: topicPath(topic, "/messages/"+url.PathEscape(name)),
		want: http.StatusOK, into: &m,
	})
	return m, err
}
