package group

import (
	"bytes"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"narad/env"
	"narad/sim"
)

// holdUp makes the next call of a method of group 0 take d. The result waits until it has begun.
func (m *member) holdUp(method string, d time.Duration) (await func()) {
	begun := false
	m.toys[0].atNext(method, func() {
		begun = true
		m.sleep(d)
	})
	return func() { m.r.await(method, 2*stallTimeout, func() bool { return begun }) }
}

func (m *member) slowSyncs(d time.Duration) {
	m.SetLatency(sim.Latency{Sync: sim.Range{Min: d, Max: d}})
}

// G5: a replica is stopped during each call of a round. The round must end there, and a fill that
// it cuts short must be repeated.
func TestRoundEndsWithItsReplica(t *testing.T) {
	for _, method := range []string{"Apply", "Trim", "Serve", "Sync"} {
		script(t, func(r *rig) {
			m, _ := r.followers()
			machine, callee := m.toys[0], m
			if method == "Serve" {
				callee = r.leader(0)
			}
			m.full = method == "Trim"
			r.e.Sleep(2 * syncEvery)
			await := callee.holdUp(method, tick/2)
			if method == "Apply" {
				r.commit(1)
			} else {
				m.node.RequestFill(0, ErrDamaged)
			}
			await()
			m.inspect(func(v *replica) { v.g.stopReplica() })
			clear(machine.calls)
			for _, next := range []string{"Apply", "Fill", "Sync"} {
				machine.atNext(next, func() {
					r.check(m.node.groups[0].replica != nil, "%s follows a stop in %s", next, method)
				})
			}
			r.e.Sleep(2 * electionTimeout)
			cutShort := method == "Serve" || method == "Sync"
			r.check(!cutShort || machine.calls["Fill"] > 0, "a stop in %s ends the need", method)
		})
	}
}

// G1: the leader's only follower is discarded while it stores an entry.
func TestStoppedReplicaAcknowledgesNothing(t *testing.T) {
	script(t, func(r *rig) {
		m, other := r.followers()
		r.e.Sleep(2 * syncEvery) // a slow Sync of the state machine would delay the stop
		r.w.Net().Isolate(other.Name())
		m.slowSyncs(5 * tick)
		r.w.Go("reseat", func() {
			r.e.Sleep(tick)
			r.reseat(m)
		})
		r.check(r.propose(r.leader(0), 0) != nil, "an entry is committed with one copy")
		m.SetLatency(sim.Latency{})
	})
}

// G5
func TestServeThatSpansADiscardIsRefused(t *testing.T) {
	script(t, func(r *rig) {
		m, _ := r.followers()
		m.toys[0].atNext("Serve", func() {
			r.reseat(m)
			m.sleep(electionTimeout)
		})
		r.check(r.fetchFrom(m) != nil, "a reply was read while its source was being discarded")
	})
}

// A new replica is filled once, although its leader is slow to apply the change that adds it, and
// although it is slow to store the snapshot.
func TestNewReplicaIsFilledOnce(t *testing.T) {
	script(t, func(r *rig) {
		added := r.members[3]
		added.slowSyncs(3 * tick)
		r.leader(0).holdUp("Tick", 4*electionTimeout)()
		changes := r.events[Reconfigured]
		r.seat(added)
		r.awaitConverged()
		changes = r.events[Reconfigured] - changes // it joins before it has a log
		r.check(changes == 3+4, "its joining and its promotion are reported %d times", changes)
		fills := added.toys[0].calls["Fill"]
		r.check(fills == 1, "it was filled %d times", fills)
		added.SetLatency(sim.Latency{})
	})
}

// G5: the durable log has the snapshot's entry, but a write in progress replaces it.
func TestSnapshotAtAnEntryBeingReplaced(t *testing.T) {
	script(t, func(r *rig) {
		m, other := r.followers()
		r.e.Sleep(electionTimeout)
		r.w.Net().Isolate(m.Name())
		from := other.node.ID(0)
		var end position
		m.inspect(func(v *replica) { end = position{Index: v.last, Term: v.term, Config: v.config} })
		receive := func(v *replica, term uint64, message *pb.Message) {
			message.From, message.To, message.Term = &from, &v.id, &term
			v.receive(other.Name(), &item{Lineage: v.lineage, Message: message})
			r.check(v.term == term, "a new term of the same leader goes unnoticed")
		}
		appendIn := func(v *replica, term uint64) {
			receive(v, term, &pb.Message{
				Type: pb.MsgApp.Enum(), Index: &end.Index, LogTerm: &end.Term,
				Entries: []*pb.Entry{{Index: new(end.Index + 1), Term: &term}},
			})
		}
		m.inspect(func(v *replica) { appendIn(v, end.Term+1) })
		r.e.Sleep(2 * tick)
		m.inspect(func(v *replica) {
			appendIn(v, end.Term+2)
			at := position{Index: end.Index + 1, Term: end.Term + 1, Config: end.Config}
			receive(v, end.Term+3, &pb.Message{Type: pb.MsgSnap.Enum(), Snapshot: at.snapshot()})
			r.check(!v.installing, "a snapshot is installed without a fill")
		})
	})
}

// A leadership whose handover has begun during Lead takes no message; see [toy.Sequence].
func TestHandoverDuringLead(t *testing.T) {
	script(t, func(r *rig) {
		m, next := r.followers()
		r.produce()
		await := m.holdUp("Lead", electionTimeout)
		r.change(0, func(p *Placement) { p.Preferred = m.Name() })
		await()
		r.e.Sleep(2 * tick)
		r.check(!next.node.Leader(0).Live, "a leader is announced before it serves")
		r.change(0, func(p *Placement) { p.Preferred = next.Name() })
		m.holdUp("PrepareHandover", 5*tick)()
		r.await("the next leader", 5*electionTimeout, func() bool { return r.leader(0) == next })
	})
}

// The placement changes during a handover whose successor dies. PrepareHandover ends early, or so late that
// Raft's transfer outlasts the handover, or after the handover has been called off. Raft takes no
// proposal during its transfer.
func TestPlacementChangesDuringAHandover(t *testing.T) {
	for _, preparing := range []time.Duration{electionTimeout, handoverTimeout - 3*tick, 2 * handoverTimeout} {
		script(t, func(r *rig) {
			m := r.leader(0)
			next, _ := r.followers()
			r.produce()
			await := m.holdUp("PrepareHandover", preparing)
			r.change(0, func(p *Placement) { p.Preferred = next.Name() })
			await()
			next.PowerLoss()
			r.change(0, func(p *Placement) { p.Preferred = "" })
			follows := func() (ok bool) {
				m.inspect(func(v *replica) { ok = v.config.Version == r.placements[0].Version })
				return ok
			}
			r.e.Sleep(handoverTimeout - 2*tick)
			r.check(!follows(), "the configuration changes during a handover")
			r.await("the change", 2*electionTimeout, follows)
		})
	}
}

// G10: a handover is called off while the leadership is in doubt, and its proof commits later.
func TestEndedLeadershipStaysInDoubt(t *testing.T) {
	script(t, func(r *rig) {
		m := r.leader(0)
		l := m.toys[0].l
		next, other := r.followers()
		await := m.holdUp("PrepareHandover", 2*handoverTimeout)
		r.change(0, func(p *Placement) { p.Preferred = next.Name() })
		await()
		m.Pause(doubtAfter + 4*tick)
		next.Pause(handoverTimeout + 2*tick)
		other.Pause(handoverTimeout + 2*tick)
		r.e.Sleep(handoverTimeout + 5*tick)
		r.check(m.doubts(l), "a leadership that has ended is trusted again")
	})
}

// G7: an unfit leader prepares a handover if it can, and otherwise steps down without holding up
// the group.
func TestHowAnUnfitLeaderLeaves(t *testing.T) {
	const hang = 3 * stallTimeout
	writeToOtherGroup := func(r *rig) { r.w.Go("producer", func() { _ = r.propose(r.members[3], 1) }) }
	for _, test := range []struct {
		name                string
		fault               func(r *rig, m *member)
		noticed             time.Duration
		handovers, prepares int
	}{
		{"damage", func(_ *rig, m *member) { m.node.RequestFill(0, ErrDamaged) }, 0, 1, 1},
		{"no willing successor", func(r *rig, m *member) {
			a, b := r.followers()
			for _, other := range []*member{a, b} {
				other.inspect(func(v *replica) { v.reluctantUntil = v.g.n.env.Now().Add(electionTimeout) })
			}
			r.e.Sleep(3 * tick)
			m.disable()
		}, 0, 0, 0},
		{"hanging call", func(_ *rig, m *member) { m.holdUp("Tick", hang)() },
			stallTimeout + handoverTimeout, 1, 0},
		{"call that outlasts a handover", func(r *rig, m *member) {
			await := m.holdUp("Apply", stallTimeout+electionTimeout)
			r.commit(1)
			await()
			next, _ := r.followers()
			r.change(0, func(p *Placement) { p.Preferred = next.Name() })
		}, stallTimeout - electionTimeout, 2, 0},
		{"failing write", func(r *rig, m *member) {
			m.SetFaults(sim.FaultPlan{NoSpace: 1_000_000, Only: isInWAL})
			writeToOtherGroup(r)
		}, 0, 0, 0},
		{"hanging write", func(r *rig, m *member) {
			m.slowSyncs(hang)
			writeToOtherGroup(r)
		}, stallTimeout, 0, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			script(t, func(r *rig) {
				r.e.Sleep(2 * cutsKept * checkpointEvery) // until the WAL is idle
				m, before := r.leader(0), r.events[HandingOver]
				clear(m.toys[0].calls)
				test.fault(r, m)
				r.awaitSuccessor(m, test.noticed+3*electionTimeout)
				handovers, prepares := r.events[HandingOver]-before, m.toys[0].calls["PrepareHandover"]
				r.check(handovers == test.handovers && prepares == test.prepares,
					"%d handovers and %d calls of PrepareHandover", handovers, prepares)
				m.SetLatency(sim.Latency{})
			})
		})
	}
}

// G11: a stranded replica that loses its seat has not been compared with the founder.
func TestReplicaUnseatedWhileStrandedIsQuarantined(t *testing.T) {
	script(t, func(r *rig) {
		m := r.members[1]
		r.commit(3)
		r.e.Sleep(2 * syncEvery)
		want := m.toys[0].Messages
		r.strand()
		r.e.Sleep(electionTimeout)
		r.change(0, func(p *Placement) { p.Wanted[1] = Replica{Member: "d", Since: p.Version} })
		r.e.Sleep(electionTimeout)
		r.check(len(want) > 0 && bytes.Contains(m.quarantined[0], want), "the copy is gone")
		r.refound(r.members[0])
	})
}

// A successor may ignore the order to campaign, as one does that has not heard of its promotion.
func TestHandoverRepeatsItsOrder(t *testing.T) {
	script(t, func(r *rig) {
		leader := r.leader(0)
		a, b := r.followers()
		setUntil := func(d time.Duration) {
			for _, m := range []*member{a, b} {
				m.inspect(func(v *replica) { v.reluctantUntil = v.g.n.env.Now().Add(d) })
			}
		}
		// Just after a heartbeat, so that the leader does not learn of it.
		var next time.Duration
		leader.inspect(func(v *replica) { next = v.g.n.tickAt.Sub(v.g.n.env.Now()) })
		r.e.Sleep(next + tick/4)
		setUntil(tick / 2)
		began := r.w.Now()
		r.check(leader.stop() && r.w.Now().Sub(began) < electionTimeout, "the handover has stalled")
	})
}

func TestFlushSyncsWhatIsCommitted(t *testing.T) {
	script(t, func(r *rig) {
		m := r.leader(0)
		for range 2 { // the second is too soon for a sync of its own accord
			r.commit(1)
			goal := m.node.Status(0).Commit
			m.Process().Call("flush", env.Forever, func() { m.node.Flush(m.node.env.Now().Add(time.Second)) })
			m.inspect(func(v *replica) { r.check(v.g.log.synced.Index >= goal, "index %d is not synced", goal) })
		}
	})
}
