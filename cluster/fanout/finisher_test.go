package fanout_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/node"
	"narad/engine"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
	"narad/sim/simcluster"
)

// soon is how long finishing may take once the children have a message.
const soon = time.Second

func (f *rig) setFanoutOnly(on bool) { f.alter("parent", engine.TopicPatch{FanoutOnly: &on}) }

// requireOpen waits for a moment, and then checks the counts of the parent's open messages.
func (f *rig) requireOpen(open, stranded int64) {
	f.T.Helper()
	f.Sleep(soon)
	var got [2]int64
	f.must(func(n *node.Node) error {
		stats, err := n.TopicStats("parent", engine.AnyPartition)
		for _, p := range stats.Partitions {
			require.Empty(f.T, p.Missing)
			got[0] += p.Unsettled() + p.Delayed
			got[1] += p.Stranded
		}
		return err
	})
	require.Equal(f.T, [2]int64{open, stranded}, got, "open and stranded")
}

// FAN-17
func TestFanoutOnlyWaitsForEveryChild(t *testing.T) {
	runBoth(t, func(f *rig) {
		f.setFanoutOnly(true)
		f.createChild(3, 0)
		first := f.produce(0, 10)
		f.requireOpen(0, 0)

		f.must(func(n *node.Node) error {
			_, err := n.Fanout.Create(f.parent, engine.TopicSpec{Name: "late"}, time.Minute.Milliseconds())
			return err
		})
		second := f.produce(0, 5)
		f.requireOpen(5, 0)
		f.pause(true)
		third := f.produce(1, 2)
		f.Sleep(time.Minute)
		f.requireOpen(2, 0)
		_, err := f.at.Consume("parent", 1, 0)
		require.ErrorIs(t, err, engine.ErrEmpty)

		f.pause(false)
		f.requireOpen(0, 0)
		f.requireChild(first, second, third)
	})
}

// FAN-17
func TestFanoutOnlyKeepsWhatNoChildGets(t *testing.T) {
	runBoth(t, func(f *rig) {
		f.setFanoutOnly(true)
		f.produce(0, 2)
		f.requireOpen(2, 2)

		f.createChild(3, 0)
		f.produce(0, 10)
		f.must(func(n *node.Node) error {
			restored := engine.Message{Topic: "parent", Partition: engine.Pin(0), Payload: []byte("x")}
			restored.Restored = &private.Restored{NoCopies: true}
			return n.Produce(restored)
		})
		f.produce(0, 10)
		f.must(f.detach) // at once, so the finisher has not seen the last copies
		f.requireOpen(3, 3)

		f.must(f.attach)
		f.pause(true)
		f.produce(0, 4)
		f.must(f.detach)
		f.must(f.attach)
		f.produce(0, 10)
		f.requireOpen(7, 7)

		for _, m := range f.Members {
			f.restart(m)
		}
		f.Sleep(10 * time.Second) // for the nodes to find each other
		f.produce(0, 10)
		f.requireOpen(7, 7)
	})
}

// FAN-18: a backlog is finished wherever its entries are, but a worker keeps the job that it has.
func TestFanoutOnlyAppliesToTheBacklog(t *testing.T) {
	backlog := testsize.Pick(3000, 30_000)
	for name, c := range map[string]struct {
		engine.TopicSpec
		delay time.Duration
	}{
		"plain":   {},
		"delayed": {engine.TopicSpec{Tracked: true}, time.Hour},
		"ordered": {TopicSpec: engine.TopicSpec{Ordered: true}},
		"fair":    {TopicSpec: engine.TopicSpec{Fair: true}},
	} {
		t.Run(name, func(t *testing.T) {
			simcluster.Run(t, singleNode, func(cl *simcluster.Cluster) {
				f := &rig{Cluster: cl, at: cl.Members[0]}
				c.Name, c.Partitions, c.Visibility = "parent", 1, time.Minute
				f.parent = f.at.Create(c.TopicSpec)
				produce := func(count int, delay time.Duration) {
					for ; count > 0; count -= 1000 {
						batch := make([]engine.Message, min(count, 1000))
						for i := range batch {
							batch[i] = engine.Message{Key: fmt.Append(nil, i%7), Payload: []byte("x")}
							batch[i].Delay = delay * time.Duration(1+i%13)
						}
						f.must(func(n *node.Node) error { return n.ProduceBatch("parent", batch) })
					}
				}
				produce(backlog/3, c.delay)
				f.createChild(1, 0)
				produce(1, 0)
				held, err := f.at.Consume("parent", 0, time.Second)
				require.NoError(t, err)
				produce(backlog, c.delay)
				f.awaitLevel()

				f.setFanoutOnly(true)
				f.Sleep(10 * time.Second)
				earlier := int64(backlog / 3)
				if held.Offset == earlier {
					f.requireOpen(earlier+1, earlier)
					f.Sleep(time.Minute) // its lease expires
				} else {
					require.NoError(t, f.at.Ack(held))
					earlier--
				}
				f.requireOpen(earlier, earlier)

				f.setFanoutOnly(false)
				produce(1, 0)
				f.requireOpen(earlier+1, 0)
			})
		})
	}
}

// FAN-17: a new leader finishes what the old one had not saved.
func TestFanoutOnlyAfterAFailover(t *testing.T) {
	simcluster.Run(t, three, func(cl *simcluster.Cluster) {
		f := &rig{Cluster: cl, at: cl.Members[0]}
		spec := engine.TopicSpec{Name: "parent", Partitions: 1, FanoutOnly: true}
		spec.Replicas = 3
		f.parent = f.at.Create(spec)
		f.Sleep(10 * time.Second)
		f.must(func(n *node.Node) error {
			spec.Name, spec.FanoutOnly = "child", false
			_, err := n.Fanout.Create(f.parent, spec, 0)
			return err
		})
		leader := f.Owner("parent", 0)
		f.at = f.Others(leader)[0]
		want := f.produce(0, 20)
		leader.Kill()
		f.Sleep(15 * time.Second)
		f.requireOpen(0, 0)
		f.requireChild(want)
	})
}

// F13: an owner that has missed a change must not finish the messages that follow it.
func TestFanoutOnlyIsConfirmed(t *testing.T) {
	for name, change := range map[string]func(s metastore.Store) error{
		"turned off": func(s metastore.Store) error {
			parent, _ := s.Get("parent")
			_, err := s.Update("parent", parent.ID, func(t *metastore.Topic) error {
				t.FanoutOnly = false
				return nil
			})
			return err
		},
		"the child is deleted": func(s metastore.Store) error {
			child, _ := s.Get("child")
			return s.Delete("child", child.ID)
		},
	} {
		t.Run(name, func(t *testing.T) {
			report(t, three, func(f *rig) {
				f.setFanoutOnly(true)
				f.createChild(3, 0)
				for _, m := range f.Others(f.Leader()) {
					f.Quorum.Stall(m.Machine, 5*time.Second)
				}
				require.NoError(t, f.Leader().Try(func(n *node.Node) error { return change(n.Store()) }))
				for p := range int32(3) {
					f.Owner("parent", p).Produce("parent", p, "m")
				}
				f.Sleep(10 * time.Second)
				f.requireOpen(3, map[string]int64{"the child is deleted": 3}[name])
			})
		})
	}
}
