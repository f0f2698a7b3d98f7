package schedule

import (
	"sync"

	"narad/env"
	"narad/internal/metastore"
)

// recorder writes the records of schedules to the metastore. Many schedules are due at once, and
// changes are made one at a time, so the edits that arrive during a change share the next.
type recorder struct {
	meta      metastore.Store
	proposing *env.Mutex // held across a change; guards batch.err

	mu   sync.Mutex
	next *batch // the one that takes edits, or nil
}

type batch struct {
	edits []metastore.RunsEdit
	err   error
}

// edit makes a [metastore.RunsEdit], and returns the error of its change. Calls for one topic must
// not overlap.
func (r *recorder) edit(topic string, edit func(*metastore.Topic, *metastore.Runs)) error {
	r.mu.Lock()
	if r.next == nil {
		r.next = &batch{}
	}
	b := r.next
	b.edits = append(b.edits, metastore.RunsEdit{Topic: topic, Edit: edit})
	r.mu.Unlock()

	r.proposing.Lock()
	defer r.proposing.Unlock()
	r.mu.Lock()
	isFirst := r.next == b
	if isFirst {
		r.next = nil
	}
	r.mu.Unlock()
	if isFirst {
		b.err = r.meta.Propose(metastore.EditRuns(b.edits))
	}
	return b.err
}
