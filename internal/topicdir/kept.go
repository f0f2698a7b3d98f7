package topicdir

import (
	"errors"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strconv"

	"narad/engine/event"
	"narad/env/vfs"
	"narad/internal/base"
)

// KeptDirectory describes a directory of topics/ that stays for the operator.
type KeptDirectory struct {
	Topic     string
	Partition int32  // -1: the whole topic
	Path      string // below the data directory
	Bytes     int64  // of the files that could be listed
	MTime     int64  // of the newest file, in unix nanoseconds
}

// KeptDirectories measures the directories that are kept and still exist. It needs no lock.
func (t *Tree) KeptDirectories() (all []KeptDirectory) {
	t.mu.Lock()
	names := slices.Sorted(maps.Keys(t.keptNames))
	extra := t.extra
	t.mu.Unlock()
	for _, k := range extra {
		info, _ := t.opts.Store.Get(k.Topic)
		if k.Partition >= info.Partitions && !errors.Is(t.measure(k.Path, &k), fs.ErrNotExist) {
			all = append(all, k)
		}
	}
	for _, name := range slices.DeleteFunc(names, t.opts.Taken) {
		k := KeptDirectory{Topic: keptName.ReplaceAllString(name, ""), Partition: -1, Path: Path(name)}
		if err := t.measure(k.Path, &k); !errors.Is(err, fs.ErrNotExist) {
			all = append(all, k)
		}
	}
	return all
}

// measure adds the files below a path to k. It passes over inner directories that fail.
func (t *Tree) measure(path string, k *KeptDirectory) error {
	return t.in(path, func(dir vfs.Dir) error {
		entries, err := dir.List()
		for _, entry := range entries {
			if entry.Dir {
				_ = t.measure(path+"/"+entry.Name, k)
			} else {
				k.Bytes, k.MTime = k.Bytes+entry.Size, max(k.MTime, entry.MTime)
			}
		}
		return err
	})
}

// Keeps reports whether a directory is kept for an incarnation. It needs no lock.
func (t *Tree) Keeps(id base.Incarnation) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.kept[id]
}

// Quarantine makes sure that [Tree.Clear] finds a directory to keep for each of the incarnations
// that the metastore lacks. Where the real one is missing or unrecognisable, it durably creates an
// empty placeholder. topics maps incarnations to the names of their topics.
func (t *Tree) Quarantine(topics map[base.Incarnation]string) error {
	return t.in(Name, func(dir vfs.Dir) error {
		for _, id := range slices.Sorted(maps.Keys(topics)) {
			name := topics[id]
			if info, _ := t.opts.Store.Get(name); info.ID == id || id == "" {
				continue
			}
			// An unreadable directory counts as unidentified, which protects the messages too.
			if at, err := t.IncarnationAt(name); at == id || ignoreMissing(err) != nil {
				continue
			}
			if err := vfs.MakeDir(dir, name+keptMark+string(id)); err != nil {
				return err
			}
		}
		return dir.Sync()
	})
}

var partitionDir = regexp.MustCompile(`^p(\d{5})($|\.)`)

// findExtraPartitions reports directories with data beyond the partition count of their topic: the
// topic grew after the metastore was backed up. They stay in place, so growing it again delivers
// their messages. Nothing depends on the report, so an unreadable topic is skipped.
func (t *Tree) findExtraPartitions() {
	var extra []KeptDirectory
	for _, info := range t.opts.Store.List("", 0) {
		_ = t.In(info.Name, func(dir vfs.Dir) error {
			entries, err := dir.List()
			for _, entry := range entries {
				m := partitionDir.FindStringSubmatch(entry.Name)
				if m == nil || entry.Name < partitionName(info.Partitions) {
					continue
				}
				if empty, err := vfs.IsEmptyDir(dir, entry.Name); err == nil && !empty {
					p, _ := strconv.Atoi(m[1])
					path := Path(info.Name) + "/" + entry.Name
					extra = append(extra, KeptDirectory{Topic: info.Name, Partition: int32(p), Path: path})
					t.opts.Emit(event.PartitionKept{Path: path})
				}
			}
			return err
		})
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.extra = extra
}
