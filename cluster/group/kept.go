package group

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"narad/cluster/transport/wire"
	"narad/env/vfs"
	frames "narad/internal/record"
	"narad/wal"
)

// A recovery or a divergence (G13) drops entries from a replica's log that no other replica may
// have. This file saves them first, in files named group-*.lost, so that an operator can get their
// messages back.

// IsKeptEntries reports whether a file in the data directory has entries from before a recovery or
// a divergence. [wal.ScanLost] reads their data.
func IsKeptEntries(name string) bool {
	ok, _ := path.Match("group-*.lost", name)
	return ok
}

// keepEntries durably saves the entries that the state machine has not synced, if a recovery is
// about to reset the log (G11). A follower learns of a commit only after the proposer does, so even
// entries that it takes to be uncommitted may be the last copy of successful proposals. Applying
// them instead would not be enough, because the state may be damaged.
func (g *group) keepEntries() error {
	l, p := g.log, g.placement
	if recovered := p.Stranded || l.state.Lineage < p.Lineage; !recovered {
		return nil
	}
	if b := g.unsyncedEntries(); len(b) > 0 {
		return g.writeKept(b)
	}
	return nil
}

// unsyncedEntries encodes the entries that the state machine has not synced.
func (g *group) unsyncedEntries() (b []byte) {
	l := g.log
	for _, e := range l.between(l.synced.Index, l.last()) {
		if !isChange(e) && len(e.Data) > 0 {
			b = frames.AppendWALFrame(b, e.GetIndex(), e.Data)
		}
	}
	return b
}

// keptPrefix begins the names of the group's files of kept entries.
func (g *group) keptPrefix() string { return fmt.Sprintf("group-%d-", g.number+1) }

// hasKept reports whether the group has a file of kept entries. It is called without the mutex.
func (g *group) hasKept() (bool, error) {
	files, err := g.n.o.Dir.List()
	return slices.ContainsFunc(files, func(f vfs.Info) bool {
		return IsKeptEntries(f.Name) && strings.HasPrefix(f.Name, g.keptPrefix())
	}), err
}

// writeKept durably stores the result of unsyncedEntries.
func (g *group) writeKept(b []byte) error {
	l := g.log
	// A retry may come after a sync, and then has fewer entries to save. The name includes the
	// first index, so that such a retry does not overwrite the fuller file.
	name := fmt.Sprintf("%s%016x-%d.lost", g.keptPrefix(), l.state.ID, l.synced.Index+1)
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
