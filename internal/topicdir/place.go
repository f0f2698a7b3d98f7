package topicdir

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"

	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
)

const (
	incarnationFile = metastore.IncarnationFile
	nextMark        = ".next-"
	staleMark       = ".stale-"
)

var staleName = regexp.MustCompile(`\` + staleMark + `[0-9a-f]{16}$`)

// NextName returns the name under which a purge makes the directory of its new incarnation.
func NextName(info metastore.Topic) string { return info.Name + nextMark + string(info.ID) }

// Make makes the directory tree of a topic at topics/name durable. The name must be free, or
// that of an empty mount point.
func (t *Tree) Make(name string, info metastore.Topic) error {
	topics, err := t.root.OpenDir(Name)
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
	if err := vfs.ReplaceFile(dir, incarnationFile, []byte(info.ID)); err != nil {
		return err
	}
	if err := makePartitions(dir, 0, info.Partitions); err != nil {
		return err
	}
	return topics.Sync()
}

// Grow makes the directories of the partitions [from, to) of a topic durable.
func (t *Tree) Grow(name string, from, to int32) error {
	return t.In(name, func(dir vfs.Dir) error { return makePartitions(dir, from, to) })
}

// makePartitions makes the directories of the partitions [from, to) durable. It makes empty
// directories of an earlier attempt anew.
func makePartitions(dir vfs.Dir, from, to int32) error {
	for i := from; i < to; i++ {
		if err := vfs.MakeDir(dir, partitionName(i)); err != nil {
			return err
		}
	}
	return dir.Sync()
}

// isBare reports whether a directory could not be made because an empty one is there. SetAside
// leaves an empty directory that it cannot remove.
func isBare(dir vfs.Dir, name string, err error) bool {
	if !errors.Is(err, fs.ErrExist) {
		return false
	}
	empty, err := vfs.IsEmptyDir(dir, name)
	return err == nil && empty
}

// IncarnationAt reads whose directory topics/name is.
func (t *Tree) IncarnationAt(name string) (base.Incarnation, error) {
	dir, err := t.root.OpenDir(Path(name))
	if err != nil {
		return "", err
	}
	defer dir.Close()
	id, err := vfs.ReadFile(dir, incarnationFile, 1<<20) // whatever else it may hold is a wrong id
	return base.Incarnation(id), err
}

// Place moves the directory of a topic to topics/<name>, from the place where it was made or kept.
// A directory that is there already belongs to an incarnation that is gone, and is set aside.
func (t *Tree) Place(info metastore.Topic, from string) error {
	id, err := t.IncarnationAt(info.Name)
	switch {
	case err == nil && id == info.ID:
		// An earlier attempt renamed the directory, and the sync after it failed. A second sync
		// proves nothing about that name (vfs D4), so the directory is renamed once more.
		err = t.root.Rename(Path(info.Name), Path(from))
		if vfs.IsFixed(err) { // it was built there
			t.RemoveLater(from)
			return t.Sync()
		}
	case err == nil || errors.Is(err, fs.ErrNotExist):
		// a directory may have lost its file, or there is none
		err = t.SetAside(info.Name, id)
	}
	if err != nil {
		return err
	}
	t.opts.Env.Point("engine: old directory set aside, new one not in place")
	err = t.root.Rename(Path(from), Path(info.Name))
	if vfs.IsFixed(err) {
		err = t.buildInPlace(info, from)
	}
	if err != nil {
		return err
	}
	return t.Sync()
}

// buildInPlace makes the directory tree of a purged topic in the empty directory that has its name
// and cannot be replaced. The file incarnation comes last: without it the next start repeats all
// steps.
func (t *Tree) buildInPlace(info metastore.Topic, from string) error {
	if r, err := t.examine(from); err != nil || r.holds {
		return errors.Join(err, fmt.Errorf("topics/%s is a mount point: move what topics/%s holds there by hand", info.Name, from))
	}
	dir, err := t.root.OpenDir(Path(info.Name))
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := makePartitions(dir, 0, info.Partitions); err != nil {
		return err
	}
	if err := vfs.ReplaceFile(dir, incarnationFile, []byte(info.ID)); err != nil {
		return err
	}
	t.RemoveLater(from)
	return nil
}

// Locate makes sure that the directory with the topic's name is its own. A single failed call of
// the disk refuses no topic: only damage counts at once.
func (t *Tree) Locate(info metastore.Topic) error {
	err := t.locateOnce(info)
	var damage *CorruptError
	if err == nil || errors.As(err, &damage) {
		return err
	}
	return t.locateOnce(info)
}

// locateOnce completes a purge that a crash interrupted behind its commit point, and gives a
// directory that was kept its name back.
func (t *Tree) locateOnce(info metastore.Topic) error {
	id, err := t.IncarnationAt(info.Name)
	if err == nil && id == info.ID {
		return nil
	}
	found, ferr := t.findMoved(info)
	switch {
	case found || ferr != nil:
		return ferr
	case errors.Is(err, fs.ErrNotExist):
		return t.missing(info, err)
	case err != nil:
		return fmt.Errorf("%s/%s cannot be read: %w", Path(info.Name), incarnationFile, err)
	}
	return damagedTopic(info, fmt.Errorf("the directory belongs to incarnation %.40q, the topic is incarnation %q: "+
		"restore the right directory from a snapshot, or delete the topic; if it is the right one, write %s into the file", id, info.ID, info.ID))
}

// findMoved puts the directory of a topic in its place if a purge or keep had given it another
// name.
func (t *Tree) findMoved(info metastore.Topic) (found bool, err error) {
	kept := keptMark + string(info.ID)
	for _, from := range []string{NextName(info), info.Name + kept, NextName(info) + kept} {
		at, err := t.IncarnationAt(from)
		// an error of the disk does not prove that the directory is missing
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, err
		}
		if err != nil || at != info.ID {
			continue
		}
		if keptName.MatchString(from) {
			// a directory of this name may belong to an older or newer metastore
			if err := t.Tidy(info.Name, anyone); err != nil {
				return false, err
			}
		}
		return true, t.Place(info, from)
	}
	return false, nil
}

// missing returns an error that names the missing thing: the directory, or only the file in it.
func (t *Tree) missing(info metastore.Topic, err error) error {
	if _, serr := t.root.Stat(Path(info.Name)); errors.Is(serr, fs.ErrNotExist) {
		return &CorruptError{File: Path(info.Name), Cause: fmt.Errorf("the directory is missing: "+
			"restore it from a snapshot, or delete the topic to give its messages up: %w", err)}
	}
	return damagedTopic(info, fmt.Errorf("the file is missing: restore the directory from a snapshot, or delete the topic; "+
		"if it is the right one, write %s into the file: %w", info.ID, err))
}

func damagedTopic(info metastore.Topic, cause error) error {
	return &CorruptError{File: Path(info.Name) + "/" + incarnationFile, Cause: cause}
}
