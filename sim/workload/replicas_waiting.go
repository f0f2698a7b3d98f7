package workload

import (
	"errors"
	"time"

	"narad/cluster"
	broker "narad/cluster/node"
	"narad/engine"
	"narad/internal/private"
)

// This file holds the pauses and the waiting consumers of ReplicasProfile.

func (r *replicasRun) setPaused(paused bool) {
	set := func(b *broker.Node) error { return r.setPausedAt(b, paused) }
	if r.draining {
		r.insist("resume the topic", set)
	} else {
		_, _ = r.try(r.anyNode(), "pause", set) // heal resumes it
	}
}

// setPausedAt runs in a node's process, and tells the judge what the response promises.
func (r *replicasRun) setPausedAt(b *broker.Node, paused bool) error {
	name := r.plan.Topics[0].Name
	_, err := b.SetDeliveryPaused(name, paused)
	r.w.Logf("client: set paused to %t on %s: %v", paused, name, err)
	// An earlier resume without a response may have committed since, and a restore undoes pauses.
	if t, _ := r.quorum.State().Topic(name); !paused || !t.DeliveryPaused || r.restores != nil {
		return err
	}
	if partly, ok := errors.AsType[*cluster.UnconfirmedError](err); ok {
		r.judge.Paused(name, partly.Nodes)
	} else if err == nil {
		r.judge.Paused(name, nil)
	}
	return err
}

// produceToFirst makes one attempt to produce a plain message to the first partition.
func (r *replicasRun) produceToFirst(n *node) error {
	m := r.draft(r.topics[0].Name)
	m.Partition = engine.Pin(0)
	return r.produceOne(n, m)
}

// failOverWhilePaused pauses a topic while followers lag behind the metastore, and then stops its
// leader. A successor may deliver only if the response has named it (PAU-02).
func (r *replicasRun) failOverWhilePaused() {
	leader, _ := r.leader(r.firstGroup())
	if !r.uses(pausing) || leader == nil || !r.begins("a failover during a pause") {
		return
	}
	r.judge.Quiet, r.judge.Calm = false, false
	_ = r.produceToFirst(leader) // the judge has the outcome
	for _, n := range r.present() {
		if n != leader && r.w.Chance(3, 4) {
			r.w.Logf("nemesis: the metadata of %s lags", n.name)
			r.quorum.Stall(n.m, time.Minute)
		}
	}
	_, _ = r.try(leader, "pause", func(b *broker.Node) error { return r.setPausedAt(b, true) })
	release := leader.keepDown()
	leader.m.CrashProcess()
	for end := r.e.Now().Add(4 * time.Second); r.e.Now() < end; r.e.Sleep(200 * time.Millisecond) {
		r.consume(r.topics[0])
	}

	for _, n := range r.present() {
		r.quorum.Stall(n.m, 0)
	}
	release()
	r.awaitReady()
	r.setPaused(false)
	r.awaitComplete()
	r.drain()
}

// failOverWhileWaiting stops a leader while a consumer waits at another node. That consumer must
// get a message from the successor long before its wait ends (INV-22).
func (r *replicasRun) failOverWhileWaiting() {
	if !r.plan.Cluster.Prompt || !r.begins("a failover while a consumer waits") {
		return
	}
	// A message whose ack was lost returns, and would end the wait.
	r.e.Sleep(r.topics[0].Visibility + time.Second)
	r.drain()
	leader, _ := r.leader(r.firstGroup())
	if leader == nil {
		return
	}
	r.judge.Quiet, r.judge.Calm = false, false
	produce := func() string {
		if err := r.produceToFirst(r.other(leader)); err != nil {
			return err.Error()
		}
		return ""
	}
	// A lease ends with its leader, and no commit announces that. It may also expire first, which
	// must not make a dead letter.
	leased := !r.uses(deadLetters)
	if leased {
		r.await("REP-03", "a partition takes no message", stepTimeout, produce)
		r.receiveAt(leader, &private.ConsumeRequest{Topic: r.topics[0].Name, Wait: time.Second}, 1)
	}
	at, served := r.other(leader), r.e.NewEvent()
	partition := engine.Pin(pick(r.w, engine.AnyPartition, engine.AnyPartition, 0))
	r.clients.Go("consumer", func() {
		for ; !served.IsSet(); r.e.Sleep(100 * time.Millisecond) {
			req := &private.ConsumeRequest{Topic: r.topics[0].Name, Partition: partition, Wait: longPoll}
			got, ids := r.receiveAt(at, req, 1)
			if len(got) > 0 {
				served.Set()
				r.settle(got, ids)
			}
		}
	})
	r.e.Sleep(200 * time.Millisecond)

	release := leader.keepDown()
	pick(r.w, leader.m.CrashProcess, func() { leader.stopGracefully() })()
	r.awaitLeader(r.firstGroup(), stepTimeout)
	if !leased {
		r.await("REP-03", "a partition takes no message", stepTimeout, produce)
	}
	// This is the limit after a restart, because earlier steps may have left a session half open.
	const limit = 5 * time.Second
	if !served.WaitUntil(r.e.Now().Add(limit)) {
		r.fail("INV-22", "after a failover, a consumer at %s has waited %v for message %d",
			at.name, limit, r.judge.Next()-1)
	}
	r.clients.Wait()
	release()
	r.awaitReady()
	r.awaitComplete()
	r.drain()
}
