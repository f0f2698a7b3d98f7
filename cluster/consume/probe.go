package consume

import (
	"errors"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
	"narad/env"
)

// probe asks the remote owners in turn until one has messages (CON-21), moving on to the next after
// [ProbeTimeout]. It finally abandons the slow owners, unless waitForSlow is set or there is only
// one owner.
func (r *request) probe(waitForSlow bool) ([]*engine.Delivery, error) {
	route := r.routes.of(r.topic)
	var slow []*call
	defer func() {
		for _, c := range slow {
			c.abandon()
		}
	}()

	// Rotate the first owner, so that consumers drain all of them evenly.
	first, n := route.turn.Add(1), uint32(len(route.owners))
	for i := range n {
		if r.client.Cancelled() {
			return nil, private.ErrCancelled
		}
		c := r.call(route.owners[(first+i)%n], wire.Consume{}, CallBudget)
		if !c.awaitReply(r.env.Now().Add(ProbeTimeout)) {
			slow = append(slow, c)
			r.watchClient()
		} else if ds, err := c.result(); route.final(err) {
			return ds, err
		}
	}

	// Even without waiting, take any slow reply that has arrived by now.
	until := r.env.Now()
	if waitForSlow || route.single() {
		until = env.Forever
	}
	for len(slow) > 0 && slow[0].awaitReply(until) {
		ds, err := slow[0].result()
		slow = slow[1:]
		if route.final(err) {
			return ds, err
		}
	}
	return nil, engine.ErrEmpty
}

// final reports whether a probe's result should be returned to the client. One owner's failure is
// not, unless no other node could serve the topic (CON-18).
func (r *route) final(err error) bool {
	if err == nil || errors.Is(err, private.ErrCancelled) {
		return true
	}
	return errors.Is(err, engine.ErrRefused) && r.single()
}

// claim fetches the message that an owner holds for this node (TOK-42).
func (r *request) claim(owner string, hold uint64) ([]*engine.Delivery, error) {
	budget := min(max(r.left(), ProbeTimeout), CallBudget)
	c := r.call(owner, wire.Consume{Claim: hold}, budget)
	c.await(env.Forever)
	ds, err := c.result()
	switch {
	case err == nil && int(c.body.Max) < r.count && !ds[0].Isolated:
		return r.topUp(ds), nil
	case err == nil, errors.Is(err, engine.ErrEmpty):
		return ds, err
	}
	r.pass(owner, r.topic, hold) // the claim may not have reached its handler
	if errors.Is(err, private.ErrCancelled) {
		return nil, err
	}
	if r.left() > 0 {
		r.keeper.claimFailed(r.topic, owner)
	}
	return nil, engine.ErrEmpty
}

// pass releases a hold that this node will not claim. If the call is lost, the hold expires.
func (s *Service) pass(owner, topic string, hold uint64) {
	body := &wire.Hold{Topic: topic, ID: hold}
	s.calls.Start(rpc.Call{Peer: owner, Op: wire.OpPass, Body: body, Budget: CallBudget})
}

// topUp adds local messages to a reply that a narrow link has limited; see batchLimits.
func (r *request) topUp(ds []*engine.Delivery) []*engine.Delivery {
	more, _ := take(r.engine, r.local(0), r.count-len(ds), nil) // the client already has a message
	n := 0
	if len(more) > 0 && !more[0].Isolated {
		n = r.fitting(more, 0)
	}
	r.engine.AckBatch(r.topic, handles(more[n:]), r.engine.GiveBackOp(r.topic, ds[0].DeliveryCount))
	return append(ds, more[:n]...)
}
