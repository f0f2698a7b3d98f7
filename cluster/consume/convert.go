package consume

import (
	"errors"
	"fmt"
	"time"

	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
	"narad/inflight"
	"narad/internal/record"
	"narad/segment"
)

// toWire converts an engine result to a reply. The engine limits a batch to 4 MiB plus one message,
// so a reply stays below 8 MiB (CON-38, CON-39).
func toWire(ds []*engine.Delivery, err error) (wire.Message, error) {
	if err := toWireError(err); err != nil {
		return nil, err
	}
	return new(deliveriesOf(ds)), nil
}

// toWireError converts an engine's error. ErrEmpty is none: it becomes a reply without messages.
func toWireError(err error) error {
	if err == nil || errors.Is(err, engine.ErrEmpty) {
		return nil
	}
	return &wire.Error{Status: statusOf(err), Text: err.Error()}
}

func deliveriesOf(ds []*engine.Delivery) wire.Deliveries {
	items := make([]wire.Delivery, len(ds))
	for i, d := range ds {
		items[i] = wire.Delivery{
			Partition: d.Partition, Offset: d.Offset, Nonce: d.Handle.Nonce,
			TimestampMs: d.Timestamp.UnixMilli(), Key: d.Key, Payload: d.Payload,
			Count: d.DeliveryCount, Isolated: d.Isolated,
		}
		if d.ID != "" || d.DeliveryCount > 0 {
			a := segment.Attributes{
				ID: d.ID, SentMs: private.UnixMilli(d.SentAt), Headers: d.Headers, Typed: d.Attributes,
				DeadLetter: (*record.DeadLetter)(d.DeadLetter),
			}
			items[i].Attributes = a.Append(nil)
		}
		if l := d.Durable; l != nil {
			items[i].Durable = &wire.Durable{
				Incarnation: l.Receipt.Incarnation, Sum: l.Receipt.Sum,
				FirstMs: private.UnixMilli(l.FirstReceived),
			}
		}
	}
	return wire.Deliveries{Items: items}
}

// fromWire converts the messages of a peer's reply. They share one allocation.
func fromWire(topic, peer string, items []wire.Delivery) []*engine.Delivery {
	values := make([]engine.Delivery, len(items))
	ds := make([]*engine.Delivery, len(items))
	for i, d := range items {
		a := d.Attributes.Attributes()
		values[i] = engine.Delivery{
			Topic: topic, Partition: d.Partition, Offset: d.Offset,
			Timestamp: time.UnixMilli(d.TimestampMs), Key: d.Key, Payload: d.Payload,
			ID: a.ID, Headers: a.Headers, Attributes: a.Typed, SentAt: private.Time(a.SentMs),
			DeliveryCount: d.Count, Isolated: d.Isolated,
			DeadLetter: (*engine.DeadLetter)(a.DeadLetter),
		}
		if d.Nonce != 0 { // a replayed message has no lease
			values[i].Peer = peer
			values[i].Handle = inflight.Handle{Partition: d.Partition, Offset: d.Offset, Nonce: d.Nonce}
		}
		if l := d.Durable; l != nil {
			values[i].Durable = &engine.DurableLease{
				Receipt: engine.Receipt{
					Incarnation: l.Incarnation, Partition: d.Partition, Offset: d.Offset,
					Sum: l.Sum, Nonce: d.Nonce,
				},
				FirstReceived: private.Time(l.FirstMs),
			}
		}
		ds[i] = &values[i]
	}
	return ds
}

// crashedBit is set in [wire.Ack.Action] for [private.Action.Crashed].
const crashedBit = 0x80

// NewAck returns the wire form of an action on a lease. The actions that a plain topic allows have
// operations of their own, which carry only the lease.
func NewAck(topic string, h inflight.Handle, a private.Action) wire.Ack {
	ack := wire.Ack{Lease: wire.Lease{Topic: topic, Partition: h.Partition, Offset: h.Offset, Nonce: h.Nonce}}
	switch {
	case a.Op == private.OpAck:
		ack.Op = wire.OpAck
	case a.Op == private.OpPlainNack:
		ack.Op = wire.OpNack
	case a.Op == private.OpExtend && a.For == 0:
		ack.Op = wire.OpExtend
	case a.Error != "":
		ack.Op = wire.OpFail
		ack.Action = uint8(a.Op)
		ack.For = a.For
		ack.Error = a.Error
	default:
		ack.Op = wire.OpApply
		ack.Action = uint8(a.Op)
		ack.For = a.For
	}
	if a.Crashed {
		ack.Action |= crashedBit
	}
	return ack
}

// ActionOf is the inverse of [NewAck].
func ActionOf(ack wire.Ack) private.Action {
	switch ack.Op {
	case wire.OpAck:
		return private.Action{Op: private.OpAck}
	case wire.OpNack:
		return private.Action{Op: private.OpPlainNack}
	case wire.OpExtend:
		return private.Action{Op: private.OpExtend}
	}
	return private.Action{
		Op: private.AckOp(ack.Action &^ crashedBit), For: ack.For, Error: ack.Error,
		Crashed: ack.Action&crashedBit != 0,
	}
}

func handles(ds []*engine.Delivery) []inflight.Handle {
	hs := make([]inflight.Handle, len(ds))
	for i, d := range ds {
		hs[i] = d.Handle
	}
	return hs
}

// statusOf returns the wire status for an error from the owner's engine. The caller has checked the
// topic and partition against its own replica, so if the owner does not know them, one of the two
// replicas is lagging.
func statusOf(err error) wire.Status {
	is := func(kind error) bool { return errors.Is(err, kind) }
	switch {
	case is(private.ErrElsewhere), is(engine.ErrTopicNotFound), is(engine.ErrInvalid), is(engine.ErrNotTracked):
		return wire.Elsewhere
	case is(engine.ErrOffsetGone):
		return wire.Gone
	case is(engine.ErrRefused):
		return wire.Failed
	}
	return wire.Unavailable
}

// fromOwner converts a failed call's error to the one that the client sees (CON-11).
func fromOwner(err error) error {
	kind := engine.ErrUnavailable
	switch wire.StatusOf(err) {
	case 0: // no response
		return fmt.Errorf("%w: %v", private.ErrOwnerSilent, err)
	case wire.Elsewhere:
		kind = private.ErrElsewhere
	case wire.Gone:
		kind = engine.ErrOffsetGone
	case wire.Failed:
		kind = engine.ErrRefused
	}
	return private.WithText(err.Error(), kind)
}
