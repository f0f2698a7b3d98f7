package partition_test

import (
	"crypto/sha512"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
)

var largeJob = strings.Repeat("x", 2*partition.CompactBytes)

// awaitCompacted lets the reclaimer finish, and checks how many tombstones the first partition has.
func awaitCompacted(l *enginetest.Lab, tombstones int64) {
	l.T.Helper()
	l.Sleep(partition.SealAfter + partition.ReclaimBackoff)
	require.Equal(l.T, tombstones, firstPartition(l).Log().Tombstones().Count)
}

// ackBehindALease leaves the message "open" leased, and acks m behind it.
func ackBehindALease(l *enginetest.Lab, m engine.Message) {
	l.ProduceBatch(engine.Message{Payload: []byte("open")}, m)
	l.MustConsume("t")
	require.NoError(l.T, l.Ack(l.MustConsume("t")))
}

// RCL-06, RCL-08: only a synced ack makes a tombstone, which then outlasts the loss of that ack.
func TestTombstoneStandsForItsAck(t *testing.T) {
	for file, tracked := range map[string]bool{committer.AheadFile: false, ledger.JournalName: true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Visibility: time.Hour, DeleteAcked: true, Tracked: tracked})
			l.Machine.SetFaults(sim.FaultPlan{SyncEIO: 1e6, Only: enginetest.Contains(file)})
			ackBehindALease(l, engine.Message{Payload: []byte(largeJob)})
			awaitCompacted(l, 0)
			l.Machine.ClearFaults()
			awaitCompacted(l, 1)
			require.Less(t, requireKept(l, 0, private.PinUnacked).Bytes, int64(300))
			l.Call(func(e *engine.Core) {
				_, err := e.Replay("t", 0, 1)
				require.ErrorIs(t, err, engine.ErrOffsetGone)
				deleted, _ := errors.AsType[private.DeletedError](err)
				require.EqualValues(t, 2, deleted.Next)
			})

			l.Machine.PowerLoss()
			dir := l.PartitionDir()
			require.NoError(t, dir.Remove(file))
			_ = dir.Remove(ledger.EndName)
			l.MustBoot()
			require.Equal(t, "open", delivered(l))
			requireKept(l, 2, "")
		})
	}
}

// RCL-05, RCL-06: the open messages are in runs, and far outnumber the one that takes the space.
func TestCompactionKeepsRunsAndIDs(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{LedgerEntries: ledger.MinCapacity}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true, DedupWindow: time.Hour})
		var want []string
		for i := range 70 {
			want = append(want, fmt.Sprint(i))
			l.ProduceBatch(engine.Message{Payload: []byte(want[i]), Delay: time.Minute})
		}
		job := withID("a", largeJob)
		job.Key = []byte("key")
		l.ProduceBatch(job)
		require.Len(t, delivered(l), len(largeJob))
		require.Positive(t, enginetest.Count[event.LedgerSpilled](l))
		enginetest.Restarts["graceful"](l) // no ack follows
		awaitCompacted(l, 1)

		l.ProduceBatch(job)
		l.Sleep(time.Minute)
		require.ElementsMatch(t, want, strings.Fields(delivered(l)))
	})
}

// RCL-03, RCL-09: a move holds payloads, and a silent node does not.
func TestCompactionWaitsForAMove(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		s.AlterTopic("t", engine.TopicPatch{DeleteAcked: new(true)})
		s.Silent = "another"
		s.Lab.ProduceBatch(engine.Message{Payload: []byte(largeJob)})
		delivered(s.Lab)
		awaitCompacted(s.Lab, 0)
		s.Decide(metastore.CancelMove(s.At))
		awaitCompacted(s.Lab, 4)
		requireKept(s.Lab, 0, private.PinNode)
	})
}

// RCL-06, RCL-09: each replica compacts, a fill copies tombstones, and a silent node pins nothing.
func TestReplicasCompact(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Visibility: time.Hour, DeleteAcked: true})
		leader := c.Elect(0)
		ackBehindALease(leader.Lab, engine.Message{Payload: []byte(largeJob)})
		for _, n := range c.Nodes {
			awaitCompacted(n.Lab, 1)
		}
		compact(c)
		wipe(c.Nodes[1])
		c.Await("the fill has ended", func() bool { return c.Nodes[1].Applied == len(c.Log) })
		leader = c.Elect(1)
		require.False(t, firstPartition(leader.Lab).Tracked(), "a tombstone's mark is no field of a message")
		leader.Silent = "another"
		require.Equal(t, []string{"open"}, drain(c, "t"))
		requireKept(leader.Lab, 2, "")
	})
}

// RCL-06: a follower that cannot apply the acks compacts by those of its leader.
func TestTrimCompacts(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", DeleteAcked: true, Tracked: true})
		leader, stuck := c.Leader, c.Nodes[1]
		leader.Lab.ProduceBatch(engine.Message{Payload: []byte("open"), Delay: time.Hour}, engine.Message{Payload: []byte(largeJob)})
		agree(c, "t")
		stuck.Cut = true
		delivered(leader.Lab)
		awaitCompacted(stuck.Lab, 0)
		group := firstPartition(stuck.Lab).Replica().Group().Load()
		stuck.Call(func(*engine.Core) {
			require.NoError(t, group.Trim(func(request []byte) (reply []byte, err error) {
				stuck.On(leader, func() { reply, err = leader.Engine.Shared().Group(group.Number()).Serve(request) })
				return reply, err
			}))
		})
		awaitCompacted(stuck.Lab, 1)
	})
}

// RCL-03: a move that begins just as a file is replaced gets the size of the new one.
func TestOfferWaitsForACompaction(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		s.Decide(metastore.CancelMove(s.At))
		s.At.Epoch = s.Trio.Meta.Placement("t").Of(0).Epoch
		s.AlterTopic("t", engine.TopicPatch{DeleteAcked: new(true)})
		s.Silent = "another"
		s.HoldNextAt("segment: compacted file renamed, old one still in use", 30*time.Second)
		s.Lab.ProduceBatch(engine.Message{Payload: []byte(largeJob)})
		delivered(s.Lab)
		s.Trio.Await("the file is replaced", func() bool {
			info, err := s.PartitionDir().Stat(segment.File{}.Name())
			return err == nil && info.Size < partition.CompactBytes
		})
		require.Zero(t, enginetest.Count[event.Compacted](s.Lab))
		s.Call(func(e *engine.Core) {
			require.NoError(t, e.Offer(s.At, e.Env().Now().Add(time.Hour)))
			m, _, err := e.Manifest(s.At)
			require.NoError(t, err)
			require.Less(t, m.Files[0].Size, int64(partition.CompactBytes))
		})
	})
}

// ackJobsWithIDs acks n jobs with keys and IDs behind one that stays open, and returns them.
func ackJobsWithIDs(l *enginetest.Lab, n int) (jobs []engine.Message) {
	l.ProduceBatch(engine.Message{Payload: []byte("open"), Delay: time.Hour})
	for i := range n {
		key := sha512.Sum512(fmt.Append(nil, i))
		jobs = append(jobs, engine.Message{ID: fmt.Sprint(i), Key: key[:], Payload: []byte(largeJob[:100])})
	}
	l.ProduceBatch(jobs...)
	delivered(l)
	awaitCompacted(l, int64(n))
	return jobs
}

// RCL-05, RCL-06
func TestTombstonesDropIDsAfterTheWindow(t *testing.T) {
	for _, restart := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true, DedupWindow: time.Minute})
			jobs := ackJobsWithIDs(l, 500)
			if restart {
				enginetest.Restarts["graceful"](l)
			}
			l.ProduceBatch(jobs[0])
			require.Empty(t, delivered(l))
			l.Sleep(90 * time.Second)
			require.Less(t, firstPartition(l).View().Bytes, int64(5*len(jobs)))

			l.AlterTopic("t", engine.TopicPatch{DedupWindow: new(time.Hour)})
			l.ProduceBatch(jobs[1], jobs[1])
			require.Equal(t, string(jobs[1].Payload), delivered(l), "the first becomes the original")
		})
	}
}

// RCL-05: a follower keeps the IDs until it has applied the repeats within their window.
func TestLaggingReplicaKeepsIDs(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it simulates minutes of three nodes
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", DeleteAcked: true, DedupWindow: time.Minute})
		leader, lagging := c.Leader, c.Nodes[1]
		jobs := ackJobsWithIDs(leader.Lab, 500)
		isSmall := func(n *enginetest.Peer) bool { return firstPartition(n.Lab).Log().Extent().Bytes < int64(5*len(jobs)) }
		lagging.Cut = true
		leader.Lab.ProduceBatch(jobs[0])
		leader.Sleep(90 * time.Second)
		require.True(t, isSmall(leader) && isSmall(c.Nodes[2]))
		require.False(t, isSmall(lagging))
		lagging.Cut = false
		leader.Sleep(10 * time.Second)
		require.True(t, isSmall(lagging))
	})
}
