package workload

import (
	"slices"
	"time"

	"narad/engine/private"
)

// This file has the faults after which a Raft leader must find out by itself that it may not go on.
// Each combines two ordinary faults, which chance would seldom bring together for long enough.

func init() { faultTable = append(faultTable, leaderFaults()...) }

func leaderFaults() []fault {
	return []fault{
		{
			name:    "frozen and cut off",
			cluster: (*clusterRun).freezeAlone,
			situations: []variant{{
				steps: "cut owner; pause owner 5s; consume t --via owner --wait 1s &; sleep 3s; " +
					"consume t 3 --wait 1s; ack a b c; wait; heal",
				needs: threeCopies,
			}},
		},
		{
			name:    "hung followers",
			cluster: (*clusterRun).hangOthers,
			situations: []variant{{
				steps: "consume t 3 --wait 1s; stop other; hang-disk other 12s; ack b; sleep 9s; ack c; " +
					"cut owner; crash other; restart; sleep 5s; heal",
				needs: threeCopies | anyOrder,
			}},
		},
	}
}

// freezeAlone freezes n for long enough to be replaced, and keeps the news from it when it thaws.
func (f *clusterRun) freezeAlone(n *node, d time.Duration) {
	d = max(d, 2*cutOffLeaderTime)
	defer f.isolate(n)()
	n.freeze(d)
	f.e.Sleep(d + cutOffLeaderTime)
}

// hangOthers lets n hear from its followers, but commit nothing, for longer than a leader may go on
// like that. The followers then forget what they had yet to write, and go on without n.
func (f *clusterRun) hangOthers(n *node, d time.Duration) {
	d = max(d, 2*stalledLeaderTime)
	others := slices.DeleteFunc(f.present(), func(other *node) bool { return other == n })
	for _, other := range others {
		f.clients.Go("nemesis", func() { f.hangDisk(other, d) })
	}
	f.e.Sleep(d - time.Millisecond)
	end := f.isolate(n)
	for _, other := range others {
		other.m.CrashProcess()
	}
	f.during(stalledLeaderTime, end)
}

// leaveLeaderAlone inflicts one of those faults while a client keeps calling the leader. The
// traffic seldom has open messages and a client there at the right moments.
func (r *replicasRun) leaveLeaderAlone() {
	if !r.w.Chance(1, 2) || !r.tryBeginScript("a leader is left alone") {
		return
	}
	for range 3 {
		_ = r.produceToFirst(r.anyNode()) // the history has the outcome
	}
	r.e.Sleep(time.Second) // until the leader has nothing left to commit
	leader, _ := r.leader(r.firstGroup())
	if leader == nil {
		return
	}
	finishOne := func(at *node, wait time.Duration) {
		c := at.newConsumer(0)
		c.partition = 0
		if got := c.take(1, 0, wait); len(got) > 0 {
			c.settleBatch(got, private.OpAck)
		}
	}
	r.judge.NoLostResponses, r.judge.NoFailover = false, false
	r.withTraffic(func() {
		if r.w.Chance(1, 2) {
			r.clients.Go("nemesis", func() { r.freezeAlone(leader, 0) })
			r.e.Sleep(time.Millisecond)
			r.clients.Go("consumer", func() { finishOne(leader, time.Second) }) // once it thaws
			r.e.Sleep(cutOffLeaderTime)
			finishOne(r.other(leader), time.Second)
		} else {
			r.clients.Go("nemesis", func() { r.hangOthers(leader, 0) })
			for _, pause := range []time.Duration{time.Second, stalledLeaderTime + 2*time.Second} {
				r.e.Sleep(pause)
				finishOne(leader, 0)
			}
		}
		r.clients.Wait()
	})
	r.awaitReady()
	r.awaitComplete()
	r.drain()
}
