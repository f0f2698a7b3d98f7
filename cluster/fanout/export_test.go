package fanout

import (
	"narad/engine/dispatch"
	"narad/internal/metastore"
	"narad/segment"
)

var (
	MayHaveMoved = (*Fanout).mayHaveMoved
	LastCursors  = (*Fanout).lastCursors
)

// Depose makes the status of a feed's log fail as under another leader, without waking anything.
func Depose(f *Fanout, at dispatch.Address) (restore func()) {
	d := f.feedOf(keyOf(at))
	d.term++
	return func() { d.term-- }
}

// FindDuplicates runs the steps of a copy that open a log a second time: the parent's and the
// child's.
func FindDuplicates(f *Fanout, at dispatch.Address, r segment.Record) (inParent, inChild error) {
	w, records := worker{feed: &feed{fanout: f, at: at}}, []segment.Record{r}
	_, inParent = w.duplicatesAmong(records)
	return inParent, f.inbox.storeCollisions(at, records, []segment.Stored{{Origin: r.Origin}})
}

// UseStore replaces the store that f reads. It goes on watching the old one.
func UseStore(f *Fanout, s metastore.Store) { f.store = s }
