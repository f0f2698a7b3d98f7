package engine

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"

	"narad/ident"
	"narad/metastore"
	"narad/vfs"
)

// The directory of a topic is topics/<name>. Its file incarnation holds an id, and only that
// incarnation is served from the directory. Three other kinds of directories may stand beside it:
//
//	topics/<name>.next-<id>   the new incarnation of a purge; it moves to topics/<name> as soon as
//	                          the metastore has the new incarnation
//	topics/<name>.stale-<id>  an incarnation that is gone; the cleaner removes it
//	topics/<name>.kept-<id>   an incarnation that the metastore does not know, and that may hold
//	                          messages (aside.go)
//
// A topic may have such a name itself. So an ending has its meaning only if no topic has the name.
const (
	incarnationFile = metastore.IncarnationFile
	nextMark        = ".next-"
	staleMark       = ".stale-"
)

var staleName = regexp.MustCompile(`\` + staleMark + `[0-9a-f]{16}$`)

func nextName(t Topic) string { return t.Name + nextMark + string(t.ID) }

// makeTree makes the directory tree of a topic at topics/name durable. The name must be free, or
// that of an empty mount point.
func (e *Engine) makeTree(name string, t Topic) error {
	topics, err := e.root.OpenDir(topicsDir)
	if err != nil {
		return err
	}
	defer topics.Close()
	if err := topics.Mkdir(name); err != nil && !isBare(topics, name, err) {
		return err
	}
	dir, err := topics.OpenDir(name)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := vfs.ReplaceFile(dir, incarnationFile, []byte(t.ID)); err != nil {
		return err
	}
	if err := makePartitions(dir, 0, t.Partitions); err != nil {
		return err
	}
	return topics.Sync()
}

// makePartitions makes the directories of the partitions [from, to) durable. It makes empty
// directories of an earlier attempt anew.
func makePartitions(dir vfs.Dir, from, to int32) error {
	for i := from; i < to; i++ {
		if err := vfs.MakeDir(dir, fmt.Sprintf("p%05d", i)); err != nil {
			return err
		}
	}
	return dir.Sync()
}

// isBare reports whether a directory could not be made because an empty one is there. setAside
// leaves an empty directory that it cannot remove.
func isBare(dir vfs.Dir, name string, err error) bool {
	if !errors.Is(err, fs.ErrExist) {
		return false
	}
	empty, err := vfs.IsEmptyDir(dir, name)
	return err == nil && empty
}

// incarnationAt reads whose directory topics/name is.
func (e *Engine) incarnationAt(name string) (ident.Incarnation, error) {
	dir, err := e.root.OpenDir(topicsDir + "/" + name)
	if err != nil {
		return "", err
	}
	defer dir.Close()
	id, err := vfs.ReadFile(dir, incarnationFile, 1<<20) // whatever else it may hold is a wrong id
	return ident.Incarnation(id), err
}

// place moves the directory of a topic to topics/<name>, from the place where it was made or kept.
// A directory that is there already belongs to an incarnation that is gone, and is set aside. The
// caller holds e.changing.
func (e *Engine) place(t Topic, from string) error {
	id, err := e.incarnationAt(t.Name)
	switch {
	case err == nil && id == t.ID:
		// An earlier attempt renamed the directory, and the sync after it failed. A second sync
		// proves nothing about that name (vfs D4), so the directory is renamed once more.
		err = e.root.Rename(topicPath(t.Name), topicPath(from))
		if vfs.IsFixed(err) { // it was built there
			e.cleaner.remove(from)
			return e.syncTopics()
		}
	case err == nil || errors.Is(err, fs.ErrNotExist): // a directory may have lost its file, or there is none
		err = e.setAside(t.Name, id)
	}
	if err != nil {
		return err
	}
	e.env.Point("engine: old directory set aside, new one not in place")
	err = e.root.Rename(topicPath(from), topicPath(t.Name))
	if vfs.IsFixed(err) {
		err = e.buildInPlace(t, from)
	}
	if err != nil {
		return err
	}
	return e.syncTopics()
}

// buildInPlace makes the directory tree of a purged topic in the empty directory that has its name
// and cannot be replaced. The file incarnation comes last: without it the next start repeats all
// steps.
func (e *Engine) buildInPlace(t Topic, from string) error {
	if r, err := e.examine(from); err != nil || r.holds {
		return errors.Join(err, fmt.Errorf("topics/%s is a mount point: move what topics/%s holds there by hand", t.Name, from))
	}
	dir, err := e.root.OpenDir(topicPath(t.Name))
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := makePartitions(dir, 0, t.Partitions); err != nil {
		return err
	}
	if err := vfs.ReplaceFile(dir, incarnationFile, []byte(t.ID)); err != nil {
		return err
	}
	e.cleaner.remove(from)
	return nil
}

func (e *Engine) syncTopics() error {
	topics, err := e.root.OpenDir(topicsDir)
	if err != nil {
		return err
	}
	defer topics.Close()
	return topics.Sync()
}

// adoptTopic takes a topic of the metastore into service, or refuses it (unserved.go). The caller
// holds e.changing, or starts the engine.
func (e *Engine) adoptTopic(info Topic, found Event) {
	err := e.locate(info)
	t := newTopic(e, info, err == nil)
	e.swapTopic(nil, t)
	e.emit(found)
	if err != nil {
		t.refuse(err)
		e.cleaner.lookLater()
	}
}

// findMoved puts the directory of a topic in its place if a purge or keep had given it another
// name.
func (e *Engine) findMoved(info Topic) (found bool, err error) {
	for _, from := range []string{nextName(info), info.Name + keptMark + string(info.ID)} {
		at, err := e.incarnationAt(from)
		// an error of the disk does not prove that the directory is missing
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, err
		}
		if err != nil || at != info.ID {
			continue
		}
		if keptName.MatchString(from) { // what has the name may be of a metastore of another time
			if err := e.tidy(info.Name, anyone); err != nil {
				return false, err
			}
		}
		return true, e.place(info, from)
	}
	return false, nil
}

func damagedTopic(info Topic, cause error) error {
	return &CorruptError{File: topicPath(info.Name) + "/" + incarnationFile, Cause: cause}
}
