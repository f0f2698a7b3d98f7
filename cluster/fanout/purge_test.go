package fanout_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/node"
	"narad/sim"
)

func (f *rig) purgeChild() {
	f.must(func(n *node.Node) error {
		_, err := n.PurgeTopic("child")
		return err
	})
}

// requireChildInOrder requires that each partition of the child is in the order of production, and
// that together they have at least the wanted numbers.
func (f *rig) requireChildInOrder(want []int) {
	f.T.Helper()
	f.awaitLevel()
	child, _ := f.at.Node.State().Topic("child")
	var all []int
	for p := range child.Partitions {
		numbers := f.stored(p)
		require.IsIncreasing(f.T, numbers, "partition %d", p)
		all = append(all, numbers...)
	}
	require.Subset(f.T, all, want)
}

// F14, ORD-11: the parent crashes while its saved cursor is still below the purged copies.
func TestPurgedCopiesDoNotFollowNewerOnes(t *testing.T) {
	for name, purgeAndProduce := range map[string]func(f *rig) []int{
		"a batch after the purge": func(f *rig) []int {
			f.purgeChild()
			return f.produce(0, 10)
		},
		"a batch on its way": func(f *rig) []int {
			f.holdAt("fanout: log found, not read", 2*time.Second)
			newer := f.produce(0, 10)
			f.Sleep(time.Second)
			f.purgeChild()
			return newer
		},
	} {
		t.Run(name, func(t *testing.T) {
			report(t, singleNode, func(f *rig) {
				f.createChild(2, 0)
				f.Sleep(2 * time.Second)
				for range 100 { // no save succeeds before the crash
					f.at.Machine.AimFault(sim.FailEIO, sim.OpWrite, isFirstCursors)
				}
				f.produce(0, 10)
				f.awaitLevel()
				newer := purgeAndProduce(f)
				f.Sleep(5 * time.Second)
				f.at.Kill()
				f.at.Machine.ClearFaults()
				f.restart(f.at)
				f.requireChildInOrder(newer)
			})
		})
	}
}

// F14, ORD-11: one partition of the child holds the cursor back, and the purge takes copies from
// another that is ahead of it.
func TestPurgeOfAStalledChild(t *testing.T) {
	for name, restarts := range map[string]bool{"the parent restarts": true, "it runs on": false} {
		t.Run(name, func(t *testing.T) {
			report(t, three, func(f *rig) {
				f.createChild(3, 0)
				f.at = f.Owner("parent", 0)
				down := f.Others(f.at)[0]
				down.Kill()
				f.produce(0, 30)
				f.Sleep(time.Minute)
				require.Positive(f.T, f.child().Lag)
				f.purgeChild()
				newer := f.produce(0, 30)
				f.Sleep(time.Minute)
				if restarts {
					f.at.Kill()
					f.at.Start()
				}
				f.restart(down)
				f.at.AwaitReady()
				f.requireChildInOrder(newer)
			})
		})
	}
}

// F15, FAN-14: the purge has finished without a node. Whatever that node still stored in the old
// child would be discarded with it, although it was produced afterwards.
func TestNodeThatMissedAPurgeTakesNoCopies(t *testing.T) {
	t.Run("it is cut off", func(t *testing.T) {
		report(t, three, func(f *rig) {
			f.createChild(3, 0)
			cutOff := f.Owner("parent", 0)
			f.World.Net().Isolate(cutOff.ID)
			f.Sleep(time.Minute)
			f.at = f.Others(cutOff)[0]
			f.purgeChild()
			f.at = cutOff
			want := f.produce(0, 30)
			f.Sleep(10 * time.Second)
			f.World.Net().Heal()
			f.awaitLevel()
			f.Sleep(10 * time.Second)
			f.requireChild(want)
		})
	})
	t.Run("it starts without a leader", func(t *testing.T) {
		report(t, three, func(f *rig) {
			f.createChild(3, 0)
			f.at = f.Owner("parent", 0)
			down := f.Others(f.at)[0]
			down.Kill()
			f.Sleep(time.Minute)
			f.purgeChild()
			want := f.produce(0, 30)
			f.Sleep(10 * time.Second)
			f.at.Kill()
			f.at.Start()
			f.restart(down)
			f.at.AwaitReady()
			f.awaitLevel()
			f.Sleep(10 * time.Second)
			f.requireChild(want)
		})
	})
}
