package server

import (
	"fmt"
	"net/http"

	"narad/engine"
	"narad/server/broker/auth"
)

// redrive moves dead letters back to their sources, or to the topic named by "to".
func (s *Server) redrive(x *exchange) error {
	if err := x.call.Authorize(auth.Consume, x.topic); err != nil {
		return err
	}
	r, err := x.redriveParams()
	if err != nil {
		return err
	}
	result, err := x.call.Redrive(r)
	if err != nil {
		if result.Moved == 0 {
			return err
		}
		// The client needs the count, so only log the error. If it lasts, the next request gets it.
		x.explain(err)
	}
	body := fmt.Appendf(nil, `{"moved":%d,"refused":%d}`, result.Moved, result.Refused)
	_ = x.json(http.StatusOK, body) // an error means the client is gone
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
	r.Topic = x.topic
	r.Partition = engine.Pin(partition)
	if r.Max, err = q.count("max", engine.MaxRedrive); err != nil {
		return r, err
	}
	r.To, _, err = q.single("to")
	return r, err
}

// appendBodyParams appends the members of a JSON object to q, except those that are null.
func appendBodyParams(q params, body []byte) (params, error) {
	p := batchParser{b: body}
	err := p.body(func(name []byte) error {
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
		return nil, p.locate(errBatchSyntax,
			badRequest(`request body must be empty or JSON of the form {"to":"…","max":1000}`))
	}
	return q, nil
}
