package fanout_test

import (
	"bytes"
	"encoding/json"
	"math/big"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/fanout"
	"narad/cluster/node"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
	"narad/segment"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/simcluster"
)

// FAN-04, FAN-14: power is lost at each step of a copy. The child grows before the retry.
func TestPowerLossAtEachCopyStep(t *testing.T) {
	repeated := 0
	for step := 1; step <= 90; step++ {
		config := singleNode
		config.Seed = uint64(step)
		report(t, config, func(f *rig) {
			f.createChild(2, time.Second)
			want := f.produce(0, 12)
			f.Sleep(900 * time.Millisecond)
			f.at.Machine.ArmCrash(sim.PowerFailure, step)
			f.Sleep(500 * time.Millisecond)
			f.at.Machine.Disarm()
			f.at.Machine.JumpWall(-2 * time.Second) // so that the retry waits
			f.restart(f.at)
			f.alter("child", engine.TopicPatch{Partitions: new(5)})
			f.Sleep(time.Second)
			later := f.produce(0, 20)
			f.awaitLevel()
			f.requireChild(want, later)
			require.NotEmpty(t, f.stored(4))
			if sent(f.at) > 32 {
				repeated++
			}
		})
	}
	require.Greater(t, repeated, 10)
	require.Less(t, repeated, 90, "the steps do not reach the end of the copy")
}

// F4: the first records under a new layout are resent after a crash.
func TestNewLayoutSurvivesACrash(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(2, 0)
		f.Sleep(100 * time.Millisecond)
		f.alter("child", engine.TopicPatch{Partitions: new(5)})
		want := f.produce(0, 20)
		f.awaitLevel()
		f.restart(f.at)
		f.awaitLevel()
		require.EqualValues(t, 40, sent(f.at))
		f.requireChild(want)
	})
}

// FAN-04, Q-86
func TestCursorsOutliveTheProcess(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(3, 0)
		f.produce(0, 10)
		f.Sleep(2 * time.Second)
		f.restart(f.at)
		f.produce(0, 10)
		f.awaitLevel()
		f.at.Stop()
		f.restart(f.at)
		f.awaitLevel()
		require.EqualValues(t, 20, sent(f.at))
	})
}

func isFirstLog(path string) bool {
	return strings.Contains(path, "parent/p00000/") && strings.HasSuffix(path, ".log")
}

// INV-39: nothing else wakes the worker, so the age of its backlog would stay unknown.
func TestPausedChildRetriesAFailedRead(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(3, 0)
		f.pause(true)
		f.produce(0, 1)
		f.Sleep(2 * time.Second)
		m := f.at.Machine
		reads := 0
		m.Hold = func(point string) time.Duration {
			if point == "fanout: log found, not read" {
				reads++
				if reads <= 3 { // a start wakes the worker more than once
					m.AimFault(sim.FailEIO, sim.OpRead, isFirstLog)
				}
			}
			return 0
		}
		f.restart(f.at)
		f.Await("the age", time.Minute, func() bool { return f.child().Partitions[0].AgeMs > 0 })
		require.Greater(t, reads, 3)
	})
}

func (f *rig) inParent(fn func(vfs.Dir) error) {
	f.must(func(n *node.Node) error {
		return n.Engine.InDirectory(dispatch.Address{Topic: "parent", Incarnation: f.parent.ID}, fn)
	})
}

func TestDamagedCursorsCostOnlyWork(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.produce(0, 10)
		f.createChild(3, 0)
		want := f.produce(0, 10)
		f.awaitLevel()
		f.pause(true)
		want = append(want, f.produce(0, 5)...)
		f.Sleep(2 * time.Second)
		f.inParent(func(dir vfs.Dir) error {
			b, _ := vfs.ReadFile(dir, topicdir.CursorsName, 1<<20)
			return vfs.ReplaceFile(dir, topicdir.CursorsName, bytes.Replace(b, []byte(":20"), []byte(":25"), 1))
		})
		f.restart(f.at)
		f.pause(false)
		f.awaitLevel()
		f.requireChild(want)
		require.ErrorIs(t, simcluster.EventsOf[fanout.CursorsFailed](f.at)[0].Cause, topicdir.ErrDamaged)
	})
}

// An operator has copied the file from elsewhere. Its cursor is ahead of what the child has.
func TestForeignCursorsAreIgnored(t *testing.T) {
	for _, spoil := range []func(*topicdir.Cursors){
		func(file *topicdir.Cursors) { file.Incarnation += "0" },
		func(file *topicdir.Cursors) { file.Partition++ },
	} {
		report(t, singleNode, func(f *rig) {
			f.createChild(3, 0)
			f.pause(true)
			want := f.produce(0, 5)
			f.restartWithCursors(0, func(file *topicdir.Cursors) {
				file.Cursors[0].Next = 3
				spoil(file)
			})
			f.requireChild(want)
		})
	}
}

// restartWithCursors edits the cursors of a paused link, and lets it catch up after a restart.
func (f *rig) restartWithCursors(partition int32, edit func(*topicdir.Cursors)) {
	f.Sleep(2 * time.Second)
	at := dispatch.Address{Topic: "parent", Incarnation: f.parent.ID, Partition: partition}
	f.must(func(n *node.Node) error {
		return n.Engine.InDirectory(at, func(dir vfs.Dir) error {
			file, err := topicdir.ReadCursors(dir)
			require.NoError(f.T, err)
			edit(&file)
			return file.Write(dir)
		})
	})
	f.restart(f.at)
	f.pause(false)
	f.awaitLevel()
}

// An operator silently restores one partition's files. New records reuse the offsets of records
// that the child already has.
func TestReusedOffsetsAreNotDuplicates(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(1, 0)
		first := f.produce(0, 5)
		f.Sleep(5 * time.Second)
		var files []vfs.Info
		backup := map[string][]byte{}
		f.inParent(func(dir vfs.Dir) (err error) {
			files, err = dir.List()
			for _, file := range files {
				backup[file.Name], _ = vfs.ReadFile(dir, file.Name, 1<<20)
			}
			return err
		})
		second := f.produce(0, 5)
		f.Sleep(5 * time.Second)
		for _, file := range files {
			f.inParent(func(dir vfs.Dir) error { return vfs.ReplaceFile(dir, file.Name, backup[file.Name]) })
		}
		f.restart(f.at)
		third := f.produce(0, 5)
		f.awaitLevel()
		require.EqualValues(t, 10, f.child().Partitions[0].Next)
		f.requireChild(first, second, third)
	})
}

func TestDamagedRecordsAreCounted(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(3, 0)
		f.pause(true)
		f.produce(0, 3)
		f.Sleep(5 * time.Second)
		want := f.produce(0, 4)
		f.Sleep(5 * time.Second)
		f.inParent(func(dir vfs.Dir) error {
			const name = "00000000000000000000.log"
			b, _ := vfs.ReadFile(dir, name, 1<<20)
			return vfs.ReplaceFile(dir, name, bytes.Replace(b, []byte("key1"), []byte("key?"), 1))
		})
		f.restart(f.at)
		f.pause(false)
		f.awaitLevel()
		f.requireChild(want)
		require.EqualValues(t, 3, f.child().Dropped)
	})
}

// Each partition of a maximum-size parent is a distinct source for a child partition.
func TestChildRemembersEachPartitionOfItsParent(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.alter("parent", engine.TopicPatch{Partitions: new(engine.MaxPartitions)})
		f.createChild(1, 0)
		var want []int
		for p := range int32(engine.MaxPartitions) {
			want = append(want, f.produce(p, 1)...)
		}
		f.Sleep(10 * time.Second)
		for p := range int32(engine.MaxPartitions) {
			at := dispatch.Address{Topic: "parent", Incarnation: f.parent.ID, Partition: p}
			f.must(func(n *node.Node) error { return n.Engine.InDirectory(at, topicdir.Cursors{}.Write) })
		}
		f.restart(f.at)
		f.awaitLevel()
		require.EqualValues(t, 2*len(want), sent(f.at))
		f.requireChild(want)
	})
}

func TestCopiesWaitWhileTheDiskIsNearlyFull(t *testing.T) {
	config := singleNode
	config.Options = func(m *simcluster.Member, o *node.Options) {
		singleNodeOptions(m, o)
		m.Machine.Disk().SetCapacity(64 << 20)
		o.Engine.MinFreeBytes = 1 << 20
	}
	report(t, config, func(f *rig) {
		f.createChild(3, 20*time.Second)
		want := f.produce(0, 5)
		f.at.Machine.Disk().SetCapacity(1 << 20)
		f.Sleep(time.Minute)
		f.requireChild()
		f.at.Machine.Disk().SetCapacity(64 << 20)
		f.awaitLevel()
		f.requireChild(want)
	})
}

// RET-08, FAN-05: after a crash the cursor trails records that were already copied. They must not
// be counted as lost.
func TestRetentionLossIsCountedExactly(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.alter("parent", engine.TopicPatch{Retention: new(time.Hour)})
		f.produce(0, 3)
		f.createChild(3, 0)
		f.Sleep(100 * time.Millisecond)
		before := f.produce(0, 5)
		f.awaitLevel()
		f.pause(true)
		f.restart(f.at)
		f.produce(0, 7)
		f.Sleep(150 * time.Minute)
		after := f.produce(0, 4)
		f.restart(f.at) // so that the child's logs must be opened, which fails at first
		f.Await("an age, although the cursor's record is gone", time.Minute, func() bool {
			return f.child().Partitions[0].AgeMs > 0
		})
		f.at.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: func(path string) bool {
			return strings.Contains(path, "topics/child/")
		}})
		f.pause(false)
		f.Sleep(time.Second)
		f.at.Machine.ClearFaults()
		f.awaitLevel()
		f.requireChild(before, after)
		dropped := simcluster.EventsOf[fanout.Dropped](f.at)
		require.Equal(t, []fanout.Dropped{{Cursor: dropped[0].Cursor, From: 3, Below: 15, Records: 7}}, dropped)
		require.EqualValues(t, 7, f.child().Dropped)
	})
}

// FAN-06, FAN-07: the log closes after the worker obtains it but before the worker reads.
func TestClosedLogIsNotAGap(t *testing.T) {
	config := singleNode
	config.Options = func(m *simcluster.Member, o *node.Options) {
		singleNodeOptions(m, o)
		o.Engine.IdleAfter = time.Minute
	}
	report(t, config, func(f *rig) {
		f.createChild(3, 0)
		f.World.Linger("fanout: log found, not read", 10*time.Minute)
		var want []int
		failed := false
		for !failed {
			want = append(want, f.produce(0, 2)...)
			for c := f.child(); c.Lag > 0; c = f.child() {
				failed = failed || c.Partitions[0].Failing
				f.Sleep(10 * time.Second)
			}
			require.Empty(t, simcluster.EventsOf[fanout.Dropped](f.at))
		}
		f.requireChild(want)
	})
}

// FAN-07: the log has been closed as idle by the time a record is due, and does not open at first.
func TestDueRecordWaitsForItsLog(t *testing.T) {
	config := singleNode
	config.Options = func(m *simcluster.Member, o *node.Options) {
		singleNodeOptions(m, o)
		o.Engine.IdleAfter = time.Minute
		o.Fanout.Event = nil // it is optional
	}
	report(t, config, func(f *rig) {
		f.createChild(1, 5*time.Minute)
		want := f.produce(0, 2)
		f.Sleep(4 * time.Minute)
		f.at.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: isFirstLog})
		f.Sleep(2 * time.Minute)
		f.requireChild()
		f.at.Machine.ClearFaults()
		f.Sleep(5 * time.Second)
		f.requireChild(want)
	})
}

// A topic is deleted between the two uses of its log in one copy.
func TestCopyFailsOnceItsLogHasGone(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.must(endings["delete"])
		r := segment.Record{Fields: (&segment.Attributes{ID: "a"}).Append(nil)}
		f.at.Do(func(n *node.Node) {
			inParent, inChild := fanout.FindDuplicates(n.Fanout, f.firstAddress(), r)
			require.Error(t, inParent)
			require.Error(t, inChild)
		})
	})
}

// FAN-14
func TestOnlyFailedPartitionIsResent(t *testing.T) {
	report(t, three, func(f *rig) {
		f.createChild(3, 0)
		f.at = f.Owner("parent", 0)
		away, responded := f.Owner("child", 0), 0
		away.Kill()
		f.at.Node.Calls().Observe(func(op wire.Op, _ time.Duration, err error) {
			if op == wire.OpCopy && err == nil {
				responded++
			}
		})
		want := f.produce(0, 30)
		f.Sleep(20 * time.Second)
		require.Equal(t, 1, responded)
		require.Len(t, simcluster.EventsOf[fanout.Stalled](f.at), 1)

		var ahead fanout.Ahead
		cursor := f.child().Partitions[0]
		require.NoError(t, json.Unmarshal(cursor.Detail, &ahead))
		stored := slices.Concat(f.stored(1), f.stored(2))
		for n := int(cursor.Next); n < len(want); n++ { // a number is also an offset
			isAhead := new(big.Int).SetBytes(ahead.Bits).Bit(n-int(ahead.First)) == 1
			require.Equal(t, slices.Contains(stored, n), isAhead, n)
		}

		f.restart(away)
		f.awaitLevel()
		f.requireChild(want)
		require.Empty(t, f.child().Partitions[0].Detail)
	})
}

// FAN-02, FAN-03: the replica holds everything that was on the lost volume. Records from the
// replacement volume are copied too, even though their offsets are reused or below the attach
// point.
func TestReplicaOutlivesTheVolumeOfItsParent(t *testing.T) {
	report(t, three, func(f *rig) {
		f.produce(anyPartition, 30)
		f.createChild(3, 0)
		lost := f.Owner("parent", 0)
		f.at = f.Others(lost)[0]
		f.produce(anyPartition, 60)
		f.awaitLevel()
		had := f.child().Partitions[0].Of.End - f.child().Starts[0].Offset
		lost.Kill()
		lost.Machine.Wipe()
		require.Len(t, f.stored(0), int(had))
		for range had {
			_, err := f.at.Consume("child", 0, time.Second)
			require.NoError(t, err)
		}
		f.restart(lost)
		later := f.produce(0, 60)
		f.awaitLevel()
		require.Subset(t, slices.Concat(f.stored(0), f.stored(1), f.stored(2)), later)
	})
}

// The parent's volume is rolled back to a snapshot, and its offsets are reused.
func TestRestoredParentFeedsItsChild(t *testing.T) {
	report(t, three, func(f *rig) {
		f.produce(0, 10)
		f.createChild(1, 0)
		owner := f.Owner("parent", 0)
		f.at = f.Others(owner)[0]
		first := f.produce(0, 10)
		f.awaitLevel()
		owner.Stop()
		snapshot := owner.Machine.Disk().Clone()
		f.restart(owner)
		second := f.produce(0, 10)
		f.awaitLevel()
		owner.Stop()
		owner.Machine.ReplaceDisk(snapshot)
		f.restart(owner)
		third := f.produce(0, 15)
		f.awaitLevel()
		f.requireChild(first, second, third)
	})
}

func TestCopiesContinueAcrossMoves(t *testing.T) {
	for _, topic := range []string{"parent", "child"} {
		report(t, three, func(f *rig) {
			f.createChild(3, 0)
			want := f.produce(0, 100)
			f.Sleep(2 * time.Second)
			target := f.Others(f.Owner(topic, 0))[0]
			f.move(topic, target)
			f.Await("the move", time.Minute, func() bool {
				want = append(want, f.produce(0, 2)...)
				return f.Owner(topic, 0) == target
			})
			f.Sleep(5 * time.Second)
			f.awaitLevel()
			f.requireChild(want)
			for _, m := range f.Members {
				require.Empty(t, simcluster.EventsOf[fanout.CursorsFailed](m))
			}
			for _, v := range simcluster.EventsOf[fanout.Sending](target) {
				stayedBehind := topic == "parent" && v.Parent.Partition == 0 && v.From < 100
				require.False(t, stayedBehind, "the cursor did not travel")
			}
		})
	}
}

// A move gets only the cursors of its own incarnation and epoch.
func TestFinalCursorsBelongToOneEpoch(t *testing.T) {
	report(t, three, func(f *rig) {
		f.createChild(3, 0)
		f.Sleep(time.Second)
		at := metastore.PartitionEpoch{Topic: "parent", Incarnation: f.parent.ID, Epoch: 1}
		recreated, later := at, at
		recreated.Incarnation += "0"
		later.Epoch++
		for _, place := range []metastore.PartitionEpoch{recreated, later, at} {
			f.Owner("parent", 0).Do(func(n *node.Node) {
				_, ok := n.Fanout.FinalCursors(place)
				require.Equal(t, place == at, ok)
			})
		}
	})
}

// F2, F3: after a crash, each read or open fails in turn. The cursor resumes where it was
// saved, and must then resend a record, copy a repeat of an old one, and skip nothing.
func TestReadsFailAtEachStepOfACopy(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for step, reached := 1, true; reached; step++ {
		report(t, singleNode, func(f *rig) {
			m := f.at.Machine
			f.alter("parent", track)
			f.createChild(1, 0)
			send := func(id string) {
				f.must(func(n *node.Node) error {
					large := make([]byte, 70<<10) // so that no read brings in another record
					return n.Produce(engine.Message{
						Topic: "parent", ID: id, Partition: engine.Pin(0), Payload: large,
					})
				})
				f.Sleep(2 * time.Second)
			}
			send("a")
			m.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: isFirstCursors})
			send("b")
			f.pause(true)
			send("a")
			f.at.Kill()
			f.at.Events = nil
			f.holdAt("fanout: feed started, cursors not read", time.Second)
			f.restart(f.at)
			f.pause(false)

			calls := 0
			m.SetFaults(sim.FaultPlan{ReadEIO: 1e6, OpenEIO: 1e6, Only: func(path string) bool {
				if !strings.Contains(path, "/p00000") {
					return false
				}
				calls++
				return calls == step
			}})
			f.Sleep(5 * time.Second)
			reached = calls >= step
			m.ClearFaults()
			require.Len(t, f.stored(0), 3, step)
			require.Len(t, f.drain("child"), 2, step)
			require.Empty(t, f.replayReasons(), step)
			for _, v := range simcluster.EventsOf[fanout.Sending](f.at) {
				require.Positive(t, v.From, step)
			}
		})
	}
}

func isFirstCursors(path string) bool {
	return strings.Contains(path, "p00000/"+topicdir.CursorsName)
}

// Cursors are saved at most once a second, and only if they have changed. A failed save is retried
// with a backoff, and reported.
func TestCursorsAreSavedSparinglyButSurely(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(1, 0)
		f.Sleep(2 * time.Second)
		calls, failing := 0, false
		count := func(path string) bool {
			if !isFirstCursors(path) {
				return false
			}
			calls++
			return failing
		}
		f.at.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Op: sim.OpWrite, Only: count})
		callsFor := func(commits int) int {
			calls = 0
			for range commits {
				f.produce(0, 1)
				f.Sleep(50 * time.Millisecond)
			}
			f.Sleep(4 * time.Second)
			return calls
		}
		saved := func() (file topicdir.Cursors) {
			f.Sleep(2 * time.Second)
			f.inParent(func(dir vfs.Dir) (err error) {
				file, err = topicdir.ReadCursors(dir)
				return err
			})
			return file
		}
		perSave := callsFor(1)
		require.Equal(t, 3*perSave, callsFor(30))
		f.pause(true)
		require.Zero(t, callsFor(30))
		f.at.Stop()
		require.Zero(t, calls)
		f.restart(f.at)
		f.pause(false)
		f.Sleep(2 * time.Second)

		failing = true
		require.Less(t, callsFor(30), 12*perSave)
		require.Len(t, simcluster.EventsOf[fanout.CursorsFailed](f.at), 1)
		failing = false
		require.EqualValues(t, 91, saved().Cursors[0].Next)
		f.must(f.detach)
		require.Empty(t, saved().Cursors)

		failing = true
		f.must(f.attach)
		f.Sleep(time.Second)
		f.at.Stop()
		require.Len(t, simcluster.EventsOf[fanout.CursorsFailed](f.at), 2)
	})
}

// FAN-05: records that expired before a restart are counted, also where acks remove others.
func TestLossBeforeARestartIsCounted(t *testing.T) {
	for _, freesAcked := range []bool{false, true} {
		report(t, singleNode, func(f *rig) {
			f.alter("parent", engine.TopicPatch{Retention: new(time.Hour), DeleteAcked: &freesAcked})
			f.createChild(1, 0)
			f.pause(true)
			f.produce(0, 7)
			f.Sleep(150 * time.Minute)
			if !freesAcked { // only then does the attach point show what was owed
				f.inParent(func(dir vfs.Dir) error { return vfs.ReplaceFile(dir, topicdir.CursorsName, nil) })
			}
			f.restart(f.at)
			f.pause(false)
			f.awaitLevel()
			require.EqualValues(t, 7, f.child().Dropped, freesAcked)
		})
	}
}

// A copy is damaged after the child has found it, and before it is compared with the resent record.
func TestDamagedCopyIsStoredAgain(t *testing.T) {
	const records = 80 // more than a log caches
	config := singleNode
	config.Options = func(m *simcluster.Member, o *node.Options) {
		singleNodeOptions(m, o)
		o.Fanout.BatchRecords = 1
	}
	report(t, config, func(f *rig) {
		f.createChild(1, 0)
		for range records {
			f.at.Produce("parent", 0, strings.Repeat("x", 70<<10))
		}
		f.Sleep(5 * time.Second)
		f.inParent(func(dir vfs.Dir) error { return vfs.ReplaceFile(dir, topicdir.CursorsName, nil) })
		f.holdAt("fanout: copied, cursor not moved", time.Second)
		f.restart(f.at)
		f.Await("two batches", time.Minute, func() bool { return sent(f.at) >= records+2 })
		dir, err := disk.FS(f.at.Machine.Disk()).OpenRoot("data/topics/child/p00000", false)
		require.NoError(t, err)
		log, err := dir.Open("00000000000000000000.log")
		require.NoError(t, err)
		_, err = log.WriteAt([]byte("?"), (records-2)*70<<10+35<<10)
		require.NoError(t, err)
		f.holdAt("", 0)
		f.awaitLevel()
		require.EqualValues(t, 2*records, sent(f.at), "no batch fails")
		f.must(func(n *node.Node) error {
			_, err := n.Replay("child", 0, records)
			return err
		})
	})
}
