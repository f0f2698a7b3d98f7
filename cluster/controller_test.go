package cluster

import (
	"cmp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/metastore/metastoretest"
	"narad/sim"
)

func TestHeartbeatRacesTheDeadMark(t *testing.T) {
	p := liveness{lastSeen: 1, markingDead: true}
	require.ErrorIs(t, p.onHeartbeat(wire.Heartbeat{}, 2), errMarkingDead)
	require.EqualValues(t, 1, p.lastSeen)
}

// newbornClock reads 0, as the real clock does when a process starts. A simulated one rarely does.
type newbornClock struct{ env.Backend }

func (newbornClock) Now() env.Instant { return 0 }

func TestNoMembershipLeaseBeforeTheFirstHeartbeat(t *testing.T) {
	n := &Node{env: env.Simulated(newbornClock{}, nil), calls: new(rpc.Endpoint)}
	n.heartbeater = &heartbeater{node: n}
	require.False(t, n.MembershipValid())
}

// fixedRaft is a replicated store with a configuration that only the test changes. At first, node a
// leads it in term 1.
type fixedRaft struct {
	metastore.Store
	otherMethods
	servers  []metastore.Server
	notReady error

	leader    string
	term      uint64
	proposing func()   // if set, it runs before each proposal
	refusal   error    // if set, each proposal fails with it
	dismissed []string // the arguments of RemoveServer
	transfers int      // calls of TransferLeadership
}

type otherMethods struct{ metastore.Replicated }

func (f *fixedRaft) Leader() (string, uint64)    { return f.leader, f.term }
func (f *fixedRaft) Servers() []metastore.Server { return f.servers }
func (f *fixedRaft) Ready() error                { return f.notReady }

func (f *fixedRaft) Propose(plan metastore.Plan) error {
	if f.proposing != nil {
		f.proposing()
	}
	if f.refusal != nil {
		return f.refusal
	}
	return f.Store.Propose(plan)
}

func (f *fixedRaft) TransferLeadership() error {
	f.transfers++
	return nil
}

func (f *fixedRaft) RemoveServer(node string) error {
	f.dismissed = append(f.dismissed, node)
	return nil
}

func apply(t *testing.T, store metastore.Store, c metastore.Change) {
	t.Helper()
	plan := func(*metastore.State) (metastore.Change, error) { return c, nil }
	require.NoError(t, store.Propose(plan))
}

// edit changes a member's record, or adds one.
func edit(t *testing.T, store metastore.Store, id string, change func(*metastore.Member)) {
	t.Helper()
	m, found := store.State().Member(id)
	if !found {
		m = metastore.Member{ID: id, Volume: id, Level: metastore.Level}
	}
	if change != nil {
		change(&m)
	}
	apply(t, store, metastore.PutMember(m))
}

func dead(m *metastore.Member)     { m.Dead = true }
func removed(m *metastore.Member)  { m.Removed = true }
func draining(m *metastore.Member) { m.Draining = true }

// withLeader runs a script on a leader that has no tasks and reaches no peer. Members a, b and c
// are voters, and d is not.
func withLeader(t *testing.T, script func(n *Node, raft *fixedRaft)) {
	w := sim.New(sim.Options{Seed: 1})
	w.Go("script", func() {
		ended := w.Env().NewEvent()
		w.Machine("a", sim.MachineConfig{}).Boot(func(e *env.Env) {
			n, err := Open("data", Options{Engine: engine.Options{Env: e}})
			require.NoError(t, err)
			raft := &fixedRaft{Store: n.Engine.Metastore(), leader: "a", term: 1}
			for _, id := range []string{"a", "b", "c", "d"} {
				edit(t, raft, id, nil)
				server := metastore.Server{Node: id, Volume: id, Voter: id != "d"}
				raft.servers = append(raft.servers, server)
			}
			n.store, n.self, n.controller = raft, raft.servers[0], newController(n)
			require.True(t, n.controller.leadsIn(1))
			script(n, raft)
			require.NoError(t, n.Close())
			ended.Set()
		})
		ended.Wait()
		w.Stop()
	})
	require.NoError(t, w.Run(time.Hour))
}

type idleNet struct{ env.Net }

func (idleNet) Close() error { return nil }

// withSilentPeers runs fn while all calls of n fail. It returns the peers that were dialled.
func withSilentPeers(n *Node, fn func()) (dialled []string) {
	n.calls = rpc.New(rpc.Options{Env: n.env, Net: idleNet{}, Addr: func(peer string) string {
		dialled = append(dialled, peer)
		return ""
	}})
	fn()
	n.calls.Close()
	n.calls = nil
	return dialled
}

func isDead(n *Node, id string) bool {
	m, _ := n.State().Member(id)
	return m.Dead
}

// heartbeatOf sends the heartbeat of a member that has applied every change.
func heartbeatOf(n *Node, id, volume string) error {
	beat := wire.Heartbeat{Volume: volume, Level: metastore.Level, Followed: n.store.Version()}
	_, err := n.controller.onHeartbeat(id, beat)
	return err
}

// C2: an acknowledgement promises that no leader marks the member dead for DeadAfter.
func TestRejectedHeartbeats(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		require.NoError(t, heartbeatOf(n, "b", "b"))
		n.env.Sleep(time.Second)
		require.ErrorIs(t, heartbeatOf(n, "b", "old"), errNoServer)
		_, err := n.controller.onHeartbeat("b", wire.Heartbeat{Volume: "b"})
		require.ErrorIs(t, err, errBehind)
		require.Greater(t, n.controller.silence("b"), time.Second/2)
		raft.servers[1].Volume = "new"
		_, err = n.controller.onHeartbeat("b", wire.Heartbeat{Volume: "new", Level: metastore.Level})
		require.NoError(t, err, "a new volume was offered nothing")
		tooOld := wire.Heartbeat{Volume: "c", Level: metastore.OldestPeerLevel - 1, Followed: n.store.Version()}
		_, err = n.controller.onHeartbeat("c", tooOld)
		require.ErrorIs(t, err, metastore.ErrUnsupportedPeer)

		edit(t, raft, "d", removed)
		require.ErrorIs(t, heartbeatOf(n, "d", "d"), metastore.ErrMemberRemoved)
		raft.servers[3].Volume = "new"
		require.NoError(t, heartbeatOf(n, "d", "new"))

		raft.proposing = func() { raft.term++ }
		require.ErrorIs(t, heartbeatOf(n, "c", "c"), errNotLeader)
		raft.proposing = func() { raft.servers[2].Volume = "new" }
		require.ErrorIs(t, heartbeatOf(n, "c", "c"), errNoServer)
		raft.leader, raft.proposing = "b", func() { t.Error("a follower has proposed") }
		require.ErrorIs(t, heartbeatOf(n, "c", "new"), errNotLeader)
		raft.leader = "a"
		n.stopping.Store(true) // it will soon hear nobody, and must judge nobody
		require.ErrorIs(t, heartbeatOf(n, "c", "new"), errNotLeader)
	})
}

// Only a change of status is written and announced. A member that returns is given partitions.
func TestHeartbeatWritesOnlyChanges(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		var events []Event
		n.opts.Listener = func(v Event) { events = append(events, v) }
		fills := func() bool {
			require.NoError(t, heartbeatOf(n, "b", "b"))
			m, _ := n.State().Member("b")
			return m.Filling
		}
		edit(t, raft, "b", dead)
		require.False(t, fills(), "there are no partitions")
		require.NoError(t, raft.Create(metastoretest.Topic("t", 1)))
		version := raft.Version()
		require.False(t, fills())
		require.ErrorContains(t, n.Decommission("b"), "voters would remain")
		require.Equal(t, version, raft.Version())
		require.Len(t, events, 1)
		edit(t, raft, "b", dead)
		require.True(t, fills())
	})
}

func TestRefusedVerdictIsAnnouncedOnce(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		var events []Event
		n.opts.Listener = func(v Event) { events = append(events, v) }
		edit(t, raft, "b", dead)
		edit(t, raft, "c", dead)
		edit(t, raft, "d", removed)
		n.controller.silences()
		for range 3 {
			n.controller.markSilentDead(1)
			n.env.Sleep(2 * DeadAfter)
		}
		require.Equal(t, []Event{VerdictRefused{[]string{"a"}}}, events)
	})
}

// The leader removes no server that has joined again, and no member that is not ready to go.
func TestPlanRoundRemovesOnlyWhatHasLeft(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		edit(t, raft, "d", removed)
		require.NoError(t, raft.Create(metastoretest.Topic("t", 1)))
		edit(t, raft, "e", func(m *metastore.Member) { m.Dead, m.Draining = true, true })
		edit(t, raft, "f", nil)
		raft.proposing = func() { t.Error("there is nothing to propose") }
		n.controller.planRound()
		raft.servers[3].Volume = "new"
		n.controller.planRound()
		require.Equal(t, []string{"d"}, raft.dismissed)
	})
}

// Two members that leave may pass the leadership back and forth, so one must remove the other.
func TestLeavingLeaderRemovesEarlierMembers(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		n.self, raft.leader = raft.servers[2], "c"
		edit(t, raft, "b", removed)
		edit(t, raft, "c", draining)
		n.controller.removeDrained(1)
		require.Equal(t, []string{"b"}, raft.dismissed)
		require.Equal(t, 1, raft.transfers)
	})
}

// A round of planning ends with its work, a failed proposal, its term, or its second.
func TestWhenPlanningEnds(t *testing.T) {
	for _, c := range []struct {
		during    func(*Node, *fixedRaft)
		proposals int
	}{
		{func(*Node, *fixedRaft) {}, 3},
		{func(_ *Node, raft *fixedRaft) { raft.refusal = metastore.ErrNoLeader }, 1},
		{func(_ *Node, raft *fixedRaft) { raft.term++ }, 1},
		{func(n *Node, _ *fixedRaft) { n.env.Sleep(controllerTick * 2 / 3) }, 2},
	} {
		withLeader(t, func(n *Node, raft *fixedRaft) {
			topic := metastoretest.Topic("t", 1)
			topic.Partitions = 12
			require.NoError(t, raft.Create(topic))
			edit(t, raft, "b", draining) // with three partitions, so that it cannot be removed yet
			proposals := 0
			raft.proposing = func() {
				proposals++
				require.LessOrEqual(t, proposals, c.proposals)
				c.during(n, raft)
			}
			n.controller.planRound()
			require.Equal(t, c.proposals, proposals)
		})
	}
}

// A leader judges a move by what it has seen in its term, and reports none once all have ended.
func TestHistoryOfMovesIsDropped(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		p := &planning{T: t, Store: raft}
		require.NoError(t, raft.Create(metastoretest.Topic("t", 1)))
		p.edit("e", nil)
		p.move("e", 0)
		stuckAfter := func(d time.Duration) bool {
			n.env.Sleep(d)
			n.controller.planRound()
			stuck := n.controller.stuck.Load()
			return stuck != nil && len(*stuck) > 0
		}
		require.False(t, stuckAfter(0))
		raft.term++
		require.False(t, stuckAfter(stallTimeout))
		require.True(t, stuckAfter(stallTimeout))
		require.Empty(t, n.Moves())
		require.False(t, stuckAfter(controllerTick))
	})
}

// The slots matter only to a member that has partitions, none of which is moving.
func TestBlockedByTheMovesOfOthers(t *testing.T) {
	p := newPlanning(t, MaxMoves)
	waits := func(load metastore.Load) bool {
		r := pendingStep(p.State(), MemberView{Load: load, Status: &Status{}})
		return len(r) == 1 && r[0].Code == "move_budget_full"
	}
	for partition := range int32(MaxMoves) {
		require.False(t, waits(metastore.Load{Owned: 1}))
		p.move("b", partition)
	}
	require.True(t, waits(metastore.Load{Owned: 1}))
	require.False(t, waits(metastore.Load{Owned: 2, Outbound: 1}))
	require.False(t, waits(metastore.Load{Inbound: 1}))
}

func TestBlockedNamesTheNextStep(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		d, _ := n.State().Member("d")
		require.Empty(t, n.Blocked(MemberView{Member: d}))
		d.Draining = true
		gone, silent := d, d
		gone.Removed, silent.Dead = true, true
		owner, drained := metastore.Load{Owned: 1}, &Status{Leaving: true}
		expect := func(v MemberView, want ...string) {
			t.Helper()
			v.Member = cmp.Or(v.Member, d)
			got := n.Blocked(v)
			require.Len(t, got, len(want))
			for i, r := range got {
				require.Contains(t, r.Code+": "+r.Message, want[i])
			}
		}
		expect(MemberView{Member: gone}, "raft_removal")
		expect(MemberView{}, "may hold accepted messages")
		expect(MemberView{Member: silent}, "may hold accepted messages")
		expect(MemberView{Load: owner}, "its partitions cannot move")
		expect(MemberView{Member: silent, Load: owner}, "owner_dead")
		expect(MemberView{Member: silent, Status: drained}, errNoHeartbeat.Error())
		expect(MemberView{Status: &Status{FailedBeats: 1}}, errNoHeartbeat.Error())
		stalled := engine.ErrDiskStalled.Error()
		expect(MemberView{Status: &Status{Faulty: true, NotReady: stalled}}, stalled)
		expect(MemberView{Load: owner, Status: &Status{}})
		expect(MemberView{Load: metastore.Load{Inbound: 1}, Status: &Status{}}, "move_target")
		expect(MemberView{Status: &Status{Work: Work{Owes: true}}}, "old_copy_pending")
		expect(MemberView{Status: &Status{}}, "replica_behind")
		expect(MemberView{Status: &Status{Leaving: true, Awaits: []string{"t/0"}}})
		expect(MemberView{Status: drained, Leader: true}, "leader_transfer")
		require.Equal(t, []Reason{{"dispatch_backlog", "it has 2 messages to hand over"}},
			n.Blocked(MemberView{Member: d, Status: &Status{Leaving: true, Backlog: 2}}))

		topic := metastoretest.Topic("t", 1)
		topic.Replicas = 3
		require.NoError(t, raft.Create(topic))
		raft.leader = ""
		expect(MemberView{Status: drained}, "no_leader", "replicas_moving")
	})
}

// C4: only voters are spared when no majority would remain.
func TestRefusedVerdictMarksNonVoters(t *testing.T) {
	withLeader(t, func(n *Node, _ *fixedRaft) {
		n.controller.markSilentDead(1)
		n.env.Sleep(DeadAfter)
		n.controller.markSilentDead(1)
		require.False(t, isDead(n, "c"))
		require.True(t, isDead(n, "d"))
	})
}

// The proposal may wait, so it checks again everything that the verdict relied on.
func TestStaleVerdictMarksNobody(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		c := n.controller
		c.silences()
		n.env.Sleep(DeadAfter)

		c.markDead("b", 0)
		require.False(t, isDead(n, "b"), "the verdict is from an earlier term")
		c.withLiveness("c", func(p *liveness) { p.lastSeen = n.env.Now() })
		c.markDead("c", 1)
		require.False(t, isDead(n, "c"), "a heartbeat has arrived")
		edit(t, raft, "d", removed)
		c.markDead("d", 1)
		require.False(t, isDead(n, "d"), "it would pass for a forgotten member")
	})
}

func TestRemovalBlockers(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		blockers := func(id string) error {
			m, _ := n.State().Member(id)
			return n.removalBlockers(n.State(), m, n.State().Load(m.ID))
		}
		raft.servers[3] = metastore.Server{Node: "e", Voter: true}
		edit(t, raft, "e", removed)
		require.ErrorContains(t, blockers("c"), "only 2 voters would remain")
		raft.servers[3] = metastore.Server{Node: "no member", Voter: true}
		edit(t, raft, "b", dead)
		require.ErrorContains(t, blockers("c"), "only 1 of the 3 other voters are alive")

		require.NoError(t, raft.Create(metastoretest.Topic("t", 1)))
		edit(t, raft, "c", draining)
		edit(t, raft, "d", draining)
		require.ErrorContains(t, blockers("a"), "no other live member can take the partitions")
	})
}

// A refusal is reported as such, and names what the operator has to remedy first.
func TestRefusalsToForget(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		refuses := func(id, code string) {
			t.Helper()
			var r Refusal
			_, err := n.Forget(id)
			require.ErrorAs(t, err, &r)
			require.Equal(t, code, r[0].Code)
		}
		replicated := metastoretest.Topic("r", 1)
		replicated.Replicas = 3
		require.NoError(t, raft.Create(replicated))
		plain := metastoretest.Topic("t", 2)
		plain.Partitions = 4
		require.NoError(t, raft.Create(plain))
		edit(t, raft, "e", nil)
		edit(t, raft, "b", dead)
		refuses("b", "owner_dead")

		raft.servers = append(raft.servers, metastore.Server{Node: "e", Volume: "e", Voter: true})
		edit(t, raft, "c", dead)
		edit(t, raft, "e", dead)
		refuses("e", "no_healthy_majority")
	})
}

// Forget waits for a node to respond only while it may be joining, and not beyond a shutdown.
func TestForgetWaitsOnlyForAJoiner(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		forget := func(id string) (waited bool, err error) {
			began := n.env.Now()
			withSilentPeers(n, func() { _, err = n.Forget(id) })
			return n.env.Now().Sub(began) >= joinerWait, err
		}
		for _, id := range []string{"d", "no server"} {
			edit(t, raft, id, dead)
			waited, err := forget(id)
			require.NoError(t, err)
			require.False(t, waited, id)
		}

		edit(t, raft, "e", dead)
		joiner := metastore.Server{Node: "e", Volume: "new"}
		raft.servers = append(raft.servers, joiner)
		raft.proposing = func() { raft.servers = raft.servers[:4] } // it has left again
		waited, err := forget("e")
		require.NoError(t, err)
		require.True(t, waited)

		raft.servers, raft.proposing = append(raft.servers, joiner), nil
		n.stopping.Store(true)
		waited, err = forget("e")
		require.ErrorContains(t, err, "e is joining")
		require.False(t, waited)
	})
}

func TestAddressOfAPeer(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		raft.servers[1].Addr = "new"
		for _, id := range []string{"b", "e", "f"} {
			edit(t, raft, id, func(m *metastore.Member) { m.Addr, m.Removed = "old", id == "f" })
		}
		require.Equal(t, "new", n.addrOf("b"))
		require.Equal(t, "old", n.addrOf("e"))
		require.Empty(t, n.addrOf("f"))
	})
}

// A node that may have been removed asks the other members in turn, if it knows any.
func TestWhoIsAskedForTheState(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		r := &localStore{Replicated: raft, node: n}
		ask := func() []string {
			return withSilentPeers(n, func() { require.ErrorIs(t, r.copyState(), metastore.ErrNoLeader) })
		}
		edit(t, raft, "b", removed)
		for _, want := range []string{"c", "d", "c"} {
			require.Equal(t, []string{want}, ask())
		}
		edit(t, raft, "c", removed)
		edit(t, raft, "d", removed)
		require.Empty(t, ask())

		// An old replica has no record of a server that its Raft log already lists.
		raft.servers = append(raft.servers, metastore.Server{Node: "e", Volume: "e", Addr: "e"})
		require.Equal(t, []string{"e"}, ask())
	})
}

// Forget waits only for a voter's removal, and neither forever nor beyond a shutdown.
func TestForgetWhileRaftRemovesNobody(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		for _, id := range []string{"c", "d", "no server"} {
			edit(t, raft, id, dead)
		}
		_, err := n.Forget("no server")
		require.NoError(t, err)
		_, err = n.Forget("no server")
		require.ErrorIs(t, err, metastore.ErrMemberNotFound)
		require.ErrorIs(t, n.CancelDecommission("no server"), metastore.ErrMemberNotFound)
		_, err = n.Forget("d")
		require.NoError(t, err)
		_, err = n.Forget("c")
		require.ErrorIs(t, err, metastore.ErrUncertain)

		began := n.env.Now()
		n.stopping.Store(true)
		require.ErrorIs(t, n.awaitRemoval("c"), metastore.ErrUncertain)
		require.Less(t, n.env.Now().Sub(began), spreadRetry)
	})
}

func TestRemovedMemberJoinsWithANewVolume(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		edit(t, raft, "d", removed)
		require.Empty(t, n.Joining())
		raft.servers[3].Volume = "new"
		require.Equal(t, raft.servers[3:], n.Joining())
		raft.servers[2].Volume = "replaces a member"
		raft.servers = append(raft.servers, metastore.Server{Node: "e", Volume: "e"})
		require.Equal(t, raft.servers[3:], n.Joining())
		require.False(t, isRemoved(n.State(), "d", "new"))
	})
}

// A removed member stays listed only while the operator must keep that very server running.
func TestWhichRemovedMembersAreListed(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		for _, id := range []string{"a", "b", "c", "d"} { // a is this node
			edit(t, raft, id, func(m *metastore.Member) { m.Removed, m.Dead = true, id == "c" })
		}
		raft.servers[3].Volume = "new"
		n.calls = rpc.New(rpc.Options{Env: n.env})
		views := n.Members()
		n.calls = nil
		require.Len(t, views, 1)
		require.Equal(t, "b", views[0].ID)
		require.True(t, views[0].Draining)
	})
}

// Statistics do not guess an owner, or the age of a message that is not known to be waiting.
func TestStatsLeaveOutWhatIsUnknown(t *testing.T) {
	withLeader(t, func(n *Node, _ *fixedRaft) {
		ownerless := n.statsAt("", wire.StatsRequest{Partitions: []int32{0}})
		require.Equal(t, OwnerUnassigned, ownerless.Partitions[0].Missing)

		_, err := n.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
		require.NoError(t, err)
		require.NoError(t, n.Produce(engine.Message{Topic: "t", Payload: []byte("x")}))
		n.env.Sleep(5 * time.Second)
		age := func(known bool, first, end int64) int64 {
			v := private.PartitionView{Committed: first - 1, HighWatermark: end}
			v.ConsumerKnown = known
			return n.oldestAgeMs("t", &PartitionStats{PartitionView: v})
		}
		require.InDelta(t, 5000, age(true, 0, 1), 500)
		require.Zero(t, age(false, 0, 1), "it may have been acked")
		require.Zero(t, age(true, 0, 0), "it came after the view")
		require.Zero(t, age(true, 1, 2), "it cannot be read")
	})
}

// A node answers only for the member record of its own volume. It leaves once it owns nothing.
func TestWhenANodeIsLeaving(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		require.NoError(t, raft.Create(metastoretest.Topic("t", 4)))
		edit(t, raft, "a", draining)
		require.False(t, n.leaves(n.State()))
		edit(t, raft, "e", removed)
		n.self = metastore.Server{Node: "e", Volume: "e"}
		require.True(t, n.leaves(n.State()))
		require.Error(t, n.takesProduces())
		n.self.Volume = "new"
		require.False(t, n.leaves(n.State()))
		require.NoError(t, n.takesProduces())
	})
}

func TestWhoBlocksAMove(t *testing.T) {
	alive, down := metastore.Member{Volume: "v"}, metastore.Member{Volume: "v", Dead: true}
	require.Empty(t, Move{From: alive, To: alive}.Blocked())
	require.Equal(t, "target_not_member", Move{From: down}.Blocked())
	require.Equal(t, "target_dead", Move{From: down, To: down}.Blocked())
	require.Equal(t, "source_dead", Move{From: down, To: alive}.Blocked())
}

// Only the free-space floor excuses a replica that has run out of space.
func TestReplicaWithoutSpaceIsAFault(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		raft.notReady = vfs.ErrNoSpace
		require.ErrorIs(t, n.Ready(), vfs.ErrNoSpace)
	})
}

// The peers are polled in the background, so what is known about them outlasts a full disk.
func TestNodeWithRoomIsReadyAtOnce(t *testing.T) {
	withLeader(t, func(n *Node, _ *fixedRaft) {
		n.peerHasRoom.Store(true)
		require.NoError(t, n.Ready())
	})
}

func TestNackKeepsItsErrorText(t *testing.T) {
	withLeader(t, func(n *Node, _ *fixedRaft) {
		failed := private.Action{Op: private.OpNack, Error: "why"}
		require.Equal(t, failed, n.portable("t", failed), "the owner may know that it is tracked")
	})
}
