package cluster

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
	"narad/internal/metastore"
	"narad/internal/metastore/metastoretest"
	"narad/internal/private"
	"narad/internal/transport/wire"
	"narad/sim"
)

func TestHeartbeatRacesTheDeadMark(t *testing.T) {
	p := liveness{lastSeen: 1, markingDead: true}
	require.ErrorIs(t, p.onHeartbeat(wire.Heartbeat{}, 2), errMarkingDead)
	require.EqualValues(t, 1, p.lastSeen)
}

// fixedRaft is a replicated store with a configuration that only the test changes. Node a leads it
// in term 1.
type fixedRaft struct {
	metastore.Store
	otherMethods
	servers  []metastore.Server
	notReady error
}

type otherMethods struct{ metastore.Replicated }

func (*fixedRaft) Leader() (string, uint64)      { return "a", 1 }
func (f *fixedRaft) Servers() []metastore.Server { return f.servers }
func (f *fixedRaft) Ready() error                { return f.notReady }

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

// withLeader runs a scenario on a leader that has no tasks and reaches no peer. Members a, b and c
// are voters, and d is not.
func withLeader(t *testing.T, scenario func(n *Node, raft *fixedRaft)) {
	w := sim.New(sim.Options{Seed: 1})
	w.Go("scenario", func() {
		ended := w.Env().NewEvent()
		w.Machine("a", sim.MachineConfig{}).Boot(func(e *env.Env) {
			n, err := Open("data", Options{Engine: engine.Options{Env: e}})
			require.NoError(t, err)
			raft := &fixedRaft{Store: n.Engine.Metastore()}
			for _, id := range []string{"a", "b", "c", "d"} {
				edit(t, raft, id, nil)
				server := metastore.Server{Node: id, Volume: id, Voter: id != "d"}
				raft.servers = append(raft.servers, server)
			}
			n.store, n.self, n.controller = raft, raft.servers[0], newController(n)
			require.True(t, n.controller.leadsIn(1))
			scenario(n, raft)
			require.NoError(t, n.Close())
			ended.Set()
		})
		ended.Wait()
		w.Stop()
	})
	require.NoError(t, w.Run(time.Hour))
}

func isDead(n *Node, id string) bool {
	m, _ := n.State().Member(id)
	return m.Dead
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
		raft.servers[3] = metastore.Server{Node: "no member", Voter: true}
		edit(t, raft, "b", dead)
		require.ErrorContains(t, blockers("c"), "only 1 of the 3 other voters are alive")

		require.NoError(t, raft.Create(metastoretest.Topic("t", 1)))
		edit(t, raft, "c", draining)
		edit(t, raft, "d", draining)
		require.ErrorContains(t, blockers("a"), "no other live member can take the partitions")
	})
}

// Forget waits only for a voter's removal, and neither forever nor beyond a shutdown.
func TestForgetWhileRaftRemovesNobody(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		edit(t, raft, "c", dead)
		edit(t, raft, "d", dead)
		_, err := n.Forget("d")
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

func TestOlderMemberGetsAGiveBackForARelease(t *testing.T) {
	withLeader(t, func(n *Node, raft *fixedRaft) {
		_, err := n.Engine.CreateTopic(engine.TopicSpec{Name: "tracked", Tracked: true})
		require.NoError(t, err)
		nack := private.Action{Op: private.OpNack}
		failed := private.Action{Op: private.OpNack, Error: "why"}
		require.Equal(t, failed, n.portable("t", failed), "the owner may know that it is tracked")

		edit(t, raft, "d", func(m *metastore.Member) { m.Level = metastore.LevelRelease - 1 })
		sent := n.portable("t", private.Action{Op: private.OpRelease})
		require.Equal(t, private.OpGiveBack, sent.Op)
		require.Equal(t, nack, n.portable("tracked", failed))
		later := private.Action{Op: private.OpReleaseAfter, For: time.Second}
		require.ErrorIs(t, n.Apply("tracked", inflight.Handle{}, later), metastore.ErrOlderMember)
		errs := n.ApplyBatch("tracked", make([]inflight.Handle, 1), later)
		require.ErrorIs(t, errs[0], metastore.ErrOlderMember)
	})
}
