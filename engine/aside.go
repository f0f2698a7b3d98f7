package engine

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strconv"
	"strings"

	"narad/ident"
	"narad/metastore"
	"narad/record"
	"narad/vfs"
)

// The engine removes a directory of topics/ that belongs to no topic only in these cases:
//
//   - The topic was deleted. The file removal-<n> in the directory proves that the metastore had
//     the topic after n changes. A metastore with more changes and without the topic is newer.
//   - The metastore had confirmed that the incarnation is gone, and the engine set the directory
//     aside. The name of the directory holds the incarnation.
//   - No message was accepted for it: no partition has a file, and the ingress log has no message
//     for it. A creation or a purge that stopped before its commit point leaves such a directory.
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
	id      ident.Incarnation // incarnation, empty for none
	holds   bool              // some partition has a file, or no engine made the directory and it is not empty
	made    bool              // an engine made it
	foreign bool              // no engine made it, and it is not empty
	decided bool              // its incarnation is known to be gone
}

func (e *Engine) examine(name string) (r remains, err error) {
	dir, err := e.root.OpenDir(topicPath(name))
	if err != nil {
		return r, err
	}
	defer dir.Close()
	id, err := vfs.ReadFile(dir, incarnationFile, 1<<20)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return r, err
	}
	if incarnationID.Match(id) {
		r.id = ident.Incarnation(id)
		e.mu.Lock()
		r.decided = e.gone[r.id] || strings.HasSuffix(name, staleMark+string(r.id))
		e.mu.Unlock()
	}
	entries, err := dir.List()
	if err != nil {
		return r, err
	}
	for _, entry := range entries {
		if entry.Dir && entry.Name != vfs.LostFound {
			empty, err := vfs.IsEmptyDir(dir, entry.Name)
			if err != nil {
				return r, err
			}
			r.holds = r.holds || !empty
		}
		r.decided = r.decided || e.outlived(entry.Name)
		r.foreign = r.foreign || entry.Name != vfs.LostFound
	}
	r.made = metastore.IsTopicDir(entries)
	r.foreign = r.foreign && !r.made
	r.holds = r.holds || r.foreign
	return r, nil
}

// outlived reports whether the name of a removal file proves that the metastore has changed since
// it had the topic.
func (e *Engine) outlived(file string) bool {
	n, found := strings.CutPrefix(file, removalMark)
	if !found {
		return false
	}
	version, err := strconv.ParseUint(n, 10, 64)
	return err == nil && version < e.meta.Version()
}

// foretell makes the removal file of a topic durable, before the topic is deleted. On a full disk
// the deletion goes on without it: after a crash at that moment the directory is kept, not removed.
func (e *Engine) foretell(t *topic) error {
	if t.whyRefused() != nil {
		return nil // the owner of the directory is unknown
	}
	name := t.info.Name
	if !t.placed.Load() {
		name = nextName(t.info)
	}
	err := e.markRemoval(topicPath(name))
	if errors.Is(err, fs.ErrNotExist) || vfs.IsFull(err) {
		return nil
	}
	return err
}

func (e *Engine) markRemoval(path string) error {
	dir, err := e.root.OpenDir(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	mark := removalMark + strconv.FormatUint(e.meta.Version(), 10)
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
func (e *Engine) freeName(topics vfs.Dir, name, mark string, id ident.Incarnation) (string, error) {
	for {
		if !incarnationID.MatchString(string(id)) {
			id = e.newIncarnation()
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

// setAside durably renames topics/name and leaves it to the cleaner. Its incarnation is gone and
// must never be served again. A directory that cannot be renamed is emptied in place. A missing
// directory is no error. The caller holds e.changing.
func (e *Engine) setAside(name string, id ident.Incarnation) error {
	stale, err := e.moveAway(name, staleMark, id)
	if vfs.IsFixed(err) {
		return e.emptyInPlace(name)
	}
	if err != nil || stale == "" {
		return err
	}
	e.emit(SetAside{name, stale})
	e.cleaner.remove(stale)
	return nil
}

// moveAway durably renames topics/name and returns its new name. The name is empty if there was no
// such directory.
func (e *Engine) moveAway(name, mark string, id ident.Incarnation) (moved string, err error) {
	topics, err := e.root.OpenDir(topicsDir)
	if err != nil {
		return "", err
	}
	defer topics.Close()
	to, err := e.freeName(topics, name, mark, id)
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
func (e *Engine) emptyInPlace(name string) error {
	dir, err := e.root.OpenDir(topicPath(name))
	if err != nil {
		return err
	}
	err = e.cleaner.empty(dir)
	if err == nil {
		err = dir.Sync()
	}
	dir.Close()
	if err == nil && e.cleaner.stopped() {
		err = ErrClosed
	}
	if err != nil {
		return err
	}
	if err := e.root.Remove(topicPath(name)); err != nil && !vfs.IsFixed(err) && !errors.Is(err, fs.ErrExist) {
		return err
	}
	e.emit(StaleRemoved{name})
	return e.syncTopics()
}

// keep sets a directory aside for good, because it may hold messages, and reports it. A directory
// that cannot be renamed keeps its name.
func (e *Engine) keep(name string, id ident.Incarnation) error {
	kept := name
	if !keptName.MatchString(name) {
		moved, err := e.moveAway(name, keptMark, id)
		if err != nil && !vfs.IsFixed(err) {
			return err
		}
		if moved != "" {
			kept = moved
		}
	}
	if id != "" {
		e.mu.Lock()
		e.kept[id] = true
		e.mu.Unlock()
	}
	e.emit(DirectoryKept{Name: name, Path: topicPath(kept), Incarnation: id})
	return nil
}

// tidy frees the name of the directory topics/name, which belongs to no topic. The caller holds
// e.changing. addressed reports whether the ingress log has messages for an incarnation.
func (e *Engine) tidy(name string, addressed func(id ident.Incarnation) bool) error {
	r, err := e.examine(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case !r.decided && (r.holds || addressed(r.id)):
		return e.keep(name, r.id)
	}
	return e.setAside(name, r.id)
}

func nobody(ident.Incarnation) bool { return false }

func anyone(ident.Incarnation) bool { return true }

// strangers lists the directories in topics/ that belong to no topic.
func (e *Engine) strangers() (names []string, err error) {
	topics, err := e.root.OpenDir(topicsDir)
	if err != nil {
		return nil, err
	}
	defer topics.Close()
	entries, err := topics.List()
	for _, entry := range entries {
		if _, known := e.meta.Get(entry.Name); !known && entry.Dir && isOurs(entry.Name) {
			names = append(names, entry.Name)
		}
	}
	return names, err
}

// clearTopics removes or keeps, at the start, the directories that belong to no topic. The cleaner
// repeats failed attempts. None of these directories is ever served.
func (e *Engine) clearTopics() error {
	names, err := e.strangers()
	if err != nil || len(names) == 0 {
		return err
	}
	var ids map[ident.Incarnation]bool
	addressed := func(id ident.Incarnation) bool {
		if ids == nil {
			ids = e.addressees()
		}
		return ids[id] || ids[anybody]
	}
	for _, name := range names {
		r, err := e.examine(name)
		switch {
		case err == nil && r.foreign:
			continue
		case errors.Is(err, fs.ErrPermission): // only the operator can change that
			e.emit(TidyFailed{name, err})
			continue
		case err == nil && r.decided && staleName.MatchString(name):
			e.cleaner.remove(name)
			continue
		}
		if err := e.tidy(name, addressed); err != nil {
			e.emit(TidyFailed{name, err})
			e.cleaner.tidyLater(name)
		}
	}
	return nil
}

// anybody stands for all incarnations, where the ingress log cannot be read to its end.
const anybody = "*"

// addressees returns the incarnations for which the ingress log has undispatched messages.
func (e *Engine) addressees() map[ident.Incarnation]bool {
	ids := map[ident.Incarnation]bool{}
	from, _ := e.wal.Checkpoint()
	r := e.wal.NewReader(from)
	defer r.Close()
	for {
		_, payload, ok, err := r.Next()
		if err != nil {
			ids[anybody] = true
		}
		if err != nil || !ok {
			return ids
		}
		if p, err := record.ParseProduce(payload); err == nil {
			ids[p.Incarnation] = true
		}
	}
}

// refuseStrangers returns an error if there are directories of topics but no metastore. A new
// metastore would know none of them.
func (e *Engine) refuseStrangers() error {
	names, err := e.strangers()
	for _, name := range names {
		r, err := e.examine(name)
		if err != nil {
			return err
		}
		if r.made {
			return &CorruptError{File: metastoreDir, Cause: fmt.Errorf("there is no metastore, but topics/%s exists: restore both from one snapshot", name)}
		}
	}
	return err
}
