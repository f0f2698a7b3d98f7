package fanout_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/node"
	"narad/engine"
	"narad/sim"
	"narad/sim/simcluster"
)

const ids = 12

func (f *rig) grow(topic string, partitions int) {
	f.alter(topic, engine.TopicPatch{Partitions: &partitions})
}

func (f *rig) purgeParent() {
	f.must(func(n *node.Node) (err error) {
		f.parent, err = n.PurgeTopic("parent")
		return err
	})
}

// holdAt delays every task that reaches a point.
func (f *rig) holdAt(point string, d time.Duration) {
	for _, m := range f.Members {
		m.Machine.Hold = func(name string) time.Duration {
			if name != point {
				return 0
			}
			return d
		}
	}
}

// sendIDs produces the same messages each time. Half of them have a key.
func (f *rig) sendIDs(partition int32) {
	for i := range ids {
		m := engine.Message{ID: fmt.Sprint(i), Partition: engine.Pin(partition)}
		if i%2 == 0 {
			m.Key = []byte(m.ID)
		}
		f.send(m)
	}
}

// RTY-12, F4: a parent partition that begins after the attach does not use the attach's layout for
// the records that it commits before its worker has started.
func TestNewPartitionStartsWithTheCurrentLayout(t *testing.T) {
	begin := map[string]func(f *rig) (partition int32){
		"purged": func(f *rig) int32 { f.purgeParent(); return 0 },
		"added":  func(f *rig) int32 { f.grow("parent", 7); return 6 },
	}
	for name, begin := range begin {
		t.Run(name, func(t *testing.T) {
			runBoth(t, func(f *rig) {
				f.alter("parent", track)
				f.createChild(3, 0)
				f.grow("parent", 6)
				f.grow("child", 5)
				f.Sleep(time.Minute)
				f.holdAt("fanout: feed started, cursors not read", 5*time.Second)
				partition := begin(f)
				for range 2 {
					f.sendIDs(partition)
					f.Sleep(10 * time.Second)
				}
				require.Equal(f.T, ids, len(f.drain("parent")))
				require.Equal(f.T, ids, len(f.drain("child")))
				require.Empty(f.T, f.replayReasons())
			})
		})
	}
}

// F4: a purged partition's first records are resent after a crash, and the child has grown since.
func TestFirstLayoutSurvivesACrash(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.createChild(2, 0)
		f.holdAt("fanout: feed started, cursors not read", time.Second)
		f.purgeParent()
		want := f.produce(0, 20)
		for range 100 { // no save succeeds before the crash
			f.at.Machine.AimFault(sim.FailEIO, sim.OpWrite, isFirstCursors)
		}
		f.Sleep(5 * time.Second)
		f.grow("child", 5)
		f.at.Kill()
		f.at.Machine.ClearFaults()
		f.restart(f.at)
		f.awaitLevel()
		f.requireChild(want)
	})
}

// F4: the source of a move uses no layout that is missing from the cursors that it has handed over.
func TestSealedPartitionTakesNoNewLayout(t *testing.T) {
	report(t, three, func(f *rig) {
		f.createChild(2, 0)
		f.pause(true)
		var want []int
		for _, partitions := range []int{4, 5, 7} {
			want = append(want, f.produce(0, 20)...)
			f.Sleep(time.Second)
			f.grow("child", partitions)
			f.Sleep(time.Second)
		}
		f.holdAt("move: copy complete, flip not proposed", 3*time.Second)
		source := f.Owner("parent", 0)
		target := f.Others(source)[0]
		f.move("parent", target)
		f.Sleep(time.Second)
		f.pause(false)
		f.Await("the move", time.Minute, func() bool { return f.Owner("parent", 0) == target })
		require.NotZero(t, sent(source))
		f.awaitLevel()
		f.requireChild(want)
	})
}

// RTY-12, F4: a layout applies from the growth on, even if the worker is not copying then.
func TestWaitingWorkerNotesEachGrowth(t *testing.T) {
	waits := map[string]func(f *rig){
		"linger": func(f *rig) {},
		"pause behind an earlier growth": func(f *rig) {
			f.pause(true)
			f.produce(0, 1)
			f.Sleep(time.Minute)
			f.grow("child", 4)
			f.Sleep(time.Minute)
		},
	}
	config := simcluster.Config{Options: func(_ *simcluster.Member, o *node.Options) {
		o.Fanout.Linger = 5 * time.Second
	}}
	for name, wait := range waits {
		t.Run(name, func(t *testing.T) {
			report(t, config, func(f *rig) {
				f.alter("parent", track)
				f.createChild(3, 0)
				f.produce(0, 1)
				f.Sleep(time.Second)
				wait(f)
				f.grow("child", 5)
				f.Sleep(time.Second)
				f.sendIDs(0)
				f.Sleep(10 * time.Second)
				f.pause(false)
				f.awaitLevel()
				f.sendIDs(0)
				f.Sleep(10 * time.Second)
				require.Equal(t, len(f.drain("parent")), len(f.drain("child")))
			})
		})
	}
}

// F4: the child grows after a crash, before the feed has started. Resent records keep the layout of
// the attach or, in a partition that began later, the saved one.
func TestGrowthBeforeTheFeedStartsKeepsTheOldLayout(t *testing.T) {
	for _, purged := range []bool{false, true} {
		report(t, singleNode, func(f *rig) {
			noSaves := sim.FaultPlan{WriteEIO: 1e6, Only: isFirstCursors}
			if !purged {
				f.at.Machine.SetFaults(noSaves)
			}
			f.createChild(2, 0)
			if purged {
				f.purgeParent()
				f.Sleep(2 * time.Second)
				f.at.Machine.SetFaults(noSaves)
			}
			want := f.produce(0, 20)
			f.awaitLevel()
			f.at.Kill()
			f.at.Machine.ClearFaults()
			f.holdAt("fanout: feed started, cursors not read", 5*time.Second)
			f.restart(f.at)
			f.grow("child", 5)
			f.awaitLevel()
			require.EqualValues(t, 40, sent(f.at))
			f.requireChild(want)
		})
	}
}
