package engine

import (
	"encoding/binary"
	"fmt"
	"io/fs"
	"path"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/internal/statefile"
	"narad/segment"
)

func replaceByCopy(d vfs.Dir, name string) error {
	content, err := vfs.ReadFile(d, name, 1<<24)
	if err != nil {
		return err
	}
	return vfs.ReplaceFile(d, name, content)
}

// eachUnlink runs a test for each way in which an open file can lose its name.
func eachUnlink(t *testing.T, test func(l *lab, unlink func(file string))) {
	for name, unlink := range map[string]func(*lab, string){
		"removed":           func(l *lab, file string) { l.tamper(file, vfs.RemoveAll) },
		"replaced":          func(l *lab, file string) { l.tamper(file, replaceByCopy) },
		"directory removed": func(l *lab, file string) { l.tamper(path.Dir(file), vfs.RemoveAll) },
		"directory renamed": func(l *lab, file string) { l.tamper(path.Dir(file), moveAway) },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(l *lab) {
				l.mustBoot()
				test(l, func(file string) { unlink(l, file) })
			})
		})
	}
}

func TestUnlinkedWALAcceptsNothing(t *testing.T) {
	eachUnlink(t, func(l *lab, unlink func(string)) {
		l.topic(one(time.Minute))
		l.produce("t", "first")
		l.sleep(time.Second)
		unlink("ingress/produce/00000000000000000001.wal")
		l.call(func(e *core) {
			require.Error(l.t, e.Produce(Message{Topic: "t", Partition: Pin(0), Payload: []byte("second")}))
			require.ErrorIs(l.t, e.Ingress().Failed, vfs.ErrUnlinked)
		})
	})
}

func TestUnlinkedPartitionLogConfirmsNothing(t *testing.T) {
	eachUnlink(t, func(l *lab, unlink func(string)) {
		l.topic(TopicSpec{Name: "t", Partitions: 2})
		l.sendNumbered("t", 0, 0, 5)
		l.sleep(time.Second)
		l.mustConsume("t")
		unlink("topics/t/p00000/00000000000000000000.log")
		l.sendNumbered("t", 0, 5, 10)
		l.sleep(3 * spillAfter)
		for range 9 { // the open file still serves its records
			l.mustConsume("t")
		}
		stops["killed"](l)
		var got []string
		for d, err := l.consume("t", 0); err == nil; d, err = l.consume("t", 0) {
			got = append(got, string(d.Payload))
		}
		require.Subset(l.t, got, numbered(5, 10))
	})
}

func TestUnlinkedSpillLogAcceptsNothing(t *testing.T) {
	eachUnlink(t, func(l *lab, unlink func(string)) {
		l.topic(one(time.Minute))
		l.hide("topics/t/p00000")
		l.sendNumbered("t", 0, 0, 5)
		l.sleep(2 * spillAfter)
		unlink(l.engine.SpillLogs()[0].Dir + "/00000000000000000001.wal")
		l.sendNumbered("t", 0, 5, 10)
		l.sleep(spillAfter)
		l.m.ClearFaults()
		l.sleep(time.Minute)
		require.Subset(l.t, l.drained("t", 0), numbered(5, 10))
	})
}

// COM-32: no flipped bit in consumer.offset skips a message, however the node has stopped.
func TestOffsetFileAhead(t *testing.T) {
	for name, stop := range map[string]func(*lab){
		"graceful": func(l *lab) { l.close() },
		"crash":    func(l *lab) { l.m.CrashProcess() },
		"power":    func(l *lab) { l.m.PowerLoss() },
	} {
		for _, frontier := range []uint64{4, 1 << 40} { // within the log, and beyond its end
			inWorld(t, func(l *lab) {
				l.mustBoot()
				l.topic(one(time.Minute))
				l.sendNumbered("t", 0, 0, 10)
				require.NoError(t, l.ack(l.mustConsume("t")))
				l.sleep(70 * time.Second) // until consumer.offset is synced
				stop(l)
				flipped := binary.BigEndian.AppendUint64(nil, frontier)
				l.tamper("topics/t/p00000/consumer.offset", replaceBy(flipped))
				l.mustBoot()
				l.mustConsume("t")
				stops["power"](l) // the repair is durable
				require.Equal(t, numbered(1, 10), l.drained("t", 0), name)
				require.Equal(t, 1, count[event.OffsetFileRepaired](l), name)
				require.Zero(t, count[event.FrontierClamped](l), name)
			})
		}
	}
}

// The directory cannot identify the topic, and the older metastore advances past the newer one.
func TestOlderMetastoreWithoutTheDirectory(t *testing.T) {
	for _, incarnation := range []string{"", "damaged", "0123456789abcdef"} {
		for _, wait := range []time.Duration{0, 2 * spillAfter} {
			t.Run(fmt.Sprint(incarnation, wait), rollbackCase{
				wait: wait,
				fault: func(l *lab) {
					if l.tamper("topics/t", moveAway); incarnation != "" {
						l.tamper("topics/t", vfs.Dir.Mkdir)
						l.tamper("topics/t/incarnation", replaceBy([]byte(incarnation)))
					}
				},
				change: func(l *lab) {
					l.topic(TopicSpec{Name: "a"})
					l.topic(TopicSpec{Name: "b"})
					stops["graceful"](l)
					l.sleep(3 * spillAfter)
					require.Len(l.t, l.engine.SpillLogs(), 1)
					require.Zero(l.t, l.engine.Backlog(), "quarantine must not block a decommission")
					l.onDisk(func(d vfs.Dir) { require.NoError(l.t, d.Rename("moved away", "t")) })
				},
			}.play)
		}
	}
}

// Older metadata has fewer partitions, so the start must look for directories beyond that count.
func TestOlderMetastoreReportsExtraPartitions(t *testing.T) {
	inWorld(t, func(l *lab) {
		grow := func(e *core) {
			_, err := e.AlterTopic("t", TopicPatch{Partitions: new(3)})
			require.NoError(t, err)
			require.Empty(t, e.Quarantined())
		}
		l.mustBoot()
		l.topic(one(time.Minute))
		older := l.backUpMetastore()
		l.call(grow)
		l.sendNumbered("t", 1, 0, 5)
		l.sleep(time.Second)
		l.close()
		older()
		l.mustBoot()
		l.call(func(e *core) { require.Len(t, e.Quarantined(), 1) })
		l.call(grow)
		require.Equal(t, numbered(0, 5), l.drained("t", 1))
	})
}

// The partition has a record that this node accepted before it was restored from a backup.
func TestRetentionAfterWALRestore(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(time.Minute))
		l.call(func(e *core) {
			info, _ := e.Topic("t")
			log, err := e.LogAt(dispatch.Address{Topic: "t", Incarnation: info.ID})
			require.NoError(t, err)
			origin := record.Origin{Log: e.wal.Origin(1).Log ^ 1, Seq: 50}
			_, err = log.Commit([]segment.Record{{Payload: []byte("x"), Origin: origin}})
			require.NoError(t, err)
			removed, err := log.Retain(segment.NeverMs)
			require.NoError(t, err)
			require.EqualValues(t, 1, removed.Records)
		})
	})
}

// A fan-out cursor beyond the end of its log would skip the next records. It is moved back, unless
// the file is another partition's.
func TestCursorBeyondTheLog(t *testing.T) {
	for partition, want := range []int64{0, 5} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(one(0))
			l.topic(TopicSpec{Name: "child", Partitions: 1})
			cursor := topicdir.InitialCursor(l.attach("t", "child", 0), 0)
			cursor.Next = 5
			l.editPartition(topicdir.Cursors{
				Incarnation: l.first().Address().Incarnation,
				Partition:   int32(partition),
				Cursors:     []topicdir.Cursor{cursor},
			}.Write)
			l.requireEmpty("t", 0)
			l.editPartition(func(dir vfs.Dir) error {
				file, err := topicdir.ReadCursors(dir)
				require.Equal(t, want, file.Cursors[0].Next)
				return err
			})
		})
	}
}

// whichever file call fails while a log that has lost its records is opened, nothing that
// refers to the old records applies to the new ones.
func TestClampSurvivesEveryFailedCall(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.topic(TopicSpec{Name: "child", Partitions: 1, Tracked: true})
		cursor := topicdir.InitialCursor(l.attach("t", "child", 0), 0)
		cursor.Next = 2
		l.produce("t", "a", "b")
		require.Len(t, l.all("t"), 2)
		l.close()
		id := l.first().Address().Incarnation
		l.editPartition(topicdir.Cursors{Incarnation: id, Cursors: []topicdir.Cursor{cursor}}.Write)
		l.tamper("topics/t/p00000/00000000000000000000.log", vfs.Dir.Remove)
		l.tamper("topics/t/p00000/"+segment.BoundsFile, vfs.Dir.Remove)
		l.tamper(statefile.CleanMarkName, vfs.Dir.Remove)
		l.m.Disk().SyncAll()
		image := l.m.Disk().Clone()

		l.withEachCallFailing("data/topics/t/p00000", func(failed func() string) {
			l.mustBoot()
			l.call(func(*core) { _, _ = l.first().OpenLog() })
			path := failed()
			l.call(func(e *core) { require.NoError(t, e.ProduceBatch("t", delayed(3, 0))) })
			l.sleep(2 * time.Second)
			stops["power"](l)
			require.Equal(t, []string{"0", "1", "2"}, l.all("t"), path)
			file, err := topicdir.ReadCursors(l.partitionDir())
			require.NoError(t, err)
			require.Zero(t, file.Cursors[0].Next, path)
		})

		l.m.ReplaceDisk(image)
		l.withEachCallFailing("data/topics/t/p00000/consumer.", func(failed func() string) {
			l.mustBoot()
			l.call(func(*core) { _, _ = l.first().OpenLog() })
			failed()
			l.requireEmpty("t", 0)
			stops["graceful"](l) // the second attempt has left no doubt
		})
	})
}

// A link whose cursor is missing or damaged must not start beyond the end of the log either.
func TestAttachPointBeyondTheLog(t *testing.T) {
	for damaged, want := range []int64{2, 0} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(one(0))
			l.topic(TopicSpec{Name: "child", Partitions: 1})
			l.produce("t", "a", "b")
			l.sleep(time.Second)
			id := l.first().Address().Incarnation
			l.call(func(e *core) {
				child, _ := e.meta.Get("child")
				link := metastore.Link{Child: "child", Epoch: "0123456789abcdef"}
				link.Starts = []metastore.Start{{Offset: 5}}
				tie := metastore.ParentLink{Parent: "t", ParentID: id, Link: link}
				require.NoError(t, e.meta.Propose(metastore.Attach(tie, child.ID)))
			})
			if damaged == 1 {
				l.tamper("topics/t/p00000/"+topicdir.CursorsName, replaceBy([]byte("rot")))
			}
			for range 2 {
				stops["graceful"](l)
				l.mustConsume("t")
			}
			file, err := topicdir.ReadCursors(l.partitionDir())
			require.NoError(t, err)
			require.Equal(t, id, file.Incarnation)
			require.Len(t, file.Cursors, 1)
			require.Equal(t, want, file.Cursors[0].Next)
		})
	}
}

// An attach point from another lineage must not become a cursor of this one. Fan-out would trust
// it, and skip the records that have replaced the lost ones.
func TestAttachPointOfAnotherLineageIsNotClamped(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.topic(TopicSpec{Name: "child", Partitions: 1})
		l.into(0, texts(2)...)
		l.call(func(e *core) {
			child, _ := e.meta.Get("child")
			link := metastore.Link{Child: "child", Epoch: "0123456789abcdef"}
			link.Starts = []metastore.Start{{Offset: 5, Lineage: 7}}
			tie := metastore.ParentLink{Parent: "t", ParentID: l.first().Address().Incarnation, Link: link}
			require.NoError(t, e.meta.Propose(metastore.Attach(tie, child.ID)))
		})
		stops["graceful"](l)
		l.mustConsume("t")
		_, err := topicdir.ReadCursors(l.partitionDir())
		require.ErrorIs(t, err, fs.ErrNotExist)
	})
}
