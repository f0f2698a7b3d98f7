package fronts

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"
	"unicode/utf8"

	"narad/engine"
	"narad/engine/private"
	"narad/inflight"
	"narad/internal/frames"
	"narad/server/broker"
)

// Limits of the native API. A body has room for nativeBytes of messages in any encoding.
const nativeAcks, nativeBytes = 100, 4 << 20

// content is what a message has both in a batch produce and in a delivery.
type content struct {
	Key             string            `json:"key,omitempty"`
	KeyEncoding     string            `json:"key_encoding,omitempty"`
	Payload         json.RawMessage   `json:"payload,omitempty"`
	PayloadEncoding string            `json:"payload_encoding,omitempty"`
	ID              string            `json:"id,omitempty"`
	Headers         map[string]string `json:"headers,omitempty"`
	Attributes      []attribute       `json:"attributes,omitempty"`
}

type attribute struct {
	Name     string `json:"name"`
	Type     string `json:"type"`
	Value    string `json:"value"`
	Encoding string `json:"value_encoding,omitempty"`
}

type message struct {
	content
	Partition *int32 `json:"partition,omitempty"`
	DelayMs   int64  `json:"delay_ms,omitempty"`
}

type delivery struct {
	content
	Topic             string
	Partition         int32
	Offset, Timestamp int64
	Isolated          bool
	SentAtMs          int64      `json:"sent_at_ms"`
	DeliveryCount     int        `json:"delivery_count"`
	DeadLetter        deadLetter `json:"dead_letter"`
	Handle            string     `json:"receipt_handle"`
}

type deadLetter struct {
	Topic, Reason, Error string
	Failures             int
}

func contentOf(key []byte, id string, headers map[string]string, typed []engine.Attribute) content {
	c := content{ID: id, Headers: headers}
	c.Key, c.KeyEncoding = encode(key, !utf8.Valid(key))
	for _, a := range typed {
		value, encoding := encode([]byte(a.Value), a.Binary())
		c.Attributes = append(c.Attributes, attribute{a.Name, a.Type, value, encoding})
	}
	return c
}

// setPayload sets the payload of a message in JSON.
func (c *content) setPayload(payload []byte, binary bool) {
	c.Payload = payload
	if binary || !json.Valid(payload) {
		text, encoding := encode(payload, binary)
		c.Payload, c.PayloadEncoding = marshal(text), encoding
	}
}

func encode(b []byte, binary bool) (text, encoding string) {
	if binary {
		return base64.StdEncoding.EncodeToString(b), "base64"
	}
	return string(b), ""
}

func marshal(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return b
}

// set adds a parameter, unless it is zero.
func set[T comparable](query url.Values, name string, value T) {
	if value != *new(T) {
		query.Set(name, fmt.Sprint(value))
	}
}

func setPartition(query url.Values, p private.PartitionSelector) {
	if p.Pinned() {
		query.Set("partition", fmt.Sprint(p.Index()))
	}
}

func (c *call) doNative(method, route string, query url.Values, h http.Header, body []byte) {
	h.Set("X-Narad-Client", "sim")
	u := &url.URL{Path: "/v1/topics/" + c.topic + "/" + route, RawQuery: query.Encode()}
	c.do(c.native, method, u, h, body)
}

// checkStatus checks a native response, or a result in one, against the node's result.
func (c *call) checkStatus(status int, outcome string, err error, success int) {
	want := success
	if err != nil {
		want = cmp.Or(statusOf(err), max(status, 500))
	}
	if status != want {
		c.fail("the status is %d instead of %d after: %v\n  %.300q", status, want, err, c.Bytes())
	}
	c.checkOutcome(err, outcome)
}

// succeeded checks a native response's status, and reports whether the node has succeeded.
func (c *call) succeeded(status int) bool {
	c.checkStatus(c.status, c.header.Get("X-Narad-Outcome"), c.err, status)
	return c.err == nil
}

func fitsNative(messages []engine.Message) bool {
	size := 0
	namesSender := func(a engine.Attribute) bool { return a.Name == broker.SenderAttribute }
	for _, m := range messages {
		size += len(m.Key) + len(m.Payload)
		if len(m.Fields) > 0 || m.TopicDelay || m.DedupID != "" || slices.ContainsFunc(m.Attributes, namesSender) {
			return false
		}
	}
	return size <= nativeBytes && len(messages) <= engine.MaxProduceBatch
}

func (q *Queue) sendNative(topic string, messages []engine.Message, store storeFunc) error {
	c, first := q.newCall("native produce", topic), messages[0]
	query, h := url.Values{}, http.Header{}
	if first.NoDedup {
		query.Set("dedup", "false")
	}
	want := slices.Clone(messages)
	for i := range want {
		want[i].NoDedup, want[i].Delay = first.NoDedup, want[i].Delay.Truncate(time.Millisecond)
	}
	c.expectMessages(want, messages, store)

	single := len(messages) == 1 && len(first.Attributes) == 0 && !q.w.Chance(1, 4)
	if single {
		setPartition(query, first.Partition)
		set(query, "key", string(first.Key))
		set(query, "id", first.ID)
		set(query, "delay", want[0].Delay)
		for name, value := range first.Headers {
			h.Set("X-Narad-Header-"+name, value)
		}
		c.doNative("POST", "produce", query, h, first.Payload)
	} else {
		c.name += " batch"
		c.doNative("POST", "produce/batch", query, h, q.batchBody(want, h))
	}

	if c.header.Get("X-Narad-Error-Code") == "schema_rejected" { // the topic has only just appeared
		return store(messages)
	}
	// The broker refuses these itself.
	for _, m := range messages {
		switch {
		case c.err != nil || c.status < 300:
		case m.Partition.Index() >= c.settings.Partitions:
			c.err = engine.ErrInvalid
		case !c.settings.Tracked && (m.ID != "" || m.Delay != 0 || len(m.Headers)+len(m.Attributes) > 0):
			c.err = engine.ErrNotTracked
		}
	}
	switch {
	case !c.succeeded(http.StatusAccepted):
	case single:
		c.same("the ID", c.header.Get("X-Narad-Id"), want[0].ID)
	default:
		var got, wanted struct {
			Accepted int
			IDs      []string
		}
		c.parsed(json.Unmarshal(c.Bytes(), &got))
		for _, m := range want {
			wanted.Accepted++
			if m.ID != "" {
				wanted.IDs = append(wanted.IDs, m.ID)
			}
		}
		c.same("the response", got, wanted)
	}
	return c.produced()
}

// batchBody encodes a batch as JSON or as frames.
func (q *Queue) batchBody(messages []engine.Message, h http.Header) (body []byte) {
	framed := q.coin()
	var list []message
	for _, m := range messages {
		item := message{content: contentOf(m.Key, m.ID, m.Headers, m.Attributes), DelayMs: m.Delay.Milliseconds()}
		if m.Partition.Pinned() {
			item.Partition = new(m.Partition.Index())
		}
		if framed {
			body = frames.Append(body, func(b []byte) []byte { return append(b, marshal(item)...) }, m.Payload)
			continue
		}
		item.setPayload(m.Payload, !json.Valid(m.Payload))
		list = append(list, item)
	}
	if framed {
		h.Set("Content-Type", frames.ContentType)
		return body
	}
	return marshal(map[string]any{"messages": list})
}

func (q *Queue) receiveNative(r *private.ConsumeRequest, count int) ([]*engine.Delivery, error) {
	c, query := q.newCall("native consume", r.Topic), url.Values{}
	if count > 0 {
		c.name += " batch"
		set(query, "max", count)
		set(query, "flexible", q.coin())
	}
	setPartition(query, r.Partition)
	set(query, "wait", r.Wait)
	set(query, "visibility", r.Visibility)
	set(query, "fair", r.Fair)
	c.expectConsume(r, consumeArgs{
		Partition: r.Partition.Index(), Count: count, Wait: min(r.Wait, engine.MaxWait),
		Visibility: r.Visibility, Fair: r.Fair,
	})
	c.get(query)
	c.checkLeases()
	return c.leased, c.err
}

// Replay is [cluster.Node.Replay].
func (q *Queue) Replay(topic string, partition int32, offset int64) (*engine.Delivery, error) {
	if q.direct() {
		return q.Node.Replay(topic, partition, offset)
	}
	c := q.newCall("native replay", topic)
	c.replay = func(p int32, o int64) (*engine.Delivery, error) {
		c.same("the place", []any{p, o}, []any{partition, offset})
		d, err := q.Node.Replay(topic, p, o)
		if err == nil {
			c.leased = append(c.leased, new(*d))
		}
		return d, err
	}
	c.get(url.Values{"partition": {fmt.Sprint(partition)}, "offset": {fmt.Sprint(offset)}})
	return only(c.leased, c.err)
}

// get makes a consume request, and checks that its response has c.leased.
func (c *call) get(query url.Values) {
	framed, h := !c.w.Chance(1, 3), http.Header{}
	if framed {
		h.Set("Accept", frames.ContentType)
	}
	c.doNative("GET", "consume", query, h, nil)
	left := c.ctx.Err() != nil && (c.err == nil || errors.Is(c.err, private.ErrCancelled))
	if left || errors.Is(c.err, engine.ErrEmpty) {
		c.same("the status", c.status, http.StatusNoContent)
		return
	}
	if !c.succeeded(http.StatusOK) {
		return
	}

	var got struct{ Messages []delivery }
	switch body := c.Bytes(); {
	case framed:
		for len(body) > 0 {
			var d delivery
			fields, payload, rest, err := frames.Cut(body)
			c.parsed(cmp.Or(err, json.Unmarshal(fields, &d)))
			d.Payload = payload
			got.Messages, body = append(got.Messages, d), rest
		}
	case query.Has("max"):
		c.parsed(json.Unmarshal(body, &got))
	default:
		got.Messages = make([]delivery, 1)
		c.parsed(json.Unmarshal(body, &got.Messages[0]))
	}
	c.checkDeliveries(got.Messages, framed)
}

func (c *call) checkDeliveries(got []delivery, framed bool) {
	c.same("the number of messages", len(got), len(c.leased))
	for i, d := range c.leased {
		c.same("a delivery", got[i], deliveryOf(d, framed))
	}
}

func deliveryOf(d *engine.Delivery, framed bool) delivery {
	want := delivery{
		content: contentOf(d.Key, d.ID, d.Headers, d.Attributes),
		Topic:   d.Topic, Partition: d.Partition, Offset: d.Offset, Timestamp: d.Timestamp.Unix(),
		Isolated: d.Isolated, DeliveryCount: d.DeliveryCount,
	}
	want.Payload = d.Payload
	if !framed {
		want.setPayload(d.Payload, !utf8.Valid(d.Payload))
	}
	if !d.SentAt.IsZero() {
		want.SentAtMs = d.SentAt.UnixMilli()
	}
	if l := d.DeadLetter; l != nil {
		want.DeadLetter = deadLetter{l.Topic, l.Reason.String(), l.Error, l.Failures}
	}
	if d.Handle.Nonce != 0 {
		want.Handle = d.Handle.String()
	}
	return want
}

// ackQuery returns the parameters for an action, or nil if there are none, and the action without
// what its operation ignores.
func ackQuery(a private.Action) (url.Values, private.Action) {
	query, want := url.Values{}, private.Action{Op: a.Op}
	switch a.Op {
	case private.OpAck:
	case private.OpExtend:
		want.For = a.For
		query.Set("extend", "true")
		set(query, "visibility", a.For)
	case private.OpNack, private.OpNackAfter, private.OpReject:
		want.Error, want.Crashed = a.Error, a.Crashed
		query.Set("extend", "0")
		set(query, "error", a.Error)
		set(query, "dead", a.Op == private.OpReject)
		set(query, "crashed", a.Crashed)
	case private.OpRelease, private.OpReleaseAfter, private.OpGiveBack:
		query.Set("extend", "release")
		set(query, "keep_place", a.Op == private.OpGiveBack)
	default:
		return nil, a
	}
	if a.Op == private.OpNackAfter || a.Op == private.OpReleaseAfter {
		want.For = a.For
		query.Set("delay", a.For.String())
	}
	return query, want
}

func (q *Queue) settleNative(
	topic string, handles []inflight.Handle, a private.Action, apply func() []error,
) (results []error) {
	query, want := ackQuery(a)
	if query == nil || len(handles) == 0 || len(handles) > nativeAcks || q.direct() {
		return apply()
	}
	// The server would refuse only some of the handles if they were for several partitions.
	isElsewhere := func(h inflight.Handle) bool { return h.Partition != handles[0].Partition }
	fitsTopics := a.Op == private.OpAck && len(handles) < nativeAcks && !slices.ContainsFunc(handles, isElsewhere)
	if fitsTopics && q.w.Chance(1, 6) {
		if results = q.ackAmongTopics(topic, handles, apply); results != nil {
			return results
		}
	}
	c := q.newCall("native ack", topic)
	sent, stale := handles, -1
	var errs []error // of sent
	c.settle = func(got []inflight.Handle, action private.Action) []error {
		c.same("the list of handles", got, sent)
		c.same("the action", action, want)
		results = apply()
		errs = slices.Clone(results)
		if stale >= 0 {
			errs = slices.Insert(errs, stale, engine.ErrLeaseGone)
		}
		return errs
	}
	if len(handles) == 1 && !q.w.Chance(1, 8) {
		query.Set("receipt_handle", handles[0].String())
		c.doNative("POST", "ack", query, http.Header{}, nil)
		c.succeeded(http.StatusNoContent)
		return results
	}

	c.name += " batch"
	if len(sent) < nativeAcks && q.coin() { // a workload's handles mostly have the same result
		sent, stale = pad(q, sent, inflight.Handle{Nonce: 1})
	}
	var texts []string
	for _, h := range sent {
		texts = append(texts, h.String())
	}
	malformed := -1
	if len(texts) < nativeAcks && q.coin() {
		texts, malformed = pad(q, texts, "1:2")
	}
	c.doNative("POST", "ack", query, http.Header{}, marshal(map[string]any{"receipt_handles": texts}))
	if !c.succeeded(http.StatusOK) {
		return slices.Repeat([]error{c.err}, len(handles))
	}
	var got struct {
		Results []struct {
			Status  int
			Outcome string
		}
	}
	c.parsed(json.Unmarshal(c.Bytes(), &got))
	c.same("the number of results", len(got.Results), len(texts))
	if malformed >= 0 {
		errs = slices.Insert(errs, malformed, engine.ErrInvalid)
	}
	for i, r := range got.Results {
		c.checkStatus(r.Status, r.Outcome, errs[i], http.StatusNoContent)
	}
	return results
}
