package fanout

import (
	"slices"

	"narad/internal/base"
)

// A purge makes a child forget which copies it had, so it would store a resent one again. That is
// only a duplicate while its partition is empty, but behind a newer copy it breaks the order of its
// key. A worker therefore gives a purged child partition nothing new until the saved cursor has
// passed all that the purge took from it (F14).

// followPurge notices a purge of a local child, and returns the offset up to which the worker may
// send, which is at most end.
func (w *worker) followPurge(end base.Offset) (base.Offset, error) {
	sink, local := w.sink.(*localSink)
	if !local {
		return end, nil
	}
	if child, _ := w.feed.fanout.store.Get(w.name.Child); child.ID != sink.childID {
		if sink.childID != "" { // a new worker is at the saved cursor, and has sent nothing
			// Some partitions are ahead of the cursor if another one has stalled it.
			w.purgedBelow = append(slices.Clone(sink.storedBelow), w.cursor.Next)
		}
		sink.childID = child.ID
	}

	isPassed := func(below base.Offset) bool { return below <= w.cursor.Next }
	if slices.ContainsFunc(w.purgedBelow, isPassed) {
		if err := w.saveCursor(); err != nil {
			return 0, err
		}
		w.purgedBelow = slices.DeleteFunc(w.purgedBelow, isPassed)
	}
	if len(w.purgedBelow) > 0 { // up to the lowest, the sink skips all partitions that are ahead
		end = min(end, slices.Min(w.purgedBelow))
	}
	return end, nil
}
