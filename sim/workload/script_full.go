package workload

import (
	"time"

	"narad/engine"
	"narad/sim/check"
)

// This file has the script in which the disks of replicated topics fill up. Consuming and acking
// also write to the Raft log, so a full disk could stop the very workers that would free space.

// fillDisksUnderLoad lets another process take all the free space of two nodes, or of all, while
// records are on their way to them. Workers must get every accepted message before any of that
// space returns, even if a node restarts meanwhile (REP-08).
func (r *replicasRun) fillDisksUnderLoad() {
	if !r.uses(spaceFloor) || !r.plan.Cluster.Prompt || !r.tryBeginScript("disks fill up under load") {
		return
	}
	r.judge.NoLostResponses, r.judge.NoFailover = false, false
	r.e.Sleep(2 * time.Second) // for the nodes to refill the reserves that earlier faults have used
	producing := true
	for range 3 {
		r.clients.Go("producer", func() {
			for producing {
				m := r.draft(r.plan.Topics[0].Name)
				m.Partition = engine.Pin(int32(r.w.Choose(r.plan.Topics[0].Partitions)))
				_ = r.anyNode().produceOnce(m) // the history has the outcome
				r.e.Sleep(r.w.Duration(10*time.Millisecond, 100*time.Millisecond))
			}
		})
	}
	r.e.Sleep(r.w.Duration(100*time.Millisecond, 500*time.Millisecond))

	full := r.present()
	if r.w.Chance(1, 2) {
		spared := r.w.Choose(len(full))
		full = append(full[:spared:spared], full[spared+1:]...)
	}
	var ends []func()
	for _, n := range full {
		ends = append(ends, n.fillDisk(0, r.capacity()), n.noteDiskTrouble(check.DiskFull), r.breakDisk(n))
	}
	r.e.Sleep(500 * time.Millisecond)
	producing = false
	r.clients.Wait()
	if n := pick(r.w, full...); r.w.Chance(1, 3) {
		pick(r.w, n.m.CrashProcess, func() { n.stopGracefully() })()
	}

	r.await("REP-08", "workers have stopped because disks are full", drainLimit, func() string {
		for r.sweep() {
		}
		return r.history.missing(r.plan.Topics[0].Name)
	})
	callAll(ends)
	r.awaitReady()
	r.awaitComplete()
	r.drain()
}
