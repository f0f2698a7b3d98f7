package check

import (
	"math"

	"narad/engine"
	"narad/internal/dispatch"
	"narad/sim/model"
)

// A parked log replaces the ingress log for the messages of a partition that accepts none. The
// checkpoint may pass these messages once they are durable in the parked log. They may be committed
// below the checkpoint, and must be, unless their topic is removed (INV-03).

// parkedShadow is the knowledge of the parked messages of a node.
type parkedShadow struct {
	dirs map[incKey]string // directories of the parked logs
	left map[uint64]incKey // parked records that are not committed yet
	ever map[uint64]bool   // every record that was ever parked
	done map[uint64]bool   // records that were committed in any life, once a log was parked
}

func newParkedShadow() parkedShadow {
	return parkedShadow{map[incKey]string{}, map[uint64]incKey{}, map[uint64]bool{}, map[uint64]bool{}}
}

// seeParked handles the events of parked logs.
func (n *Node) seeParked(v engine.Event) {
	s := &n.parked
	switch v := v.(type) {
	case dispatch.ParkingBegan:
		s.dirs[incKey{v.Key, v.Incarnation}] = dataDir + "/" + v.Dir
	case dispatch.Parked:
		n.messagesParked(incKey{v.Key, v.Incarnation}, v.Seqs)
	case dispatch.Dispatched:
		s.committed(v.Seq)
	case dispatch.Recognised:
		s.committed(v.Seq)
	case dispatch.RecordDiscarded:
		delete(s.left, v.Seq)
	case dispatch.ParkedDelivered:
		n.Goals["parked and delivered"] += v.Records
	case dispatch.ParkingEnded:
		if left := s.count(incKey{v.Key, v.Incarnation}); left > 0 {
			n.fail(model.Violate("INV-02", "the parked log of %s/%d was removed, and %d of its messages were never committed", v.Key.Topic, v.Key.Partition, left))
		}
	case dispatch.ParkedDiscarded:
		if !n.isGone(topicKey{v.Key.Topic, v.Incarnation}) {
			n.fail(model.Violate("INV-02", "%d parked messages of %s/%d were discarded, but the topic exists", v.Records, v.Key.Topic, v.Key.Partition))
		}
		n.Goal("a parked log went with its topic")
	}
}

// messagesParked handles messages that moved from the ingress log to a parked log, where they must
// be durable.
func (n *Node) messagesParked(at incKey, seqs []uint64) {
	path, size := n.newest(n.parked.dirs[at], walSuffix, math.MaxUint64)
	n.survives("INV-03", "messages count as parked", path, 0, size)
	for _, seq := range seqs {
		n.log.dispatched(seq)
		n.parked.ever[seq] = true
		// the parked log may deliver a message before the event of its parking, in any life
		if !n.log.sent[seq] && !n.parked.done[seq] {
			n.parked.left[seq] = at
		}
	}
}

func (s *parkedShadow) committed(seq uint64) {
	delete(s.left, seq)
	if len(s.dirs) > 0 {
		s.done[seq] = true
	}
}

// count returns how many messages of a partition are parked.
func (s *parkedShadow) count(at incKey) (left int) {
	for _, key := range s.left { // order-free: counting
		if key == at {
			left++
		}
	}
	return left
}
