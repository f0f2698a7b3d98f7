package remote_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/fanout"
	"narad/cluster/node"
	"narad/engine/dispatch"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/sim/simcluster"
)

func (r *rig) propose(c metastore.Change) {
	require.NoError(r.T, r.first.Try(func(n *node.Node) error {
		return n.Store().Propose(func(*metastore.State) (metastore.Change, error) { return c, nil })
	}))
}

// The feed that follows a finished or aborted move must not start from a stale cursor file.
func TestMoveRepeatsNoRecord(t *testing.T) {
	for _, aborted := range []bool{false, true} {
		run(t, three, func(r *rig) {
			traffic := func() {
				for range 50 {
					r.produce(3, 0)
					r.Sleep(10 * time.Millisecond)
				}
			}
			r.attach(1)
			traffic()
			at := metastore.PartitionEpoch{Topic: "orders", Incarnation: r.parent.ID, Epoch: 1}
			target := r.Others(r.Owner("orders", 0))[0]
			if r.propose(metastore.SetTarget(at, target.ID)); aborted {
				r.propose(metastore.CancelMove(at))
			}
			traffic()
			require.Zero(t, r.level())
			require.Equal(t, !aborted, r.Owner("orders", 0) == target)
			require.Empty(t, simcluster.EventsOf[fanout.Replaying](target))
		})
	}
}

// A move has taken a sealed partition's cursors, so its records are the next owner's to send.
func TestSealedPartitionFeedsNoNewChild(t *testing.T) {
	run(t, one, func(r *rig) {
		r.produce(3, 0) // one per partition
		r.first.Do(func(n *node.Node) {
			at := metastore.PartitionEpoch{Topic: "orders", Incarnation: r.parent.ID}
			a, _ := n.State().Assignment(at)
			at.Epoch = a.Epoch
			n.Fanout.FinalCursors(at)
		})
		require.NoError(t, r.tryAttach(1, "earliest"))
		r.Sleep(time.Minute)
		require.Len(t, r.stored, 2)
	})
}

// The source of a move restarts sealed, and has yet to learn that its successor has sent it all.
func TestRestartedSourceSendsNothing(t *testing.T) {
	run(t, three, func(r *rig) {
		r.attach(1)
		source := r.Owner("orders", 0)
		target := r.Others(source)[0]
		r.first = target
		r.always(respond(503, ""))
		r.produce(1, 0)
		target.Machine.Hold = func(point string) time.Duration {
			if point != "move: copy complete, flip not proposed" {
				return 0
			}
			return 6 * time.Second
		}
		at := metastore.PartitionEpoch{Topic: "orders", Incarnation: r.parent.ID, Epoch: 1}
		r.propose(metastore.SetTarget(at, target.ID))
		r.Sleep(5 * time.Second)

		source.Kill()
		r.intercept = nil
		r.Await("the new owner to send", time.Minute, func() bool { return len(r.stored) > 0 })
		r.Quorum.Stall(source.Machine, 5*time.Second)
		source.Start()
		source.AwaitReady()
		require.Zero(t, r.level())
	})
}

func TestMissingCursorIsReported(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		r.produce(30, 0)
		r.Sleep(5 * time.Second)
		require.NoError(t, r.first.Try(func(n *node.Node) error {
			at := dispatch.Address{Topic: "orders", Incarnation: r.parent.ID}
			return n.Engine.InDirectory(at, func(d vfs.Dir) error { return d.Remove(topicdir.CursorsName) })
		}))
		r.restart(r.first)
		require.Equal(t, 10, r.level())
		require.Len(t, simcluster.EventsOf[fanout.Replaying](r.first), 1)
	})
}

// After a crash the cursor file may be stale: it is written only once a second, and a repair may
// have restored it from a backup.
func TestOlderCursorIsReported(t *testing.T) {
	run(t, one, func(r *rig) {
		inParent := func(fn func(vfs.Dir) error) {
			at := dispatch.Address{Topic: "orders", Incarnation: r.parent.ID}
			require.NoError(t, r.first.Try(func(n *node.Node) error { return n.Engine.InDirectory(at, fn) }))
		}
		r.attach(1)
		r.Sleep(5 * time.Second)
		var backup topicdir.Cursors
		inParent(func(d vfs.Dir) (err error) { backup, err = topicdir.ReadCursors(d); return err })
		r.produce(30, 0)
		r.Sleep(5 * time.Second)
		inParent(backup.Write)
		r.first.Kill()
		r.first.Start()
		require.Equal(t, 10, r.level())
		require.Len(t, simcluster.EventsOf[fanout.Replaying](r.first), 1)
	})
}
