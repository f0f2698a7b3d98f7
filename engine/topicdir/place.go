package topicdir

import (
	"errors"
	"fmt"
	"io/fs"

	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
)

var (
	// ErrOccupied reports a quarantined directory that has kept its name, which a new topic needs.
	ErrOccupied = errors.New("the directory is quarantined because it may hold messages, and " +
		"cannot be renamed: move or remove its contents")
	// ErrUnplaced reports that [Tree.Locate] has failed to complete a purge. The owners of both
	// directories are known, and [Tree.Place] can be retried.
	ErrUnplaced = errors.New("the purge is incomplete")

	errMoveByHand = errors.New("move the contents there manually")
)

// isNext reports whether name is the NextName of a topic in the metastore.
func (t *Tree) isNext(name string) bool {
	d := parseMark(name)
	info, found := t.opts.Store.Get(d.Topic)
	return found && name == NextName(info)
}

// Make durably creates a topic's directory tree at topics/name. The name must be unused or an empty
// mount point.
func (t *Tree) Make(name string, info metastore.Topic) error {
	topics, err := t.root.OpenDir(Name)
	if err != nil {
		return err
	}
	defer topics.Close()
	if err := makeOrReuse(topics, name); err != nil {
		return err
	}
	dir, err := topics.OpenDir(name)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := vfs.ReplaceFile(dir, IncarnationFile, []byte(info.ID)); err != nil {
		return err
	}
	if err := makePartitions(dir, 0, info.Partitions); err != nil {
		return err
	}
	return topics.Sync()
}

// Grow durably creates the directories for a topic's partitions [from, to).
func (t *Tree) Grow(name string, from, to int32) error {
	return t.In(name, func(dir vfs.Dir) error { return makePartitions(dir, from, to) })
}

// makePartitions durably creates the directories for partitions [from, to), recreating empty ones
// left by an earlier attempt.
func makePartitions(dir vfs.Dir, from, to int32) error {
	for i := from; i < to; i++ {
		if err := vfs.MakeDir(dir, PartitionName(i)); err != nil {
			return err
		}
	}
	return dir.Sync()
}

// makeOrReuse creates a directory in topics/, unless an empty one exists. MarkStale leaves one
// behind if it cannot remove it.
func makeOrReuse(topics vfs.Dir, name string) error {
	if err := topics.Mkdir(name); !errors.Is(err, fs.ErrExist) {
		return err
	}
	if empty, err := vfs.IsEmptyDir(topics, name); err != nil || empty {
		return err
	}
	return fmt.Errorf("%s: %w", Path(name), ErrOccupied)
}

// IncarnationAt returns the incarnation that topics/name belongs to.
func (t *Tree) IncarnationAt(name string) (base.Incarnation, error) {
	dir, err := t.root.OpenDir(Path(name))
	if err != nil {
		return "", err
	}
	defer dir.Close()
	id, err := vfs.ReadFile(dir, IncarnationFile, maxSmallFile) // corrupt content is just a wrong ID
	return base.Incarnation(id), err
}

// Place renames a topic's directory from its temporary or quarantine name to topics/<name>. Any
// directory already there belongs to another incarnation, and is tidied.
func (t *Tree) Place(info metastore.Topic, from string) error {
	id, err := t.IncarnationAt(info.Name)
	switch {
	case err == nil && id == info.ID:
		// An earlier attempt has either renamed the directory or built it in a mount point. Only
		// renaming it back tells which.
		err = t.root.Rename(Path(info.Name), Path(from))
		if vfs.IsFixed(err) { // it was built in place
			return t.finishInPlace(info, from)
		}
	case err == nil || errors.Is(err, fs.ErrNotExist):
		err = t.vacate(info.Name)
	}
	if err != nil {
		return err
	}

	t.opts.Env.Point("engine: old directory quarantined, new one not in place")
	err = t.root.Rename(Path(from), Path(info.Name))
	if vfs.IsFixed(err) {
		return t.buildInPlace(info, from)
	}
	if err != nil {
		return err
	}
	return t.Sync()
}

// vacate is like Tidy, but fails unless the name can be used again.
func (t *Tree) vacate(name string) error {
	if err := t.Tidy(name, NoneAddressed); err != nil {
		return err
	}
	if t.isReported(name) {
		return fmt.Errorf("%s: %w", Path(name), ErrOccupied)
	}
	return nil
}

// buildInPlace creates a purged topic's tree inside an empty directory that cannot be replaced. The
// incarnation file is written last, because without it the next startup repeats every step.
func (t *Tree) buildInPlace(info metastore.Topic, from string) error {
	r, err := t.examine(from)
	if err != nil {
		return err
	}
	if r.mayHaveMessages {
		return fmt.Errorf("topics/%s belongs in the mount point topics/%s: %w",
			from, info.Name, errMoveByHand)
	}
	if err := t.Grow(info.Name, 0, info.Partitions); err != nil {
		return err
	}
	return t.finishInPlace(info, from)
}

// finishInPlace is the last step of buildInPlace, which a retry or the next startup repeats for as
// long as from exists: an incarnation file that is visible may not be durable. from must be gone
// before the topic is served, or a later startup would quarantine it for the topic's messages.
func (t *Tree) finishInPlace(info metastore.Topic, from string) error {
	err := t.In(info.Name, func(dir vfs.Dir) error {
		return vfs.ReplaceFile(dir, IncarnationFile, []byte(info.ID))
	})
	if err != nil {
		return err
	}
	return t.Tidy(from, NoneAddressed)
}

// Locate verifies that the directory under the topic's name belongs to it. It retries once after an
// I/O error, so that only corruption refuses a topic immediately. See also [ErrUnplaced].
func (t *Tree) Locate(info metastore.Topic) error {
	err := t.locateOnce(info)
	var damage *CorruptError
	if err == nil || errors.As(err, &damage) || errors.Is(err, ErrUnplaced) {
		return err
	}
	return t.locateOnce(info)
}

// locateOnce makes one attempt at Locate. It also completes a purge that crashed after its commit
// point, and restores a quarantined directory.
func (t *Tree) locateOnce(info metastore.Topic) error {
	id, err := t.IncarnationAt(info.Name)
	if err == nil && id == info.ID {
		if _, err := t.root.Stat(Path(NextName(info))); err != nil {
			return ignoreMissing(err)
		}
		return unplaced(t.finishInPlace(info, NextName(info)))
	}
	found, findErr := t.findMoved(info)
	switch {
	case found || findErr != nil:
		return findErr
	case errors.Is(err, fs.ErrNotExist):
		return t.missing(info, err)
	case err != nil:
		return fmt.Errorf("%s/%s cannot be read: %w", Path(info.Name), IncarnationFile, err)
	}
	return damagedTopic(info, fmt.Errorf("the directory belongs to incarnation %.40q, but the "+
		"topic is incarnation %q: restore the correct directory from a snapshot, or delete the "+
		`topic; if the directory is correct, stop the node and run "narad repair"`, id, info.ID))
}

// findMoved renames a topic's directory into place if a purge or quarantine left it under another
// name.
func (t *Tree) findMoved(info metastore.Topic) (found bool, err error) {
	kept := QuarantineMark.name("", info.ID)
	for _, from := range []string{NextName(info), info.Name + kept, NextName(info) + kept} {
		at, err := t.IncarnationAt(from)
		// An I/O error does not prove that the directory is missing.
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return false, err
		}
		if err != nil || at != info.ID {
			continue
		}
		if from == NextName(info) {
			return true, unplaced(t.Place(info, from))
		}
		// A directory under this name may belong to an older or newer metastore.
		if err := t.Tidy(info.Name, allAddressed); err != nil {
			return false, err
		}
		return true, t.Place(info, from)
	}
	return false, nil
}

// unplaced wraps the failure to complete a purge in [ErrUnplaced], if a retry may succeed.
func unplaced(err error) error {
	if err == nil || errors.Is(err, errMoveByHand) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrUnplaced, err)
}

// missing returns an error that says whether the directory or only its incarnation file is missing.
func (t *Tree) missing(info metastore.Topic, err error) error {
	if _, statErr := t.root.Stat(Path(info.Name)); errors.Is(statErr, fs.ErrNotExist) {
		remedy := `restore it, or stop the node and run "narad repair" to continue without its messages`
		cause := fmt.Errorf("the directory is missing: %s: %w", remedy, err)
		return &CorruptError{File: Path(info.Name), Cause: cause}
	}
	return damagedTopic(info, fmt.Errorf("the file is missing: restore the directory from a "+
		"snapshot, or delete the topic; if the directory is correct, "+
		`stop the node and run "narad repair": %w`, err))
}

// damagedTopic returns a CorruptError for a topic's incarnation file.
func damagedTopic(info metastore.Topic, cause error) error {
	return &CorruptError{File: Path(info.Name) + "/" + IncarnationFile, Cause: cause}
}
