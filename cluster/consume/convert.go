package consume

import (
	"errors"
	"fmt"
	"strings"

	"narad/engine"
	"narad/inflight"
	"narad/internal/transport/wire"
)

// toWire converts an engine result to a reply. The engine limits a batch to 4 MiB plus one message,
// so a reply stays below 8 MiB (CON-38, CON-39).
func toWire(ds []*engine.Delivery, err error) (wire.Message, error) {
	if err != nil && !errors.Is(err, engine.ErrEmpty) {
		return nil, &wire.Error{Status: statusOf(err), Text: err.Error()}
	}
	items := make([]wire.Delivery, len(ds))
	for i, d := range ds {
		items[i] = wire.Delivery{
			Partition: d.Partition, Offset: d.Offset, Nonce: d.Handle.Nonce,
			TimestampMs: d.TimestampMs, Key: d.Key, Payload: d.Payload,
		}
	}
	return &wire.Deliveries{Items: items}, nil
}

func fromWire(topic string, items []wire.Delivery) []*engine.Delivery {
	values, ds := make([]engine.Delivery, len(items)), make([]*engine.Delivery, len(items))
	for i, d := range items {
		values[i] = engine.Delivery{
			Topic: topic, Partition: d.Partition, Offset: d.Offset,
			TimestampMs: d.TimestampMs, Key: d.Key, Payload: d.Payload,
		}
		if d.Nonce != 0 {
			values[i].Handle = inflight.Handle{Partition: d.Partition, Offset: d.Offset, Nonce: d.Nonce}
		}
		ds[i] = &values[i]
	}
	return ds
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
	case is(engine.ErrElsewhere), is(engine.ErrTopicNotFound), is(engine.ErrInvalid):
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
	case 0:
		kind = engine.ErrOwnerSilent
	case wire.Elsewhere:
		kind = engine.ErrElsewhere
	case wire.Gone:
		kind = engine.ErrOffsetGone
	case wire.Failed:
		kind = engine.ErrRefused
	}
	return fmt.Errorf("%w: %s", kind, strings.TrimPrefix(err.Error(), kind.Error()+": "))
}
