package engine

import (
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"narad/ident"
	"narad/metastore"
	"narad/record"
	"narad/segment"
)

// ErrNotPlaced reports a topic whose directory could not be moved to its place after a purge. The
// engine retries the move. Nothing was changed.
var ErrNotPlaced = errors.New("engine: the topic's directory is not in place yet")

// CreateTopic creates a topic. The topic exists durably when CreateTopic returns nil. After an
// error other than ErrInvalid or ErrTopicExists the topic may exist or not.
//
// Crash safety: the directories are made and synced first, and the metastore's record is the commit
// point. A crash before it leaves a directory of an unknown incarnation, which the next start sets
// aside.
func (e *Engine) CreateTopic(spec TopicSpec) (Topic, error) {
	if !e.gate.enter() {
		return Topic{}, ErrClosed
	}
	defer e.gate.leave()
	spec = spec.withDefaults()
	if err := metastore.ValidateName(spec.Name); err != nil {
		return Topic{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	if err := spec.validate(); err != nil {
		return Topic{}, err
	}
	info := Topic{
		Name: spec.Name, ID: e.newIncarnation(), Partitions: int32(spec.Partitions), RetentionMs: spec.RetentionMs,
		VisibilityMs: spec.Visibility.Milliseconds(), MaxInFlight: int32(spec.MaxInFlight),
		MaxAckedAhead: int32(spec.MaxAckedAhead), CreatedAt: e.env.Wall().UnixMilli() / 1000, Owner: spec.Owner,
	}
	e.changing.Lock()
	defer e.changing.Unlock()
	if err := e.resolve(); err != nil {
		return Topic{}, err
	}
	if err := e.nameIsFree(spec.Name); err != nil {
		return Topic{}, err
	}
	// the rest of a failed creation or of a deletion
	if err := e.tidy(info.Name, nobody); err != nil {
		return Topic{}, metaError("create", info.Name, err)
	}
	if err := e.makeTree(info.Name, info); err != nil {
		e.cleaner.tidyLater(info.Name)
		return Topic{}, metaError("create", info.Name, err)
	}
	if err := e.meta.CreateWithSchema(info, spec.Schema); err != nil {
		return Topic{}, e.failed("create", info.Name, pendingChange{info.ID, info.Name}, err)
	}
	e.emit(TopicCreated{info})
	e.swapTopic(nil, newTopic(e, info, true))
	return info, nil
}

// nameIsFree refuses a name that is taken, also one that differs only in case: on some file systems
// the two topics would share a directory.
func (e *Engine) nameIsFree(name string) error {
	for _, t := range e.allTopics() {
		if strings.EqualFold(t.info.Name, name) {
			return fmt.Errorf("%w: %s", ErrTopicExists, t.info.Name)
		}
	}
	return nil
}

func (e *Engine) newIncarnation() ident.Incarnation {
	seed := e.env.Seed("incarnation")
	return ident.Incarnation(hex.EncodeToString(seed[:8]))
}

// DeleteTopic deletes a topic with all its messages. When it returns nil the topic is durably gone:
//
//   - No consume that begins afterwards gets a message of it.
//   - Accepted messages that were not dispatched are discarded.
//   - Its receipt handles answer ErrTopicNotFound, or ErrLeaseGone once the name has a new topic.
//   - Waiting consumers get ErrTopicNotFound. If the name has a new topic by then, they wait there
//
//
// After an error other than ErrTopicNotFound and ErrClosed the topic may be gone after the next
// start.
//
// Crash safety: the metastore's record is the commit point. The steps after it only free what the
// topic held. Its directory is set aside under a name that the engine never serves. That happens
// before anything in memory is dropped and before the name can have a new directory. The directory
// is then removed in the background. A crash in between leaves a directory that no topic has, which
// the next start removes.
func (e *Engine) DeleteTopic(name string) error {
	if !e.gate.enter() {
		return ErrClosed
	}
	defer e.gate.leave()
	e.changing.Lock()
	defer e.changing.Unlock()
	if err := e.resolve(); err != nil {
		return err
	}
	t, err := e.topic(name)
	if err != nil {
		return err
	}
	e.readmit(t) // the directory may have been put right
	if err := e.foretell(t); err != nil {
		return metaError("delete", name, err)
	}
	if err := e.meta.Delete(name, t.info.ID); err != nil {
		return e.failed("delete", name, pendingChange{id: t.info.ID}, err)
	}
	e.emit(TopicDeleted{name, t.info.ID})
	if err := e.retire(t, nil); err != nil { // the topic is gone nevertheless
		e.emit(RetireFailed{name, t.info.ID, err})
	}
	return nil
}

// PurgeTopic deletes all messages of a topic, in all its partitions and in any state: stored,
// leased, or accepted and not yet dispatched. The topic continues with the same settings as a new
// incarnation, whose ID is in the answer. Offsets begin at 0 again, and earlier receipt handles
// answer ErrLeaseGone. Waiting consumers continue to wait. The purge is atomic: after a crash, and
// after an error other than ErrTopicNotFound and ErrClosed, either all messages are gone or none.
//
// Crash safety: the new incarnation's directory is made and synced beside the old one. The commit
// point is the metastore's record, which gives the name to the new ID. A crash before it leaves a
// directory that the next start removes. After it the directories change places; if a crash
// interrupts that, the next start completes it.
func (e *Engine) PurgeTopic(name string) (Topic, error) {
	if !e.gate.enter() {
		return Topic{}, ErrClosed
	}
	defer e.gate.leave()
	e.changing.Lock()
	defer e.changing.Unlock()
	if err := e.resolve(); err != nil {
		return Topic{}, err
	}
	t, err := e.topic(name)
	if err != nil {
		return Topic{}, err
	}
	if err := e.readmit(t); err != nil {
		return Topic{}, err
	}
	if !t.placed.Load() {
		return Topic{}, ErrNotPlaced
	}
	next := t.view()
	next.ID = e.newIncarnation()
	if err := e.makeTree(nextName(next), next); err != nil {
		e.cleaner.tidyLater(nextName(next))
		return Topic{}, metaError("purge", name, err)
	}
	if err := e.meta.Replace(t.info.ID, next); err != nil {
		return Topic{}, e.failed("purge", name, pendingChange{t.info.ID, nextName(next)}, err)
	}
	e.emit(TopicPurged{t.info.ID, next})
	// the messages are gone nevertheless
	if err := e.retire(t, newTopic(e, next, false)); err != nil {
		e.emit(RetireFailed{name, t.info.ID, err})
	}
	return next, nil
}

// retire ends an incarnation that the metastore no longer has, and puts its successor, if there is
// one, in its place. The order matters:
//
//  1. Take the fences: from here to the end no task creates a lease table (COM-50, COM-51).
//  2. Let the name lead to the successor, or nowhere. Discard the old incarnation's records of the
//     ingress log.
//  3. Close the old partitions and their logs for good, and wake the waiting requests.
//  4. Set the directory aside.
//  5. Drop the consumer state in memory and make the committer forget it (COM-38). This comes after
//     the rename, so that nothing is seeded from the old directory again, and before the name has a
//     new directory.
//  6. Give the name to the successor's directory.
func (e *Engine) retire(t, successor *topic) error {
	parts := t.partitions()
	for _, p := range parts {
		p.queue.fence.Lock()
		defer p.queue.fence.Unlock()
	}
	e.swapTopic(t, successor)
	t.undispatch()
	var err error
	for _, p := range parts {
		if cerr := p.shut(errRetired); cerr != nil && !errors.Is(cerr, segment.ErrClosed) {
			err = cerr
		}
	}
	t.waiting.Retire()
	e.env.Point("engine: topic retired, directory in place")
	aside := e.leaveName(t)
	e.env.Point("engine: directory set aside, consumer state not dropped")
	for _, p := range parts {
		p.drop()
		e.queueStates.leave(p)
	}
	if !t.placed.Load() {
		e.cleaner.remove(nextName(t.info))
	}
	if aside != nil {
		e.mu.Lock()
		e.gone[t.info.ID] = true
		e.mu.Unlock()
	}
	if successor == nil {
		if aside != nil {
			e.cleaner.tidyLater(t.info.Name)
		}
		return errors.Join(err, aside)
	}
	placed := aside
	if placed == nil {
		placed = e.place(*successor.settings.Load(), nextName(successor.info))
	}
	if placed != nil {
		e.cleaner.placeLater(successor)
		return errors.Join(err, placed)
	}
	successor.placed.Store(true)
	return err
}

// TopicPatch holds new settings for a topic. A nil field leaves a setting as it is.
type TopicPatch struct {
	RetentionMs   *int64 // 0 means for ever
	MaxInFlight   *int   // 0 means the default
	MaxAckedAhead *int   // 0 means the default
	Partitions    *int   // may only grow
}

// AlterTopic changes the settings of a topic, all of the patch or nothing, and returns the new
// settings. They are durable when it returns nil. After an error other than ErrInvalid and
// ErrTopicNotFound, the next start may show that the change was made. Waiting consumers look again:
// a higher cap or a new partition may have a message for them.
//
// Crash safety: the directories of new partitions are made and synced before the metastore's
// record, the commit point. A crash before it leaves empty directories, which the next alteration
// uses.
func (e *Engine) AlterTopic(name string, patch TopicPatch) (Topic, error) {
	if !e.gate.enter() {
		return Topic{}, ErrClosed
	}
	defer e.gate.leave()
	e.changing.Lock()
	defer e.changing.Unlock()
	if err := e.resolve(); err != nil {
		return Topic{}, err
	}
	t, err := e.topic(name)
	if err != nil {
		return Topic{}, err
	}
	if err := e.readmit(t); err != nil {
		return Topic{}, err
	}
	before := t.view()
	after, err := patch.apply(before)
	if err != nil || after == before {
		return before, err
	}
	if err := e.makeGrown(t, after); err != nil {
		return Topic{}, fmt.Errorf("engine: alter topic %s: %w", name, err)
	}
	// Apply the patch to the metastore's present record, so that settings outside the patch keep
	// their value.
	after, err = e.meta.Update(name, t.info.ID, func(now *Topic) error {
		patched, err := patch.apply(*now)
		*now = patched
		return err
	})
	if err != nil {
		return Topic{}, e.failed("alter", name, pendingChange{id: t.info.ID}, err)
	}
	e.alter(t, after)
	return after, nil
}

// makeGrown makes the directories of the partitions that are about to be added to a topic.
func (e *Engine) makeGrown(t *topic, after Topic) error {
	from := t.settings.Load().Partitions
	if after.Partitions == from {
		return nil
	}
	if !t.placed.Load() {
		return ErrNotPlaced
	}
	dir, err := e.root.OpenDir(topicPath(after.Name))
	if err != nil {
		return err
	}
	defer dir.Close()
	return makePartitions(dir, from, after.Partitions)
}

// applyLimits gives the new caps to the live lease tables. A lease table that is being created
// reads them by itself.
func (t *topic) applyLimits() {
	limits := t.leases()
	for _, p := range t.partitions() {
		p.queue.mu.Lock()
		if p.queue.table != nil && p.queue.holder == p {
			p.queue.table.SetLimits(limits)
			t.engine.emit(LimitsSet{p.key, limits.MaxInFlight, limits.MaxAckedAhead})
		}
		p.queue.mu.Unlock()
	}
}

// apply returns the settings after the patch, or an error that wraps ErrInvalid.
func (patch TopicPatch) apply(t Topic) (Topic, error) {
	if patch == (TopicPatch{}) {
		return t, fmt.Errorf("%w: the patch is empty", ErrInvalid)
	}
	spec := TopicSpec{Partitions: int(t.Partitions), RetentionMs: t.RetentionMs, MaxInFlight: int(t.MaxInFlight), MaxAckedAhead: int(t.MaxAckedAhead)}
	if patch.RetentionMs != nil {
		spec.RetentionMs = *patch.RetentionMs
	}
	if patch.MaxInFlight != nil {
		spec.MaxInFlight = *patch.MaxInFlight
	}
	if patch.MaxAckedAhead != nil {
		spec.MaxAckedAhead = *patch.MaxAckedAhead
	}
	if patch.Partitions != nil {
		if spec.Partitions = *patch.Partitions; spec.Partitions < int(t.Partitions) {
			return t, fmt.Errorf("%w: %d partitions, the topic has %d and cannot shrink", ErrInvalid, spec.Partitions, t.Partitions)
		}
	}
	spec = spec.withDefaults()
	if err := spec.validate(); err != nil {
		return t, err
	}
	t.RetentionMs, t.Partitions = spec.RetentionMs, int32(spec.Partitions)
	t.MaxInFlight, t.MaxAckedAhead = int32(spec.MaxInFlight), int32(spec.MaxAckedAhead)
	return t, nil
}

// isDeleted reports whether the incarnation that a record of the ingress log was accepted for is
// gone for good.
//
// The metastore shows only durable changes, and a topic exists durably before the engine accepts a
// message for it. So an incarnation that the metastore lacks was deleted, and that cannot be
// undone. The exception is an incarnation whose directory is kept: it may be newer than the
// metastore, and does not count as deleted. Old releases wrote records without an ID; for those the
// name decides.
func (e *Engine) isDeleted(r record.Produce) bool {
	e.mu.Lock()
	kept := e.kept[r.Incarnation]
	e.mu.Unlock()
	if kept {
		return false
	}
	now, found := e.meta.Get(r.Topic)
	return !found || r.Incarnation != "" && now.ID != r.Incarnation
}
