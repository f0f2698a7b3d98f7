package enginetest

import (
	"errors"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
)

// Consume leases a message, for which it waits at most the given time.
func (l *Lab) Consume(topic string, wait time.Duration) (d *engine.Delivery, err error) {
	l.T.Helper()
	l.Call(func(e *engine.Core) {
		d, err = e.Consume(&private.ConsumeRequest{Topic: topic, Wait: wait})
	})
	return d, err
}

// MustConsume leases a message, which must arrive within five seconds.
func (l *Lab) MustConsume(topic string) *engine.Delivery {
	l.T.Helper()
	d, err := l.Consume(topic, 5*time.Second)
	require.NoError(l.T, err)
	return d
}

// ConsumeBatch leases up to count messages of topic t. It sets r.Topic.
func (l *Lab) ConsumeBatch(r *private.ConsumeRequest, count int) (got []*engine.Delivery, err error) {
	l.T.Helper()
	r.Topic = "t"
	l.Call(func(e *engine.Core) { got, err = e.ConsumeBatch(r, count, nil) })
	return got, err
}

// StartConsume starts a consume of topic t that parks, and returns a function that waits for its
// result.
func (l *Lab) StartConsume(partition int32, wait time.Duration) (req *private.ConsumeRequest, result func() (*engine.Delivery, error)) {
	req = &private.ConsumeRequest{Topic: "t", Partition: engine.Pin(partition), Wait: wait}
	var d *engine.Delivery
	var err error
	done := l.Start(func(e *engine.Core) { d, err = e.Consume(req) })
	l.Sleep(100 * time.Millisecond) // it has scanned and parked
	return req, func() (*engine.Delivery, error) {
		done()
		return d, err
	}
}

// Ack settles a delivery by its handle.
func (l *Lab) Ack(d *engine.Delivery) (err error) {
	l.T.Helper()
	l.Call(func(e *engine.Core) { err = e.Ack(d.Topic, d.Handle) })
	return err
}

// Apply acts on a lease, which must succeed.
func (l *Lab) Apply(d *engine.Delivery, a private.Action) {
	l.T.Helper()
	l.Call(func(e *engine.Core) { require.NoError(l.T, e.Apply(d.Topic, d.Handle, a)) })
}

// DeleteMessage settles a delivery by its durable receipt.
func (l *Lab) DeleteMessage(d *engine.Delivery) (err error) {
	a := private.ReceiptAction{Receipt: d.Durable.Receipt, Delete: true}
	l.Call(func(e *engine.Core) { err = e.ApplyReceipt(d.Topic, a) })
	return err
}

// Drain consumes and acks until the topic has been empty for a second.
func (l *Lab) Drain(topic string) (payloads []string) {
	l.T.Helper()
	for {
		d, err := l.Consume(topic, time.Second)
		if errors.Is(err, engine.ErrEmpty) {
			return payloads
		}
		require.NoError(l.T, err)
		payloads = append(payloads, string(d.Payload))
		require.NoError(l.T, l.Ack(d))
	}
}

// DrainPartition consumes and acks what a partition has now, without waiting for more.
func (l *Lab) DrainPartition(topic string, partition int32) (got []string) {
	l.T.Helper()
	l.Call(func(e *engine.Core) {
		for {
			d, err := e.Consume(&private.ConsumeRequest{Topic: topic, Partition: engine.Pin(partition)})
			if err != nil {
				require.ErrorIs(l.T, err, engine.ErrEmpty)
				return
			}
			got = append(got, string(d.Payload))
			require.NoError(l.T, e.Ack(topic, d.Handle))
		}
	})
	return got
}

// Offsets returns the offset of each delivery.
func Offsets(ds []*engine.Delivery) (list []int64) {
	for _, d := range ds {
		list = append(list, d.Offset)
	}
	return list
}
