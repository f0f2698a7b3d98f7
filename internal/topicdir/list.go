package topicdir

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"narad/env/vfs"
	"narad/internal/age"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/statefile"
)

// ListDir holds the ownership lists, relative to the data directory. It is outside topics/ so that
// a list survives the loss of its topic's directory.
const ListDir = "owned"

const listFile statefile.Kind = "NARADOWN"

// list is an ownership list: the partitions of one incarnation that were created or installed here.
type list struct {
	Topic string `json:"topic"`
	// Volume is empty until the metastore has assigned the partitions of a former single node.
	Volume     string            `json:"volume"`
	Partitions map[int32]Holding `json:"partitions"`
	// Count is the number of partitions that the topic had when its directory was arranged.
	Count int `json:"count,omitempty"`
	// Version is a metastore version that includes the topic.
	Version uint64 `json:"version,omitempty"`
	// RolledBack is set if the node started with an older replica, until the metastore shows the
	// topic.
	RolledBack bool `json:"rolled_back,omitempty"`

	readErr error // why the file could not be read
	unsaved bool  // the file lacks RolledBack
}

// Holding is a partition's entry in an ownership list.
type Holding struct {
	Since uint64 `json:"since,omitempty"` // as in the assignment that brought it here
	// Offered is the last epoch in which a target may have copied the partition, or 0.
	Offered uint64    `json:"offered,omitempty"`
	Shift   age.Shift `json:"shift,omitzero"`
}

// Join reads a cluster node's ownership lists, creating them on its first startup in a cluster.
func (t *Tree) Join(volume string) error {
	t.volume = volume
	t.lists = map[base.Incarnation]*list{}
	t.inDoubt = map[base.Incarnation]map[int32]Holding{}

	_, err := t.root.Stat(ListDir)
	if errors.Is(err, fs.ErrNotExist) {
		err = t.listSingleNode()
	}
	if err != nil {
		return err
	}
	err = t.in(ListDir, func(dir vfs.Dir) error {
		entries, err := dir.List()
		if err != nil {
			return err
		}
		for _, entry := range entries {
			if incarnationID.MatchString(entry.Name) {
				t.readList(base.Incarnation(entry.Name))
			}
		}
		return dir.Sync() // a previous process may have died before syncing
	})
	if err == nil {
		t.endRollbackCheck()
	}
	return err
}

// checkRollback flags a list that is newer than the replica was at startup. The flag is persisted
// because the replica soon overtakes the list. A failure does not block startup, since the store
// keeps its initial version until endRollbackCheck.
func (t *Tree) checkRollback(id base.Incarnation, l *list) {
	replica, ok := t.opts.Store.(metastore.Replicated)
	if !ok || l.RolledBack {
		return
	}
	if l.Version > replica.InitialVersion() {
		l.RolledBack = true
		l.unsaved = t.writeIn(ListDir, id, l) != nil
	}
}

// endRollbackCheck lets the store forget its initial version, once every list has been compared
// with it and the flags are durable. Otherwise the next process would suspect all later lists.
func (t *Tree) endRollbackCheck() {
	replica, ok := t.opts.Store.(metastore.Replicated)
	if !ok || t.rollbackChecked || t.rollbackSuspected {
		return
	}
	for _, l := range t.lists { // order-free: any one decides
		if l.unsaved || isUnreadable(l.readErr) {
			return
		}
	}
	t.rollbackChecked = replica.RollbackChecked() == nil
}

// SuspectRollback sets whether the engine has evidence of its own that the replica was rolled back.
// While it has, the store keeps its initial version, so that the next process finds the same.
func (t *Tree) SuspectRollback(suspected bool) {
	t.rollbackSuspected = suspected
	if !suspected {
		t.endRollbackCheck()
	}
}

// isUnreadable reports whether a list's read failed in a way that a retry may overcome.
func isUnreadable(err error) bool { return err != nil && !errors.Is(err, statefile.ErrDamaged) }

// listSingleNode atomically creates the lists for everything the node created in single-node mode.
func (t *Tree) listSingleNode() error {
	lists, err := t.singleNodeLists()
	if err != nil {
		return err
	}
	const temp = ListDir + ".tmp"
	removeErr := vfs.RemoveAll(t.root, temp) // left by an interrupted attempt
	if err := errors.Join(removeErr, t.root.Mkdir(temp)); err != nil {
		return err
	}
	for _, id := range slices.Sorted(maps.Keys(lists)) {
		if err := t.writeIn(temp, id, lists[id]); err != nil {
			return err
		}
	}
	if err := t.root.Rename(temp, ListDir); err != nil {
		return err
	}
	return t.root.Sync()
}

// singleNodeLists returns a list for each topic directory. If the metastore is still a single
// node's, which has no members, all the partitions of its topics are listed.
func (t *Tree) singleNodeLists() (map[base.Incarnation]*list, error) {
	names, err := t.directories()
	if err != nil || len(names) == 0 {
		return nil, err
	}
	lists := map[base.Incarnation]*list{}
	for _, name := range names {
		if id, err := t.IncarnationAt(name); err == nil && incarnationID.MatchString(string(id)) {
			lists[id] = &list{Topic: name}
		}
	}

	state := t.opts.Store.State()
	if len(state.Members()) > 0 {
		return lists, nil
	}
	for _, name := range state.TopicNames() {
		info, _ := state.Topic(name)
		lists[info.ID] = &list{Topic: name, Partitions: map[int32]Holding{}}
		for p := range info.Partitions {
			lists[info.ID].Partitions[p] = Holding{}
		}
	}
	return lists, nil
}

// ReadList reads an ownership list, for offline tools.
func ReadList(dir vfs.Dir, name string) (topic string, held map[int32]Holding, err error) {
	var l list
	err = listFile.Read(dir, name, &l)
	return l.Topic, l.Partitions, err
}

// readList loads an incarnation's list into t.lists. A file that cannot be read leaves an entry
// with readErr set, so that it is not mistaken for a missing list.
func (t *Tree) readList(id base.Incarnation) {
	path := ListDir + "/" + string(id)
	l := &list{}
	err := listFile.Read(t.root, path, l)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		delete(t.lists, id)
		return
	case errors.Is(err, statefile.ErrDamaged):
		l = &list{readErr: &CorruptError{File: path, Cause: fmt.Errorf(
			`%w: stop the node and run "narad repair" to serve its topic as it is`, err)}}
	case err != nil:
		l = &list{readErr: err}
	default:
		t.checkRollback(id, l) // not in Join, where the read may fail
	}
	t.lists[id] = l
}

// writeIn durably writes an incarnation's list in the directory at path.
func (t *Tree) writeIn(path string, id base.Incarnation, l *list) error {
	return t.in(path, func(dir vfs.Dir) error { return listFile.Write(dir, string(id), l) })
}

// entriesOf returns a copy of an incarnation's entries.
func (t *Tree) entriesOf(id base.Incarnation) map[int32]Holding {
	held := map[int32]Holding{}
	if l := t.lists[id]; l != nil {
		maps.Copy(held, l.Partitions)
	}
	return held
}

// upToDate reports whether a list was written by this volume for count partitions, and the
// metastore has not been rolled back since.
func (t *Tree) upToDate(l *list, count int) bool {
	return l != nil && t.provesDeletion(l) && l.Count == count
}

// provesDeletion reports whether the absence of the list's topic from a current state proves that
// it was deleted.
func (t *Tree) provesDeletion(l *list) bool { return l.Volume == t.volume && !l.RolledBack }

// Vanished reports whether an incarnation left a cluster's metastore without proof that it was
// deleted. It requires no lock.
func (t *Tree) Vanished(id base.Incarnation) bool {
	replica, ok := t.opts.Store.(metastore.Replicated)
	return ok && replica.Vanished(id)
}

// MayBeFromAnotherHistory reports whether an incarnation's messages may come from a history in
// which it was not deleted, even if this replica shows the deletion.
func (t *Tree) MayBeFromAnotherHistory(id base.Incarnation) bool {
	return t.Vanished(id) || t.HasList(id) && t.lists[id].RolledBack
}

// writeList durably replaces the list of a topic with count partitions, if it has changed.
func (t *Tree) writeList(info metastore.Topic, count int, held map[int32]Holding) error {
	if l := t.lists[info.ID]; t.upToDate(l, count) && maps.Equal(l.Partitions, held) {
		return nil
	}
	l := &list{
		Topic:      info.Name,
		Volume:     t.volume,
		Partitions: held,
		Count:      count,
		Version:    t.opts.Store.Version(),
	}
	if err := t.writeIn(ListDir, info.ID, l); err != nil {
		return err
	}
	t.lists[info.ID] = l
	return nil
}

// HasLists reports whether any incarnation has an ownership list.
func (t *Tree) HasLists() bool { return len(t.lists) > 0 }

// HasList reports whether an incarnation has an ownership list.
func (t *Tree) HasList(id base.Incarnation) bool { return t.lists[id] != nil }

// Holding returns a partition's entry in the list.
func (t *Tree) Holding(id base.Incarnation, partition int32) (h Holding, listed bool) {
	if l := t.lists[id]; l != nil {
		h, listed = l.Partitions[partition]
	}
	return h, listed
}

// Holds reports whether the list has the partition under exactly this assignment.
func (t *Tree) Holds(id base.Incarnation, partition int32, a metastore.Assignment) bool {
	h, listed := t.Holding(id, partition)
	return listed && a.HeldBy(t.volume) && h.Since == a.Since && !t.restored(t.lists[id])
}

// restored reports whether a list was written under an earlier name of this volume.
func (t *Tree) restored(l *list) bool { return l.Volume != "" && l.Volume != t.volume }

func (t *Tree) hasRestoredList(id base.Incarnation) bool {
	return t.HasList(id) && t.restored(t.lists[id])
}

// MayBeNewer reports whether the directories may be newer than the metastore: the volume was
// restored, its replica was rolled back, or a list that would show either cannot be read.
func (t *Tree) MayBeNewer() bool {
	for _, id := range slices.Sorted(maps.Keys(t.lists)) {
		_, _ = t.list(id) // retries the read, and keeps the error
	}
	newer, err := t.rollbackEvidence()
	return newer || err != nil
}

// rollbackEvidence judges the lists as they were last read. It returns an error if the answer
// depends on one that may yet be read.
func (t *Tree) rollbackEvidence() (newer bool, err error) {
	if t.rollbackSuspected || t.newerListRead {
		return true, nil
	}
	for _, id := range slices.Sorted(maps.Keys(t.lists)) {
		switch l := t.lists[id]; {
		case isUnreadable(l.readErr):
			err = l.readErr
		case l.readErr != nil || t.restored(l) || l.RolledBack:
			return true, nil
		}
	}
	return false, err
}

// NoteOffer durably records that a target may copy a listed partition in the given epoch.
func (t *Tree) NoteOffer(info metastore.Topic, partition int32, epoch uint64) error {
	held := t.entriesOf(info.ID)
	h := held[partition]
	h.Offered = epoch
	held[partition] = h
	return t.writeList(info, t.lists[info.ID].Count, held)
}

// Forget tidies the directory of each listed incarnation that is missing from state, and removes
// its list. state must be newer than the lists.
func (t *Tree) Forget(state *metastore.State, addressed Addressed) (err error) {
	ended, endedInDoubt := maps.Clone(t.lists), maps.Clone(t.inDoubt)
	for _, name := range state.TopicNames() {
		info, _ := state.Topic(name)
		delete(ended, info.ID)
		delete(endedInDoubt, info.ID)
	}
	for id := range endedInDoubt { // order-free: deletions
		delete(t.inDoubt, id) // it has no list if the first write failed
	}
	for _, id := range slices.Sorted(maps.Keys(ended)) {
		err = errors.Join(err, t.forget(id, addressed))
	}
	t.endRollbackCheck()
	return err
}

// forget implements Forget for one incarnation. The list is removed last, because it is the proof
// of the deletion that a retry would need.
func (t *Tree) forget(id base.Incarnation, addressed Addressed) error {
	l, err := t.list(id)
	if l == nil || isUnreadable(err) {
		return err
	}

	if t.provesDeletion(l) && !t.Vanished(id) {
		t.gone[id] = true
	}
	if l.Topic != "" {
		at, err := t.IncarnationAt(l.Topic)
		if at == id {
			err = t.Tidy(l.Topic, addressed)
		}
		if ignoreMissing(err) != nil {
			return err
		}
	}

	// No sync is needed: a list that reappears is removed again.
	if err := ignoreMissing(t.root.Remove(ListDir + "/" + string(id))); err != nil {
		return err
	}
	delete(t.lists, id)
	delete(t.gone, id)
	return nil
}

// list returns an incarnation's list, or nil. It retries a file that could not be read before.
func (t *Tree) list(id base.Incarnation) (*list, error) {
	if l := t.lists[id]; l != nil && l.readErr != nil {
		t.readList(id)
		if l := t.lists[id]; l != nil && (t.restored(l) || l.RolledBack) {
			t.newerListRead = true
		}
	}
	if l := t.lists[id]; l != nil {
		return l, l.readErr
	}
	return nil, nil
}

// ignoreMissing returns err, unless it reports a missing file.
func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
