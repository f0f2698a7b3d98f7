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
	"narad/segment"
	"narad/sim"
)

var largeJob = strings.Repeat("x", 2*partition.CompactBytes)

// awaitCompacted lets the reclaimer finish, and checks how many tombstones the first partition has.
func (l *lab) awaitCompacted(tombstones int64) {
	l.t.Helper()
	l.sleep(partition.SealAfter + partition.ReclaimBackoff)
	require.Equal(l.t, tombstones, l.first().Log().Tombstones().Count)
}

// ackBehindALease leaves the message "open" leased, and acks m behind it.
func (l *lab) ackBehindALease(m engine.Message) {
	l.send(engine.Message{Payload: []byte("open")}, m)
	l.mustConsume("t")
	require.NoError(l.t, l.ack(l.mustConsume("t")))
}

// RCL-06, RCL-08: only a synced ack makes a tombstone, which then outlasts the loss of that ack.
func TestTombstoneStandsForItsAck(t *testing.T) {
	for file, tracked := range map[string]bool{committer.AheadFile: false, ledger.JournalName: true} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Visibility: time.Hour, DeleteAcked: true, Tracked: tracked})
			l.m.SetFaults(sim.FaultPlan{SyncEIO: 1e6, Only: contains(file)})
			l.ackBehindALease(engine.Message{Payload: []byte(largeJob)})
			l.awaitCompacted(0)
			l.m.ClearFaults()
			l.awaitCompacted(1)
			require.Less(t, l.requireKept(0, private.PinUnacked).Bytes, int64(300))
			l.call(func(e *core) {
				_, err := e.Replay("t", 0, 1)
				require.ErrorIs(t, err, engine.ErrOffsetGone)
				deleted, _ := errors.AsType[private.DeletedError](err)
				require.EqualValues(t, 2, deleted.Next)
			})

			l.m.PowerLoss()
			dir := l.partitionDir()
			require.NoError(t, dir.Remove(file))
			_ = dir.Remove(ledger.EndName)
			l.mustBoot()
			require.Equal(t, "open", l.delivered())
			l.requireKept(2, "")
		})
	}
}

// RCL-05, RCL-06: the open messages are in runs, and far outnumber the one that takes the space.
func TestCompactionKeepsRunsAndIDs(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{LedgerEntries: ledger.MinCapacity}))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true, DedupWindow: time.Hour})
		var want []string
		for i := range 70 {
			want = append(want, fmt.Sprint(i))
			l.send(engine.Message{Payload: []byte(want[i]), Delay: time.Minute})
		}
		job := withID("a", largeJob)
		job.Key = []byte("key")
		l.send(job)
		require.Len(t, l.delivered(), len(largeJob))
		require.Positive(t, count[event.LedgerSpilled](l))
		stops["graceful"](l) // no ack follows
		l.awaitCompacted(1)

		l.send(job)
		l.sleep(time.Minute)
		require.ElementsMatch(t, want, strings.Fields(l.delivered()))
	})
}

// RCL-03, RCL-09: a move holds payloads, and a silent node does not.
func TestCompactionWaitsForAMove(t *testing.T) {
	inMove(t, false, func(s *moveSource) {
		s.alter("t", engine.TopicPatch{DeleteAcked: new(true)})
		s.silent = "another"
		s.lab.send(engine.Message{Payload: []byte(largeJob)})
		s.delivered()
		s.awaitCompacted(0)
		s.decide(metastore.CancelMove(s.at))
		s.awaitCompacted(4)
		s.requireKept(0, private.PinNode)
	})
}

// RCL-06, RCL-09: each replica compacts, a fill copies tombstones, and a silent node pins nothing.
func TestReplicasCompact(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Visibility: time.Hour, DeleteAcked: true})
		leader := c.elect(0)
		leader.ackBehindALease(engine.Message{Payload: []byte(largeJob)})
		for _, n := range c.nodes {
			n.awaitCompacted(1)
		}
		c.compact()
		c.nodes[1].wipe()
		c.await("the fill has ended", func() bool { return c.nodes[1].applied == len(c.log) })
		leader = c.elect(1)
		require.False(t, leader.first().Tracked(), "a tombstone's mark is no field of a message")
		leader.silent = "another"
		require.Equal(t, []string{"open"}, c.drain("t"))
		leader.requireKept(2, "")
	})
}

// RCL-06: a follower that cannot apply the acks compacts by those of its leader.
func TestTrimCompacts(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", DeleteAcked: true, Tracked: true})
		leader, stuck := c.leader, c.nodes[1]
		leader.lab.send(engine.Message{Payload: []byte("open"), Delay: time.Hour}, engine.Message{Payload: []byte(largeJob)})
		c.agree("t")
		stuck.cut = true
		leader.delivered()
		stuck.awaitCompacted(0)
		group := stuck.first().Replica().Group().Load()
		stuck.call(func(*core) {
			require.NoError(t, group.Trim(func(request []byte) (reply []byte, err error) {
				stuck.on(leader, func() { reply, err = sharedOf(leader.engine).Group(group.Number()).Serve(request) })
				return reply, err
			}))
		})
		stuck.awaitCompacted(1)
	})
}

// RCL-03: a move that begins just as a file is replaced gets the size of the new one.
func TestOfferWaitsForACompaction(t *testing.T) {
	inMove(t, false, func(s *moveSource) {
		s.decide(metastore.CancelMove(s.at))
		s.at.Epoch = s.c.meta.Placement("t").Of(0).Epoch
		s.alter("t", engine.TopicPatch{DeleteAcked: new(true)})
		s.silent = "another"
		s.holdNextAt("segment: compacted file renamed, old one still in use", 30*time.Second)
		s.lab.send(engine.Message{Payload: []byte(largeJob)})
		s.delivered()
		s.c.await("the file is replaced", func() bool {
			info, err := s.partitionDir().Stat(segment.File{}.Name())
			return err == nil && info.Size < partition.CompactBytes
		})
		require.Zero(t, count[event.Compacted](s.lab))
		s.call(func(e *core) {
			require.NoError(t, e.Offer(s.at, envOf(e).Now().Add(time.Hour)))
			m, _, err := e.Manifest(s.at)
			require.NoError(t, err)
			require.Less(t, m.Files[0].Size, int64(partition.CompactBytes))
		})
	})
}

// ackJobsWithIDs acks n jobs with keys and IDs behind one that stays open, and returns them.
func (l *lab) ackJobsWithIDs(n int) (jobs []engine.Message) {
	l.send(engine.Message{Payload: []byte("open"), Delay: time.Hour})
	for i := range n {
		key := sha512.Sum512(fmt.Append(nil, i))
		jobs = append(jobs, engine.Message{ID: fmt.Sprint(i), Key: key[:], Payload: []byte(largeJob[:100])})
	}
	l.send(jobs...)
	l.delivered()
	l.awaitCompacted(int64(n))
	return jobs
}

// RCL-05, RCL-06
func TestTombstonesDropIDsAfterTheWindow(t *testing.T) {
	for _, restart := range []bool{false, true} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true, DedupWindow: time.Minute})
			jobs := l.ackJobsWithIDs(500)
			if restart {
				stops["graceful"](l)
			}
			l.send(jobs[0])
			require.Empty(t, l.delivered())
			l.sleep(90 * time.Second)
			require.Less(t, l.first().View().Bytes, int64(5*len(jobs)))

			l.alter("t", engine.TopicPatch{DedupWindow: new(time.Hour)})
			l.send(jobs[1], jobs[1])
			require.Equal(t, string(jobs[1].Payload), l.delivered(), "the first becomes the original")
		})
	}
}

// RCL-05: a follower keeps the IDs until it has applied the repeats within their window.
func TestLaggingReplicaKeepsIDs(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", DeleteAcked: true, DedupWindow: time.Minute})
		leader, lagging := c.leader, c.nodes[1]
		jobs := leader.ackJobsWithIDs(500)
		isSmall := func(n *peer) bool { return n.first().Log().Extent().Bytes < int64(5*len(jobs)) }
		lagging.cut = true
		leader.lab.send(jobs[0])
		leader.sleep(90 * time.Second)
		require.True(t, isSmall(leader) && isSmall(c.nodes[2]))
		require.False(t, isSmall(lagging))
		lagging.cut = false
		leader.sleep(10 * time.Second)
		require.True(t, isSmall(lagging))
	})
}
