package client

import (
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"time"

	"narad/internal/frames"
)

// This file has the wire format of the requests that consume or ack for several topics.

const (
	topicsPath = "/v1/consume"
	acksPath   = "/v1/ack"
)

// source is a topic that a request consumes from.
type source struct {
	topic       string
	weight, max int     // a max of 0 is no limit
	supply      *supply // not sent
}

// topicsRequest leases messages of some topics.
type topicsRequest struct {
	sources []source
	held    []string // topics that the consumer serves, but wants nothing of now

	max                 int
	wait, visibility    time.Duration
	tentative, describe bool
}

func (r topicsRequest) call(into *topicsResponse) call {
	q := ConsumeOptions{Wait: r.wait, Visibility: r.visibility, tentative: r.tentative}.params()
	if r.max > 0 {
		q.addInt("max", &r.max)
	}
	if r.describe {
		q.add("describe", "true")
	}
	into.request = &r
	return call{
		method: http.MethodPost, path: topicsPath, query: q.String(), wait: r.wait,
		kind: jsonAcceptsFrames, body: r.encode(), want: http.StatusOK, into: into,
	}
}

func (r topicsRequest) encode() []byte {
	body := make([]byte, 0, 32+48*len(r.sources))
	body = append(body, `{"topics":[`...)
	for i, s := range r.sources {
		if i > 0 {
			body = append(body, ',')
		}
		body = appendQuoted(append(body, `{"topic":`...), s.topic)
		if s.weight > 1 {
			body = strconv.AppendInt(append(body, `,"weight":`...), int64(s.weight), 10)
		}
		if s.max > 0 {
			body = strconv.AppendInt(append(body, `,"max":`...), int64(s.max), 10)
		}
		body = append(body, '}')
	}
	if len(r.held) > 0 {
		body = append(body, `],"held":[`...)
	}
	for i, topic := range r.held {
		if i > 0 {
			body = append(body, ',')
		}
		body = appendQuoted(body, topic)
	}
	return append(body, "]}"...)
}

// topicsResponse is the decoder of a topicsRequest. The body has a frame for each message, and a
// last one whose fields are the summary.
type topicsResponse struct {
	request  *topicsRequest
	messages []Message
	topicsSummary
}

type topicsSummary struct {
	// Topics has those that have delivered or have a problem, or all if the request has asked.
	Topics []topicState `json:"topics"`
}

// topicState is what the server says about one topic of a request.
type topicState struct {
	Topic         string          `json:"topic"`
	Tracked       bool            `json:"tracked"`
	VisibilityMs  int64           `json:"visibility_ms"` // the length of the leases in this response
	MaxDeliveries int             `json:"max_deliveries"`
	HasBackoff    bool            `json:"has_backoff"`
	Paused        bool            `json:"paused"`
	Failure       json.RawMessage `json:"failure"`
}

// problem returns why the topic could not be served, or nil, and a word for the kind of problem.
func (s topicState) problem() (kind string, _ error) {
	if s.Failure != nil {
		a, _ := decodeResult(s.Failure) // decode has checked it
		return a.code, a.asError()
	}
	if s.Paused {
		return "paused", ErrPaused
	}
	return "", nil
}

// stateOf returns the state of a topic, or the zero value.
func (r *topicsResponse) stateOf(topic string) topicState {
	for _, s := range r.Topics {
		if s.Topic == topic {
			return s
		}
	}
	return topicState{}
}

func (r *topicsResponse) decode(a response) (err error) {
	if !a.framed {
		return errForeign
	}
	var summary []byte
	summaryAt := 0
	for rest := a.body; len(rest) > 0; {
		summaryAt = len(a.body) - len(rest)
		if summary, _, rest, err = frames.Cut(rest); err != nil {
			return err
		}
	}
	r.topicsSummary = topicsSummary{}
	if err := unmarshalMessages(summary, &r.topicsSummary); err != nil {
		return err
	}
	if r.messages, err = decodeFrames(a.body[:summaryAt]); err != nil {
		return err
	}
	return r.check()
}

// check verifies that the response is about the request's topics, and has the terms of its leases.
func (r *topicsResponse) check() error {
	// The states are in the order of the sources.
	sources := r.request.sources
	for _, state := range r.Topics {
		i := slices.IndexFunc(sources, func(s source) bool { return s.topic == state.Topic })
		if i < 0 {
			return errForeign
		}
		sources = sources[i+1:]
		if state.Failure != nil {
			if _, err := decodeResult(state.Failure); err != nil {
				return err
			}
		}
	}
	for i, m := range r.messages {
		isNewTopic := i == 0 || m.Topic != r.messages[i-1].Topic
		if isNewTopic && r.stateOf(m.Topic).VisibilityMs <= 0 {
			return errForeign
		}
	}
	return nil
}

// acksCall acks jobs of any topics.
func acksCall(jobs []*job, into *leaseResults) call {
	body := append(make([]byte, 0, 16+96*len(jobs)), `{"acks":[`...)
	for i, j := range jobs {
		if i > 0 {
			body = append(body, ',')
		}
		body = appendQuoted(append(body, `{"topic":`...), j.batch.topic.name)
		body = appendQuoted(append(body, `,"receipt_handle":`...), j.handle)
		body = append(body, '}')
	}
	return call{
		method: http.MethodPost, path: acksPath, kind: jsonBody, body: append(body, "]}"...),
		want: http.StatusOK, into: into, onLease: true,
	}
}
