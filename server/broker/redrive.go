package broker

import (
	"narad/engine"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/server/broker/auth"
	"narad/server/broker/schema"
)

// Redrive moves dead letters back to their sources, or to r.To. It refuses each message that the
// user could not produce to its destination. It may return an error after it has moved some.
func (c *Call) Redrive(r engine.RedriveRequest) (result engine.RedriveResult, err error) {
	if err := c.admitRedrive(&r); err != nil {
		return result, err
	}
	result, err = c.b.queue.Redrive(r)
	c.partlyDone = result.Moved > 0
	return result, err
}

// admitRedrive authorizes a redrive, waits for its memory, and has r check each message.
func (c *Call) admitRedrive(r *engine.RedriveRequest) error {
	if err := c.Authorize(auth.Consume, r.Topic); err != nil {
		return err
	}
	if r.To != "" {
		if err := c.Require(auth.Produce, r.To, ""); err != nil {
			return err
		}
		if err := c.admitDirect(r.To); err != nil {
			return err
		}
	}
	if c.b.Stopping() {
		return errStopping
	}
	if err := c.enter(c.b.limits.Consumes, engine.MaxConsumeBatch); err != nil {
		return err
	}
	const oneBatch = engine.MaxConsumeBytes + engine.MaxPayload
	if err := c.ReserveMemory(oneBatch); err != nil {
		return err
	}
	c.countProducing()

	c.acting = true
	alsoAllows := r.AllowRecord
	r.AllowRecord = func(to *metastore.Topic, d *engine.Delivery) (bool, error) {
		allowed, err := c.mayRedrive(to, d)
		if !allowed || alsoAllows == nil {
			return allowed, err
		}
		return alsoAllows(to, d)
	}
	return nil
}

// mayRedrive decides on one message of a redrive. An error ends the redrive.
func (c *Call) mayRedrive(to *metastore.Topic, d *engine.Delivery) (bool, error) {
	if c.b.Stopping() {
		return false, errStopping
	}
	if err := c.checkRevoked(); err != nil {
		return false, err
	}
	if !c.May(auth.Produce, to.Name, "") {
		return false, nil
	}
	if wasAcceptedBy(to, d) {
		return true, nil
	}

	if err := c.TakeCPU(len(d.Payload)); err != nil {
		return false, err
	}
	defer c.cpu.Release()
	c.validation = schema.Request{} // each message has the budget of a produce
	err := c.checkSchema(to.Name, d.Payload)
	if err != nil && codeOf(err) == CodeSchemaRejected {
		return false, nil
	}
	return err == nil, err
}

// wasAcceptedBy reports whether t is the source of a dead letter, and so has accepted it before. A
// later topic of the same name has not. A restored topic stands for the one that was saved, and is
// the first of its name in its cluster.
func wasAcceptedBy(t *metastore.Topic, d *engine.Delivery) bool {
	if d.DeadLetter == nil || d.DeadLetter.Topic != t.Name {
		return false
	}
	return t.BackupMs != 0 || private.UnixMilli(d.SentAt)/1000 >= t.CreatedAt
}
