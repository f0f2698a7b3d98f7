package workload

import (
	"time"

	"narad/cluster/consume"
	"narad/engine"
	"narad/env"
	"narad/internal/transport/rpc"
	"narad/internal/transport/wire"
)

// parkAt parks a consumer of the first topic, which acks its messages. A message sets served.
func (f *fleet) parkAt(at *node, count int) (q *question, served *env.Event) {
	c, served := at.newConsumer(0), f.e.NewEvent()
	q = c.question(8 * time.Second)
	q.count = count
	f.clients.Go("consumer", func() {
		if at.call("consume", time.Minute, q.ask) != answered || q.req.Cancelled() {
			return
		}
		for _, h := range c.accept(q) {
			served.Set()
			c.ack(h)
		}
	})
	f.e.Sleep(100 * time.Millisecond)
	return q, served
}

// servedWithin stores a message at the owner of the first partition, and reports whether a consumer
// is served in time. A cluster that was calm before must achieve that (INV-22).
func (f *fleet) servedWithin(limit time.Duration, calm bool, served *env.Event) bool {
	f.awaitStored(time.Minute, f.send(f.ownerOf(0), 0, 1))
	inTime := served.WaitUntil(f.e.Now().Add(limit))
	if calm && !inTime {
		f.fail("INV-22", "a consumer on another node did not get a stored message within %v", limit)
	}
	return inTime
}

// calmDown waits until earlier faults show no more. It reports whether times can be demanded.
func (f *fleet) calmDown() bool {
	f.e.Sleep(7 * time.Second)
	return f.check.Calm(f.e.Now())
}

// intercept lets answer go before the handler of an operation, until end is called. The handler
// runs if answer returns nothing.
func (f *fleet) intercept(at *node, op wire.Op, answer rpc.Handler) (end func()) {
	calls, calm := at.member.Calls(), f.check.Disturb(at.name)
	class, handler := calls.Handler(op)
	calls.Handle(op, class, func(r *rpc.Request) (wire.Message, error) {
		if reply, err := answer(r); reply != nil || err != nil {
			return reply, err
		}
		return handler(r)
	})
	return func() {
		calls.Handle(op, class, handler)
		calm()
	}
}

// sparseStream serves several consumers of one node, each without a timer (TOK-13, TOK-40). Then a
// client leaves at the instant of its notification (S-29).
func (f *fleet) sparseStream() {
	calm := f.calmDown()
	at := f.other(f.ownerOf(0))
	var line []*env.Event
	for range 3 {
		_, served := f.parkAt(at, pick(f.w, 0, 5))
		line = append(line, served)
	}
	for _, served := range line {
		f.servedWithin(50*time.Millisecond, calm, served)
	}
	leaving, _ := f.parkAt(at, 0)
	_, served := f.parkAt(at, 0)
	defer f.intercept(at, wire.OpNotify, func(*rpc.Request) (wire.Message, error) {
		leaving.req.Cancel()
		return nil, nil
	})()
	f.servedWithin(50*time.Millisecond, calm, served)
}

// lostNotification loses one notification, or all of them at a gateway (S-34).
func (f *fleet) lostNotification() {
	calm := f.calmDown()
	at, goal, lose := f.other(f.ownerOf(0)), "S-34 probe", 1000
	for _, a := range f.quorum.State().Assignments(f.plan.Topics[0].Name) {
		if a.Owner == at.name {
			goal, lose = "S-34 keeper", 1
		}
	}
	_, served := f.parkAt(at, 0)
	defer f.intercept(at, wire.OpNotify, func(*rpc.Request) (wire.Message, error) {
		if lose--; lose < 0 {
			return nil, nil
		}
		return &wire.Notified{Woken: true}, nil
	})()
	if f.servedWithin(consume.Refresh, calm, served) && calm {
		f.check.Goal(goal)
	}
}

// olderOwner makes an owner refuse the optional fields of a claim (S-33).
func (f *fleet) olderOwner() {
	calm := f.calmDown()
	_, served := f.parkAt(f.other(f.ownerOf(0)), engine.MaxConsumeBatch)
	defer f.intercept(f.ownerOf(0), wire.OpConsume, func(r *rpc.Request) (wire.Message, error) {
		var m wire.Consume
		if r.Decode(&m) != nil || m.Claim != 0 || m.Max != 0 {
			return nil, wire.ErrTrailing
		}
		return nil, nil
	})()
	f.servedWithin(50*time.Millisecond, calm, served)
}
