package server

import (
	"fmt"
	"net/http"

	"narad/engine"
	"narad/internal/metastore"
	"narad/internal/private"
	"narad/internal/schema"
)

// redrive moves dead letters back to their sources, or to the topic named by "to".
func (s *Server) redrive(x *exchange) error {
	if err := x.mayDo(ActionConsume); err != nil {
		return err
	}
	r, err := x.redriveParams()
	if err != nil {
		return err
	}
	if r.To != "" {
		if err := x.may(ActionProduce, r.To, ""); err != nil {
			return err
		}
		x.named = append(x.named, r.To)
		if err := s.rejectDirectProduce(r.To); err != nil {
			return err
		}
	}
	if s.isStopping() {
		return errStopping
	}
	if err := x.enter(s.limits.consumes, engine.MaxConsumeBatch); err != nil {
		return err
	}
	if err := x.reserve(engine.MaxConsumeBytes + engine.MaxPayload); err != nil { // one batch at a time
		return err
	}
	s.producing.Add(1)
	defer s.producing.Add(-1)
	r.AllowRecord = x.mayRedrive
	result, err := s.queue.Redrive(r)
	if err != nil && result.Moved == 0 {
		return err
	}
	if err != nil { // the client needs the count, and its next request meets a lasting error again
		x.logInternal(err)
	}
	_ = x.json(http.StatusOK, fmt.Appendf(nil, `{"moved":%d,"refused":%d}`, result.Moved, result.Refused))
	return nil
}

// redriveParams reads the parameters of a redrive from the query string or from a JSON body.
func (x *exchange) redriveParams() (r engine.RedriveRequest, err error) {
	q, err := x.query()
	if err != nil {
		return r, err
	}
	body, err := x.body(maxAckBody)
	if err != nil {
		return r, err
	}
	if len(body) > 0 {
		if q, err = appendBodyParams(q, body); err != nil {
			return r, err
		}
	}
	if err := q.only("to", "max", "partition"); err != nil {
		return r, err
	}
	partition, err := q.partition()
	if err != nil {
		return r, err
	}
	r.Topic, r.Partition = x.topic, engine.Pin(partition)
	if r.Max, err = q.count("max", engine.MaxRedrive); err != nil {
		return r, err
	}
	r.To, _, err = q.single("to")
	return r, err
}

// appendBodyParams appends the members of a JSON object to q, except those that are null.
func appendBodyParams(q params, body []byte) (params, error) {
	p := batchParser{b: body}
	err := p.object(func(name []byte) error {
		v, err := p.value()
		if err != nil || string(v) == "null" {
			return err
		}
		if v[0] == '"' {
			v = unquote(v)
		}
		q = append(q, param{string(name), string(v)})
		return nil
	})
	if err != nil || p.end() != nil {
		return nil, badRequest(`request body must be empty or JSON of the form {"to":"…","max":1000}`)
	}
	return q, nil
}

// mayRedrive is the [engine.RedriveRequest.Allow] of a request.
func (x *exchange) mayRedrive(to *metastore.Topic, d *engine.Delivery) (bool, error) {
	if x.s.isStopping() {
		return false, errStopping
	}
	if err := x.stillMay(ActionConsume); err != nil {
		return false, err
	}
	if x.may(ActionProduce, to.Name, "") != nil {
		return false, nil
	}
	// Its source has accepted the message before. A later topic of the same name has not.
	accepted := d.DeadLetter != nil && d.DeadLetter.Topic == to.Name && private.UnixMilli(d.SentAt)/1000 >= to.CreatedAt
	if x.s.opts.Schemas == nil || accepted {
		return true, nil
	}
	if err := x.takeCPU(len(d.Payload)); err != nil {
		return false, err
	}
	defer x.cpu.Release()
	x.validation = schema.Request{} // each message has the budget of a produce
	err := x.s.checkSchema(x, to, d.Payload)
	if err != nil && statusOf(err) == http.StatusBadRequest {
		return false, nil
	}
	return err == nil, err
}
