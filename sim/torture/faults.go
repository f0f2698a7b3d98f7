package torture

import (
	"slices"
	"time"
)

// A cluster's client does not know which process granted a lease. The history is therefore treated
// as coming from one process, and these rules explain redeliveries by faults on the partition's
// owner. Leases and ack responses are checked only by porcupine.

type faultKind uint8

const (
	killed  faultKind = iota // ends leases, loses recent acks and commit responses
	stopped                  // ends leases
	moving                   // any partition may move, which ends its leases
	cutOff                   // loses commit responses
)

// cutLinger is how long a link may stay silent after a network partition heals, while TCP backs
// off.
const cutLinger = 10 * time.Second

// fault is something that happened to a node during a time interval.
type fault struct {
	kind     faultKind
	node     string
	from, to time.Duration
}

// clusterHistory is the part of a history that only a cluster has.
type clusterHistory struct {
	owners map[copyID]string // by partition, with offset 0; before any move
	faults []fault
	once   bool // there are no faults or nacks, so no message may be delivered twice
}

func (h *clusterHistory) ownerOf(c copyID) string {
	return h.owners[copyID{topic: c.topic, partition: c.partition}]
}

// leaseEnds returns the faults that may have ended one of the leases of a copy.
func (h *clusterHistory) leaseEnds(leases []*lease, until time.Duration) (ends []fault) {
	from := until
	for _, l := range leases {
		from = min(from, l.delivery.call)
	}
	for _, f := range h.faults {
		switch {
		case f.to < from || f.from > until || f.kind == cutOff:
		case f.kind == moving:
			ends = append(ends, slices.Repeat([]fault{f}, len(leases))...)
		case f.node == h.ownerOf(leases[0].delivery.copy) && !h.movedBefore(f):
			ends = append(ends, f)
		}
	}
	return ends
}

// movedBefore reports whether the faulty node may already have handed over its partitions, whose
// leases would then outlive the fault.
func (h *clusterHistory) movedBefore(f fault) bool {
	return slices.ContainsFunc(h.faults, func(m fault) bool { return m.kind == moving && m.from <= f.from })
}

// undoneInCluster reports whether the owner was killed between a request and the next delivery.
func (c *checker) undoneInCluster(s *settleOp, d *delivery) bool {
	for _, f := range c.cluster.faults {
		between := f.to >= s.call && f.from <= d.ret
		age := f.from - s.ret
		if f.kind == killed && f.node == c.cluster.ownerOf(d.copy) && between && age <= c.maxLostAckAge {
			c.noteUndone(age)
			return true
		}
	}
	return false
}

// mayBeRerouted reports whether a reroute explains a message's copies (WAL-20). They must be in
// different partitions, and a fault must have hidden a commit's outcome before all were delivered.
func (c *checker) mayBeRerouted(message int, copies []copyID) bool {
	if c.evidence != nil {
		return c.evidence.explainsCopies(message, copies, c.byCopy)
	}
	if c.cluster == nil {
		return false
	}
	var seen time.Duration
	for i, copy := range copies {
		if i > 0 && copy.partition == copies[i-1].partition {
			return false
		}
		seen = max(seen, c.byCopy[copy][0].delivery.ret)
	}
	sent := c.sentAt[message]
	return slices.ContainsFunc(c.cluster.faults, func(f fault) bool {
		return f.from <= seen &&
			(f.kind == killed && f.to >= sent || f.kind == cutOff && f.to+cutLinger >= sent)
	})
}
