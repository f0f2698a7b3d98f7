package check

import (
	"slices"

	"narad/engine"
	"narad/internal/dispatch"
	"narad/sim/model"
)

// A message may go to a sibling of its partition (WAL-22, ORD-07). It then keeps no order. It may
// be in both partitions, but only if a partition failed when the dispatcher had to ask it (WAL-20).

// rerouteShadow is the knowledge of the records that a node has rerouted.
type rerouteShadow struct {
	homes    map[uint64]engine.Key // by record, across all lives
	troubled int                   // the newest life in which a partition took no commit
}

// detour is a way from a partition to a sibling that some message took.
type detour struct {
	topic    string
	from, to int32
}

// seeRerouted handles the events that matter for reroutes.
func (n *Node) seeRerouted(v engine.Event) {
	switch v := v.(type) {
	case dispatch.DispatchFailed, dispatch.DestinationHung, dispatch.ParkingBegan:
		n.reroutes.troubled = n.life
	case dispatch.Rerouted:
		n.rerouted(v)
	case dispatch.Dispatched:
		n.arrivedRerouted(v.Seq)
	case dispatch.Recognised:
		n.arrivedRerouted(v.Seq)
	}
}

func (n *Node) rerouted(v dispatch.Rerouted) {
	if v.To.Topic != v.From.Topic || v.To.Incarnation != v.From.Incarnation {
		n.fail(model.Violate("INV-01", "messages for %v were rerouted to %v", v.From, v.To))
	}
	if n.reroutes.homes == nil {
		n.reroutes.homes = map[uint64]engine.Key{}
	}
	for _, seq := range v.Seqs {
		n.reroutes.homes[seq] = engine.Key{Topic: v.From.Topic, Partition: v.From.Partition}
	}
	way := detour{v.From.Topic, v.From.Partition, v.To.Partition}
	if m := n.Messages; m != nil && !slices.Contains(m.detours, way) {
		m.detours = append(m.detours, way)
	}
}

// arrivedRerouted notes that the failed commit of a record needs no further attempt.
func (n *Node) arrivedRerouted(seq uint64) {
	if home, rerouted := n.reroutes.homes[seq]; rerouted {
		n.awaitsNoTry(home)
	}
}

func (n *Node) wasRerouted(seq uint64) bool {
	_, rerouted := n.reroutes.homes[seq]
	return rerouted
}

// mayBeInBoth reports whether a record that is stored at a place may be stored in p as well.
func (n *Node) mayBeInBoth(seq uint64, at location, p *partition) bool {
	return at.p != p && n.wasRerouted(seq) && n.reroutes.troubled == n.life
}

// tookDetour reports whether a reroute may have brought a message to a partition.
func (m *Messages) tookDetour(e *message, partition int32) bool {
	return slices.ContainsFunc(m.detours, func(way detour) bool {
		return way.topic == e.topic && way.to == partition && e.address.leadsTo(way.from)
	})
}
