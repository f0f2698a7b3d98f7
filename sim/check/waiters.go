package check

import (
	"maps"
	"slices"
	"time"

	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/internal/base"
	"narad/sim/model"
)

// waitShadow is the required state of the queues of one topic (INV-19).
type waitShadow struct {
	live   map[int32][]uint64 // requests and tokens by queue, in the order of joining
	joined uint64             // the newest request that ever joined
	// the newest request that had joined when the current pass of the pump began
	pass     uint64
	tried    map[int32]bool         // queues whose first request was put back in this pass
	pumped   int32                  // the partition from which the pump took its last lease
	joinedAt map[uint64]env.Instant // true time, by request; only in a cluster
	tokenShadow
}

func newWaitShadow() *waitShadow {
	return &waitShadow{live: map[int32][]uint64{}, tried: map[int32]bool{}, joinedAt: map[uint64]env.Instant{}}
}

func (n *Node) waitersOf(topic string, incarnation base.Incarnation) *waitShadow {
	key := topicKey{topic, incarnation}
	s := n.waiters[key]
	if s == nil {
		s = newWaitShadow()
		n.waiters[key] = s
		n.topics = append(n.topics, key)
	}
	return s
}

// topicKey identifies an incarnation of a topic.
type topicKey struct {
	name        string
	incarnation base.Incarnation
}

// seeWaiter handles the events of parked requests.
func (n *Node) seeWaiter(v engine.Event) {
	n.waitedAt = n.now()
	switch v := v.(type) {
	case event.WaiterJoined:
		s := n.waitersOf(v.Waiter.Topic, v.Waiter.Incarnation)
		s.live[v.Waiter.Partition] = append(s.live[v.Waiter.Partition], v.Waiter.Seq)
		s.joined = v.Waiter.Seq
		if n.cluster != nil {
			s.joinedAt[s.joined] = n.World.Now()
		}
	case event.WaiterLeft:
		n.fail(n.waitersOf(v.Waiter.Topic, v.Waiter.Incarnation).leave(v.Waiter))
	case event.WaiterServed:
		n.fail(n.waitersOf(v.Waiter.Topic, v.Waiter.Incarnation).serve(v.Waiter, v.Err))
	case event.PumpPass:
		s := n.waitersOf(v.Topic, v.Incarnation)
		s.pass = s.joined
		clear(s.tried)
	case event.PumpPutBack:
		if v.Again {
			n.Goal("S-01") // the pump put a waiter back, found the flag cleared and ran again
		}
		s := n.waitersOf(v.Waiter.Topic, v.Waiter.Incarnation)
		s.tried[v.Waiter.Partition] = true
		n.fail(s.first("put back", v.Waiter))
	}
}

// first checks that a request is the first of its queue.
func (s *waitShadow) first(what string, w event.WaiterID) error {
	if queue := s.live[w.Partition]; len(queue) == 0 || queue[0] != w.Seq {
		return model.Violate("INV-19", "waiter %d of %s (partition %d) was %s, the queue is %v", w.Seq, w.Topic, w.Partition, what, head(queue))
	}
	return nil
}

func head(queue []uint64) []uint64 { return queue[:min(len(queue), 5)] }

// serve checks the turn of a served request. A request that found a record itself was never parked,
// and may overtake.
func (s *waitShadow) serve(w event.WaiterID, err error) error {
	if verr := s.first("served", w); verr != nil {
		return verr
	}
	s.live[w.Partition] = s.live[w.Partition][1:]
	if w.Partition != engine.AnyPartition || err != nil {
		return nil
	}
	// PUMP-18
	if pinned := s.live[s.pumped]; len(pinned) > 0 && pinned[0] <= s.pass && !s.tried[s.pumped] {
		return model.Violate("INV-19", "shared waiter %d of %s got a record of partition %d before waiter %d, which is pinned to it", w.Seq, w.Topic, s.pumped, pinned[0])
	}
	return nil
}

func (s *waitShadow) leave(w event.WaiterID) error {
	queue := s.live[w.Partition]
	i := slices.Index(queue, w.Seq)
	if i < 0 {
		return model.Violate("INV-19", "waiter %d of %s (partition %d) left, it was not in its queue", w.Seq, w.Topic, w.Partition)
	}
	if i == 0 {
		s.live[w.Partition] = queue[1:]
		// the pump may have been serving this request, and then skips its queue
		s.tried[w.Partition] = true
	} else {
		s.live[w.Partition] = slices.Delete(queue, i, i+1)
	}
	return nil
}

// delivered checks that a message leaves the engine once, under a live lease (INV-18, CON-19).
func (n *Node) delivered(p *partition, v event.Delivered) {
	nonce, reserved := p.unanswered[v.Offset]
	lease, live := p.model.Lease(v.Offset)
	switch {
	case p.foreign[int64(v.Nonce)]:
		n.failPart(p, model.Violate("INV-01", "offset %d was answered under nonce %d, which an old incarnation's consume took: it read the old log (LOG-20)", v.Offset, v.Nonce))
	case !reserved || nonce != int64(v.Nonce):
		n.failPart(p, model.Violate("INV-18", "offset %d was answered under nonce %d, which is no lease that waits for its answer", v.Offset, v.Nonce))
	case !live || lease.Nonce != int64(v.Nonce) || int64(v.At) >= lease.Expiry:
		n.failPart(p, model.Violate("INV-18", "offset %d was answered under nonce %d, whose lease has ended", v.Offset, v.Nonce))
	}
	delete(p.unanswered, v.Offset)
}

// Quiet runs the checks for an instant at which all is at rest: every task of the process waits for
// time to pass or for a client. monotonic is the reading of the process's clock.
func (n *Node) Quiet(monotonic env.Instant) {
	n.Quiets++
	n.Tidied()
	if n.cluster == nil { // a member is also at rest while its attempt waits for a peer
		n.Retried()
	}
	n.held()
	n.tokensStand(monotonic)
	for _, p := range n.order {
		n.orphans(p, int64(monotonic))
	}
	for _, topic := range n.topics {
		s := n.waiters[topic]
		if t := n.cycle.known[topic]; t != nil && t.gone {
			n.fail(s.nobody(topic, "the topic is gone (Q-24)"))
		}
		for _, p := range n.order {
			if p.key.Topic != topic.name || p.topic.ID != topic.incarnation || len(s.live[engine.AnyPartition]) == 0 && len(s.live[p.key.Partition]) == 0 {
				continue
			}
			offset, ok := p.model.Reservable(int(p.topic.MaxInFlight), int(p.topic.MaxAckedAhead))
			if ok && n.serves(p) && (len(s.holds) == 0 || len(s.live[p.key.Partition]) > 0) {
				n.failPart(p, model.Violate("INV-17", "all is at rest, offset %d can be handed out, and %d waiters for it are parked (%d of them pinned)",
					offset, len(s.live[engine.AnyPartition])+len(s.live[p.key.Partition]), len(s.live[p.key.Partition])))
			}
			n.withheldWhileParked(p)
		}
	}
}

// QuietClosing runs the checks for such an instant while the engine closes. No request may be
// parked, because the stop would wait for it.
func (n *Node) QuietClosing() {
	for _, topic := range n.topics {
		n.fail(n.waiters[topic].nobody(topic, "the engine closes"))
	}
}

// nobody checks that no request is parked.
func (s *waitShadow) nobody(topic topicKey, why string) error {
	for _, queue := range slices.Sorted(maps.Keys(s.live)) {
		if n := len(s.live[queue]); n > 0 {
			return model.Violate("INV-17", "all is at rest, %s, and %d requests for %s (partition %d) are still parked", why, n, topic.name, queue)
		}
	}
	return nil
}

// orphans checks that every lease was given to a request (INV-18). No lease may be taken in advance
// for a later request (PUMP-10).
func (n *Node) orphans(p *partition, now int64) {
	if len(p.unanswered) == 0 {
		return
	}
	offsets := make([]int64, 0, len(p.unanswered))
	for o := range p.unanswered { // order-free: sorted below
		offsets = append(offsets, o)
	}
	slices.Sort(offsets)
	for _, o := range offsets {
		nonce := p.unanswered[o]
		if l, live := p.model.Lease(o); live && l.Nonce == nonce && now < l.Expiry {
			n.failPart(p, model.Violate("INV-18", "all is at rest, offset %d is leased for another %v, but was given to no request", o, time.Duration(l.Expiry-now)))
			return
		}
		delete(p.unanswered, o)
	}
}

// withheldWhileParked records that a request is parked at a cap.
func (n *Node) withheldWhileParked(p *partition) {
	if p.model.Leases() >= int(p.topic.MaxInFlight) {
		n.Goal("a waiter is parked at the in-flight cap")
	}
}
