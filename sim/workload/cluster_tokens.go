package workload

import (
	"time"

	"narad/cluster/consume"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/env"
	"narad/sim/check"
)

// This file has the scripts about consumers that wait at a node other than the partition's owner.
// Such a node leaves a token with the owner, which sends a notification when it has a message, and
// the node then claims it. Timers repair a lost token, and so would hide a bug in this protocol.
// The scripts therefore send single messages to an idle cluster, and demand that a consumer is
// served sooner than any timer fires (INV-22).

// parkAt parks a consumer on the first topic. It sets served when it gets a message, and acks it.
func (f *clusterRun) parkAt(at *node, count int) (q *consumeCall, served *env.Event) {
	c := at.newConsumer(0)
	served = f.e.NewEvent()
	q = c.newCall(8 * time.Second)
	q.count = count
	f.clients.Go("consumer", func() {
		if at.call("consume", time.Minute, q.ask) != responded || q.req.Cancelled() {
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

// servedWithin stores a message on the first partition's owner, and reports whether a consumer is
// served within the limit. If faultFree is set, there is no fault, and a late consumer fails the
// run (INV-22).
func (f *clusterRun) servedWithin(limit time.Duration, faultFree bool, served *env.Event) bool {
	f.awaitStored(time.Minute, f.send(f.ownerOf(0), 0, 1))
	inTime := served.WaitUntil(f.e.Now().Add(limit))
	if faultFree && !inTime {
		f.fail("INV-22", "a consumer on another node did not get a stored message within %v", limit)
	}
	return inTime
}

// stopFaults waits for the effects of earlier faults to pass, and reports whether time bounds can
// be enforced.
func (f *clusterRun) stopFaults() bool {
	f.e.Sleep(7 * time.Second)
	return f.check.FaultFree(f.e.Now())
}

// intercept runs h before an operation's handler until end is called. The handler only runs if
// h returns nil, nil.
func (f *clusterRun) intercept(at *node, op wire.Op, h rpc.Handler) (end func()) {
	calls := at.member.Calls()
	endFault := f.check.Fault(check.Intercepted, at.name)
	endOutage := at.recordOutage()
	class, handler := calls.Handler(op)
	calls.Handle(op, class, func(r *rpc.Request) (wire.Message, error) {
		if reply, err := h(r); reply != nil || err != nil {
			return reply, err
		}
		return handler(r)
	})
	return func() {
		calls.Handle(op, class, handler)
		endOutage()
		endFault()
	}
}

// sparseStream checks that several consumers on one node are served without waiting for a timer
// (TOK-13, TOK-40). Then a client disconnects at the instant of its notification (S-29).
func (f *clusterRun) sparseStream() {
	faultFree := f.stopFaults()
	at := f.other(f.ownerOf(0))
	var line []*env.Event
	for range 3 {
		_, served := f.parkAt(at, pick(f.w, 0, 5))
		line = append(line, served)
	}
	for _, served := range line {
		f.servedWithin(50*time.Millisecond, faultFree, served)
	}

	leaving, _ := f.parkAt(at, 0)
	_, served := f.parkAt(at, 0)
	end := f.intercept(at, wire.OpNotify, func(*rpc.Request) (wire.Message, error) {
		leaving.req.Cancel()
		return nil, nil
	})
	defer end()
	f.servedWithin(50*time.Millisecond, faultFree, served)
}

// purgeWhileParked purges a topic while a consumer waits. Its node's tokens end with the
// incarnation, so it must register new ones at once.
func (f *clusterRun) purgeWhileParked() {
	faultFree := f.stopFaults()
	at := f.other(f.ownerOf(0))
	_, served := f.parkAt(at, 0)
	if f.purge(f.anyNode(), f.plan.Topics[0].Name) {
		f.e.Sleep(f.plan.Cluster.Lag + 100*time.Millisecond)
		f.servedWithin(50*time.Millisecond, faultFree, served)
	}
}

// lostNotification drops notifications, and checks that the consumer is still served at the next
// refresh (S-34). A node that owns a partition of the topic loses one notification, and recovers by
// registering its token again. A gateway loses all of them, and recovers by polling the owners.
func (f *clusterRun) lostNotification() {
	faultFree := f.stopFaults()
	at := f.other(f.ownerOf(0))

	// A gateway owns none of the topic's partitions.
	goal := "S-34 probe"
	lose := 1000 // notifications; in effect, all of them
	for _, a := range f.quorum.State().Placement(f.plan.Topics[0].Name).All() {
		if a.Owner == at.name {
			goal = "S-34 keeper"
			lose = 1
		}
	}

	_, served := f.parkAt(at, 0)
	end := f.intercept(at, wire.OpNotify, func(*rpc.Request) (wire.Message, error) {
		lose--
		if lose < 0 {
			return nil, nil
		}
		return &wire.Notified{Woken: true}, nil
	})
	defer end()
	if f.servedWithin(consume.Refresh, faultFree, served) && faultFree {
		f.goal(goal)
	}
}
