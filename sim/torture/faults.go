package torture

import (
	"slices"
	"time"
)

// A client of a cluster does not know which process gave it a lease. So the history of a cluster
// has one life, and these rules explain repetitions by the faults of the partition's owner.
// Porcupine alone judges the leases and the answers to acks.

type faultKind uint8

const (
	killed  faultKind = iota // ends leases, undoes young acks, loses answers to commits
	stopped                  // ends leases
	moving                   // any partition may move, which ends its leases
	cutOff                   // loses answers to commits
)

// cutLinger is how long a link may stay silent after a cut, while TCP backs off.
const cutLinger = 10 * time.Second

// fault is something that happened to a node between two times.
type fault struct {
	kind     faultKind
	node     string
	from, to time.Duration
}

// clusterHistory is the part of a history that only a cluster has.
type clusterHistory struct {
	owners map[copyID]string // by partition, with offset 0; before any move
	faults []fault
	once   bool // no fault and no consumer gives a reason for a second delivery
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

// movedBefore reports whether the node of a fault may have given its partitions away by then. Their
// leases outlive the fault.
func (h *clusterHistory) movedBefore(f fault) bool {
	return slices.ContainsFunc(h.faults, func(m fault) bool { return m.kind == moving && m.from <= f.from })
}

// redeliveredInCluster requires a kill of the owner between an ack and the next delivery.
func (c *checker) redeliveredInCluster(s *settleOp, d *delivery) {
	for _, f := range c.cluster.faults {
		between := f.to >= s.call && f.from <= d.ret
		age := f.from - s.ret
		if f.kind == killed && f.node == c.cluster.ownerOf(d.copy) && between && age <= c.undoneMax {
			c.findings.undone++
			c.findings.oldest = max(c.findings.oldest, age)
			return
		}
	}
	c.violation("%v: acknowledged at %v and delivered again at %v, and no kill of %s explains it",
		d.copy, s.ret, d.ret, c.cluster.ownerOf(d.copy))
}

// mayBeRerouted reports whether a reroute explains the copies of a message (WAL-20). They must be
// in different partitions, and a fault must have hidden the end of a commit before all were seen.
func (c *checker) mayBeRerouted(message int, copies []copyID, leases map[copyID][]*lease) bool {
	if c.cluster == nil {
		return false
	}
	var seen time.Duration
	for i, copy := range copies {
		if i > 0 && copy.partition == copies[i-1].partition {
			return false
		}
		seen = max(seen, leases[copy][0].delivery.ret)
	}
	sent := c.sentAt[message]
	return slices.ContainsFunc(c.cluster.faults, func(f fault) bool {
		return f.from <= seen &&
			(f.kind == killed && f.to >= sent || f.kind == cutOff && f.to+cutLinger >= sent)
	})
}
