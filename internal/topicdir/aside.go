package topicdir

import (
	"errors"
	"io/fs"
	"regexp"
	"strconv"
	"strings"

	"narad/engine/event"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
)

// The engine removes a directory of topics/ that belongs to no topic only in these cases:
//
//   - The topic was deleted. The file removal-<n> in the directory proves that the metastore had
//     the topic after n changes. A metastore with more changes and without the topic is newer.
//     That does not hold for a kept directory: an older metastore may have changed since.
//     In a cluster the list of the topic is the proof.
//   - The metastore had confirmed that the incarnation is gone, and the engine set the directory
//     aside. The name of the directory holds the incarnation.
//   - No message was accepted for it: no partition has a file, and neither the ingress log nor a
//     parked log has a message for it. A creation or a purge that stopped before its commit point
//     leaves such a directory.
//
// The engine leaves a directory alone that no engine made. If a topic takes its name, the directory
// is kept.
//
// Every other directory is kept as topics/<name>.kept-<id>, because the metastore may be older than
// the directory. When a later start finds that incarnation in the metastore, the directory gets its
// name back.
const (
	keptMark    = ".kept-"
	removalMark = metastore.RemovalPrefix
)

var (
	incarnationID = regexp.MustCompile(`^[0-9a-f]{16}$`)
	keptName      = regexp.MustCompile(`\` + keptMark + `[0-9a-f]{16}$`)
	marks         = regexp.MustCompile(`\.(next|stale|kept)-[0-9a-f]{16}`)
)

// isOurs reports whether a directory of topics/ can have been made by an engine.
func isOurs(name string) bool { return metastore.ValidateName(marks.ReplaceAllString(name, "")) == nil }

// remains describes a directory that belongs to no topic.
type remains struct {
	id base.Incarnation // incarnation, empty for none
	// some partition has a file, or the directory is foreign, or it was kept before
	holds   bool
	made    bool // an engine made it
	foreign bool // no engine made it, and it is not empty
	decided bool // its incarnation is known to be gone
}

func (t *Tree) examine(name string) (r remains, err error) {
	dir, err := t.root.OpenDir(Path(name))
	if err != nil {
		return r, err
	}
	defer dir.Close()
	id, err := vfs.ReadFile(dir, incarnationFile, 1<<20)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return r, err
	}
	if incarnationID.Match(id) {
		r.id = base.Incarnation(id)
		r.decided = t.gone[r.id] || strings.HasSuffix(name, staleMark+string(r.id))
		r.holds = strings.HasSuffix(name, keptMark+string(r.id)) // its messages may be parked
	}
	entries, err := dir.List()
	if err != nil {
		return r, err
	}
	if suffix := keptName.FindString(name); suffix != "" && r.id == "" {
		// a placeholder of Quarantine, or a kept directory whose file is damaged
		id := base.Incarnation(strings.TrimPrefix(suffix, keptMark))
		if info, _ := t.opts.Store.Get(strings.TrimSuffix(name, suffix)); info.ID != id {
			r.id, r.holds = id, true
		}
	}
	for _, entry := range entries {
		if entry.Dir && entry.Name != vfs.LostFound {
			empty, err := vfs.IsEmptyDir(dir, entry.Name)
			if err != nil {
				return r, err
			}
			r.holds = r.holds || !empty
		}
		r.decided = r.decided || t.outlived(entry.Name) && !keptName.MatchString(name)
		r.foreign = r.foreign || entry.Name != vfs.LostFound
	}
	r.made = metastore.IsTopicDir(entries)
	r.foreign = r.foreign && !r.made
	r.holds = r.holds || r.foreign
	return r, nil
}

// outlived reports whether the name of a removal file proves that the metastore has changed since
// it had the topic.
func (t *Tree) outlived(file string) bool {
	n, found := strings.CutPrefix(file, removalMark)
	if !found {
		return false
	}
	version, err := strconv.ParseUint(n, 10, 64)
	return err == nil && version < t.opts.Store.Version()
}

// Foretell makes the removal file durable in topics/name, before its topic is deleted. On a full
// disk the deletion goes on without it: after a crash at that moment the directory is kept.
func (t *Tree) Foretell(name string) error {
	if err := t.markRemoval(Path(name)); !vfs.IsFull(err) {
		return ignoreMissing(err)
	}
	return nil
}

// Ended notes that an incarnation has ended whose directory could not be set aside.
func (t *Tree) Ended(id base.Incarnation) { t.gone[id] = true }

func (t *Tree) markRemoval(path string) error {
	dir, err := t.root.OpenDir(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	mark := removalMark + strconv.FormatUint(t.opts.Store.Version(), 10)
	// of an attempt whose sync failed (vfs D4)
	if err := dir.Remove(mark); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := dir.Create(mark)
	if err != nil {
		return err
	}
	f.Close()
	return dir.Sync()
}

// freeName returns an unused name in topics/. A topic may have the name that the caller prefers.
func (t *Tree) freeName(topics vfs.Dir, name, mark string, id base.Incarnation) (string, error) {
	for {
		if !incarnationID.MatchString(string(id)) {
			id = NewIncarnation(t.opts.Env)
		}
		_, err := topics.Stat(name + mark + string(id))
		if errors.Is(err, fs.ErrNotExist) {
			return name + mark + string(id), nil
		}
		if err != nil {
			return "", err
		}
		id = ""
	}
}

// SetAside durably renames topics/name and leaves it to the cleaner. Its incarnation is gone and
// must never be served again. A directory that cannot be renamed is emptied in place. A missing
// directory is no error.
func (t *Tree) SetAside(name string, id base.Incarnation) error {
	stale, err := t.moveAway(name, staleMark, id)
	if vfs.IsFixed(err) {
		return t.emptyInPlace(name)
	}
	if stale == "" {
		return err
	}
	if err == nil {
		t.opts.Emit(event.SetAside{Name: name, Stale: stale})
	}
	t.RemoveLater(stale) // also after a failed sync: the next attempt finds the old name gone
	return err
}

// moveAway durably renames topics/name and returns its new name. The name is empty if there was no
// such directory.
func (t *Tree) moveAway(name, mark string, id base.Incarnation) (moved string, err error) {
	topics, err := t.root.OpenDir(Name)
	if err != nil {
		return "", err
	}
	defer topics.Close()
	to, err := t.freeName(topics, name, mark, id)
	if err != nil {
		return "", err
	}
	if err := topics.Rename(name, to); errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	return to, topics.Sync()
}

// emptyInPlace removes the content of a directory that cannot be renamed, and the directory too
// unless it is a mount point. An empty directory is never served. The next topic of that name uses
// it.
func (t *Tree) emptyInPlace(name string) error {
	dir, err := t.root.OpenDir(Path(name))
	if err != nil {
		return err
	}
	err = t.empty(dir)
	if err == nil {
		err = dir.Sync()
	}
	dir.Close()
	if err == nil && t.stopped() {
		err = ErrClosed
	}
	if err != nil {
		return err
	}
	if err := t.root.Remove(Path(name)); err != nil && !vfs.IsFixed(err) && !errors.Is(err, fs.ErrExist) {
		return err
	}
	t.opts.Emit(event.StaleRemoved{Stale: name})
	return t.Sync()
}

// keep sets a directory aside for good, because it may hold messages, and reports it. A directory
// that cannot be renamed keeps its name.
func (t *Tree) keep(name string, id base.Incarnation) (err error) {
	kept := name
	if !keptName.MatchString(name) {
		var moved string
		switch moved, err = t.moveAway(name, keptMark, id); {
		case moved != "": // also after a failed sync: the next attempt finds the old name gone
			kept = moved
		case vfs.IsFixed(err):
			err = nil
		case err != nil:
			return err
		}
	}
	t.mu.Lock()
	if t.keptNames[kept] = true; id != "" {
		t.kept[id] = true
	}
	t.mu.Unlock()
	t.opts.Emit(event.DirectoryKept{Name: name, Path: Path(kept), Incarnation: id})
	return err
}

// Tidy frees the name of the directory topics/name, which belongs to no topic.
func (t *Tree) Tidy(name string, addressed Addressed) error {
	r, err := t.examine(name)
	switch {
	case err != nil:
		err = ignoreMissing(err)
	case !r.decided && (r.holds || addressed(r.id) || t.postponed(name)(r.id)):
		err = t.keep(name, r.id)
	default:
		t.Identified(name)
		return t.SetAside(name, r.id)
	}
	if err == nil {
		t.Identified(name)
	}
	return err
}
