package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
)

// A list reads partitions, but an accepted message may still be in the WAL or a spill log of any
// node, or in a parent topic. So the first page waits for those, and reports what it still lacks.

const (
	// dispatchWait outlasts a dispatcher's backoff from an owner that has just returned.
	dispatchWait = 1200 * time.Millisecond
	// completeWait is how long a complete list waits for a node to dispatch its whole WAL.
	completeWait = 3 * time.Second
)

var (
	errSpilled  = fmt.Errorf("%w: some messages are still in a spill log", engine.ErrUnavailable)
	errUncopied = fmt.Errorf("%w: the topic has yet to copy messages from its parent, which a delay "+
		"child does when they are due; they cannot be listed or changed until then", engine.ErrUnavailable)

	errUndispatched = errors.New("it has not passed them on to their partitions in time")
	errOldCopy      = errors.New("it has yet to go through the old copy of a partition")
	errMarkedDead   = errors.New("it is down")
)

// AwaitCopiesWith sets the function that waits briefly for a child to copy what its parent has, and
// reports whether it has. It must be called before Start.
func (n *Node) AwaitCopiesWith(await func(child string) bool) { n.awaitCopies = await }

// awaitArrivals waits briefly for the messages that are on their way to a topic, and returns the
// partitions that may still lack some. omissions is as in [MessagePage].
func (n *Node) awaitArrivals(r ListRequest, partitions int32) (late []SkippedPartition, omissions []string) {
	spilled, omissions := n.flushEverywhere(flushRequest{r.Topic, r.Complete})
	for _, p := range spilled {
		late = append(late, SkippedPartition{p, errSpilled})
	}
	parent := n.State().Parent(r.Topic)
	if parent == "" || n.awaitCopies == nil {
		return late, omissions
	}
	spilled, ofParent := n.flushEverywhere(flushRequest{parent, r.Complete})
	if !n.awaitCopies(r.Topic) || len(spilled) > 0 {
		for p := range partitions {
			late = append(late, SkippedPartition{p, errUncopied})
		}
	}
	return late, append(omissions, ofParent...)
}

// flushResult is the outcome of flushHere at one member.
type flushResult struct {
	member  string
	spilled spilledPartitions
	err     error
}

// flushEverywhere calls flushHere at every live member, so that a list has the message that its
// client has just produced through another node, or says that it is incomplete.
func (n *Node) flushEverywhere(r flushRequest) (spilled []int32, omissions []string) {
	budget := reportWait
	if r.complete {
		budget += completeWait
	}
	here := &flushResult{member: n.ID()}
	results := []*flushResult{here}
	flushing := n.env.NewGroup()
	for _, m := range n.State().Members() {
		if m.ID == n.ID() || m.Removed || n.SingleNode() {
			continue
		}
		result := &flushResult{member: m.ID, err: errMarkedDead}
		results = append(results, result)
		if !m.Dead {
			call := rpc.Call{Peer: m.ID, Op: wire.OpDispatch, Body: &r, Budget: budget}
			flushing.Go("flush", func() { result.err = n.calls.Call(call, &result.spilled) })
		}
	}
	here.spilled, here.err = n.flushHere(r)
	flushing.Wait()

	for _, result := range results {
		spilled = append(spilled, result.spilled...)
		if result.err != nil && r.complete {
			omissions = append(omissions, fmt.Sprintf("node %s may hold accepted messages of %s: %v",
				result.member, r.topic, result.err))
		}
	}
	// No single node holds a message of a replicated topic by itself. But if two do not respond,
	// they may have elected a leader, and accepted messages that the old one lacks.
	if t, _ := n.State().Topic(r.topic); t.Replicated() && len(omissions) == 1 {
		return spilled, nil
	}
	return spilled, omissions
}

// flushHere waits for what this node has accepted for a topic, and returns the partitions for which
// it has a spill log. Only a complete request can fail.
func (n *Node) flushHere(r flushRequest) (spilled spilledPartitions, err error) {
	if n.FlushDispatch(r.topic); n.Undispatched(r.topic) {
		n.Engine.AwaitDispatched(n.env.Now().Add(dispatchWait))
	}
	t, _ := n.State().Topic(r.topic)
	if r.complete && !t.Replicated() {
		// Undispatched knows neither of a plain topic's messages nor of those from before a
		// restart. An old copy passes its messages to the WAL, so it comes first.
		err = n.checkOldCopies()
		if !n.Engine.AwaitDispatched(n.env.Now().Add(completeWait)) {
			err = cmp.Or(err, errUndispatched)
		}
	}
	for _, s := range n.Engine.SpillLogs() {
		if s.Incarnation == t.ID && !slices.Contains(spilled, s.Partition) {
			spilled = append(spilled, s.Partition)
		}
	}
	return spilled, err
}

// checkOldCopies returns an error if the node may have messages that a takeover has left behind.
func (n *Node) checkOldCopies() error {
	if n.Stalled() { // the report needs the disk
		return engine.ErrDiskStalled
	}
	if n.work != nil && n.work().Owes {
		return errOldCopy
	}
	return nil
}

func (n *Node) serveFlush(r *rpc.Request) (wire.Message, error) {
	var request flushRequest
	if err := r.Decode(&request); err != nil {
		return nil, err
	}
	spilled, err := n.flushHere(request)
	if err != nil {
		return nil, wire.Errorf(wire.Unavailable, "%v", err)
	}
	return &spilled, nil
}

// flushRequest is the body of [wire.OpDispatch].
type flushRequest struct {
	topic    string
	complete bool // see [ListRequest.Complete]
}

// Fields implements [wire.Message].
func (m *flushRequest) Fields(c *wire.Codec) {
	wire.String(c, &m.topic)
	if c.More(m.complete) {
		wire.Bool(c, &m.complete)
	}
}

type spilledPartitions []int32

// Fields implements [wire.Message].
func (m *spilledPartitions) Fields(c *wire.Codec) {
	wire.List(c, (*[]int32)(m), engine.MaxPartitions, wire.Int)
}
