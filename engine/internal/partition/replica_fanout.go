package partition

import (
	"encoding/json"
	"slices"

	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/internal/entry"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env"
	"narad/segment"
)

// Fan-out changes a replicated partition in two ways: it stores a parent's records in a child, and
// it saves the parent's cursors. Both happen at the leader, and go through the group's log.

// commitOnce is [segment.Log.CommitOnce] for a replicated child.
//
// It recognizes a resent record by looking for its origin in the partition's log. That search would
// miss a record that is proposed but not yet applied. So the calls for one source are serialized,
// and each waits until its entry is applied. If that wait fails, the entry may or may not be
// committed. That is safe, because the term has then ended, and the next leader applies all
// committed entries before it serves.
func (r *replica) commitOnce(c routing.Commit) (result segment.CommitResult, err error) {
	p := r.p
	t := r.tenure.Load()
	if t == nil {
		return result, private.ErrElsewhere
	}
	if len(c.Records) > 0 {
		mu := r.sourceMutex(t, c.Records[0].Origin.Source())
		mu.Lock()
		defer mu.Unlock()
	}
	log, err := p.OpenLog()
	if err != nil {
		return result, err
	}
	result.Had, err = log.Find(c.Records)
	if err != nil || c.Find {
		return result, err
	}

	records := slices.Clone(segment.Without(c.Records, result.Had))
	if len(records) == 0 {
		return result, nil
	}
	for i := range records {
		records[i].CommittedMs = 0 // the leader assigns it
	}
	err = r.proposeAndApply(t, r.entry(entry.Records, 0).EncodeRecords(records))
	if err == nil && p.Phase() == event.Retired {
		return result, ErrRetired // Apply skips the entries of an incarnation that has ended
	}
	return result, err
}

// sourceMutex returns the mutex that orders the calls of commitOnce for a source.
func (r *replica) sourceMutex(t *tenure, source uint32) *env.Mutex {
	r.p.queue.mu.Lock()
	defer r.p.queue.mu.Unlock()
	if t.copying == nil {
		t.copying = map[uint32]*env.Mutex{}
	}
	if t.copying[source] == nil {
		t.copying[source] = r.p.shared.env.NewMutex()
	}
	return t.copying[source]
}

// saveCursors is [Partition.SaveCursors] for a replicated parent.
func (r *replica) saveCursors(term uint64, file topicdir.Cursors, saved []savedCursor) error {
	t := r.tenure.Load()
	if t == nil || t.term.Number() != term { // another leader may have saved newer ones
		return private.ErrElsewhere
	}
	b, err := r.encodeCursors(file)
	if err != nil {
		return err
	}
	if err := r.proposeAndApply(t, b); err != nil {
		return err
	}
	r.p.queue.mu.Lock()
	defer r.p.queue.mu.Unlock()
	if r.tenure.Load() == t {
		r.p.reclaimInfo().cursors = saved
	}
	return nil
}

func (r *replica) encodeCursors(file topicdir.Cursors) (b []byte, err error) {
	x := r.entry(entry.Cursors, 0)
	x.Body, err = json.Marshal(file)
	return x.Encode(0), err
}

// HandoverFunc returns the fan-out cursors of a partition that is about to be handed over, if it
// has any in that term. It waits for batches on their way to remote children, but not beyond until.
type HandoverFunc func(a dispatch.Address, term uint64, until env.Instant) (topicdir.Cursors, bool)

// WatchHandovers sets the function that a leader asks before it hands a partition over.
func (sh *Shared) WatchHandovers(fn HandoverFunc) { sh.replicas.lastCursors.Store(&fn) }

// proposeLastCursors proposes the newest cursors before a handover. The next leader would otherwise
// start from the last saved ones, and send a remote child some records again.
func (r *replica) proposeLastCursors(until env.Instant) {
	t, last := r.tenure.Load(), r.p.shared.replicas.lastCursors.Load()
	if t == nil || last == nil {
		return
	}
	file, ok := (*last)(r.p.Address(), t.term.Number(), until)
	if !ok {
		return
	}
	if b, err := r.encodeCursors(file); err == nil {
		_, _ = t.term.Propose(b) // it fails only if the term has ended
	}
}
