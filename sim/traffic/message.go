package traffic

import (
	"encoding/base64"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"strconv"
	"time"

	"narad/client"
	"narad/sim/history"
)

// Message is what the clients have seen of one message. Its name in the history is its number,
// which counts from 0 in the order in which messages are made.
type Message struct {
	Topic, Payload string
	Sent           time.Duration
	Poison         bool // consumers ack it only as a dead letter

	Accepted int // its produces that got a 202
	Repeats  int // its produces that may have been stored, beyond the first
	// Resent and AcceptedAt are when the first produce that got a 202 was sent, and when it
	// returned.
	Resent, AcceptedAt time.Duration

	MayBeAcked bool // anywhere
	Dead       bool // it was delivered from another topic than its own
	Copies     int  // the offsets of Topic from which it was delivered
	// Redriven is how many of those have certainly come from the dead-letter topic.
	Redriven int

	name     string
	id       string
	headers  map[string]string
	tracked  bool            // its producer knew that the topic is
	attempts int             // its produces that may have been stored
	settled  map[offset]bool // for each offset that has delivered it, whether it may be acked
}

// offset is a place in the log of any partition.
type offset struct {
	history.Partition
	offset int64
}

// Messages returns all messages so far, by number.
func (t *Traffic) Messages() []Message {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := make([]Message, len(t.messages))
	for i, m := range t.messages {
		all[i] = *m
		if !t.redriven[m.Topic] {
			continue
		}
		ends := 0 // each original ends with an ack of its own, wherever that is
		for _, settled := range m.settled {
			if settled {
				ends++
			}
		}
		all[i].Redriven = max(m.Copies-max(ends, 1), 0)
	}
	return all
}

// newMessage returns a message with a payload that no other has, in one of three encodings. It uses
// the features of its topic at random.
func (t *Traffic) newMessage(s *Topic, withID bool) client.Outgoing {
	pad := make([]byte, rand.IntN(400))
	if t.config.Large && oneIn(500) {
		pad = make([]byte, rand.IntN(200_000))
	}
	for i := range pad {
		pad[i] = byte(rand.Uint32())
	}
	text := base64.StdEncoding.EncodeToString(pad)

	t.mu.Lock()
	defer t.mu.Unlock()
	number, out := len(t.messages), client.Outgoing{Topic: s.Name}
	switch {
	case s.SQS:
		out.Payload = fmt.Appendf(nil, "message %d <\"é\" & %s>\r\n", number, text)
	case number%3 == 0:
		out.Payload = fmt.Appendf(nil, `{"message": %d,  "pad":"%s"}`, number, text)
	case number%3 == 1:
		out.Payload = fmt.Appendf(nil, "message %d <%s>\n", number, text)
	default:
		out.Payload = append(fmt.Appendf(nil, "\xff%d\x00", number), pad...)
	}
	switch {
	case s.SQS:
	case s.Kind == history.Ordered || oneIn(3):
		// A key may be blocked while a lease is held, and the others must suffice for the rate.
		out.Key = fmt.Appendf(nil, "key %d", rand.IntN(4+int(s.PerSecond)))
	case oneIn(3):
		out.Partition = new(rand.IntN(s.Partitions))
	}
	if withID {
		out.ID = fmt.Sprintf("id %d/é", number)
	}
	tracked := s.Kind != history.Plain
	if tracked && oneIn(3) {
		out.Headers = map[string]string{"number": fmt.Sprint(number), "x.y_z": ` "é" `}
		if !s.SQS {
			out.Headers["empty"] = ""
		}
	}
	if tracked && s.Kind != history.Ordered && oneIn(4) {
		out.Delay = s.someDelay()
	}

	m := &Message{
		Topic: s.Name, Payload: string(out.Payload), Sent: t.Now(),
		name: strconv.Itoa(number), id: out.ID, headers: out.Headers, tracked: tracked,
	}
	m.Poison = s.DeadLetterTopic != "" && t.config.Poison > 0 && oneIn(t.config.Poison)
	t.messages, t.byPayload[m.Payload] = append(t.messages, m), m
	t.counts.Sent++
	return out
}

// describe adds to c the fields on which a produce and a delivery must agree. It returns the
// message, or nil for a payload that no client has made. The caller must hold mu.
func (t *Traffic) describe(c *history.Call, key, payload []byte, headers map[string]string) *Message {
	c.Key, c.Content = string(key), digest(payload)
	if len(headers) > 0 {
		c.Headers = digest(fmt.Appendf(nil, "%q", headers)) // fmt sorts a map
	}
	m := t.byPayload[string(payload)]
	if c.Message = "unknown-" + c.Content; m != nil {
		c.Message = m.name
	}
	return m
}

func digest(b []byte) string { return strconv.FormatUint(uint64(crc32.ChecksumIEEE(b)), 16) }

// CheckCopy objects if a message that the caller has consumed from a child of one of the topics
// lacks the ID or the headers of its original.
func (t *Traffic) CheckCopy(got *client.Message) {
	t.mu.Lock()
	m := t.byPayload[string(got.Payload)]
	t.mu.Unlock()
	if m == nil || !m.tracked {
		return
	}
	if got.ID == "" || m.id != "" && got.ID != m.id || !maps.Equal(got.Headers, m.headers) {
		t.Object("RTY-04", "message %s has the ID %q and the headers %q in %s, not %q and %q",
			m.name, got.ID, got.Headers, got.Topic, m.id, m.headers)
	}
}
