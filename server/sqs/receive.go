package sqs

import (
	"cmp"
	"encoding/base64"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"narad/engine"
	"narad/server/broker"
	"narad/server/broker/auth"
	"narad/server/internal/sqsqueue"
)

func receiveMessage(x *exchange) error {
	t, err := x.open(auth.Consume)
	if err != nil {
		return err
	}
	q := &x.q
	err = cmp.Or(
		q.maxMessages.check("MaxNumberOfMessages", 1, maxBatch),
		q.waitSeconds.check("WaitTimeSeconds", 0, maxWait),
		q.visibility.check("VisibilityTimeout", 0, maxVisibility),
	)
	if err == nil && t.Ordered {
		err = checkToken("ReceiveRequestAttemptId", q.attemptID) // it has no effect
	}
	if err != nil {
		return err
	}

	r := broker.ReceiveRequest{
		Topic:          x.queue,
		Max:            q.maxMessages.or(1),
		Wait:           seconds(q.waitSeconds.or(sqsqueue.ReceiveWait.Of(&t))),
		Visibility:     seconds(q.visibility.value),
		ZeroVisibility: t.VisibilityMs == sqsqueue.ZeroVisibility.Milliseconds(),
		Flexible:       true,
		NoIsolation:    true,
		Successors:     t.Ordered,
		Flush:          true,
	}
	if q.visibility.given {
		r.ZeroVisibility = q.visibility.value == 0
	}
	if r.Wait > 0 {
		x.allowWait(r.Wait)
	}
	// A waiting receive is charged no memory, so it must not keep a large request.
	if x.BytesRead() > maxReceiveBytes {
		return invalidParameter.errorf("A ReceiveMessage request has at most %d bytes.", maxReceiveBytes)
	}

	err = x.call.Receive(r, encoder{x})
	if errors.Is(err, engine.ErrEmpty) {
		x.out.begin(x.Buffer(smallResponse), x.action)
		return nil
	}
	return err
}

const (
	maxReceiveBytes = 64 << 10
	receiveBuffer   = 32 << 10 // the initial size of a response with messages
)

// encoder is the [broker.Encoder] of a receive.
type encoder struct{ x *exchange }

// Begin takes no buffer, because the receive may wait for long.
func (e encoder) Begin() { e.x.appended, e.x.unreceipted = false, false }

func (e encoder) Size() int {
	if !e.x.appended {
		return 0
	}
	return e.x.out.size()
}

// Estimate allows for names, system attributes, base64 and some escaping.
func (encoder) Estimate(d *engine.Delivery) int64 {
	return int64(1024 + d.Size()*3/2 + 160*(len(d.Attributes)+len(d.Headers)))
}

// encodingAttribute marks a native message whose payload is not text, and so is sent as base64.
var encodingAttribute = engine.Attribute{Name: "Narad.BodyEncoding", Type: "String", Value: "base64"}

func (e encoder) Append(d *engine.Delivery) bool {
	x, w := e.x, e.x.out
	if d.Durable == nil {
		x.unreceipted = true
		return true
	}
	if !x.appended {
		x.appended = true
		w.begin(x.Buffer(max(receiveBuffer, e.Estimate(d))), x.action)
		w.open(messageList)
	}

	body := d.Payload
	attributes := selectAttributes(d, x.q.messageAttributeNames)
	if !isText(body) {
		body = base64.StdEncoding.AppendEncode(nil, body)
		attributes = append([]engine.Attribute{encodingAttribute}, attributes...)
	}
	slices.SortStableFunc(attributes, byName)
	attributes = slices.CompactFunc(attributes, func(a, b engine.Attribute) bool { return a.Name == b.Name })

	w.beginItem(messageList, "")
	w.text("MessageId", messageID(d))
	w.text("ReceiptHandle", x.s.broker.SignReceipt(d.Durable.Receipt).String())
	w.text("MD5OfBody", checksum(body))
	w.bytes("Body", body)
	x.writeSystemAttributes(d)
	writeChecksum(w, "MD5OfMessageAttributes", attributes)
	writeAttributes(w, attributes)
	w.endItem(messageList)
	return true
}

func (e encoder) Send(tracked bool) broker.SendResult {
	x := e.x
	if x.Disconnected() {
		x.fail(broker.ErrClientLeft)
		return broker.Lost
	}
	if x.unreceipted { // to the owner, the topic is not a queue yet, or no longer
		x.fail(errQueueChanged)
		return broker.Lost
	}
	x.out.close(messageList)
	body := x.out.end(x.newRequestID())
	return x.Deliver(len(body), tracked, func() error { return x.send(http.StatusOK, body) })
}

// messageID returns the ID of d. A message from before its topic was tracked has none.
func messageID(d *engine.Delivery) string {
	if d.ID != "" {
		return d.ID
	}
	return strconv.Itoa(int(d.Partition)) + "-" + strconv.FormatInt(d.Offset, 10)
}

// selectAttributes returns the attributes of d that match a pattern, followed by such headers of a
// native producer. It leaves out those that SQS would refuse, which includes the system attributes.
func selectAttributes(d *engine.Delivery, patterns []string) (selected []engine.Attribute) {
	consider := func(a engine.Attribute) {
		matches := func(pattern string) bool { return matchesAttribute(pattern, a.Name) }
		if slices.ContainsFunc(patterns, matches) && isAttributeName(a.Name) && checkAttribute(a) == nil {
			selected = append(selected, a)
		}
	}
	for _, a := range d.Attributes {
		consider(a)
	}
	for name, value := range d.Headers { // order-free: the caller sorts them
		consider(engine.Attribute{Name: name, Type: "String", Value: value})
	}
	return selected
}

func matchesAttribute(pattern, name string) bool {
	if prefix, wild := strings.CutSuffix(pattern, ".*"); wild {
		return strings.HasPrefix(name, prefix)
	}
	return pattern == name || pattern == "All" || pattern == "*"
}

func writeAttributes(w writer, attributes []engine.Attribute) {
	w.open(messageAttributes)
	for _, a := range attributes {
		w.beginItem(messageAttributes, a.Name)
		if a.Binary() {
			w.text("BinaryValue", base64.StdEncoding.EncodeToString([]byte(a.Value)))
		} else {
			w.text("StringValue", a.Value)
		}
		w.text("DataType", a.Type)
		w.endItem(messageAttributes)
	}
	w.close(messageAttributes)
}

// writeSystemAttributes writes those that the request names and that d has.
func (x *exchange) writeSystemAttributes(d *engine.Delivery) {
	names := x.q.attributeNames
	if len(names) == 0 {
		return
	}
	write := func(name, value string) {
		if value != "" && (slices.Contains(names, "All") || slices.Contains(names, name)) {
			x.out.textItem(attributeMap, name, value)
		}
	}
	stored := func(name string) string {
		for _, a := range d.Attributes {
			if a.Name == name {
				return a.Value
			}
		}
		return ""
	}
	sent := d.SentAt
	if sent.IsZero() {
		sent = d.Timestamp
	}

	x.out.open(attributeMap)
	write("SenderId", cmp.Or(stored(senderAttribute), account))
	write("SentTimestamp", strconv.FormatInt(sent.UnixMilli(), 10))
	write("ApproximateReceiveCount", strconv.Itoa(d.ReceiveCount()))
	write("ApproximateFirstReceiveTimestamp", strconv.FormatInt(d.Durable.FirstReceived.UnixMilli(), 10))
	write("AWSTraceHeader", stored(traceAttribute))
	if x.fifo {
		dedupID := stored(dedupAttribute)
		if dedupID == "" || d.DeadLetter != nil { // SQS replaces that of a dead letter
			dedupID = messageID(d)
		}
		write("MessageGroupId", string(d.Key))
		write("MessageDeduplicationId", dedupID)
		write("SequenceNumber", sequenceNumber(d.Offset))
	} else {
		write("MessageGroupId", stored(groupAttribute))
	}
	if d.DeadLetter != nil && d.DeadLetter.Topic != "" { // the name may be hidden
		write("DeadLetterQueueSourceArn", x.arnOf(d.DeadLetter.Topic))
	}
	x.out.close(attributeMap)
}
