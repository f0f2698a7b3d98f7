package cluster

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"narad/engine"
	"narad/env"
	"narad/internal/metastore"
	"narad/internal/transport/rpc"
	"narad/internal/transport/wire"
)

// EndWait is the longest wait for all members after a delete or purge. It covers the election of a
// new leader and a dead mark.
const EndWait = DeadAfter + 10*time.Second

const (
	followWait  = 3 * time.Second        // for this node's engine
	spreadWait  = time.Second            // for the other members, after an ordinary change
	spreadRetry = 250 * time.Millisecond // before a member is asked again
)

var errLagging = fmt.Errorf("%w: this node has not caught up with the metastore", engine.ErrUnavailable)

// confirmer lets many requests share one question to the leader.
type confirmer struct {
	turn  *env.Mutex    // held during a question; guards err
	asked atomic.Uint64 // questions that have begun
	err   error         // result of the last one
}

// CatchUp returns nil when this node has acted on each change that was answered before the call.
// Its errors wrap ErrUnavailable.
func (n *Node) CatchUp() error {
	if n.Lone() {
		return nil
	}
	c := n.confirmer
	earlier := c.asked.Load() // these may have begun too early for this caller
	c.turn.Lock()
	defer c.turn.Unlock()
	if c.asked.CompareAndSwap(earlier, earlier+1) {
		c.err = n.confirm()
	}
	return c.err
}

func (n *Node) confirm() error {
	if err := n.store.Confirm(); err != nil {
		return fmt.Errorf("%w: %w", engine.ErrUnavailable, err)
	}
	if !n.AwaitFollowed(n.store.Version(), n.env.Now().Add(followWait)) {
		return errLagging
	}
	return nil
}

// informed runs a request. If the topic is unknown here, it asks the leader and runs the request
// once more (C3).
func (n *Node) informed(request func() error) error {
	err := request()
	if err == nil || n.Lone() || !errors.Is(err, engine.ErrTopicNotFound) {
		return err
	}
	if err := n.CatchUp(); err != nil {
		return err
	}
	return request()
}

func (n *Node) serveFollow(r *rpc.Request) (wire.Message, error) {
	var want wire.Version
	if err := r.Decode(&want); err != nil {
		return nil, err
	}
	if !n.AwaitFollowed(want.Sequence, r.Deadline) {
		return nil, toPeer(errLagging)
	}
	return nil, nil
}

// livePeers returns the other members that are not marked dead.
func (n *Node) livePeers() (ids []string) {
	for _, m := range n.State().Members() {
		if m.Alive() && m.ID != n.ID() {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// askToFollow asks members concurrently to act on a version, and returns the result of each call.
func (n *Node) askToFollow(ids []string, version uint64, timeout time.Duration) (errs []error) {
	body := &wire.Version{Sequence: version}
	calls := make([]*rpc.Pending, len(ids))
	for i, id := range ids {
		calls[i] = n.calls.Start(rpc.Call{Peer: id, Op: wire.OpFollow, Body: body, Budget: timeout})
	}
	for _, call := range calls {
		errs = append(errs, call.Wait(nil))
	}
	return errs
}

// lagging asks members to act on a version. It returns the ones that did not.
func (n *Node) lagging(ids []string, version uint64) (rest []string) {
	for i, err := range n.askToFollow(ids, version, spreadWait) {
		if err != nil {
			rest = append(rest, ids[i])
		}
	}
	return rest
}

// Spread takes the result of a change and returns it. After a success it first waits for a moment
// until the other members have acted on the change, so that a client sees it at any node.
func (n *Node) Spread(result error) error {
	if result == nil && !n.Lone() {
		n.lagging(slices.DeleteFunc(n.livePeers(), n.calls.Unreachable), n.store.Version())
	}
	return result
}

// AwaitMembers waits until each member has acted on a version or is marked dead. This node must
// have the version. After [EndWait] it returns an error that wraps metastore.ErrUncertain.
func (n *Node) AwaitMembers(version uint64) error {
	if n.Lone() {
		return nil
	}
	until := n.env.Now().Add(EndWait)
	rest := n.lagging(n.livePeers(), version)
	for len(rest) > 0 && n.env.Now() < until && !n.stopping.Load() && !n.hurried.Load() {
		n.env.Sleep(spreadRetry)
		live := n.livePeers()
		rest = slices.DeleteFunc(rest, func(id string) bool { return !slices.Contains(live, id) })
		rest = n.lagging(rest, version)
	}
	if !n.AwaitFollowed(version, n.env.Now().Add(followWait)) {
		rest = append(rest, n.ID())
	}
	if len(rest) > 0 {
		text := fmt.Sprintf("the members %v have not applied the end of the topic yet; "+
			"the change may still be applied", rest)
		return &textError{text, metastore.ErrUncertain}
	}
	return nil
}

// Hurry announces a stop. From then on no request waits for the dead mark of a silent member,
// because that takes longer than a stop may.
func (n *Node) Hurry() { n.hurried.Store(true) }

// Metastore returns the store for users and schemas. Each of their changes waits as [Node.Spread]
// does, and so does Propose.
func (n *Node) Metastore() metastore.Store {
	if n.Lone() {
		return n.Engine.Metastore()
	}
	return metastore.Intercept(n.store, func(p metastore.Plan) error {
		return n.Spread(n.store.Propose(p))
	})
}
