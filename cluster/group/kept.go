package group

import (
	"fmt"
	"path"

	"narad/cluster/transport/wire"
	"narad/env/vfs"
	frames "narad/internal/record"
	"narad/wal"
)

// This file lets an operator get back the entries that no replica will apply.

// IsKeptEntries reports whether a file in the data directory has entries from before a recovery.
// [wal.ScanLost] reads their data.
func IsKeptEntries(name string) bool {
	ok, _ := path.Match("group-*.lost", name)
	return ok
}

// keepEntries durably saves the entries that the state machine has not synced, before a recovery
// resets their log (G11). A follower learns of a commit only later, so these may be the last copy
// of proposals that have succeeded. Applying them would not do: the state may be damaged.
func (g *group) keepEntries() error {
	l, p := g.log, g.placement
	if recovered := p.Stranded || l.state.Lineage < p.Lineage; !recovered {
		return nil
	}
	var b []byte
	for _, e := range l.between(l.synced.Index, l.last()) {
		if !isChange(e) && len(e.Data) > 0 {
			b = frames.AppendWALFrame(b, e.GetIndex(), e.Data)
		}
	}
	if len(b) == 0 {
		return nil
	}
	// With the index in its name, a retry that has fewer entries left replaces nothing.
	name := fmt.Sprintf("group-%d-%016x-%d.lost", g.number+1, l.state.ID, l.synced.Index+1)
	return g.call(func() error { return vfs.ReplaceFile(g.n.o.Dir, name, b) })
}

// ScanLog calls visit with the data of each entry that a restart would read from the WAL in dir,
// even if [Node.Start] would set that WAL aside. It modifies nothing. An entry may be uncommitted
// or overridden, and may come more than once. lost is a lower bound on the records it has skipped.
func ScanLog(dir vfs.Dir, visit func(data []byte)) (lost uint64, err error) {
	var malformed uint64
	lost, err = wal.Scan(dir, func(_ uint64, payload []byte) error {
		var r record
		switch err := wire.Decode(payload, &r); {
		case err != nil:
			malformed++
		case r.Kind == recordEntry && !isChange(r.Entry) && len(r.Entry.Data) > 0:
			visit(r.Entry.Data)
		}
		return nil
	})
	return lost + malformed, err
}
