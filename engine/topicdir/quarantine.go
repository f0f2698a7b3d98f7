package topicdir

import (
	"errors"
	"io/fs"
	"maps"
	"slices"

	"narad/engine/event"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
)

// QuarantinedDir describes a directory in topics/ that is retained for an operator to inspect.
type QuarantinedDir struct {
	Topic     string
	Partition int32  // -1 for the whole topic
	Path      string // relative to the data directory
	Bytes     int64  // total size of the files that could be listed
	MTime     int64  // of the newest file, in Unix nanoseconds
}

// Quarantined measures the quarantined directories that still exist. It requires no lock.
func (t *Tree) Quarantined() (all []QuarantinedDir) {
	t.mu.Lock()
	names := slices.Sorted(maps.Keys(t.quarantinedNames))
	extra := t.extra
	t.mu.Unlock()

	for _, k := range extra {
		if info, _ := t.opts.Store.Get(k.Topic); k.Partition < info.Partitions {
			continue // the topic has grown again, and uses the directory
		}
		if err := t.measure(k.Path, &k); !errors.Is(err, fs.ErrNotExist) {
			all = append(all, k)
		}
	}
	for _, name := range slices.DeleteFunc(names, t.opts.Taken) {
		k := QuarantinedDir{Topic: parseMark(name).Topic, Partition: -1, Path: Path(name)}
		if err := t.measure(k.Path, &k); !errors.Is(err, fs.ErrNotExist) {
			all = append(all, k)
		}
	}
	return all
}

// measure adds the files below path to k, skipping unreadable subdirectories.
func (t *Tree) measure(path string, k *QuarantinedDir) error {
	return t.in(path, func(dir vfs.Dir) error {
		entries, err := dir.List()
		for _, entry := range entries {
			if entry.Dir {
				_ = t.measure(path+"/"+entry.Name, k)
			} else {
				k.Bytes += entry.Size
				k.MTime = max(k.MTime, entry.MTime)
			}
		}
		return err
	})
}

// InPlace records that topics/NAME belongs to its topic.
func (t *Tree) InPlace(info metastore.Topic) { t.forgetName(info.Name) }

// forgetName records that topics/name is neither quarantined nor unidentified.
func (t *Tree) forgetName(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.quarantinedNames, name)
	delete(t.unidentified, name)
}

// isReported reports whether this process has quarantined topics/name.
func (t *Tree) isReported(name string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.quarantinedNames[name]
}

// findExtraPartitions reports non-empty directories beyond their topic's partition count, which
// occur if the topic grew after the metastore was backed up. They stay in place, so growing the
// topic again delivers their messages. Nothing depends on the report, so unreadable topics are
// skipped.
func (t *Tree) findExtraPartitions() {
	var extra []QuarantinedDir
	for _, info := range t.opts.Store.List("", 0) {
		_ = t.In(info.Name, func(dir vfs.Dir) error {
			entries, err := dir.List()
			for _, entry := range entries {
				p, ok := PartitionOf(entry.Name)
				if !ok || p < info.Partitions {
					continue
				}
				if empty, err := vfs.IsEmptyDir(dir, entry.Name); err != nil || empty {
					continue
				}
				path := Path(info.Name) + "/" + entry.Name
				extra = append(extra, QuarantinedDir{Topic: info.Name, Partition: p, Path: path})
				t.opts.Emit(event.PartitionKept{Path: path})
			}
			return err
		})
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.extra = extra
}

// A directory is unidentified while the tree cannot tell who owns it, because it could not be
// examined at startup or is not the one the metastore expects. It may be newer than the metastore.
// Even if it is empty, it must then be kept for the messages that were on their way to it.

// Unidentified records that topics/name may belong to a different incarnation than its topic. If it
// does and the topic is deleted, the directory is quarantined.
func (t *Tree) Unidentified(name string) {
	t.postpone(name, func(id base.Incarnation) bool { return id != "" })
}

// postpone defers the decision about a directory to its next [Tree.Tidy].
func (t *Tree) postpone(name string, addressed Addressed) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unidentified[name] = addressed
}

// postponed returns the predicate that postpone recorded for a directory, or NoneAddressed.
func (t *Tree) postponed(name string) Addressed {
	t.mu.Lock()
	defer t.mu.Unlock()
	if addressed := t.unidentified[name]; addressed != nil {
		return addressed
	}
	return NoneAddressed
}
