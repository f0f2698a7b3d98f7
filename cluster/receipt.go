package cluster

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
)

// In a topic with durable leases, a consumer gets a receipt for each message, as in SQS, and uses
// it to delete the message or to change its visibility. This file takes those actions to the owners
// of the partitions. It also counts a topic's messages across all nodes.

// ApplyReceipts deletes or hides the messages that receipts name, at the owners of their
// partitions, and returns one result for each. The owners are called concurrently, and each applies
// its actions in order. A result is as for [engine.Engine.ChangeVisibility], also for a deletion,
// or ErrUnavailable or ErrOwnerSilent as for [Node.ApplyFor]. The actions must agree in LiveOnly.
func (n *Node) ApplyReceipts(topic string, actions []private.ReceiptAction) []error {
	deadline := n.env.Now().Add(AckBudget)
	results := n.tryReceipts(topic, actions, AckBudget)
	n.followOwners(topic, results, deadline, func(indexes []int, budget time.Duration) []error {
		return n.tryReceipts(topic, pick(actions, indexes), budget)
	})
	return results
}

// tryReceipts applies actions at the owners that this node knows.
func (n *Node) tryReceipts(
	topic string, actions []private.ReceiptAction, budget time.Duration,
) []error {
	results := make([]error, len(actions))
	byOwner := n.groupReceipts(topic, actions, results)
	calling := n.env.NewGroup()
	for _, owner := range slices.Sorted(maps.Keys(byOwner)) {
		if owner == n.ID() {
			continue
		}
		calling.Go("receipts", func() {
			for indexes := range slices.Chunk(byOwner[owner], wire.MaxAcks) {
				n.forwardReceipts(owner, topic, actions, indexes, results, budget)
			}
		})
	}
	local := make([]private.Result, len(byOwner[n.ID()]))
	for k, i := range byOwner[n.ID()] {
		local[k] = n.applyReceipt(topic, actions[i])
	}
	for k, i := range byOwner[n.ID()] {
		results[i] = local[k].Wait()
	}
	calling.Wait()
	return results
}

// groupReceipts groups the indexes of actions by owner. If an action is invalid, or its partition
// has no live owner, it stores the error in results instead.
func (n *Node) groupReceipts(
	topic string, actions []private.ReceiptAction, results []error,
) map[string][]int {
	// A receipt of an unknown incarnation may be stale, or may come from after a purge that this
	// node has not applied yet. So catch up with the leader before rejecting it.
	mayBeNewer := func(err error) bool {
		return !n.SingleNode() && (n.mayLag(err) || errors.Is(err, engine.ErrTopicChanged))
	}
	var catchUpErr error
	caughtUp := false

	byOwner := map[string][]int{}
	for i, a := range actions {
		err := n.Engine.CheckReceipt(topic, a)
		if mayBeNewer(err) && !caughtUp {
			catchUpErr, caughtUp = n.CatchUp(), true
			err = n.Engine.CheckReceipt(topic, a)
		}
		if mayBeNewer(err) && catchUpErr != nil {
			err = catchUpErr
		}
		owner := n.ID()
		if err == nil && !n.SingleNode() {
			owner, err = n.leaseOwner(topic, a.Receipt.Partition)
		}
		if results[i] = err; err == nil {
			byOwner[owner] = append(byOwner[owner], i)
		}
	}
	return byOwner
}

// forwardReceipts sends the actions at indexes to their owner, and stores their results.
func (n *Node) forwardReceipts(
	owner, topic string, actions []private.ReceiptAction, indexes []int, results []error,
	budget time.Duration,
) {
	request := wire.Receipts{Topic: topic, LiveOnly: actions[0].LiveOnly}
	for _, i := range indexes {
		a, r := actions[i], actions[i].Receipt
		request.Items = append(request.Items, wire.Receipt{
			Incarnation: r.Incarnation, Partition: r.Partition, Offset: r.Offset, Sum: r.Sum,
			Nonce: r.Nonce, Delete: a.Delete, Visibility: a.Visibility,
		})
	}
	var reply wire.AckResults
	call := rpc.Call{Peer: owner, Op: wire.OpReceipts, Body: &request, Budget: budget}
	err := n.calls.Call(call, &reply)
	if err == nil && len(reply.Results) != len(indexes) {
		err = errors.New("the reply has the wrong number of results")
	}
	for k, i := range indexes {
		switch {
		case err != nil:
			results[i] = fromOwner(err)
		case reply.Results[k].Status == wire.Gone:
			results[i] = engine.ErrMessageGone
		case reply.Results[k].Status == wire.Conflict:
			results[i] = private.ErrReceiptExpired
		default:
			results[i] = fromOwner(&reply.Results[k])
		}
	}
}

// applyReceipt applies an action that has passed CheckReceipt at some node to the local engine.
func (n *Node) applyReceipt(topic string, a private.ReceiptAction) private.Result {
	result := n.Engine.BeginReceipt(topic, a)
	switch err := result.Err; {
	case err == nil || n.SingleNode():
	case n.mayLag(err), errors.Is(err, engine.ErrTopicChanged):
		result.Err = errLagging // this node's metadata is behind, or the sender's is
	case isStaleReceipt(err) && n.mayHaveSuccessor(topic, a.Receipt.Partition):
		// The message may still be open at a new owner that this node does not know of yet. So have
		// the client retry, instead of telling it that the message is gone.
		result = private.Result{Err: errLagging}
	case errors.Is(err, private.ErrElsewhere), errors.Is(err, engine.ErrNotPlaced):
		result.Err = fmt.Errorf("%w: %v", engine.ErrUnavailable, err)
	}
	return result
}

func isStaleReceipt(err error) bool {
	return errors.Is(err, engine.ErrMessageGone) || errors.Is(err, private.ErrReceiptExpired)
}

func (n *Node) serveReceipts(r *rpc.Request) (wire.Message, error) {
	var request wire.Receipts
	if err := r.Decode(&request); err != nil {
		return nil, err
	}
	results := make([]private.Result, len(request.Items))
	for i, item := range request.Items {
		results[i] = n.applyReceipt(request.Topic, private.ReceiptAction{
			Receipt: private.Receipt{
				Incarnation: item.Incarnation, Partition: item.Partition, Offset: item.Offset,
				Sum: item.Sum, Nonce: item.Nonce,
			},
			Delete: item.Delete, Visibility: item.Visibility, LiveOnly: request.LiveOnly,
		})
	}
	return replyWith(r, results)
}

// Undispatched reports whether this node may hold accepted messages for a tracked topic that a
// consume cannot see yet. It does not block.
func (n *Node) Undispatched(topic string) bool { return n.Engine.Undispatched(topic) }

// FlushDispatch waits up to 100 ms for the messages that [Node.Undispatched] reports.
func (n *Node) FlushDispatch(topic string) { n.Engine.FlushDispatch(topic) }

// Count is [engine.Engine.Count] across all nodes. It waits at most two seconds for the other
// owners, and leaves out the partitions of those that do not answer.
func (n *Node) Count(topic string) (total engine.Counts, err error) {
	n.FlushDispatch(topic)
	err = n.withCatchUp(func() (err error) {
		total, err = n.Engine.CountHere(topic)
		return err
	})
	if err != nil || n.SingleNode() {
		return total, err
	}

	t, err := n.Engine.Topic(topic)
	if err != nil {
		return engine.Counts{}, err
	}
	owners := slices.Sorted(maps.Keys(n.byOwner(t, engine.AnyPartition)))
	parts := make([]wire.Counts, len(owners))
	asking := n.env.NewGroup()
	for i, owner := range owners {
		if m, found := n.State().Member(owner); owner == n.ID() || !found || !m.Alive() {
			continue
		}
		asking.Go("count", func() {
			call := rpc.Call{Peer: owner, Op: wire.OpCount, Body: &wire.Count{Topic: topic}, Budget: reportWait}
			if n.calls.Call(call, &parts[i]) != nil {
				parts[i] = wire.Counts{}
			}
		})
	}
	asking.Wait()
	for _, part := range parts {
		total.Add(engine.Counts(part))
	}
	return total, nil
}

func (n *Node) serveCount(r *rpc.Request) (wire.Message, error) {
	var q wire.Count
	if err := r.Decode(&q); err != nil {
		return nil, err
	}
	c, err := n.Engine.CountHere(q.Topic)
	return new(wire.Counts(c)), toPeer(err)
}
