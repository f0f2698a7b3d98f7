package engine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/statefile"
	"narad/sim/enginetest"
	"narad/sim/quorum"
)

// requireStrictOpen requires Open to report any failed file call, except on the dispensable paths.
func requireStrictOpen(l *enginetest.Lab, o engine.Options, dispensable string) {
	l.WithEachCallFailing("data", func(failed func() string) {
		err := l.Boot(o)
		if path := failed(); err != nil {
			require.True(l.T, ioError(err), "%s: %v", path, err)
		} else if path != "" {
			require.Regexp(l.T, "^data/("+dispensable+")", path)
		}
	})
}

func clusterOptions(n *enginetest.Peer) engine.Options {
	var o engine.Options
	o.Metastore, o.Cluster = n.Metastore(), n
	return o
}

// Open does not go on without a file that says what was accepted, or after a failed sync.
func TestOpenReportsEveryFailedCall(t *testing.T) {
	t.Run("new", func(t *testing.T) {
		enginetest.Run(t, func(l *enginetest.Lab) { requireStrictOpen(l, engine.Options{}, "clock|scrub") })
	})
	t.Run("older metastore", func(t *testing.T) {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.Close()
			older := backUpMetastore(l)
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(0))
			l.Hide("topics/t/p00000")
			l.Produce("t", "a")
			l.Close()
			l.Machine.ClearFaults()
			older()
			l.Tamper("topics/t", vfs.RemoveAll)
			l.WithEachCallFailing("data", func(failed func() string) {
				err := l.Boot(engine.Options{})
				if path := failed(); err == nil {
					l.Sleep(2 * dispatch.SpillAfter)
					require.Len(t, l.Engine.SpillLogs(), 1, "the held message, after %s", path)
				}
			})
		})
	})
	t.Run("stopped", func(t *testing.T) {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.Close()
			requireStrictOpen(l, engine.Options{}, "clock|scrub")
		})
	})
	t.Run("cluster", func(t *testing.T) {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			for _, n := range c.Nodes {
				n.Machine.CrashProcess()
			}
			requireStrictOpen(c.Leader.Lab, clusterOptions(c.Leader), "clock|scrub|topics$")
		})
	})
}

// A volume that the metastore does not know may start without a WAL only if it has no partitions.
func TestUnknownVolumeWithoutItsWAL(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(enginetest.PlainSpec(0))
		c.Sleep(time.Second)
		n := c.Nodes[1]
		n.Machine.CrashProcess()
		n.Name = "restored"
		n.Tamper(statefile.IngressDir, enginetest.MoveAway)
		require.ErrorContains(t, n.Boot(clusterOptions(n)), "narad repair")
		n.Machine.CrashProcess()
		n.Machine.Wipe()
		require.NoError(t, n.Boot(clusterOptions(n)))
		n.Machine.CrashProcess()
		n.Machine.Wipe()
		forgotten := metastore.Member{ID: "x", Volume: n.Name, Level: metastore.Level, Removed: true}
		state, err := c.Meta.Apply(metastore.PutMember(forgotten))
		require.NoError(t, err)
		n.Store.Publish(state)
		require.NoError(t, n.Boot(clusterOptions(n)), "it may never have started")
	})
}

// A single node would take the partitions of the other members for lost.
func TestMemberDoesNotOpenAlone(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		for _, id := range []string{"a", "b"} {
			put := metastore.PutMember(metastore.Member{ID: id, Volume: id, Level: metastore.Level})
			plan := func(*metastore.State) (metastore.Change, error) { return put, nil }
			l.Call(func(e *engine.Core) { require.NoError(t, e.Metastore().Propose(plan)) })
		}
		l.Close()
		require.ErrorContains(t, l.Boot(engine.Options{}), "belongs to a cluster")
	})
}

// Close closes the engine's own metastore, but not the caller's.
func TestCloseOwnsOnlyItsOwnMetastore(t *testing.T) {
	ann := metastore.User{Name: "ann", PasswordHash: []byte("x")}
	for _, want := range []error{metastore.ErrClosed, nil} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			if want == nil {
				replicated(l, quorum.New(l.World))
			} else {
				l.MustBoot()
			}
			l.Call(func(e *engine.Core) {
				require.NoError(t, e.Close())
				require.ErrorIs(t, e.Metastore().CreateUser(ann), want)
				require.Zero(t, l.Machine.Disk().Held(""), "open files")
			})
		})
	}
}

// A member's metastore may lag behind the clean mark, since it catches up.
func TestMemberStartsBehindItsCleanMark(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		n, older := c.Leader, c.Meta
		n.CreateTopic(enginetest.PlainSpec(0))
		n.Stop()
		n.Store.Publish(older)
		c.MetaErr = metastore.ErrNoLeader
		require.NoError(t, n.Boot(clusterOptions(n)))
	})
}
