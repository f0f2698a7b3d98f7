package workload

import (
	"time"

	"narad/sim"
)

// A pause must hold across a failover, although the new leader
// may not have applied it from the metastore yet.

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
	_ = r.produceToFirst(leader) // the history has the outcome
	for _, n := range r.present() {
		if n != leader && r.w.Chance(3, 4) {
			r.w.Notef(sim.FaultLine, "nemesis: the metadata of %s lags", n.name)
			r.quorum.Stall(n.m, time.Minute)
		}
	}
	leader.setPaused(r.plan.Topics[0].Name, true)
	release := leader.keepDown()
	leader.m.CrashProcess()
	for end := r.e.Now().Add(4 * time.Second); r.e.Now() < end; r.e.Sleep(200 * time.Millisecond) {
		r.sweep()
	}

	for _, n := range r.present() {
		r.quorum.Stall(n.m, 0)
	}
	release()
	r.awaitReady()
	leader.resumeAll()
	r.awaitComplete()
	r.drain()
}
