package check

import (
	"bytes"
	"time"

	"narad/env"
	"narad/sim/model"
)

// This file checks that the space of acked messages is freed while a load goes on (RCL-02, INV-29).
// The drain cannot show a failure to keep up, because it gives all background work time to catch
// up.

// Space checks which acked messages are still on the disks.
type Space struct {
	Now func() env.Instant

	ackedAt map[int]env.Instant // the latest ack of each message, in any topic
	checked Counts
}

// Acked records a successful ack.
func (c *Space) Acked(id int) {
	if c.ackedAt == nil {
		c.ackedAt = map[int]env.Instant{}
	}
	c.ackedAt[id] = c.Now()
}

// Freed checks that a file has no payload of a message that was last acked before a true time. It
// does not matter how the space is freed, or what else is kept of the message.
func (c *Space) Freed(rule, file string, data []byte, before env.Instant) error {
	c.checked[freedCheck]++
	for {
		at := bytes.Index(data, []byte("m000")) // see MessageID
		if at < 0 {
			return nil
		}
		id, err := MessageID(data[at:])
		if ackedAt, acked := c.ackedAt[id]; err == nil && acked && ackedAt < before {
			return model.Violate(rule, "under steady load, %s still has message %d, %v after its ack",
				model.File(file), model.MessageID(id), c.Now().Sub(ackedAt).Round(time.Second))
		}
		data = data[at+1:]
	}
}

// Checks returns how often the checks have run.
func (c *Space) Checks() Counts { return c.checked }
