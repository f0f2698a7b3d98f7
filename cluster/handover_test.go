package cluster_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/node"
	"narad/cluster/operator"
	"narad/engine"
	"narad/engine/private"
	"narad/inflight"
	"narad/internal/testutil/testsize"
	"narad/sim/simcluster"
)

// leaseCalls are the ways to extend a lease, or to ack it.
var leaseCalls = map[string]func(n *node.Node, d *engine.Delivery, op private.AckOp) error{
	"single": func(n *node.Node, d *engine.Delivery, op private.AckOp) error {
		return n.Apply(d.Topic, d.Handle, private.Action{Op: op})
	},
	"batch": func(n *node.Node, d *engine.Delivery, op private.AckOp) error {
		return n.AckBatch(d.Topic, []inflight.Handle{d.Handle}, op)[0]
	},
	"receipt": func(n *node.Node, d *engine.Delivery, op private.AckOp) error {
		a := private.ReceiptAction{Receipt: d.Durable.Receipt, Delete: op == private.OpAck}
		if !a.Delete {
			a.Visibility = time.Hour
		}
		return n.Operator().ApplyReceipts(d.Topic, []private.ReceiptAction{a})[0]
	},
}

// leaseOne creates the topic a with durable leases, and leases a message of its partition 0.
func leaseOne(c *simcluster.Cluster, replicas int) *engine.Delivery {
	spec := engine.TopicSpec{Name: "a", Partitions: 3, Visibility: time.Hour}
	spec.Replicas, spec.DurableLeases = replicas, true
	c.Members[0].Create(spec)
	c.Sleep(10 * time.Second) // for the preferred leaders
	c.Owner("a", 0).Produce("a", 0, "x")
	d, err := c.Owner("a", 0).Consume("a", 0, time.Second)
	require.NoError(c.T, err)
	c.Sleep(time.Second) // until the lease is saved
	return d
}

// repeatDuring has a node repeat a request, which must not fail, for as long as change runs.
func repeatDuring(
	c *simcluster.Cluster, front *simcluster.Member, request func(*node.Node) error, change func(),
) {
	changed := false
	wait := front.Go(func(n *node.Node) {
		for !changed && assert.NoError(c.T, request(n)) {
			c.Sleep(time.Millisecond)
		}
	})
	change()
	changed = true
	wait()
}

// restartOwner hands a partition of the topic a over, and back again.
func restartOwner(c *simcluster.Cluster, partition int32) {
	owner := c.Owner("a", partition)
	owner.Stop()
	c.Sleep(time.Second)
	owner.Start()
	owner.AwaitReady()
	c.Await("the leader to return", time.Minute, func() bool { return c.Owner("a", partition) == owner })
	c.Sleep(time.Second)
}

// REP-04: the old owner refuses from the moment that it seals the partition.
func TestHandoverRefusesNoAck(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for name, call := range leaseCalls {
		for _, partition := range []int32{1, 2} { // one of these owners is the successor
			t.Run(fmt.Sprint(name, " at the owner of ", partition), func(t *testing.T) {
				simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
					d := leaseOne(c, 3)
					front := c.Owner("a", partition)
					extend := func(n *node.Node) error { return call(n, d, private.OpExtend) }
					repeatDuring(c, front, extend, func() { restartOwner(c, 0) })
					front.Do(func(n *node.Node) { require.NoError(t, call(n, d, private.OpAck)) })
				})
			})
		}
	}
}

func TestMoveOfTrackedPartitionRefusesNoAck(t *testing.T) {
	for name, call := range leaseCalls {
		t.Run(name, func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
				d := leaseOne(c, 1)
				source, front := c.Owner("a", 0), c.Owner("a", 1)
				extend := func(n *node.Node) error { return call(n, d, private.OpExtend) }
				target := c.Add()
				target.Start()
				target.AwaitReady()
				repeatDuring(c, front, extend, func() {
					c.Await("the decommission", time.Minute, func() bool {
						return decommission(c, source.ID) == nil
					})
					c.Await("the move", time.Minute, func() bool { return c.Owner("a", 0) != source })
					c.Sleep(time.Second)
				})
			})
		})
	}
}

func TestHandoverRefusesNoNamedAction(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		leaseOne(c, 3)
		c.Owner("a", 0).Produce("a", 0, "waiting")
		front := c.Owner("a", 1)
		run := private.NamedAction{Verb: private.VerbRun}
		front.Do(func(n *node.Node) {
			page, err := n.Operator().ListMessages(operator.ListRequest{Topic: "a", Limit: 2, Complete: true})
			require.NoError(t, err)
			run.Names = []private.MessageName{page.Messages[1].Name}
		})
		act := func(n *node.Node) error {
			errs, err := n.Operator().ActOnMessages("a", run)
			return errors.Join(append(errs, err)...)
		}
		repeatDuring(c, front, act, func() { restartOwner(c, 0) })
	})
}

// An SQS FIFO send asks for its originals after the produce, and the leader may change in between.
func TestOriginalsFollowAHandover(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		spec := engine.TopicSpec{Name: "a", Partitions: 3}
		spec.Replicas, spec.Ordered = 3, true
		topic := c.Members[0].Create(spec)
		c.Sleep(10 * time.Second) // for the preferred leaders
		key := []byte("key")
		partition := engine.PartitionOfKey(key, 3)
		front := c.Others(c.Owner("a", partition))[0]
		batch := []engine.Message{{Topic: "a", Incarnation: topic.ID, Key: key, Payload: key}}
		batch[0].ID, batch[0].DedupID = "first", "same"
		require.NoError(t, front.Try(func(n *node.Node) error { return n.ProduceBatch("a", batch) }))

		ask := func(n *node.Node) error {
			originals, err := n.Operator().Originals(batch)
			if err == nil {
				assert.Equal(t, []private.Placed{{ID: "first"}}, originals)
			}
			return err
		}
		repeatDuring(c, front, ask, func() { restartOwner(c, partition) })
	})
}

// A durable lease outlasts its leader, so a client must not use up its retries during a failover.
func TestAckOfDurableLeaseWaitsForFailover(t *testing.T) {
	for name, call := range leaseCalls {
		t.Run(name, func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
				d := leaseOne(c, 3)
				front := c.Owner("a", 1)
				c.Owner("a", 0).Kill()
				front.Do(func(n *node.Node) {
					took := c.Took(func() { require.NoError(t, call(n, d, private.OpAck)) })
					require.Less(t, took, cluster.AckBudget)
				})
			})
		})
	}
}

// C5: the dead leader may have applied the ack, so its successor's refusal proves nothing.
func TestAckStaysInDoubtAfterFailover(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		d := leaseOne(c, 3)
		front := c.Owner("a", 1)
		require.NoError(t, front.Ack(d))
		c.Owner("a", 0).Kill()
		require.ErrorIs(t, front.Ack(d), private.ErrOwnerSilent)
		require.ErrorIs(t, front.Ack(d), engine.ErrLeaseGone)
	})
}
