package dispatch

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var errBroken = errors.New("broken")

// withSiblings runs a script on a topic with four remote partitions.
func withSiblings(t *testing.T, script func(r *rig, p []*target)) {
	withRig(t, func(r *rig) {
		var p []*target
		for r.partitions = 0; r.partitions < 4; r.partitions++ {
			p = append(p, r.target(to(r.partitions)))
			p[r.partitions].reach = Remote
		}
		script(r, p)
	})
}

// WAL-21, TIM-07, Q-46: messages are rerouted to the next sibling after 3 s. Probes carry no
// message.
func TestRerouteAfterFailures(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		p[3].failing = errBroken
		r.send(to(3), "a")
		r.env.Sleep(RerouteAfter - 100*time.Millisecond)
		require.Empty(t, p[0].got)
		r.env.Sleep(200 * time.Millisecond)
		require.Equal(t, []string{"a"}, p[0].payloads())
		offered := p[3].offered
		r.env.Sleep(time.Minute)
		r.send(to(3), "b")
		r.env.Sleep(100 * time.Millisecond)
		require.Equal(t, []string{"a", "b"}, p[0].payloads())
		require.Equal(t, offered, p[3].offered)

		p[3].failing = nil
		r.env.Sleep(probeEvery + 100*time.Millisecond)
		r.send(to(3), "c")
		r.env.Sleep(3 * rerouteIdle)
		require.Equal(t, []string{"c"}, p[3].payloads())
		require.Empty(t, r.d.outages)
		require.Empty(t, r.d.reroutes)
		notes, err := listDir(r.d.opts.Root, rerouteDir)
		require.NoError(t, err)
		require.Empty(t, notes)
	})
}

// An operator sees one reroute for as long as it is used, with its cause, and no events for single
// messages. The checkpoint is reported when it moves.
func TestEventsOfAnOutage(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		var got []Event
		checkpoint := r.checkpoint()
		r.d.opts.Coarse, r.d.opts.Event = true, func(v Event) {
			switch v := v.(type) {
			case Checkpointed:
				require.Greater(t, v.Seq, checkpoint)
				checkpoint = v.Seq
			case DispatchFailed, Rerouted, Stored, Spilled:
			default:
				got = append(got, v)
			}
		}
		p[0].failing = ErrNotStored
		for range 8 {
			r.send(to(0), "a")
			r.env.Sleep(rerouteIdle - time.Second)
		}
		r.sendHashed(to(0), "B")
		r.env.Sleep(time.Minute)
		p[0].failing = nil
		r.env.Sleep(time.Minute)
		key := to(0).key()
		require.Equal(t, []Event{
			RerouteBegan{key, 1, ErrNotStored},
			SpillBegan{key, "1", spillID{to(0), true}.path(), ErrNotStored, true},
			RerouteEnded{key, 1},
			SpillDelivered{key, 1},
			SpillEnded{key, "1", true},
		}, got)
	})
}

// a sibling is asked only if its commit had an unknown outcome. Once the partitions work
// again, they are not probed.
func TestCallsAfterAFailedReroute(t *testing.T) {
	for _, why := range []error{errBroken, ErrNotStored, ErrLater} {
		withSiblings(t, func(r *rig, p []*target) {
			p[0].failing = errBroken
			r.send(to(0), "a")
			r.env.Sleep(time.Second)
			p[0].reach, p[1].failing = Dead, why
			for p[1].offered == 0 {
				r.env.Sleep(time.Millisecond)
			}
			r.env.Sleep(5 * time.Millisecond)
			calls, stored := collect[CallBegan](r), collect[Stored](r)
			p[0].reach, p[0].failing, p[1].failing = Remote, nil, nil
			r.env.Sleep(time.Minute)
			require.Len(t, *stored, 1, "the sibling has stored nothing")
			finds := slices.DeleteFunc(slices.Clone(*calls), func(v CallBegan) bool { return !v.Find })
			require.Len(t, finds, count(why == errBroken), "%v", why)
			home := slices.DeleteFunc(*calls, func(v CallBegan) bool { return v.At != to(0) })
			require.Len(t, home, 1)
		})
	}
}

// WAL-21, WAL-22: a partition on probation takes messages, its own and rerouted ones. A slow commit
// ends that only if it is remote and has taken RerouteAfter.
func TestSlowCommitOnProbation(t *testing.T) {
	for _, c := range []struct {
		reach Reach
		after time.Duration
		want  int
	}{{Remote, 1200 * time.Millisecond, 1}, {Remote, 4 * time.Second, 2}, {Here, 4 * time.Second, 1}} {
		withSiblings(t, func(r *rig, p []*target) {
			r.steadyDisk()
			p[1].reach, p[1].failing = c.reach, ErrNotStored
			r.send(to(1), "x")
			r.env.Sleep(RerouteAfter + probeEvery/2)
			p[1].failing = nil
			r.env.Sleep(probeEvery * 3 / 4)
			p[0].reach, p[1].takes = Dead, time.Minute
			r.send(to(0), "a")
			r.env.Sleep(maxLinger)
			p[1].takes = 0
			r.env.Sleep(c.after)
			r.send(to(1), "b")
			r.env.Sleep(maxLinger)
			require.Contains(t, p[c.want].payloads(), "b", "%+v", c)
		})
	}
}

// A partition that this node does not know of yet has no siblings.
func TestNoRerouteFromBeyondThePartitionCount(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		r.send(to(4), "a")
		r.env.Sleep(time.Minute)
		require.EqualValues(t, 1, r.d.Backlog(nil))
	})
}

// WAL-21, WAL-22: an owner marked dead triggers an immediate reroute, and only to a live sibling.
func TestRerouteFromDeadOwner(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		p[0].reach, p[1].reach, p[2].reach = Dead, Dead, Unreachable
		r.send(to(0), "a")
		r.env.Sleep(100 * time.Millisecond)
		require.Equal(t, []string{"a"}, p[3].payloads())
		require.Zero(t, p[0].offered+p[1].offered+p[2].offered)
	})
}

// An earlier outage does not shorten the next one's 3 s delay.
func TestOutageEndsWithoutTraffic(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		for _, duration := range []time.Duration{2 * RerouteAfter, time.Second} {
			p[0].failing = errBroken
			r.send(to(0), duration.String())
			r.env.Sleep(duration)
			p[0].failing = nil
			r.env.Sleep(time.Minute)
		}
		require.Equal(t, []string{"1s"}, p[0].payloads())
	})
}

func TestFreezeIsNotAFailure(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		p[0].failing = ErrLater
		r.send(to(0), "a")
		r.env.Sleep(2*SpillAfter - time.Second)
		require.Empty(t, r.d.SpillLogs(), "a freeze puts off the spill")
		r.env.Sleep(15 * time.Second)
		require.Len(t, r.d.SpillLogs(), 1, "but not indefinitely")
		p[0].failing = nil
		r.env.Sleep(2 * time.Second)
		require.Equal(t, []string{"a"}, p[0].payloads())
		require.Empty(t, p[1].got)
	})
}

// WAL-20, Q-76: later messages overtake a commit that gets no response. Its own records wait for
// it.
func TestSilentCommitIsOvertaken(t *testing.T) {
	for _, end := range []error{nil, errBroken} {
		withSiblings(t, func(r *rig, p []*target) {
			p[0].takes, p[0].failing = 20*time.Second, end
			r.send(to(0), "a")
			r.env.Sleep(100 * time.Millisecond)
			r.send(to(0), "b")
			r.env.Sleep(RerouteAfter)
			require.Equal(t, []string{"b"}, p[1].payloads())
			r.env.Sleep(20 * time.Second)
			require.Equal(t, []string{"b", "a"}, append(p[1].payloads(), p[0].payloads()...))
			require.Zero(t, r.d.Backlog(nil))
			r.send(to(0), "c")
			r.env.Sleep(maxLinger)
			require.Equal(t, 1, r.d.State().Queues)
		})
	}
}

// WAL-27: the records of an overtaken commit are spilled too, if it fails and no sibling is left.
func TestOvertakenCommitIsSpilled(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		p[0].takes, p[0].failing = 20*time.Second, errBroken
		r.send(to(0), "a")
		r.env.Sleep(2 * RerouteAfter)
		p[0].takes, p[1].reach, p[2].reach, p[3].reach = 0, Dead, Dead, Dead
		require.True(t, r.d.Flush(r.env.Now().Add(time.Minute)))
	})
}

// Overtaking would leave a new queue for a destination that is gone.
func TestRetiredDestinationIsNotOvertaken(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		r.d.opts.Authority, p[0].takes = noneEnded{}, 20*time.Second
		for range 2 {
			r.send(to(0), "a")
			r.env.Sleep(commitHung / 4)
		}
		r.d.Retire([]Destination{p[0]})
		r.env.Sleep(time.Minute)
		require.Zero(t, r.d.State().Queues)
	})
}

// WAL-27: without a live sibling, messages are spilled. They drain to the first one that recovers.
func TestSpilledMessagesAreRerouted(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		for _, d := range p {
			d.failing = ErrNotStored
		}
		r.send(to(0), "a")
		require.False(t, r.d.Flush(r.env.Now().Add(time.Second)))
		require.True(t, r.d.Flush(r.env.Now().Add(time.Minute)))
		require.EqualValues(t, 1, r.d.Backlog(nil))
		p[2].failing = nil
		r.env.Sleep(10 * time.Second)
		require.Equal(t, []string{"a"}, p[2].payloads())
		require.Zero(t, r.d.Backlog(nil))
	})
}

// WAL-21: a partition that has responded gets its spilled messages, whether the spill log's probe or
// the outage's reached it first.
func TestNoRerouteAfterRecovery(t *testing.T) {
	for phase := time.Duration(0); phase < probeEvery; phase += probeEvery / 20 {
		withSiblings(t, func(r *rig, p []*target) {
			p[0].failing = ErrNotStored
			p[1].reach, p[2].reach, p[3].reach = Unreachable, Unreachable, Unreachable
			r.send(to(0), "a")
			r.env.Sleep(10*time.Second + phase)
			require.Len(t, r.d.SpillLogs(), 1)
			p[0].failing, p[0].responded = nil, func() { p[1].reach = Remote }
			r.env.Sleep(10 * time.Second)
			require.Equal(t, []string{"a"}, p[0].payloads(), "phase %v", phase)
		})
	}
}

// before returning to the partition, the dispatcher checks a sibling that did not respond.
func TestUnresponsiveSiblingIsChecked(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		p[0].reach, p[1].mute = Dead, true
		p[2].failing = ErrLater // it is not needed
		r.send(to(0), "a")
		r.env.Sleep(time.Second)
		require.Equal(t, []string{"a"}, p[1].payloads())
		require.Zero(t, p[2].offered)
		require.Zero(t, r.d.Backlog(nil))
	})
}

// a local partition is checked before its records are rerouted to a sibling.
func TestFailingLocalPartitionIsChecked(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		p[0].reach, p[0].mute = Here, true
		r.send(to(0), "a")
		r.send(to(0), "b")
		r.env.Sleep(RerouteAfter + time.Second)
		require.Equal(t, []string{"a", "b"}, append(p[0].payloads(), p[1].payloads()...))
	})
}

// a reroute's marker stays while the checkpoint is below its records.
func TestRestartAfterReroute(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		p[0].reach = Dead
		p[3].reach, p[3].takes, p[3].failing = Here, time.Minute, errBroken
		r.send(to(3), "holds the checkpoint")
		r.send(to(0), "a")
		r.env.Sleep(30 * time.Second)
		r.d.Stop()
		require.NoError(t, r.log.Close())
		p[0].reach, p[3].takes, p[3].failing = Remote, 0, nil
		r.start()
		ended := collect[RerouteEnded](r)
		r.env.Sleep(time.Minute)
		require.Empty(t, *ended, "this run has reported no beginning")
		require.Empty(t, p[0].got)
		require.Equal(t, []string{"a"}, p[1].payloads())
		require.Zero(t, r.d.Backlog(nil))
	})
}

// A purge ends a topic's partitions one at a time. A rerouted record must not go to its own
// partition merely because the sibling that has it can no longer be asked.
func TestNoSecondCopyDuringAPurge(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		p[0].reach = Dead
		p[3].reach, p[3].takes, p[3].failing = Here, time.Minute, errBroken
		r.send(to(3), "holds the checkpoint")
		r.send(to(0), "a")
		r.env.Sleep(30 * time.Second)
		r.d.Stop()
		require.NoError(t, r.log.Close())
		require.Equal(t, []string{"a"}, p[1].payloads())

		p[0].reach, p[3].takes, p[3].failing = Remote, 0, nil
		delete(r.targets, to(1))
		r.deleted[string(to(1).Incarnation)] = true
		r.start()
		r.env.Sleep(time.Minute)
		require.Empty(t, p[0].got)
	})
}

// INV-32: a spill log of a deleted topic is removed after a restart, even if it has reroutes.
func TestReroutedSpillLogOfADeletedTopic(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		p[0].reach, p[0].failing = Dead, ErrNotStored
		p[3].reach, p[3].takes, p[3].failing = Here, time.Minute, errBroken
		r.send(to(3), "holds the checkpoint")
		r.send(to(0), "rerouted")
		r.env.Sleep(10 * time.Second)
		p[1].reach, p[2].reach, p[3].reach = Unreachable, Unreachable, Unreachable
		r.send(to(0), "spilled")
		r.env.Sleep(20 * time.Second)
		r.d.Stop()
		require.NoError(t, r.log.Close())

		clear(r.targets)
		r.deleted[string(to(0).Incarnation)] = true
		r.start()
		require.NotEmpty(t, r.d.SpillLogs())
		r.env.Sleep(time.Minute)
		require.Empty(t, r.d.SpillLogs())
	})
}

// WAL-21: while a reroute waits for the local disk, the sibling that it has just checked does not
// count as silent.
func TestSlowMarkerBlamesNoSibling(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		stallNextReroute(r, p)
		r.env.Sleep(2 * RerouteAfter)
		r.send(to(1), "b")
		r.env.Sleep(100 * time.Millisecond)
		r.d.markers.names.Unlock()
		require.Equal(t, []string{"b"}, p[1].payloads())
	})
}

// later messages also overtake a silent commit that began after a wait for the local disk.
func TestSilentCommitAfterSlowMarkerIsOvertaken(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		stallNextReroute(r, p)
		r.env.Sleep(2 * RerouteAfter)
		p[2].takes = 20 * time.Second
		r.d.markers.names.Unlock()
		r.send(to(0), "b")
		r.env.Sleep(RerouteAfter + time.Second)
		require.Equal(t, []string{"b"}, p[1].payloads())
	})
}

// stallNextReroute leaves a message for p[0] that failed at p[1], was not found there, and cannot
// write its marker for p[2] until the caller unlocks the markers.
func stallNextReroute(r *rig, p []*target) {
	p[0].reach, p[1].failing = Dead, errBroken
	r.send(to(0), "a")
	for len(r.d.outages) == 0 {
		r.env.Sleep(time.Millisecond)
	}
	p[1].failing = nil
	r.d.markers.names.Lock()
}

// WAL-22
func TestRerouteSkipsASiblingWithoutADestination(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		p[0].reach = Dead
		delete(r.targets, to(1))
		r.send(to(0), "a")
		r.env.Sleep(time.Second)
		require.Equal(t, []string{"a"}, p[2].payloads())
	})
}

// WAL-22: a local sibling is live, but not one that is frozen or has a hung commit.
func TestRerouteSkipsStalledSiblings(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		p[1].failing, p[2].takes, p[3].reach = ErrLater, 2*commitHung+time.Second/2, Here
		r.send(to(1), "x")
		r.send(to(2), "x")
		r.env.Sleep(2 * commitHung)
		p[0].reach = Dead
		r.send(to(0), "a")
		r.env.Sleep(time.Second)
		require.Equal(t, []string{"a"}, p[3].payloads())
	})
}

// E11: a slow commit is not overtaken if it is local, returns in time, or has no live sibling.
func TestSlowCommitKeepsItsPlace(t *testing.T) {
	for _, c := range []struct {
		home, siblings Reach
		takes          time.Duration
	}{
		{Here, Remote, 3 * RerouteAfter},
		{Remote, Remote, RerouteAfter - commitHung/2},
		{Remote, Dead, 3 * RerouteAfter},
	} {
		withSiblings(t, func(r *rig, p []*target) {
			p[0].reach, p[0].takes = c.home, c.takes
			p[1].reach, p[2].reach, p[3].reach = c.siblings, c.siblings, c.siblings
			r.send(to(0), "a")
			r.env.Sleep(commitHung / 2)
			p[0].takes = 0
			r.send(to(0), "b")
			r.env.Sleep(time.Minute)
			require.Equal(t, []string{"a", "b"}, p[0].payloads(), "%+v", c)
		})
	}
}

// WAL-20: a local partition that cannot even be searched does not hold up a reroute. It is asked
// only if it may have stored something.
func TestRerouteFromBrokenLocalPartition(t *testing.T) {
	for _, why := range []error{errBroken, ErrNotStored} {
		withSiblings(t, func(r *rig, p []*target) {
			calls := collect[CallBegan](r)
			p[0].reach, p[0].failing = Here, why
			r.send(to(0), "a")
			r.env.Sleep(RerouteAfter + time.Second)
			r.send(to(0), "b")
			r.env.Sleep(time.Second)
			require.Equal(t, []string{"a", "b"}, p[1].payloads())
			finds := slices.DeleteFunc(*calls, func(v CallBegan) bool { return !v.Find })
			require.Len(t, finds, count(why == errBroken))
		})
	}
}

// a commit of unknown outcome is remembered even if the partition has no sibling yet.
func TestDoubtOutlastsGrowth(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		calls := collect[CallBegan](r)
		r.partitions = 1
		p[0].reach, p[0].failing = Here, errBroken
		r.send(to(0), "a")
		r.env.Sleep(100 * time.Millisecond)
		r.partitions, p[0].failing = 2, ErrNotStored
		r.env.Sleep(time.Minute)
		require.Equal(t, []string{"a"}, p[1].payloads())
		require.True(t, slices.ContainsFunc(*calls, func(v CallBegan) bool { return v.Find }))
	})
}

// probes can end an outage while its spill log waits to retry. The next outage must still ask
// the partition for a message that it may have stored in the first.
func TestDoubtOutlastsProbation(t *testing.T) {
	withOverdueCall(t, func(r *rig, silent *target, o *outage) {
		at := silent.Address()
		r.d.mu.Lock()
		o.doubtBelow, o.probedAt = 7, r.env.Now().Add(-probation)
		r.d.mu.Unlock()
		require.Nil(t, r.d.toProbe(at, o))

		r.d.mu.Lock()
		next := r.d.noteFailure(at, r.env.Now(), ErrNotStored).doubtBelow
		r.d.mu.Unlock()
		require.EqualValues(t, 7, next)
	})
}

// a sibling that may have a spilled message is checked, however long the spill log waits, and
// even if the first check fails.
func TestSpillLogRemembersItsReroute(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		p[0].failing = ErrNotStored
		p[1].reach, p[2].reach, p[3].reach = Unreachable, Unreachable, Unreachable
		r.send(to(0), "a")
		require.True(t, r.d.Flush(r.env.Now().Add(time.Minute)))
		p[1].reach, p[1].responded = Remote, func() { p[1].mute = true } // after the probe
		for len(p[1].got) == 0 {
			r.env.Sleep(10 * time.Millisecond)
		}
		p[1].reach, p[1].mute, p[1].responded = Unreachable, false, nil
		r.env.Sleep(time.Minute)
		p[0].failing, p[1].failing = nil, errBroken
		r.env.Sleep(2 * time.Second)
		p[1].failing = nil
		r.env.Sleep(time.Minute)
		require.Empty(t, p[0].got)
		require.Zero(t, r.d.Backlog(nil))
	})
}

// Later records do not wait for a sibling that can only have earlier ones.
func TestLaterRecordsAreNotInDoubt(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		p[0].reach, p[1].mute = Dead, true
		r.send(to(0), "a")
		r.env.Sleep(time.Second)
		p[0].reach, p[1].failing = Remote, errBroken
		r.send(to(0), "b")
		r.env.Sleep(maxLinger)
		require.Equal(t, []string{"b"}, p[0].payloads())
	})
}

func TestRerouteFromAPartitionWithoutADestination(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		delete(r.targets, to(0))
		r.send(to(0), "a")
		r.env.Sleep(RerouteAfter + time.Second)
		require.Equal(t, []string{"a"}, p[1].payloads())
	})
}

// withOverdueCall runs a script in which a commit to partition 0 has had no response for long.
func withOverdueCall(t *testing.T, script func(r *rig, silent *target, o *outage)) {
	withRig(t, func(r *rig) {
		r.partitions = 2
		silent := r.target(to(0))
		silent.reach, silent.takes = Remote, time.Minute
		r.send(to(0), "a")
		r.env.Sleep(RerouteAfter + probeEvery/2)
		silent.takes = 0
		script(r, silent, r.d.outages[to(0)])
	})
}

// An empty commit needs no disk, so only its failure says anything while a real one hangs.
func TestProbesDuringAnOverdueCall(t *testing.T) {
	withOverdueCall(t, func(r *rig, silent *target, o *outage) {
		require.NoError(t, r.d.commitAt(silent, &commitBatch{})) // as a spill log probes
		require.False(t, o.onProbation())
		silent.failing = errBroken
		r.env.Sleep(probeEvery)
		require.ErrorIs(t, o.why, errBroken)
	})
}

// A topic that has left service has no outages. A new queue would call the same silent partition.
func TestCallWithoutAnOutageIsNotOvertaken(t *testing.T) {
	d := &Dispatcher{}
	require.False(t, d.mayOvertake(&sendQueue{dest: &target{at: to(0)}, callee: &target{at: to(1)}}))
}
