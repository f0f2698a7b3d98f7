package workload

import (
	"fmt"
	"time"

	"narad/engine"
	"narad/inflight"
	"narad/sim/check"
)

// This file describes the responses that clients get, for the event log and for the story that
// narad-sim -explain tells about a message. It checks nothing.

// Response is what a node has told a client about one message.
type Response struct {
	Message int        // Unnamed for a request that has only a handle
	Key     engine.Key // zero for a produce
	Offset  int64
	Text    string
}

// Unnamed is the Message of a [Response] to an ack, a nack or an extend.
const Unnamed = -1

// The functions below pass responses to the event log and the Watch. Call them from the process
// that responds, and before any check that may end the run.

func (r *run) logResponse(v Response) {
	r.w.Logf("client: %s", v.Text)
	if r.watch != nil && r.watch.Response != nil {
		r.watch.Response(r.w.Now(), r.w.Current(), v)
	}
}

func (r *run) logProduced(err error, messages ...engine.Message) {
	if !r.w.Logging() {
		return
	}
	for _, m := range messages {
		id, unnamed := check.MessageID(m.Payload)
		if unnamed != nil {
			continue
		}
		text := fmt.Sprintf("the produce of message %d to %s", id, m.Topic)
		if m.ID != "" {
			text += fmt.Sprintf(" with ID %q", m.ID)
		}
		if m.Delay > 0 {
			text += fmt.Sprintf(" with a delay of %v", m.Delay)
		}
		r.logResponse(Response{Message: id, Text: text + outcomeText(" gets a 202", err)})
	}
}

func (r *run) logDelivered(request string, deliveries ...*engine.Delivery) {
	if !r.w.Logging() {
		return
	}
	for _, d := range deliveries {
		if d == nil {
			continue
		}
		id, unnamed := check.MessageID(d.Payload)
		if unnamed != nil {
			continue
		}
		key := engine.Key{Topic: d.Topic, Partition: d.Partition}
		text := fmt.Sprintf("a %s gets message %d: offset %d of %v, stamped %s",
			request, id, d.Offset, key, Stamp(d.Timestamp))
		if d.DeliveryCount > 0 {
			text += fmt.Sprint(", delivery ", d.DeliveryCount)
		}
		r.logResponse(Response{id, key, d.Offset, text})
	}
}

func (r *run) logSettled(op, topic string, h inflight.Handle, err error) {
	if !r.w.Logging() {
		return
	}
	key := engine.Key{Topic: topic, Partition: h.Partition}
	text := fmt.Sprintf("the %s of offset %d of %v", op, h.Offset, key)
	r.logResponse(Response{Unnamed, key, h.Offset, text + outcomeText(" succeeds", err)})
}

func outcomeText(success string, err error) string {
	if err != nil {
		return " fails: " + err.Error()
	}
	return success
}

// Stamp formats the commit time of a record.
func Stamp(t time.Time) string { return t.UTC().Format("15:04:05.000") }
