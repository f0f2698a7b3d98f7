package topicdir

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"narad/engine/age"
	"narad/env/vfs"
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

	readErr error // why the file could not be read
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
	return t.in(ListDir, func(dir vfs.Dir) error {
		entries, err := dir.List()
		if err != nil {
			return err
		}
		for _, entry := range entries {
			if IsIncarnation(entry.Name) {
				t.readList(base.Incarnation(entry.Name))
			}
		}
		return dir.Sync() // a previous process may have died before syncing
	})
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
	if err := vfs.RemoveAll(t.root, temp); err != nil { // left by an interrupted attempt
		return err
	}
	if err := t.root.Mkdir(temp); err != nil {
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
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		// A new volume may already have the founder's state, but has created none of its topics. A
		// single node that has run has lost them, and must not create them again empty (T3).
		if used, err := t.opts.HasWAL(); err != nil || !used {
			return nil, err
		}
	}
	lists := map[base.Incarnation]*list{}
	for _, name := range names {
		if id, err := t.IncarnationAt(name); err == nil && IsIncarnation(string(id)) {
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
	}
	t.lists[id] = l
}

// assumeList stands in for the corrupt list of a replicated topic until [Tree.Arrange] replaces the
// file. It assumes the worst: that any partition may have been here, so that a missing one counts
// as lost, and that the volume was restored, so that none is used before it has been arranged.
func (t *Tree) assumeList(info metastore.Topic) *list {
	l := &list{Topic: info.Name, Volume: "unknown", Partitions: map[int32]Holding{}}
	for p := range info.Partitions {
		l.Partitions[p] = Holding{}
	}
	t.lists[info.ID] = l
	return l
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

// upToDate reports whether a list was written by this volume for count partitions.
func (t *Tree) upToDate(l *list, count int) bool {
	return l != nil && l.Volume == t.volume && l.Count == count
}

// writeList durably replaces the list of a topic with count partitions, if it has changed.
func (t *Tree) writeList(info metastore.Topic, count int, held map[int32]Holding) error {
	if l := t.lists[info.ID]; t.upToDate(l, count) && maps.Equal(l.Partitions, held) {
		return nil
	}
	l := &list{Topic: info.Name, Volume: t.volume, Partitions: held, Count: count}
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

// NoteOffer durably records that a target may copy a listed partition in the given epoch.
func (t *Tree) NoteOffer(info metastore.Topic, partition int32, epoch uint64) error {
	held := t.entriesOf(info.ID)
	h := held[partition]
	h.Offered = epoch
	held[partition] = h
	return t.writeList(info, t.lists[info.ID].Count, held)
}

// Ended returns, in order, the incarnations that have or may have a list, and are missing from
// state. state must be newer than the lists.
func (t *Tree) Ended(state *metastore.State) []base.Incarnation {
	ended := maps.Clone(t.lists)
	for id := range t.inDoubt { // order-free: a set
		ended[id] = nil // it has no list if the first write failed
	}
	for info := range state.AllTopics() {
		delete(ended, info.ID)
	}
	return slices.Sorted(maps.Keys(ended))
}

// Forget tidies the directory of each listed incarnation among some that have ended, and removes
// its list.
func (t *Tree) Forget(ended []base.Incarnation, addressed Addressed) (err error) {
	for _, id := range ended {
		delete(t.inDoubt, id)
		err = errors.Join(err, t.forget(id, addressed))
	}
	return err
}

// forget implements Forget for one incarnation. The list is removed last, because a retry finds
// the directory through it.
func (t *Tree) forget(id base.Incarnation, addressed Addressed) error {
	l, err := t.list(id)
	if l == nil || isUnreadable(err) {
		return err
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
	return nil
}

// list returns an incarnation's list, or nil. It retries a file that could not be read before.
func (t *Tree) list(id base.Incarnation) (*list, error) {
	if l := t.lists[id]; l != nil && l.readErr != nil {
		t.readList(id)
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
