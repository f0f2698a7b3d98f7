package workload

import (
	"errors"
	"time"

	"narad/cluster"
	clusternode "narad/cluster/node"
	"narad/sim"
)

// This file pauses replicated topics. A pause must hold across a failover, although the new leader
// may not have applied it from the metastore yet.

// setPaused pauses or resumes the first topic. During the traffic it makes one attempt. Once the
// faults have ended, it must succeed.
func (r *replicasRun) setPaused(paused bool) {
	set := func(b *clusternode.Node) error { return r.setPausedAt(b, paused) }
	if r.draining {
		r.insist("resume the topic", set)
	} else {
		_, _ = r.try(r.anyNode(), "pause", set) // heal resumes it
	}
}

// setPausedAt runs in a node's process, and tells the judge what the response promises.
func (r *replicasRun) setPausedAt(b *clusternode.Node, paused bool) error {
	name := r.plan.Topics[0].Name
	_, err := b.SetDeliveryPaused(name, paused)
	r.w.Logf("client: set paused to %t on %s: %v", paused, name, err)
	if !paused || r.restores != nil { // a restore may undo the pause
		return err
	}
	if t, _ := r.quorum.State().Topic(name); !t.DeliveryPaused {
		return err // an earlier resume without a response may have committed since
	}
	if partly, ok := errors.AsType[*cluster.UnconfirmedError](err); ok {
		r.judge.Paused(name, partly.Nodes)
	} else if err == nil {
		r.judge.Paused(name, nil)
	}
	return err
}

// failOverWhilePaused pauses a topic while the other nodes lag behind the metastore, and then
// crashes the topic's leader. The new leader may deliver only if the response to the pause has
// listed it as unconfirmed (PAU-02).
func (r *replicasRun) failOverWhilePaused() {
	leader, _ := r.leader(r.firstGroup())
	if !r.uses(pausing) || leader == nil {
		return
	}
	if !r.tryBeginScript("a failover during a pause") {
		return
	}
	r.judge.NoLostResponses, r.judge.NoFailover = false, false
	_ = r.produceToFirst(leader) // the judge has the outcome
	for _, n := range r.present() {
		if n != leader && r.w.Chance(3, 4) {
			r.w.Notef(sim.FaultLine, "nemesis: the metadata of %s lags", n.name)
			r.quorum.Stall(n.m, time.Minute)
		}
	}
	_, _ = r.try(leader, "pause", func(b *clusternode.Node) error { return r.setPausedAt(b, true) })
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
