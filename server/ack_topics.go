package server

import (
	"net/http"

	"narad/inflight"
	"narad/server/broker"
)

var errAckTopicsSyntax = badRequest(
	`request body must be JSON of the form {"acks":[{"topic":"…","receipt_handle":"…"}]}`)

// ackTopics acks leases of any topics, and responds with one result for each (API-19).
func (s *Server) ackTopics(x *exchange) error {
	q, err := x.query()
	if err != nil {
		return err
	}
	if err := q.only(); err != nil { // a client that means a nack must not get an ack
		return err
	}
	body, err := x.ReadBody(maxTopicsBody)
	if err != nil {
		return err
	}
	leases, err := parseTopicLeases(body)
	if err != nil {
		return err
	}
	x.call.AckAtOnce(leases)

	out := append(x.Buffer(int64(64*len(leases))), `{"results":[`...)
	for i, l := range leases {
		if i > 0 {
			out = append(out, ',')
		}
		x.topic = l.Topic // for the log, and for the names to hide
		out = x.appendResult(out, l.Err)
	}
	// The acks stand even if the client never reads the response.
	_ = x.json(http.StatusOK, append(out, "]}"...))
	return nil
}

func parseTopicLeases(body []byte) (leases []broker.TopicLease, _ error) {
	p := &batchParser{b: body}
	err := p.body(func(name []byte) error {
		if string(name) != "acks" {
			return unknownField(name)
		}
		leases = nil // the last duplicate of a field wins
		return p.array(maxAcks, func() error {
			l, err := parseTopicLease(p)
			leases = append(leases, l)
			return err
		})
	})
	if err != nil {
		return nil, p.locate(err, errAckTopicsSyntax)
	}
	return leases, p.end()
}

func parseTopicLease(p *batchParser) (l broker.TopicLease, _ error) {
	var handle string
	err := p.object(func(name []byte) (err error) {
		switch string(name) {
		case "topic":
			l.Topic, err = p.text()
		case "receipt_handle":
			handle, err = p.text()
		default:
			err = unknownField(name)
		}
		return err
	})
	if err != nil {
		return l, err
	}
	if l.Topic == "" {
		return l, errTopicField
	}
	if l.Handle, err = inflight.ParseHandle(handle); err != nil {
		l.Err = badf("%s", err) // fails this ack only
	}
	return l, nil
}
