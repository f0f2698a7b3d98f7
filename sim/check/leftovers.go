package check

import (
	"fmt"
	"slices"
	"strings"

	"narad/internal/ledger"
)

// Leftover describes a file that a drained node no longer needs and has not removed, or returns ""
// (INV-32). The node must get there on its own, without further traffic or a restart.
func (n *Node) Leftover() string {
	segments := slices.DeleteFunc(n.list(ingressPath), func(name string) bool {
		return !strings.HasSuffix(name, walSuffix)
	})
	if len(segments) > 1 {
		return fmt.Sprintf("%s has %d WAL segments, from %s", n.name, len(segments), segments[0])
	}
	for _, p := range n.order {
		if !p.model.Tracked() || n.tampered(p) {
			continue
		}
		for _, name := range n.list(p.directory()) {
			id, isRun := ledger.ParseRunName(name)
			if isRun && !n.journalNames(p, id) {
				return fmt.Sprintf("%s has %s/%s, which its journal does not name",
					n.name, p.directory(), name)
			}
		}
	}
	return ""
}

// journalNames reports whether a partition's durable journal names a run.
func (n *Node) journalNames(p *partition, id uint64) bool {
	b, _ := n.Machine.Disk().DurableFile(p.journalPath())
	durable, _, _ := ledger.Decode(p.identity(), b)
	return slices.ContainsFunc(durable.Runs, func(r ledger.Run) bool { return r.ID == id })
}
