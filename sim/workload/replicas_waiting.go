package workload

import (
	"time"

	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/sim/model"
)

// This file has the script in which a partition's leader changes while a consumer waits at another
// node. That node has registered its interest with the old leader, and must register again with the
// new one.

// failOverWhileWaiting stops a leader while a consumer waits at another node. That consumer must
// get a message from the successor long before its wait ends (INV-22).
func (r *replicasRun) failOverWhileWaiting() {
	if !r.plan.Cluster.Prompt || !r.tryBeginScript("a failover while a consumer waits") {
		return
	}
	// A message whose ack was lost will be redelivered, and would end the consumer's wait too
	// early. Drain those first.
	r.e.Sleep(r.plan.Topics[0].Visibility + time.Second)
	r.drain()
	leader, _ := r.leader(r.firstGroup())
	if leader == nil {
		return
	}
	r.judge.NoLostResponses, r.judge.NoFailover = false, false

	// The harder case is a message that the old leader has leased, because no new commit announces
	// that it is available again. But if the lease expired before the failover, the message could
	// become a dead letter. So a topic with dead letters gets its message only after the failover.
	leaseFirst := !r.uses(deadLetters)
	if leaseFirst {
		r.produceAvoiding(leader)
		leader.newConsumer(0).take(1, 0, time.Second)
	}
	at := r.other(leader)
	served := r.startWaitingConsumer(at)
	r.e.Sleep(200 * time.Millisecond)

	release := leader.keepDown()
	stop := pick(r.w, leader.m.CrashProcess, func() { leader.stopGracefully() })
	stop()
	r.awaitLeader(r.firstGroup(), stepTimeout)
	if !leaseFirst {
		r.produceAvoiding(leader)
	}
	// Earlier steps may have left a session half open, so allow as long as after a restart.
	const limit = 5 * time.Second
	if !served.WaitUntil(r.e.Now().Add(limit)) {
		r.fail("INV-22", "after a failover, a consumer at %s has waited %v for message %d",
			at, limit, model.MessageID(r.messages.Len()-1))
	}
	r.clients.Wait()
	release()
	r.awaitReady()
	r.awaitComplete()
	r.drain()
}

// startWaitingConsumer polls the first topic at n until it gets a message, and then sets served.
func (r *replicasRun) startWaitingConsumer(n *node) (served *env.Event) {
	served = r.e.NewEvent()
	c := n.newConsumer(0)
	c.partition = pick(r.w, engine.AnyPartition, engine.AnyPartition, 0)
	r.clients.Go("consumer", func() {
		for !served.IsSet() {
			if got := c.take(1, 0, longPoll); len(got) > 0 {
				served.Set()
				c.settleBatch(got, private.OpAck)
			}
			r.e.Sleep(100 * time.Millisecond)
		}
	})
	return served
}

// produceAvoiding repeats produceToFirst at nodes other than n until it succeeds.
func (r *replicasRun) produceAvoiding(n *node) {
	r.await("REP-03", "a partition takes no message", stepTimeout, func() string {
		if err := r.produceToFirst(r.other(n)); err != nil {
			return err.Error()
		}
		return ""
	})
}

// produceToFirst makes one attempt to produce a plain message to the first partition.
func (r *replicasRun) produceToFirst(n *node) error {
	m := r.draft(r.plan.Topics[0].Name)
	m.Partition = engine.Pin(0)
	return n.produceOnce(m)
}
