package client

import (
	"bytes"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// item is the form that a call takes as part of a batch.
type item interface {
	key() batchKey
	// appendTo appends the item as an element of the batch's JSON array.
	appendTo(dst []byte) []byte
}

// batchKey is what the items of a batch have in common.
type batchKey struct {
	leases       bool // the items are receipt handles rather than messages
	topic, query string
	// partition is that of a lease, or the one that a message is pinned to. A partition that has
	// failed, or whose owner is silent, would otherwise fail or hold up the whole batch.
	partition string
	// needsTracked keeps plain messages apart. A node asks the leader before it refuses the others
	// in a plain topic, and a produce that is valid must not wait for that.
	needsTracked bool
}

// produceItem is the item of a produce.
type produceItem Outgoing

func (m *produceItem) key() batchKey {
	key := batchKey{topic: m.Topic, query: Outgoing(*m).batchQuery()}
	key.needsTracked = Outgoing(*m).needsTracked()
	if m.Partition != nil {
		key.partition = strconv.Itoa(*m.Partition)
	}
	return key
}

func (m *produceItem) appendTo(dst []byte) []byte { return appendOutgoing(dst, Outgoing(*m)) }

// leaseItem is the item of an operation on a lease.
type leaseItem struct {
	batch  batchKey
	handle string
}

// maxHandleBytes exceeds the length of any receipt handle.
const maxHandleBytes = 128

// newLeaseItem returns nil unless handle looks like "partition:offset:nonce".
func newLeaseItem(topic, handle string, v action) item {
	partition, _, found := strings.Cut(handle, ":")
	if !found || len(handle) > maxHandleBytes {
		return nil
	}
	var q params
	v.addParams(&q)
	key := batchKey{leases: true, topic: topic, query: q.String(), partition: partition}
	return &leaseItem{key, handle}
}

func (l *leaseItem) key() batchKey { return l.batch }

func (l *leaseItem) appendTo(dst []byte) []byte { return appendQuoted(dst, l.handle) }

// call returns the request for a batch of encoded items. Its body is written to buf.
func (k batchKey) call(buf *buffer, items [][]byte) call {
	if !k.leases {
		buf.bytes = appendList(buf.bytes, "messages", items)
		return batchCall(k.topic, k.query, buf.bytes)
	}
	buf.bytes = appendList(buf.bytes, "receipt_handles", items)
	return leaseBatchCall(k.topic, k.query, buf.bytes, &leaseResults{n: len(items)})
}

// leaseBatchCall returns the request for an encoded batch of receipt handles.
func leaseBatchCall(topic, query string, body []byte, results *leaseResults) call {
	return call{
		method: http.MethodPost, path: topicPath(topic, "/ack"), query: query,
		kind: jsonBody, body: body, want: http.StatusOK, into: results, onLease: true,
	}
}

// appendList appends a JSON object whose only field is an array of the given encoded elements.
func appendList(dst []byte, name string, elements [][]byte) []byte {
	dst = append(appendQuoted(append(dst, '{'), name), ":["...)
	for i, e := range elements {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = append(dst, e...)
	}
	return append(dst, "]}"...)
}

// split turns the successful response to a batch of n items into the responses that they would have
// got alone.
func split(op *call, a response, n int) []response {
	if results, ok := op.into.(*leaseResults); ok {
		return results.each
	}
	each := response{status: a.status, ok: true, hasID: listsIDs(a, n)}
	return slices.Repeat([]response{each}, n)
}

// leaseResults is the decoder of a batch of n leases.
type leaseResults struct {
	n    int
	each []response // what each lease would have got alone
}

func (l *leaseResults) decode(a response) error {
	// Nearly always every lease has succeeded, which is much cheaper to recognize than to parse.
	const success = `{"status":204}`
	body, n := a.body, l.n
	if bytes.Count(body, []byte(success)) == n && bytes.Count(body, []byte(`"status"`)) == n {
		l.each = slices.Repeat([]response{{status: http.StatusNoContent, ok: true}}, n)
		return nil
	}

	var batch struct{ Results []json.RawMessage }
	if err := json.Unmarshal(body, &batch); err != nil {
		return err
	}
	if len(batch.Results) != n {
		return errForeign
	}
	l.each = make([]response, n)
	for i, result := range batch.Results {
		var r struct {
			Status        int
			Code, Outcome string
		}
		if err := json.Unmarshal(result, &r); err != nil {
			return err
		}
		ok := r.Status == http.StatusNoContent || r.Status == http.StatusOK
		l.each[i] = response{status: r.Status, ok: ok, body: result, code: r.Code, outcome: r.Outcome}
	}
	return nil
}
