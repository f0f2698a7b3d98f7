package metaraft

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
)

const aWhile = 6 * time.Second

// V4
func TestBootstrap(t *testing.T) {
	withMachines(t, func(t *testing.T, c *cluster) {
		c.start(0, 1, 3)
		time.Sleep(aWhile)
		require.ErrorContains(t, c.store(0).Ready(), "waiting for n2")
		began := time.Now()
		c.start(2)
		c.agree()
		require.Less(t, time.Since(began), 4*time.Second)
		require.Equal(t, 4, c.store(1).Status().Voters)
	})
}

// A wiped founder does not bootstrap a second cluster, even as the only initial member. (V4)
func TestUnreachablePeerBlocksBootstrap(t *testing.T) {
	for _, initial := range [][]string{nil, {"n0"}} {
		withMachines(t, func(t *testing.T, c *cluster) {
			c.tune = func(_ int, cfg *Config) { cfg.InitialMembers = initial }
			c.start(0, 1, 2)
			c.agree()
			c.create(0, "a")
			c.wipe(0)
			c.isolate(0)
			c.start(0)
			time.Sleep(aWhile)
			require.Empty(t, c.store(0).Servers())
			c.heal()
			c.agree("a")
		})
	}
}

// A joiner that knows only a follower finds the leader. It becomes a voter once it has a member
// record, and ready once all live members know that it votes. (V1, V5) Q-150
func TestJoining(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		c.tune = func(_ int, cfg *Config) { cfg.Peers = cfg.Peers[1:2] }
		c.noRecords.Store(true)
		c.start(3)
		c.create(3, "a")
		time.Sleep(aWhile)
		require.False(t, c.store(3).Self().Voter)
		require.ErrorContains(t, c.store(3).Ready(), "waiting to become a metastore voter")

		c.isolate(2)
		c.noRecords.Store(false)
		time.Sleep(aWhile)
		require.True(t, c.store(3).Self().Voter)
		require.ErrorContains(t, c.store(3).Ready(), "n2 does not know yet")
		c.mark(2, func(m *metastore.Member) { m.Dead = true })
		c.await(c.store(3).Ready)
	})
}

func TestRefusedJoiners(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		before := c.store(0).Servers()
		for why, tune := range map[string]func(int, *Config){
			"another node with the name n1": func(_ int, cfg *Config) { cfg.NodeID = "n1" },
			"another node with the name n0": func(_ int, cfg *Config) { cfg.NodeID = "n0" },
			"stop all nodes, upgrade each":  func(_ int, cfg *Config) { cfg.level = metastore.OldestPeerLevel - 1 },
		} {
			c.tune = tune
			c.start(3)
			time.Sleep(time.Second)
			require.ErrorContains(t, c.store(3).Ready(), why)
			require.Equal(t, before, c.store(0).Servers())
			c.wipe(3)
		}
	})
}

// Such a joiner is a supported peer, but the members may have made changes above its level.
func TestJoinerBelowEveryMember(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		for i := range 3 {
			c.mark(i, func(m *metastore.Member) { m.Level = metastore.Level + 1 })
		}
		c.start(3)
		time.Sleep(time.Second)
		require.ErrorContains(t, c.store(3).Ready(), "older release than every member")
	})
}

func TestUnsupportedData(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		c.mark(2, func(m *metastore.Member) { m.Level = metastore.OldestDataLevel })
		c.create(0, "t")
		c.agree("t")
		c.stop(2)
		c.start(2)
		c.agree("t")

		c.mark(2, func(m *metastore.Member) { m.Level = metastore.OldestDataLevel - 1 })
		c.create(0, "u")
		c.agree("t", "u")
		c.stop(2)
		_, err := Open(c.dir(2), c.config(2))
		require.ErrorContains(t, err, "the oldest supported level")
	})
}

func TestUnsupportedPeer(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		const tooOld = metastore.OldestPeerLevel - 1
		c.mark(1, func(m *metastore.Member) { m.Level = tooOld })
		c.create(0, "t")
		c.agree("t")
		c.stop(2)
		c.tune = func(_ int, cfg *Config) { cfg.level = tooOld }
		c.start(2)
		c.tune = func(int, *Config) {}
		c.create(0, "u")
		time.Sleep(aWhile)
		require.ErrorContains(t, c.store(2).Ready(), "node n2: "+metastore.ErrUnsupportedPeer.Error())
		require.Equal(t, 1, c.store(2).State().Topics())

		// Beside that peer, a node that was upgraded before starts, and one that was not does not.
		c.stop(0)
		c.start(0)
		c.stop(1)
		cfg := c.config(1)
		_, err := Open(c.dir(1), cfg)
		require.ErrorIs(t, err, metastore.ErrUnsupportedPeer)
		cfg.Listener.Close()

		c.stop(2)
		c.start(1)
		c.start(2)
		c.agree("t", "u")
	})
}

func TestPeerThatSendsNoLevel(t *testing.T) {
	require.True(t, handshake{From: "n0/1", MemberAt: 7, Members: []string{"n0"}}.isUnsupported())
	require.False(t, handshake{From: "n0/1", Level: metastore.OldestPeerLevel}.isUnsupported())
	require.False(t, handshake{}.isUnsupported())
}

func TestRemoval(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		require.ErrorIs(t, c.store(1).RemoveServer("n2"), metastore.ErrNoLeader)
		require.NoError(t, c.store(0).RemoveServer("unknown"))
		c.crash(1)
		require.ErrorIs(t, c.store(0).RemoveServer("n2"), metastore.ErrNoLeader, "no quorum would be left")
		c.start(1)
		c.agree()

		c.mark(2, func(m *metastore.Member) { m.Removed = true })
		require.NoError(t, c.store(0).RemoveServer("n2"))
		time.Sleep(aWhile)
		require.Len(t, c.store(0).Servers(), 2)
		require.ErrorContains(t, c.store(2).Ready(), "was removed")
		c.wipe(2)
		c.start(2)
		c.agree()
	})
}

// A node returns at an address that is not in any other node's peer list.
func TestOneAddressChanges(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		c.crash(2)
		require.NoError(t, os.Rename(c.dir(2), c.dir(3)))
		c.tune = func(_ int, cfg *Config) { cfg.NodeID = name(2) }
		c.start(3)
		c.create(3, "a")
		require.Equal(t, c.addr(3), c.store(0).Servers()[2].Addr)
		c.mark(2, func(m *metastore.Member) { m.Addr = c.addr(3) })
		c.crash(1)
		c.tune = func(int, *Config) {}
		c.start(1)
		c.agree()
		require.Equal(t, c.addr(3), c.store(1).Servers()[2].Addr)
		c.crash(0)
		c.agree("a")
	})
}

func TestAllAddressesChange(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		c.crash(0, 1, 2)
		c.prefix = "moved"
		c.start(0, 1, 2)
		c.agree()
		time.Sleep(time.Second)
		for i, s := range c.store(0).Servers() {
			require.Equal(t, c.store(i).Self(), s)
		}
	})
}

// A peer that sends garbage loses its stream, with no other effect.
func TestGarbageFromPeer(t *testing.T) {
	withThree(t, func(t *testing.T, c *cluster) {
		for _, bytes := range []string{"", "\xff\xff\xff\xff", "\x00\x00\x00\x01x"} {
			conn, err := c.dial(4, c.addr(0), time.Second)
			require.NoError(t, err)
			conn.Write([]byte(bytes))
			_, err = conn.Read(make([]byte, 1))
			require.Error(t, err)
		}
		s, err := connect(t.Context(), c.config(4), c.addr(0), handshake{Use: useCalls})
		require.NoError(t, err)
		for _, call := range []string{"fly", callJoin, callPropose} {
			var r reply
			require.NoError(t, s.exchange(t.Context(), request{Call: call}, &r))
			require.Equal(t, outcomeRefused, r.Outcome)
		}
		c.create(1, "a")
	})
}
