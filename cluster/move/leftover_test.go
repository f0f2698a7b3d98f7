package move_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/move"
	"narad/cluster/node"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/segment"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/simcluster"
)

// plant stops a member and adds a directory below topics, with the named files full of garbage.
func (s *stage) plant(m *member, path string, files ...string) {
	m.Kill()
	topics, err := disk.FS(m.Machine.Disk()).OpenRoot("data/topics/"+path, true)
	require.NoError(s.T, err)
	for _, name := range files {
		require.NoError(s.T, vfs.ReplaceFile(topics, name, []byte("garbage")))
	}
}

// M8, M9: a recovery of the metastore can leave copies of any epoch and partition. An empty one is
// removed, whatever its epoch means on another node. One of an unknown partition is left alone.
func TestCopiesThatNoMoveExplains(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(1)
		s.moveTo(s.target)
		s.awaitDirs(s.source)
		s.plant(s.source, "t/p00000.incoming-1")
		s.plant(s.source, "t/p00000.incoming-2")
		s.plant(s.source, "t/p00007.incoming-1", topicdir.ManifestName)
		s.source.Start()
		s.awaitDirs(s.source, "p00007.incoming-1")
		s.Sleep(time.Second)
		require.False(t, work(s.source).Owes)
		kept := work(s.source).Quarantined
		require.Len(t, kept, 1)
		require.Equal(t, "partition", kept[0].Kind)

		s.plant(s.target, "t/p00000.old-1")
		s.target.Start()
		intercept(s.target, wire.OpHolds, func(wire.Message) error { return errors.New("it asks itself") })
		s.awaitDirs(s.target, "p00000")
	})
}

// A group converges through its own log, so a copy beside a replica has nothing to reingest.
func TestCopyOfAReplicatedPartitionIsRemoved(t *testing.T) {
	run(t, 1, func(s *stage) {
		spec := engine.TopicSpec{Name: "r", Partitions: 1}
		spec.Replicas = 3
		s.leader.Create(spec)
		s.Sleep(3 * time.Second)
		s.plant(s.source, "r/p00000.incoming-0", topicdir.ManifestName)
		s.source.Start()
		s.Await("the removal", time.Minute, func() bool {
			return len(simcluster.EventsOf[move.CopyRemoved](s.source)) > 0
		})
	})
}

// Only a change that may have left a copy delays a decommission until the next round.
func TestWhichChangesMayLeaveACopy(t *testing.T) {
	run(t, 1, func(s *stage) {
		first := s.Quorum.State()
		require.True(t, move.Outdated(nil, first), "before the first round")
		s.moveTo(s.target)
		moved := s.Quorum.State()
		require.True(t, move.Outdated(first, moved))
		s.leader.Create(engine.TopicSpec{Name: "u", Partitions: 1})
		require.False(t, move.Outdated(moved, s.Quorum.State()))
	})
}

// The target drops an aborted copy when it no longer expects the partition, or needs the space.
func TestWhenAnAbortedCopyIsKept(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(3)
		at := s.place()
		s.whenCopied(s.source.Machine.CrashProcess)
		state := s.Quorum.State()
		apply := func(c metastore.Change) {
			var err error
			state, err = state.Apply(c)
			require.NoError(t, err)
		}
		mark := func(m *member, draining, filling bool) {
			record, _ := state.Member(m.ID)
			record.Draining, record.Filling = draining, filling
			apply(metastore.PutMember(record))
		}
		expect := func(want bool, when string) {
			s.target.Do(func(n *node.Node) { require.Equal(t, want, move.Resumable(n.Node, state, at), when) })
		}
		apply(metastore.CancelMove(at))
		expect(false, "no move is likely")
		mark(s.target, false, true)
		expect(true, "the target is filling")
		mark(s.source, true, false)
		mark(s.target, true, false)
		expect(false, "the target is draining too")
		mark(s.target, false, false)
		expect(true, "the source is draining")

		likely, next := state, at
		next.Epoch++
		apply(metastore.SetTarget(next, s.leader.ID))
		expect(false, "the partition is moving elsewhere")
		apply(metastore.Flip(next))
		mark(s.target, false, true)
		expect(false, "it has another owner")

		state = likely
		d := s.target.Machine.Disk()
		s.target.Kill()
		d.SetCapacity(16 << 20) // only a disk with a size is monitored
		s.target.Start()
		s.Sleep(3 * time.Second)
		expect(true, "the disk has room")
		d.SetCapacity(d.Used())
		s.Sleep(3 * time.Second)
		expect(false, "the disk is full")
	})
}

// Each attempt opens the copy's log, so unrelated changes must not cut the backoff short.
func TestLeftoverRetriesBackOff(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(1)
		failCalls(s.source, sim.OpOpen, `\.old-0/fanout`)
		s.moveTo(s.target)
		s.Sleep(20 * time.Second)
		attempts := countCalls(s.source, sim.OpOpen, `\.old-0/fanout`)
		for _, name := range []string{"u", "v", "w"} {
			s.leader.Create(engine.TopicSpec{Name: name, Partitions: 1})
			s.Sleep(2 * time.Second)
		}
		require.True(t, work(s.source).Owes)
		require.LessOrEqual(t, *attempts, 1)
	})
}

// A stop waits for neither the rest of a removal nor a batch to reingest.
func TestStopCutsALeftoverShort(t *testing.T) {
	for op, left := range map[sim.Op]string{sim.OpRemove: "spare", sim.OpRead: "old"} {
		run(t, 1, func(s *stage) {
			s.leader.Create(engine.TopicSpec{Name: "unvisited", Partitions: 1})
			s.store(3)
			failCalls(s.source, sim.OpOpen, `\.old-0$`) // until the restart
			if op == sim.OpRead {
				s.whenCopied(s.isolate(s.source))
				s.store(1)
				s.end()
				s.World.Net().Heal()
			} else {
				s.moveTo(s.target)
			}
			s.awaitDirs(s.source, "p00000.old-0")
			s.source.Kill()
			s.source.Machine.ClearFaults()
			begun := false
			once(s.source, op, left+"-0/"+segment.File{}.Name(), func() {
				begun = true
				s.source.Machine.Process().Env().Sleep(5 * time.Second)
			})
			s.source.Start()
			s.Await("the visit", time.Minute, func() bool { return begun })
			s.source.Stop()
			require.Equal(t, []string{"p00000." + left + "-0"}, dirs(s.source))
			require.Empty(t, simcluster.EventsOf[move.Reingesting](s.source))
		})
	}
}

// A topic that a node cannot open stops its moves, but does not keep it from leaving.
func TestRefusedTopic(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(1)
		s.moveTo(s.target)
		s.awaitDirs(s.source)
		s.plant(s.target, "t", "incarnation")
		s.target.Start()
		s.Sleep(3 * time.Second)
		require.False(t, work(s.target).Owes)
		s.begin(s.source)
		s.Sleep(time.Second)
		require.Contains(t, work(s.source).Moves[0].LastError, "the source cannot open the topic")
	})
}

// The copies in a plain child keep the fields of a tracked parent's messages.
func TestLeftoverOfAPlainTopicKeepsFields(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.whenCopied(s.isolate(s.source))
		m := engine.Message{Topic: "t", Payload: []byte("copy")}
		m.Fields = (&segment.Attributes{ID: "original", SentMs: 1}).Append(nil)
		require.NoError(t, s.source.Try(func(n *node.Node) error { return n.Engine.Produce(m) }))
		s.end()
		s.World.Net().Heal()
		s.awaitDirs(s.source, "p00000.aside-0")
		require.Equal(t, m.Fields, simcluster.EventsOf[move.Reingesting](s.source)[0].Messages[0].Fields)
	})
}
