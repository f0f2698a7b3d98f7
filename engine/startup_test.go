package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/statefile"
	"narad/sim/quorum"
)

// requireStrictOpen requires Open to report any failed file call, except on the dispensable paths.
func (l *lab) requireStrictOpen(o Options, dispensable string) {
	l.withEachCallFailing("data", func(failed func() string) {
		err := l.boot(o)
		if path := failed(); err != nil {
			require.True(l.t, ioError(err), "%s: %v", path, err)
		} else if path != "" {
			require.Regexp(l.t, "^data/("+dispensable+")", path)
		}
	})
}

func (n *peer) clusterOptions() Options {
	return Options{optionsInternals: optionsInternals{Metastore: peerStore{n.store}, Cluster: n}}
}

// Open does not go on without a file that says what was accepted, or after a failed sync.
func TestOpenReportsEveryFailedCall(t *testing.T) {
	t.Run("new", func(t *testing.T) {
		inWorld(t, func(l *lab) { l.requireStrictOpen(Options{}, "clock|scrub") })
	})
	t.Run("older metastore", func(t *testing.T) {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.close()
			older := l.backUpMetastore()
			l.mustBoot()
			l.topic(one(0))
			l.hide("topics/t/p00000")
			l.produce("t", "a")
			l.close()
			l.m.ClearFaults()
			older()
			l.tamper("topics/t", vfs.RemoveAll)
			l.withEachCallFailing("data", func(failed func() string) {
				err := l.boot(Options{})
				if path := failed(); err == nil {
					l.sleep(2 * spillAfter)
					require.Len(t, l.engine.SpillLogs(), 1, "the held message, after %s", path)
				}
			})
		})
	})
	t.Run("stopped", func(t *testing.T) {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.close()
			l.requireStrictOpen(Options{}, "clock|scrub")
		})
	})
	t.Run("cluster", func(t *testing.T) {
		inTrio(t, Options{}, func(c *trio) {
			for _, n := range c.nodes {
				n.m.CrashProcess()
			}
			c.leader.requireStrictOpen(c.leader.clusterOptions(), "clock|scrub|topics$")
		})
	})
}

// A volume that the metastore does not know may start without a WAL only if it has no partitions.
func TestUnknownVolumeWithoutItsWAL(t *testing.T) {
	inTrio(t, Options{}, func(c *trio) {
		c.topic(one(0))
		c.sleep(time.Second)
		n := c.nodes[1]
		n.m.CrashProcess()
		n.name = "restored"
		n.tamper(statefile.IngressDir, moveAway)
		require.ErrorContains(t, n.boot(n.clusterOptions()), "narad repair")
		n.m.CrashProcess()
		n.m.Wipe()
		require.NoError(t, n.boot(n.clusterOptions()))
		n.m.CrashProcess()
		n.m.Wipe()
		forgotten := metastore.Member{ID: "x", Volume: n.name, Level: metastore.Level, Removed: true}
		state, err := c.meta.Apply(metastore.PutMember(forgotten))
		require.NoError(t, err)
		n.store.Publish(state)
		require.NoError(t, n.boot(n.clusterOptions()), "it may never have started")
	})
}

// A single node would take the partitions of the other members for lost.
func TestMemberDoesNotOpenAlone(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		for _, id := range []string{"a", "b"} {
			put := metastore.PutMember(metastore.Member{ID: id, Volume: id, Level: metastore.Level})
			plan := func(*metastore.State) (metastore.Change, error) { return put, nil }
			l.call(func(e *core) { require.NoError(t, e.meta.Propose(plan)) })
		}
		l.close()
		require.ErrorContains(t, l.boot(Options{}), "belongs to a cluster")
	})
}

// Close closes the engine's own metastore, but not the caller's.
func TestCloseOwnsOnlyItsOwnMetastore(t *testing.T) {
	ann := metastore.User{Name: "ann", PasswordHash: []byte("x")}
	for _, want := range []error{metastore.ErrClosed, nil} {
		inWorld(t, func(l *lab) {
			if want == nil {
				l.replicated(quorum.New(l.w))
			} else {
				l.mustBoot()
			}
			l.call(func(e *core) {
				require.NoError(t, e.Close())
				require.ErrorIs(t, e.Metastore().CreateUser(ann), want)
				require.Zero(t, l.m.Disk().Held(""), "open files")
			})
		})
	}
}

// A member's metastore may lag behind the clean mark, since it catches up.
func TestMemberStartsBehindItsCleanMark(t *testing.T) {
	inTrio(t, Options{}, func(c *trio) {
		n, older := c.leader, c.meta
		n.topic(one(0))
		n.stop()
		n.store.Publish(older)
		c.metaErr = metastore.ErrNoLeader
		require.NoError(t, n.boot(n.clusterOptions()))
	})
}
