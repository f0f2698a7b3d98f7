package fanout_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/node"
	"narad/engine"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/segment"
	"narad/sim"
	"narad/sim/simcluster"
)

var deleteAcked = engine.TopicPatch{DeleteAcked: new(true)}

// first describes partition 0 of a topic.
func (f *rig) first(topic string) (p cluster.PartitionStats) {
	f.must(func(n *node.Node) error {
		s, err := n.TopicStats(topic, 0)
		p = s.Partitions[0]
		return err
	})
	return p
}

func (f *rig) ownerOf(topic string) *simcluster.Member {
	if len(f.Members) == 1 {
		return f.at
	}
	return f.Owner(topic, 0)
}

// awaitFreed waits until partition 0 is empty. Until then, what it has must have a cause (RCL-07).
func (f *rig) awaitFreed(topic string) {
	f.T.Helper()
	f.Await(topic+" to be freed", time.Minute, func() bool {
		f.Sleep(100 * time.Millisecond)
		p := f.first(topic)
		require.Equal(f.T, p.Bytes, p.PinnedBytes)
		require.Equal(f.T, p.Bytes > 0, p.Pin.By != "")
		return p.Missing == "" && p.Bytes == 0
	})
}

// requirePinned checks that partition 0 keeps its first record, and why.
func (f *rig) requirePinned(topic string, by private.PinCause) private.DiskPin {
	f.T.Helper()
	f.Sleep(20 * time.Second)
	p := f.first(topic)
	require.Zero(f.T, p.Oldest)
	require.Positive(f.T, p.PinnedBytes)
	require.Equal(f.T, by, p.Pin.By)
	return p.Pin
}

// RCL-01, RCL-02: the setting applies to what was acked before, also after a crash and without
// another ack.
func TestQuietTopicIsFreed(t *testing.T) {
	runBoth(t, func(f *rig) {
		f.produce(0, 5)
		require.Len(t, f.drain("parent"), 5)
		f.Sleep(20 * time.Second)
		require.Zero(t, f.first("parent").Oldest, "an ordinary topic")
		owner := f.ownerOf("parent")
		owner.Kill()
		owner.Start()
		owner.AwaitReady()
		f.alter("parent", deleteAcked)
		f.awaitFreed("parent")

		f.at.Do(func(n *node.Node) {
			_, err := n.Replay("parent", 0, 4)
			require.ErrorIs(t, err, engine.ErrOffsetGone)
		})
		f.restart(owner)
		f.produce(0, 1)
		got := f.drain("parent")
		require.Len(t, got, 1)
		require.EqualValues(t, 5, got[0].Offset)
	})
}

// RCL-06, RCL-07
func TestOpenMessagePinsWithoutRolling(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.alter("parent", engine.TopicPatch{DeleteAcked: new(true), Tracked: new(true)})
		f.send(engine.Message{Partition: engine.Pin(0)})
		f.send(engine.Message{Partition: engine.Pin(0), Delay: 3 * time.Minute})
		for range 8 {
			f.send(engine.Message{Partition: engine.Pin(0)})
			f.drain("parent")
			f.Sleep(5 * time.Second)
		}
		f.requirePinned("parent", private.PinUnacked)
		require.Equal(t, 1, f.first("parent").Segments)

		f.Sleep(2 * time.Minute)
		require.Len(t, f.drain("parent"), 1)
		f.awaitFreed("parent")
	})
}

// RCL-03, RCL-06
func TestPausedChildPinsItsParent(t *testing.T) {
	runBoth(t, func(f *rig) {
		f.alter("parent", deleteAcked)
		f.createChild(1, 0)
		f.pause(true)
		var want []int
		for range 4 {
			want = append(want, f.produce(0, 1)...)
			f.drain("parent")
			f.Sleep(10 * time.Second)
		}
		f.requirePinned("parent", private.PinChild)
		require.Equal(t, 2, f.first("parent").Segments)

		f.pause(false)
		f.awaitFreed("parent")
		f.requireChild(want)
	})
}

// RCL-04, RCL-07
func TestSilentNodePinsATopic(t *testing.T) {
	report(t, three, func(f *rig) {
		f.alter("parent", deleteAcked)
		f.at = f.Owner("parent", 0)
		silent := f.Others(f.at, f.Leader())[0]
		silent.Produce("parent", 0, "0")
		d, err := f.at.Consume("parent", 0, time.Second)
		require.NoError(t, err)
		silent.Kill()
		require.NoError(t, f.at.Ack(d))
		require.Equal(t, silent.ID, f.requirePinned("parent", private.PinNode).Node)

		silent.Start()
		f.awaitFreed("parent")
		require.Empty(t, f.drain("parent"))
	})
}

// RCL-04, F3: a child keeps the acked copies that a crash would make its parent resend.
func TestUnsavedCursorPinsAChild(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(1, 0)
		f.alter("child", deleteAcked)
		f.Sleep(2 * time.Second)
		f.at.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: isFirstCursors})
		f.produce(0, 5)
		require.Len(t, f.drain("child"), 5)
		f.Sleep(time.Minute)
		f.at.Kill()
		f.at.Machine.ClearFaults()
		f.restart(f.at)
		require.Empty(t, f.drain("child"))
		require.EqualValues(t, 10, sent(f.at))
		f.awaitFreed("child")
	})
}

// RCL-04: the parent's new end is below what the child has from it.
func TestLostTailDoesNotPinAChild(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(1, 0)
		f.produce(0, 5)
		f.awaitLevel()
		f.Sleep(2 * time.Second)
		f.inParent(truncateLog)
		f.at.Kill()
		f.at.Start()
		require.Zero(t, f.first("parent").HighWatermark)

		f.alter("child", deleteAcked)
		require.Len(t, f.drain("child"), 5)
		f.awaitFreed("child")
	})
}

func truncateLog(dir vfs.Dir) error {
	if err := dir.Remove("bounds"); err != nil {
		return err
	}
	return vfs.ReplaceFile(dir, segment.File{}.Name(), nil)
}

// RCL-05: the repeat reaches the child long after the window, and must still find its original.
func TestLateRepeatFindsItsOriginal(t *testing.T) {
	runBoth(t, func(f *rig) {
		f.alter("parent", engine.TopicPatch{DeleteAcked: new(true), DedupWindow: new(30 * time.Second)})
		f.createChild(1, 0)
		f.alter("child", deleteAcked)
		m := engine.Message{Partition: engine.Pin(0), ID: "once"}
		f.send(m)
		require.Len(t, f.drain("parent"), 1)
		require.Len(t, f.drain("child"), 1)
		f.Sleep(10 * time.Second)
		f.pause(true)
		f.send(m)
		f.Sleep(2 * time.Minute)
		f.requirePinned("parent", private.PinDedup)
		f.requirePinned("child", private.PinDedup)

		f.pause(false)
		f.awaitLevel()
		require.Empty(t, f.drain("parent"))
		require.Empty(t, f.drain("child"))
		f.awaitFreed("parent")
		f.awaitFreed("child")
	})
}

// RCL-02: a plain parent sends no repeats, so only the child's own window holds its IDs.
func TestPlainParentAddsNoWindow(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(1, 0)
		f.must(f.detach)
		f.alter("child", engine.TopicPatch{DeleteAcked: new(true), DedupWindow: new(5 * time.Second)})
		f.must(func(n *node.Node) error {
			return n.Produce(engine.Message{Topic: "child", ID: "once", Payload: []byte("0")})
		})
		f.must(f.attach)
		require.Len(t, f.drain("child"), 1)
		f.awaitFreed("child")
	})
}

// RCL-02, RCL-05: a busy partition frees what lies beyond DedupRecords, within the window.
func TestRecordLimitReleasesOriginals(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.alter("parent", engine.TopicPatch{DeleteAcked: new(true), DedupRecords: new(3)})
		f.send(engine.Message{Partition: engine.Pin(0), ID: "once"})
		f.drain("parent")
		f.requirePinned("parent", private.PinDedup)
		f.produce(0, 2)
		f.drain("parent")
		f.requirePinned("parent", private.PinDedup)
		f.produce(0, 1)
		f.drain("parent")
		f.awaitFreed("parent")
	})
}

// RCL-05: a repeat keeps the limit that it was accepted under, although that is lowered again and
// a new process has never seen the higher one.
func TestLoweredRecordLimitKeepsAnOriginal(t *testing.T) {
	t.Run("same process", func(t *testing.T) { lowerRecordLimit(t, false) })
	t.Run("restart", func(t *testing.T) { lowerRecordLimit(t, true) })
}

func lowerRecordLimit(t *testing.T, restart bool) {
	report(t, singleNode, func(f *rig) {
		f.alter("parent", engine.TopicPatch{DeleteAcked: new(true), DedupRecords: new(3)})
		f.createChild(1, 0)
		m := engine.Message{Partition: engine.Pin(0), ID: "once"}
		f.send(m)
		f.drain("parent")
		f.requirePinned("parent", private.PinDedup)

		f.alter("parent", engine.TopicPatch{DedupRecords: new(100)})
		f.produce(0, 4)
		require.Len(t, f.drain("parent"), 4)
		require.Len(t, f.drain("child"), 5)
		f.Sleep(10 * time.Second)
		f.pause(true)
		f.send(m)
		f.alter("parent", engine.TopicPatch{DedupRecords: new(3)})
		if restart {
			f.restart(f.ownerOf("parent"))
		}
		f.Sleep(20 * time.Second)

		f.pause(false)
		f.awaitLevel()
		require.Empty(t, f.drain("child"))
		require.Empty(t, f.drain("parent"))
	})
}

// RCL-05: the window is raised after the old one has ended, but while the original is still there.
func TestRaisedWindowKeepsAnOriginal(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.alter("parent", engine.TopicPatch{DeleteAcked: new(true), DedupWindow: new(30 * time.Second)})
		m := engine.Message{Partition: engine.Pin(0), ID: "once"}
		f.send(m)
		require.Len(t, f.drain("parent"), 1)
		f.Sleep(10 * time.Second)
		f.send(engine.Message{Partition: engine.Pin(0)}) // holds up the flush
		f.Sleep(time.Minute)
		f.requirePinned("parent", private.PinDedup)

		f.alter("parent", engine.TopicPatch{DedupWindow: new(time.Hour)})
		require.Len(t, f.drain("parent"), 1)
		f.Sleep(20 * time.Second)
		f.send(m)
		require.Empty(t, f.drain("parent"))
	})
}

// RCL-02: a partition that is never quiet is freed too, but does not roll for each message.
func TestTrickleIsFreed(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.alter("parent", deleteAcked)
		floors := map[int64]bool{}
		for range 75 {
			f.produce(0, 1)
			d, err := f.at.Consume("parent", 0, time.Second)
			require.NoError(t, err)
			require.NoError(t, f.at.Ack(d))
			f.Sleep(2 * time.Second)
			floors[f.first("parent").Oldest] = true
		}
		require.Len(t, floors, 3, "one removal a minute")
	})
}

// RCL-04, RCL-08: a parent that has lost its cursors passes its own tombstones, and its child
// recognizes the other records by theirs.
func TestResendAfterCompaction(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.alter("parent", engine.TopicPatch{Tracked: new(true)})
		f.createChild(1, 0)
		f.alter("child", deleteAcked)
		f.send(engine.Message{Partition: engine.Pin(0), Delay: time.Hour})
		f.at.Produce("parent", 0, strings.Repeat("1", 64<<10))
		for _, topic := range []string{"child", "parent"} {
			f.alter(topic, deleteAcked)
			require.Len(t, f.drain(topic), 1)
			f.requirePinned(topic, private.PinUnacked)
			require.Less(t, f.first(topic).Bytes, int64(1<<10))

			f.inParent(func(dir vfs.Dir) error { return dir.Remove(topicdir.CursorsName) })
			f.at.Kill()
			f.at.Start()
			f.awaitLevel()
			require.EqualValues(t, 2, f.first("child").HighWatermark)
		}
	})
}
