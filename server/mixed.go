package server

import (
	"net/http"

	"narad/engine"
	"narad/internal/frames"
	"narad/server/broker"
)

// maxMixed is the maximum number of messages in a mixed batch.
const maxMixed = 100

// produceMixed stores messages that each name their topic, and responds with one result for each
// (API-18). The batch may be empty, which lets a client find out whether it can reach this route.
func (s *Server) produceMixed(x *exchange) error {
	c, dedup, err := x.batchParams()
	if err != nil {
		return err
	}
	if err := x.call.AdmitMixed(); err != nil {
		return err
	}
	body, err := x.readBatch(c, maxBody)
	if err != nil {
		return err
	}

	x.batch = messageLists.Get().(*[]engine.Message)
	p := batchParser{b: body, messages: (*x.batch)[:0], mixed: true}
	if frames.Named(x.r.Header.Get("Content-Type")) {
		err = p.mixedFrames(body)
	} else {
		err = p.parse()
	}
	*x.batch, x.results = p.messages, p.errs
	if err != nil {
		return err
	}
	for i := range p.messages {
		p.messages[i].NoDedup = !dedup
	}
	if err := x.call.PrepareMixed(p.messages, x.results, len(body)); err != nil {
		return err
	}
	return x.finishInRound((*exchange).finishMixed)
}

// finishMixed stores the messages, unless storeRound has, and responds.
func (x *exchange) finishMixed() error {
	x.call.FinishMixed()
	if err := commonFailure(x.results); err != nil {
		return err
	}
	out := append(x.Buffer(int64(16+64*len(x.results))), `{"results":[`...)
	for i, err := range x.results {
		if i > 0 {
			out = append(out, ',')
		}
		switch m := &(*x.batch)[i]; {
		case err != nil:
			x.topic = m.Topic // for the log
			out = x.appendResult(out, err)
		case m.ID == "":
			out = append(out, `{"status":202}`...)
		default:
			out = append(appendString(append(out, `{"status":202,"id":`...), m.ID), '}')
		}
	}
	return x.json(http.StatusOK, append(out, "]}"...))
}

// commonFailure returns the 5xx error that all of errs are, if any. It becomes the status of the
// request, by which balancers, circuit breakers and alerts recognize a failing node.
func commonFailure(errs []error) error {
	if len(errs) == 0 || errs[0] == nil {
		return nil
	}
	first := broker.Classify(errs[0])
	if statuses[first.Code] < http.StatusInternalServerError {
		return nil
	}
	for _, err := range errs[1:] {
		if err == nil {
			return nil
		}
		e := broker.Classify(err)
		if e.Code != first.Code || e.Outcome != first.Outcome || e.Text != first.Text {
			return nil
		}
	}
	return errs[0]
}

// mixedFrames reads a mixed batch from a body of frames.
func (p *batchParser) mixedFrames(body []byte) error {
	for len(body) > 0 {
		if len(p.messages) == maxMixed {
			return badf("messages must contain at most %d messages", maxMixed)
		}
		fields, payload, rest, err := frames.Cut(body)
		if err != nil {
			return broker.AtMessage(len(p.messages), badf("%v", err))
		}
		m, err := p.frame(fields, payload)
		p.addMixed(m, err)
		body = rest
	}
	return nil
}

// addMixed appends a message of a mixed batch, and the error from decoding it.
func (p *batchParser) addMixed(m engine.Message, err error) {
	if err == nil && m.Topic == "" {
		err = errTopicField
	}
	p.messages, p.errs = append(p.messages, m), append(p.errs, err)
}

var errTopicField = badRequest("topic must be the name of a topic")
