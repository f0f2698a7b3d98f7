package client

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"hash/fnv"
	"net/http"
	"slices"
	"strconv"
)

// A produce to an ordered topic needs two things that others do not. It needs an ID, or a retry
// would run its job twice. And it must share no request with those for other partitions, because
// it waits for its partition's owner and fails with it.
//
// The client does not look topics up, which would cost every topic a request and could be out of
// date. Instead a produce states what it assumes. If that is wrong, the server stores nothing and
// responds with the truth.

// layout is the number of partitions of an ordered topic, or 0 for any other topic.
type layout int

// maxLayoutChanges bounds how often a produce starts again. Nodes can briefly disagree about a
// topic that has been replaced.
const maxLayoutChanges = 3

// withLayout calls produce with the topic's layout, and again if the server corrects that.
func (c *Client) withLayout(topic string, produce func(layout) error) error {
	known, _ := c.layouts.Load(topic)
	l, _ := known.(layout)
	uncertain := false
	for changes := 0; ; changes++ {
		err := produce(l)
		e, failed := errors.AsType[*Error](err)
		if !failed {
			return err
		}
		e.uncertain = e.uncertain || uncertain
		uncertain = !e.NotDone()

		actual, corrected := e.layout()
		if !corrected || changes == maxLayoutChanges {
			return err
		}
		l = actual
		c.layouts.Store(topic, l)
	}
}

// layout returns the topic's layout, if e refuses a produce for assuming another.
func (e *Error) layout() (_ layout, ok bool) {
	if e.Status != http.StatusPreconditionFailed {
		return 0, false
	}
	var body struct {
		Partitions *uint16 `json:"ordered_partitions"`
	}
	if json.Unmarshal(e.Body, &body) != nil || body.Partitions == nil {
		return 0, false
	}
	return layout(*body.Partitions), true
}

// addTo returns a query string that also states the assumption of l.
func (l layout) addTo(query string) string {
	if query != "" {
		query += "&"
	}
	return query + "ordered_partitions=" + strconv.Itoa(int(l))
}

// partitionOf returns the partition of a key, as the server chooses it. l must not be 0.
func (l layout) partitionOf(key []byte) int {
	h := fnv.New32a()
	h.Write(key)
	return int(h.Sum32() % uint32(l))
}

// identify returns m with an ID, if the topic is ordered and would accept m.
func (l layout) identify(m Outgoing) Outgoing {
	if l != 0 && m.ID == "" && m.hasKey() {
		m.ID, m.NoDedup = newID(), false
	}
	return m
}

// identifyAll is identify for a batch, unless that refuses deduplication. It does not modify
// messages.
func (l layout) identifyAll(messages []Outgoing) []Outgoing {
	if l == 0 || slices.ContainsFunc(messages, Outgoing.refusesDedup) {
		return messages
	}
	identified := make([]Outgoing, len(messages))
	for i, m := range messages {
		identified[i] = l.identify(m)
	}
	return identified
}

func (m Outgoing) hasKey() bool { return len(m.Key) > 0 }

// newID returns a random UUID, like those that the server picks.
func newID() string {
	var b [16]byte
	rand.Read(b[:])
	b[6] = b[6]&0x0f | 0x40 // version 4
	b[8] = b[8]&0x3f | 0x80 // variant 10
	s := hex.EncodeToString(b[:])
	return s[:8] + "-" + s[8:12] + "-" + s[12:16] + "-" + s[16:20] + "-" + s[20:]
}
