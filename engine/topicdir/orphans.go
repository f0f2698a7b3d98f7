package topicdir

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"narad/engine/event"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/record"
	"narad/wal"
)

// An orphan is a directory in topics/ that belongs to no topic. It is removed only in these cases:
//
//   - The metastore has a topic tombstone for the ID in its incarnation file.
//   - The engine has marked it stale already. Its name then includes that ID.
//   - It never received a message: no partition has a file, and neither the WAL nor a spill log has
//     a message for it. A creation or purge interrupted before its commit point leaves one of
//     these.
//
// A directory that no engine created is left alone, and is quarantined if a topic takes its name.
//
// Every other orphan is quarantined as topics/<name>.kept-<id>, because the metastore may be older
// than it. If a later startup finds that incarnation in the metastore, the directory gets its name
// back.

// orphan describes a directory that belongs to no topic.
type orphan struct {
	id base.Incarnation // empty if unknown
	// mayHaveMessages is set if a partition has a file, or the directory is foreign or already
	// quarantined.
	mayHaveMessages bool
	ours            bool // an engine created it
	foreign         bool // no engine created it, and it is not empty
	ended           bool // its incarnation is known to be gone
}

// examine gathers the facts that decide what happens to topics/name. It changes nothing.
func (t *Tree) examine(name string) (r orphan, err error) {
	dir, err := t.root.OpenDir(Path(name))
	if err != nil {
		return r, err
	}
	defer dir.Close()

	id, err := vfs.ReadFile(dir, IncarnationFile, maxSmallFile)
	if ignoreMissing(err) != nil {
		return r, err
	}
	if incarnationID.Match(id) {
		r.id = base.Incarnation(id)
		if t.opts.Store.State().HasTopicTombstone(r.id) || isMarkedStale(name, r.id) {
			return orphan{id: r.id, ours: true, ended: true}, nil
		}
		// A quarantined directory is kept even if empty: its messages may be in a spill log.
		r.mayHaveMessages = strings.HasSuffix(name, QuarantineMark.name("", r.id))
	}
	entries, err := dir.List()
	if err != nil {
		return r, err
	}

	hasEntries := false
	for _, entry := range entries {
		if entry.Name == vfs.LostFound {
			continue
		}
		hasEntries = true
		if entry.Dir {
			empty, err := vfs.IsEmptyDir(dir, entry.Name)
			if err != nil {
				return r, err
			}
			if !empty {
				r.mayHaveMessages = true
			}
		}
	}

	r.ours = IsTopicDir(entries)
	r.foreign = hasEntries && !r.ours
	if r.foreign {
		r.mayHaveMessages = true
	}
	return r, nil
}

// freeName returns an unused name in topics/. It prefers name+mark+id, but a topic or an earlier
// directory of the same incarnation may have that name, in which case one part becomes random.
func (t *Tree) freeName(
	topics vfs.Dir, name string, mark Mark, id base.Incarnation,
) (string, error) {
	for {
		if !IsIncarnation(string(id)) {
			id = NewIncarnation(t.opts.Env)
		}
		to := mark.name(name, id)
		_, err := topics.Stat(to)
		if errors.Is(err, fs.ErrNotExist) {
			return to, nil
		}
		if err != nil {
			return "", err
		}
		if mark == StaleMark { // examine takes the ID as the proof that the incarnation has ended
			name = string(NewIncarnation(t.opts.Env))
		} else {
			id = ""
		}
	}
}

// MarkStale durably renames topics/name and schedules its removal. The caller must know whose
// directory it is, and that it may be removed (T2); [Tree.Tidy] finds that out. A directory that
// cannot be renamed is emptied in place. A missing directory is not an error.
func (t *Tree) MarkStale(name string, id base.Incarnation) error {
	stale, err := t.moveAway(name, StaleMark, id)
	if vfs.IsFixed(err) {
		return t.emptyInPlace(name)
	}
	if stale == "" {
		return err
	}
	if err == nil {
		t.opts.Emit(event.DirMarkedStale{Name: name, Stale: stale})
	}
	t.RemoveLater(stale) // even if the sync failed, because a retry will not find the old name
	return err
}

// moveAway durably renames topics/name and returns its new name. The name is empty if there was no
// such directory. It comes with an error if the rename may have taken effect (vfs D6).
func (t *Tree) moveAway(name string, mark Mark, id base.Incarnation) (moved string, err error) {
	topics, err := t.root.OpenDir(Name)
	if err != nil {
		return "", err
	}
	defer topics.Close()
	to, err := t.freeName(topics, name, mark, id)
	if err != nil {
		return "", err
	}
	err = topics.Rename(name, to)
	if vfs.IsFixed(err) {
		return "", err
	}
	if err != nil {
		_, statErr := topics.Stat(to)
		wasMissing := statErr != nil && errors.Is(err, fs.ErrNotExist)
		if wasMissing || errors.Is(statErr, fs.ErrNotExist) {
			return "", ignoreMissing(err)
		}
	}
	return to, errors.Join(err, topics.Sync())
}

// emptyInPlace removes the contents of a directory that cannot be renamed, and then the directory
// itself unless it is a mount point. An empty directory is never served; the next topic of that
// name reuses it.
func (t *Tree) emptyInPlace(name string) error {
	// The engine's tasks write to a partition's directory until it is gone, so a file may appear.
	const attempts = 10
	err := t.In(name, t.emptyInOrder)
	for i := 1; i < attempts && errors.Is(err, fs.ErrExist); i++ {
		err = t.In(name, t.emptyInOrder)
	}
	if err != nil {
		return err
	}

	err = t.root.Remove(Path(name))
	mustStay := vfs.IsFixed(err) || errors.Is(err, fs.ErrExist) // a mount point, or not empty
	if err != nil && !mustStay {
		return err
	}
	t.opts.Emit(event.StaleRemoved{Stale: name})
	return t.Sync()
}

// emptyInOrder durably removes everything in dir. No stale name shows that its topic is gone, so
// the incarnation file, which leads to the topic tombstone, must go last.
func (t *Tree) emptyInOrder(dir vfs.Dir) error {
	entries, err := dir.List()
	if err != nil {
		return err
	}
	isOwner := func(e vfs.Info) bool { return !e.Dir && e.Name == IncarnationFile }
	others := slices.DeleteFunc(entries, isOwner)
	for _, remove := range []func() error{
		func() error { return t.emptyDirs(dir, others) },
		func() error { return t.emptyFiles(dir, others) },
		func() error { return ignoreMissing(dir.Remove(IncarnationFile)) },
	} {
		if err := remove(); err != nil {
			return err
		}
		if t.stopped() {
			return ErrClosed
		}
		if err := dir.Sync(); err != nil {
			return err
		}
	}
	return nil
}

// quarantineDir quarantines a directory that may hold messages, and emits an event. A directory
// that cannot be renamed keeps its name.
func (t *Tree) quarantineDir(name string, id base.Incarnation) (err error) {
	kept := name
	if !isMarkedQuarantined(name) {
		var moved string
		moved, err = t.moveAway(name, QuarantineMark, id)
		switch {
		case moved != "": // even if the sync failed, because a retry will not find the old name
			kept = moved
		case vfs.IsFixed(err):
			err = nil
		case err != nil:
			return err
		}
	}
	t.mu.Lock()
	delete(t.quarantinedNames, name)
	delete(t.unidentified, name)
	t.quarantinedNames[kept] = true
	t.mu.Unlock()
	t.opts.Emit(event.DirectoryKept{Name: name, Path: Path(kept), Incarnation: id})
	return err
}

// Tidy frees the name of the orphan topics/name, by marking it stale or quarantining it. A
// quarantined directory that cannot be renamed keeps the name.
func (t *Tree) Tidy(name string, addressed Addressed) error {
	r, err := t.examine(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		t.forgetName(name)
		return nil
	case err != nil:
		return err
	case t.mustKeep(name, r, addressed):
		return t.quarantineDir(name, r.id)
	}
	t.forgetName(name)
	return t.MarkStale(name, r.id)
}

// mustKeep reports whether an orphan may hold or receive messages that are not known to be deleted
// (T2).
func (t *Tree) mustKeep(name string, r orphan, addressed Addressed) bool {
	if r.ended {
		return false
	}
	if r.mayHaveMessages || addressed(r.id) {
		return true
	}
	addressedEarlier := t.postponed(name)
	return addressedEarlier(r.id)
}

// Addressed reports whether accepted messages may still be in transit to an incarnation.
type Addressed func(base.Incarnation) bool

// NoneAddressed is the [Addressed] for an incarnation to which no message can be in transit.
func NoneAddressed(base.Incarnation) bool { return false }

func allAddressed(base.Incarnation) bool { return true }

// AddressedIn returns an [Addressed] backed by a WAL. It reads the undispatched messages once, on
// first use.
func AddressedIn(log *wal.Log) Addressed {
	var topics map[base.Incarnation]string
	var err error
	return func(id base.Incarnation) bool {
		if topics == nil {
			topics, err = addressees(log)
			if err != nil { // a quarantine needs an operator, so one failed read should not cause it
				topics, err = addressees(log)
			}
		}
		// After an error, the unread remainder could be for any incarnation.
		return topics[id] != "" || err != nil
	}
}

// addressees returns the incarnations that have undispatched messages in a WAL, with their topic
// names. After an error the result is incomplete.
func addressees(log *wal.Log) (map[base.Incarnation]string, error) {
	topics := map[base.Incarnation]string{}
	from, _ := log.Checkpoint()
	r := log.NewReader(from)
	defer r.Close()
	for {
		_, payload, ok, err := r.Next()
		if err != nil || !ok {
			return topics, err
		}
		if p, err := record.ParseProduce(payload); err == nil {
			topics[p.Incarnation] = p.Topic
		}
	}
}

// directories lists the directories in topics/ that an engine could have created.
func (t *Tree) directories() (names []string, err error) {
	err = t.in(Name, func(topics vfs.Dir) error {
		entries, err := topics.List()
		for _, entry := range entries {
			if entry.Dir && isOurs(entry.Name) {
				names = append(names, entry.Name)
			}
		}
		return err
	})
	return names, err
}

// orphans lists the directories in topics/ that belong to no topic.
func (t *Tree) orphans() ([]string, error) {
	names, err := t.directories()
	return slices.DeleteFunc(names, t.opts.Taken), err
}

// Clear removes or quarantines orphaned directories at startup. The cleaner retries failures.
// Orphans are never served.
func (t *Tree) Clear(addressed Addressed) error {
	names, err := t.orphans()
	if err != nil {
		return err
	}
	names = slices.DeleteFunc(names, t.isReported) // by Forget, just now
	// Locate has failed to complete those purges, and will be called again.
	for _, name := range slices.DeleteFunc(names, t.isNext) {
		r, err := t.examine(name)
		switch {
		case err == nil && r.foreign:
			continue
		case errors.Is(err, fs.ErrPermission): // only an operator can fix this
			t.postpone(name, addressed)
			t.opts.Emit(event.TidyFailed{Name: name, Err: err})
			continue
		case err == nil && r.ended && parseMark(name).Mark == StaleMark:
			t.RemoveLater(name)
			continue
		}
		t.postpone(name, addressed)
		if err := t.Tidy(name, addressed); err != nil {
			t.opts.Emit(event.TidyFailed{Name: name, Err: err})
			t.TidyLater(name)
		}
	}
	t.findExtraPartitions()
	return nil
}

// RejectOrphans returns an error if topic directories exist although the metastore is new, and so
// knows none of them.
func (t *Tree) RejectOrphans(metastoreDir string) error {
	names, err := t.orphans()
	for _, name := range names {
		r, err := t.examine(name)
		if err != nil {
			return err
		}
		if r.ours {
			return &CorruptError{File: metastoreDir, Cause: fmt.Errorf("there is no metastore, but "+
				"topics/%s exists: restore both from the same snapshot", name)}
		}
	}
	return err
}
