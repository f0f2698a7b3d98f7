package engine_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/metastore/metastoretest"
	"narad/internal/record"
	"narad/internal/statefile"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/enginetest"
)

// backUpMetastore copies a stopped engine's metastore, and returns a function that restores it.
func backUpMetastore(l *enginetest.Lab) (restore func()) {
	open := func(path string) vfs.Dir {
		dir, err := disk.FS(l.Machine.Disk()).OpenRoot(path, false)
		require.NoError(l.T, err)
		return dir
	}
	dir, files := open("data/"+engine.MetastoreDirName), map[string][]byte{}
	defer dir.Close()
	entries, err := dir.List()
	require.NoError(l.T, err)
	for _, entry := range entries {
		files[entry.Name], err = vfs.ReadFile(dir, entry.Name, 1<<24)
		require.NoError(l.T, err)
	}
	return func() {
		root, dir := open("data"), open("data/"+engine.MetastoreDirName)
		defer root.Close()
		defer dir.Close()
		for _, entry := range entries {
			require.NoError(l.T, vfs.ReplaceFile(dir, entry.Name, files[entry.Name]))
		}
		require.NoError(l.T, statefile.RemoveCleanMark(root))
	}
}

// rollbackCase is a script in which the engine starts once with a metastore that lacks topic t's
// incarnation, none of whose messages has reached its partition.
type rollbackCase struct {
	purged bool                  // the older metastore knows an earlier incarnation
	wait   time.Duration         // between the produces and the stop
	fault  func(*enginetest.Lab) // before the start with the older metastore
	change func(*enginetest.Lab) // after that start
}

// play requires all messages to be delivered once the newer metastore is back.
func (r rollbackCase) play(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		spec := engine.TopicSpec{Name: "t", Partitions: 1}
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "other"})
		if r.purged {
			l.CreateTopic(spec)
		}
		l.Close()
		older := backUpMetastore(l)
		if l.MustBoot(); r.purged {
			l.PurgeTopic("t")
		} else {
			l.CreateTopic(spec)
		}
		l.Sleep(time.Second)
		l.Hide("topics/t/p00000")
		sendNumbered(l, "t", 0, 0, 10)
		l.Sleep(r.wait)
		require.Equal(t, r.wait > dispatch.SpillAfter, len(l.Engine.SpillLogs()) == 1)
		l.Machine.CrashProcess()
		l.Machine.ClearFaults()
		newer := backUpMetastore(l)

		if older(); r.fault != nil {
			r.fault(l)
		}
		if l.Boot(engine.Options{}) == nil {
			if l.Machine.ClearFaults(); r.change != nil {
				r.change(l)
			}
			l.Sleep(engine.RecheckInterval + 2*dispatch.SpillAfter)
		}
		l.Machine.CrashProcess()
		l.Machine.ClearFaults()

		newer()
		l.MustBoot()
		l.Sleep(time.Minute)
		require.Equal(t, numbered(0, 10), l.DrainPartition("t", 0))
	})
}

// Starting with an older metastore discards no message in the WAL or a spill log, even after a
// purge or if any operation on the topic directories fails.
func TestOlderMetastoreDiscardsNothing(t *testing.T) {
	create := func(l *enginetest.Lab) { l.CreateTopic(engine.TopicSpec{Name: "t"}) }
	scripts := map[string]rollbackCase{
		"created":            {},
		"created twice":      {change: create},
		"purged":             {purged: true},
		"purged and deleted": {purged: true, change: func(l *enginetest.Lab) { l.DeleteTopic("t") }},
	}
	for name, r := range scripts {
		for _, r.wait = range []time.Duration{0, 2 * dispatch.SpillAfter} {
			name := fmt.Sprint(name, " ", r.wait)
			t.Run(name, r.play)
			for _, path := range []string{"topics", "topics/t", "topics/t/incarnation"} {
				for call := 1; call <= testsize.Pick(1, 3, 8); call++ {
					r := r
					r.fault = func(l *enginetest.Lab) { l.Machine.ArmFault(sim.FailRetryable, sim.OpAny, "data/"+path, call) }
					t.Run(fmt.Sprint(name, " ", path, " ", call), r.play)
				}
			}
			r := r
			r.fault = func(l *enginetest.Lab) { l.Hide("topics/t") }
			t.Run(name+" unreadable", r.play)
		}
	}
}

// A purge's new directory was not yet in place. It is quarantined, and found again with the newer
// metastore.
func TestOlderMetastoreMeetsAnIncompletePurge(t *testing.T) {
	rollbackCase{purged: true, fault: func(l *enginetest.Lab) {
		info, _ := l.Engine.Metastore().Get("t")
		next := topicdir.NextName(info)
		l.EditTopics(func(topics vfs.Dir) { require.NoError(t, topics.Rename("t", next)) })
	}}.play(t)
}

// After a graceful shutdown, an older metastore is rejected and no directory is touched.
func TestMetastoreOlderThanMessages(t *testing.T) {
	dir := t.TempDir()
	root, err := vfs.OS{}.OpenRoot(dir, false)
	require.NoError(t, err)
	defer root.Close()
	run := func(topics ...string) {
		e, err := engine.OpenCore(dir, engine.Options{})
		require.NoError(t, err)
		for _, name := range topics {
			_, err := e.CreateTopic(engine.TopicSpec{Name: name})
			require.NoError(t, err)
			require.NoError(t, e.Produce(engine.Message{Topic: name, Payload: []byte(name)}))
		}
		require.NoError(t, e.Close())
	}
	run("early")
	files := map[string][]byte{}
	for _, name := range []string{metastore.SnapshotFile, metastore.JournalFile} {
		d, err := root.OpenDir(engine.MetastoreDirName)
		require.NoError(t, err)
		files[name], err = vfs.ReadFile(d, name, 1<<20)
		require.NoError(t, err)
		require.NoError(t, d.Close())
	}
	run("late")
	d, err := root.OpenDir(engine.MetastoreDirName)
	require.NoError(t, err)
	late := map[string][]byte{}
	for name, b := range files {
		late[name], err = vfs.ReadFile(d, name, 1<<20)
		require.NoError(t, err)
		require.NoError(t, vfs.ReplaceFile(d, name, b))
	}
	_, err = engine.OpenCore(dir, engine.Options{})
	var corrupt *engine.CorruptError
	require.ErrorAs(t, err, &corrupt)
	require.Equal(t, engine.MetastoreDirName, corrupt.File)
	var external engine.Options
	external.Metastore = metastoretest.NewStore()
	_, err = engine.OpenCore(dir, external)
	require.ErrorAs(t, err, &corrupt)

	for name, b := range late { // restored
		require.NoError(t, vfs.ReplaceFile(d, name, b))
	}
	require.NoError(t, d.Close())
	e, err := engine.OpenCore(dir, engine.Options{})
	require.NoError(t, err)
	for _, name := range []string{"early", "late"} {
		got, err := e.Consume(&private.ConsumeRequest{Topic: name, Wait: 10 * time.Second})
		require.NoError(t, err)
		require.Equal(t, name, string(got.Payload))
	}
	require.NoError(t, e.Close())
}

// A node of a cluster keeps the messages of a topic that an older metastore lacks, whether or not
// it has the topic's directory, and whichever call fails while it protects them. They count as its
// backlog until it has caught up.
func TestOlderClusterMetastoreDiscardsNothing(t *testing.T) {
	for _, has := range []string{"the partition", "the directory", "nothing"} {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			older, owner := c.Meta, has == "the partition"
			noMkdir := sim.FaultPlan{MetaEIO: 1e6, NoEffect: true, Only: enginetest.Contains("topics/")}
			for _, n := range c.Nodes {
				if has == "nothing" {
					n.Machine.SetFaults(noMkdir)
				}
			}
			c.Leader.CreateTopic(enginetest.PlainSpec(0))
			c.Sleep(time.Second)
			fits := func(n *enginetest.Peer) bool { return firstPartition(n.Lab).Here() == owner }
			n := c.Nodes[slices.IndexFunc(c.Nodes, fits)]
			if owner {
				n.Hide("topics/t/p00000")
			}
			sendNumbered(n.Lab, "t", 0, 0, 10)
			c.Await("the spill", func() bool { return len(n.Engine.SpillLogs()) > 0 })
			c.Sleep(time.Second)
			for _, n := range c.Nodes {
				n.Machine.CrashProcess()
				n.Machine.ClearFaults()
			}
			start := n.Machine.Disk().Clone()

			// Without a rollback, a deletion leaves nothing.
			c.Leader.Up()
			c.Leader.DeleteTopic("t")
			c.Leader.Machine.CrashProcess()
			n.Machine.ReplaceDisk(start.Clone())
			n.Up()
			c.Await("the discard", func() bool { return len(n.Engine.SpillLogs()) == 0 })
			n.Call(func(e *engine.Core) { require.Empty(t, e.Quarantined()) })

			for nth, calls := 0, 0; calls >= nth-1; nth++ {
				n.Machine.CrashProcess()
				n.Machine.ReplaceDisk(start.Clone())
				c.Meta, c.MetaErr = older, metastore.ErrNoLeader
				n.Up()
				c.Sleep(time.Second)
				require.EqualValues(t, 10, n.Engine.Backlog())

				calls, c.MetaErr = 0, nil
				n.Machine.AimFault(sim.FailRetryable, sim.OpAny, func(path string) bool {
					if strings.HasPrefix(path, "data/topics") {
						calls++
					}
					return calls == nth && nth > 0
				})
				c.Sleep(5 * time.Second)
				n.Machine.ClearFaults()
				n.Call(func(e *engine.Core) {
					require.Len(t, e.SpillLogs(), 1, "call %d", nth)
					require.EqualValues(t, 10, e.SpillLogs()[0].Messages, "call %d", nth)
					require.Equal(t, has != "nothing", len(e.Quarantined()) == 1, "call %d", nth)
					require.Zero(t, e.Backlog(), "call %d", nth)
				})
			}
		})
	}
}

// A topic that leaves a running node's metastore without a topic tombstone keeps its messages.
func TestTopicWithoutATombstoneIsQuarantined(t *testing.T) {
	enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
		s.Decide(metastore.Change{
			Op: "delete", Topic: &metastore.Topic{Name: "t", ID: s.At.Incarnation},
		})
		s.Sleep(5 * time.Second)
		s.Call(func(e *engine.Core) { require.Len(t, e.Quarantined(), 1) })
	})
}

// The messages of an unknown topic that has no directory are reported at every start, with the
// command that gets them back. An operator abandons them by removing their spill log.
func TestHeldMessagesCanBeAbandoned(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.Call(func(e *engine.Core) {
			unknown := record.Produce{Topic: "t", Incarnation: "0123456789abcdef", Payload: []byte("x")}
			_, err := e.WAL().Append(record.AppendProduce(nil, unknown))
			require.NoError(t, err)
		})
		l.Sleep(2 * dispatch.SpillAfter)
		require.ErrorContains(t, enginetest.EventsOf[dispatch.RecordHeld](l)[0].Err, "narad salvage")
		enginetest.Restarts["graceful"](l)
		kept := enginetest.EventsOf[event.DirectoryKept](l)
		require.Len(t, kept, 1)

		l.Sleep(2 * dispatch.SpillAfter)
		l.Close()
		l.Tamper(kept[0].Path, vfs.RemoveAll)
		l.MustBoot()
		require.Empty(t, l.Engine.SpillLogs())
	})
}

// A state may be older than the directories until the leader has confirmed it, and says nothing
// about a volume that it does not know.
func TestDoubtfulStateChangesNoDirectory(t *testing.T) {
	for name, doubt := range map[string]func(s *enginetest.MoveSource){
		"unconfirmed": func(s *enginetest.MoveSource) {
			s.Decide(metastore.Flip(s.At))
			s.Trio.MetaErr = metastore.ErrNoLeader
		},
		"no member record": func(s *enginetest.MoveSource) { s.Trio.Meta = &metastore.State{} },
	} {
		enginetest.RunMove(t, false, func(s *enginetest.MoveSource) {
			for _, n := range s.Trio.Nodes {
				n.Machine.CrashProcess()
			}
			actual := s.Trio.Meta
			doubt(s)
			s.Up()
			s.Sleep(3 * time.Second)
			s.Machine.CrashProcess()
			s.Trio.Meta, s.Trio.MetaErr = actual, nil
			s.Up()
			s.Sleep(time.Second)
			require.Len(t, s.DrainPartition("t", 0), 3, name)
		})
	}
}
