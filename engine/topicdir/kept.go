package topicdir

import (
	"errors"
	"io/fs"
	"maps"
	"slices"

	"narad/vfs"
)

// KeptDirectory describes a directory of topics/ that stays for the operator.
type KeptDirectory struct {
	Topic string
	Path  string // below the data directory
	Bytes int64  // of the files that could be listed
	MTime int64  // of the newest file, in unix nanoseconds
}

// KeptDirectories measures the directories that are kept and still exist. It needs no lock.
func (t *Tree) KeptDirectories() (all []KeptDirectory) {
	t.mu.Lock()
	names := slices.Sorted(maps.Keys(t.keptNames))
	t.mu.Unlock()
	for _, name := range slices.DeleteFunc(names, t.opts.Taken) {
		k := KeptDirectory{Topic: keptName.ReplaceAllString(name, ""), Path: Path(name)}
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
