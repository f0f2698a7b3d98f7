package check

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"narad/sim/model"
)

// This file checks nothing. It prints the checker's view of a node, and draws the history of a
// copy, for the report of a failed simulation.

// Dump writes the checker's view of the node: the WAL, and each partition's leases and slots.
func (n *Node) Dump(w io.Writer) {
	l := &n.log
	fmt.Fprintf(w, "  WAL: synced below record %d, accepted below %d, committed below %d and at %v\n",
		l.durable, l.acceptedEnd, l.prefix, slices.Sorted(maps.Keys(l.confirmed)))
	fmt.Fprintf(w, "  checkpoint: %d stored, %d synced\n", l.stored, l.synced)
	fmt.Fprintf(w, "  ticks: every %v, D %v; the last ended at %v, the longest took %v\n",
		n.tick, n.Interval, time.Duration(n.acks.ticks.lastEnd), time.Duration(n.acks.ticks.longest))
	for _, p := range n.order {
		p.dump(w)
	}
}

func (p *partition) dump(w io.Writer) {
	m := p.model
	fmt.Fprintf(w, "  %s/%d: high watermark %d", p.key.Topic, p.key.Partition, m.HW)
	committed, open := m.Committed()
	if !open {
		fmt.Fprintf(w, ", not opened since the last restart")
	} else {
		fmt.Fprintf(w, ", frontier %d, %d leases, %d acked ahead %v",
			committed, m.Leases(), m.Ahead(), m.AheadOffsets())
	}
	fmt.Fprintln(w)
	for _, o := range m.Leased() {
		lease, _ := m.Lease(o)
		fmt.Fprintf(w, "    offset %d leased under nonce %d until %v (process clock)\n",
			o, lease.Nonce, time.Duration(lease.Expiry))
	}
	fmt.Fprintf(w, "    consumer.ahead: primed %t, anchor in slot %s, window in slot %s\n",
		p.slots.primed, slotName(p.slots.anchor), slotName(p.slots.window))
	fmt.Fprintf(w, "    in the page cache: %s; on disk: %s\n",
		stateText(m.Cached), stateText(m.Durable))
}

func slotName(s int) string {
	if s < 0 {
		return "none"
	}
	return fmt.Sprint(s)
}

func stateText(s *model.Snapshot) string {
	return fmt.Sprintf("frontier %d, ahead %v", s.Committed, s.Ahead)
}

// Name returns the name of the node.
func (n *Node) Name() string { return n.name }
