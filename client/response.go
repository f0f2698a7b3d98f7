package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
)

// Anything between the client and a node may respond in its place: a proxy with a maintenance page,
// a login portal with a redirect, an ingress that has lost its route. So a response counts as a
// success or a refusal only if it is recognizably Narad's. Any other is foreign: a failure of that
// node, with an unknown outcome.

// response is the response to a call.
type response struct {
	status int
	body   []byte
	framed bool // the body is frames rather than JSON

	code, outcome, retryAfter string // the headers of an error

	ok      bool // the call has succeeded
	foreign bool
}

// exchange sends op to n in a request of its own, and classifies the response.
func exchange(ctx context.Context, t roundTripper, n *node, op *call) (response, error) {
	a, err := t.roundTrip(ctx, n, op)
	if err != nil {
		return response{}, err
	}
	a.ok = op.succeedsWith(a)
	a.foreign = !a.ok && !a.isRefusal()
	return a, nil
}

// succeedsWith reports whether a is Narad's response to a successful op. It decodes into op.into.
func (op *call) succeedsWith(a response) bool {
	is2xx := a.status >= http.StatusOK && a.status < http.StatusMultipleChoices
	wanted := a.status == op.want || a.status == op.alsoWant || op.anySuccess
	switch {
	case !is2xx || !wanted:
		return false
	case a.status == http.StatusNoContent:
		return true
	case op.into != nil:
		return op.into.decode(a) == nil
	case a.status == http.StatusAccepted:
		return len(a.body) == 0
	}
	return json.Valid(a.body)
}

// isRefusal reports whether an unsuccessful response says something about the request.
func (a response) isRefusal() bool {
	switch a.status {
	case http.StatusRequestEntityTooLarge, http.StatusRequestURITooLong,
		http.StatusRequestHeaderFieldsTooLarge:
		// The request will never get smaller, and Narad's own HTTP layer sends no code with a 431.
		return true
	}
	return a.status >= http.StatusBadRequest && a.code != ""
}

// asError returns the error that an unsuccessful response stands for.
func (a response) asError() *Error {
	return &Error{
		Status: a.status, Text: errorText(a.body), RetryAfter: retryAfter(a.retryAfter),
		Code: a.code, outcome: a.outcome, Body: a.body, foreign: a.foreign,
	}
}

// decoder takes in the body of a response with a successful status.
type decoder interface {
	// decode fails if the body is not what Narad sends. It may then be called again.
	decode(a response) error
}

var errForeign = errors.New("not a response of Narad's")

// jsonResponse decodes JSON into a value.
type jsonResponse struct{ into any }

func (r jsonResponse) decode(a response) error {
	if err := json.Unmarshal(a.body, r.into); err != nil {
		return err
	}
	// Any JSON object decodes as a topic, and Work takes the length of its leases from one.
	if t, ok := r.into.(*Topic); ok && t.Name == "" && t.VisibilityMs == 0 {
		return errForeign
	}
	return nil
}

// anyResponse is the decoder of [Client.Call], whose routes may also send plain text or nothing.
type anyResponse struct{ into any }

func (r anyResponse) decode(a response) error {
	switch {
	case bytes.HasPrefix(bytes.TrimSpace(a.body), []byte("<")):
		return errForeign
	case r.into == nil || len(a.body) == 0:
		return nil
	}
	return jsonResponse(r).decode(a)
}

// batchAccepted is the decoder of a batch produce.
type batchAccepted struct{}

func (batchAccepted) decode(a response) error {
	if !bytes.HasPrefix(a.body, []byte("{")) || !bytes.Contains(a.body, []byte(`"accepted"`)) {
		return errForeign
	}
	return nil
}
