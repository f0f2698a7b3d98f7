package fanout_test

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/fanout"
	"narad/cluster/node"
	"narad/engine"
	"narad/internal/metastore"
	"narad/sim/simcluster"
)

// rig is a script with the topics "parent" and "child". Payloads are consecutive numbers from 0.
type rig struct {
	*simcluster.Cluster
	at       *simcluster.Member // the node that receives requests
	parent   metastore.Topic
	produced int
}

var (
	three      = simcluster.Config{}
	singleNode = simcluster.Config{Nodes: 1, Options: singleNodeOptions}
)

func singleNodeOptions(_ *simcluster.Member, o *node.Options) { o.Net, o.Store = nil, nil }

func report(t *testing.T, config simcluster.Config, script func(f *rig)) {
	simcluster.Run(t, config, func(c *simcluster.Cluster) {
		f := &rig{Cluster: c, at: c.Members[0]}
		f.parent = f.at.Create(engine.TopicSpec{Name: "parent", Partitions: 3})
		script(f)
	})
}

// runBoth runs a script on a single node and in a cluster.
func runBoth(t *testing.T, script func(f *rig)) {
	t.Run("lone", func(t *testing.T) { report(t, singleNode, script) })
	t.Run("cluster", func(t *testing.T) { report(t, three, script) })
}

func (f *rig) must(fn func(n *node.Node) error) {
	f.T.Helper()
	require.NoError(f.T, f.at.Try(fn))
}

func (f *rig) createChild(partitions int, delay time.Duration) {
	f.must(func(n *node.Node) error {
		spec := engine.TopicSpec{Name: "child", Partitions: partitions}
		_, err := n.Fanout.Create(f.parent, spec, delay.Milliseconds())
		return err
	})
}

func (f *rig) attach(n *node.Node) error {
	child, _ := n.Topic("child")
	return n.Fanout.Attach(f.parent, child, 0)
}

func (f *rig) detach(n *node.Node) error { return n.Fanout.Detach(f.parent, "child") }

func (f *rig) pause(paused bool) {
	f.must(func(n *node.Node) error {
		return n.Fanout.SetPause(f.parent, "child", metastore.Pause{Paused: paused})
	})
}

func (f *rig) alter(topic string, patch engine.TopicPatch) {
	f.must(func(n *node.Node) error {
		_, err := n.AlterTopic(topic, patch)
		return err
	})
}

func keyOf(number int) string {
	if number%4 == 0 {
		return ""
	}
	return fmt.Sprint("key", number%7)
}

// produce produces the next numbers to the parent and returns them.
func (f *rig) produce(partition int32, count int) (numbers []int) {
	var batch []engine.Message
	for range count {
		batch = append(batch, engine.Message{
			Partition: engine.Pin(partition), Key: []byte(keyOf(f.produced)), Payload: fmt.Append(nil, f.produced),
		})
		numbers = append(numbers, f.produced)
		f.produced++
	}
	f.must(func(n *node.Node) error { return n.ProduceBatch("parent", batch) })
	return numbers
}

func (f *rig) child() (c fanout.Child) {
	f.at.Do(func(n *node.Node) { c = n.Fanout.Children(f.parent)[0] })
	return c
}

func (f *rig) awaitLevel() {
	f.T.Helper()
	f.Await("the child to catch up", time.Minute, func() bool {
		c := f.child()
		return c.Complete && c.Lag == 0
	})
}

// stored returns the numbers in one partition of the child, and checks their keys.
func (f *rig) stored(partition int32) (numbers []int) {
	for {
		var d *engine.Delivery
		err := f.at.Try(func(n *node.Node) (err error) {
			d, err = n.Replay("child", partition, int64(len(numbers)))
			return err
		})
		if err != nil {
			require.ErrorIs(f.T, err, engine.ErrEmpty)
			return numbers
		}
		number, _ := strconv.Atoi(string(d.Payload))
		require.Equal(f.T, keyOf(number), string(d.Key))
		numbers = append(numbers, number)
	}
}

// requireChild requires that the child contains exactly these numbers, once each.
func (f *rig) requireChild(want ...[]int) {
	f.T.Helper()
	child, _ := f.at.Node.State().Topic("child")
	var got []int
	for p := range child.Partitions {
		got = append(got, f.stored(p)...)
	}
	require.Equal(f.T, slices.Concat(want...), slices.Sorted(slices.Values(got)))
}

func (f *rig) restart(m *simcluster.Member) {
	if p := m.Machine.Process(); p != nil {
		m.Machine.PowerLoss()
		p.Wait()
	}
	m.Start()
	m.AwaitReady()
}

// sent counts the records that a node's workers passed to their sinks.
func sent(m *simcluster.Member) (records int64) {
	for _, v := range simcluster.EventsOf[fanout.Sending](m) {
		records += v.Below - v.From
	}
	return records
}

// move starts the first move of partition 0.
func (f *rig) move(topic string, target *simcluster.Member) {
	f.must(func(n *node.Node) error {
		return n.Store().Propose(func(s *metastore.State) (metastore.Change, error) {
			moved, _ := s.Topic(topic)
			at := metastore.PartitionEpoch{Topic: topic, Incarnation: moved.ID, Epoch: 1}
			return metastore.SetTarget(at, target.ID), nil
		})
	})
}
