package dispatch

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strconv"
	"strings"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/statefile"
	"narad/wal"
)

// spillDir holds one directory per spill log, named <topic>.<incarnation>.p<partition>. It is
// created on first use.
const (
	parkedDir      = "ingress/parked"
	unreadableName = "unreadable" // the spill log for records that cannot be decoded
)

func (a Address) dirName() string {
	if a == (Address{}) {
		return unreadableName
	}
	return fmt.Sprintf("%s.%s.p%05d", a.Topic, a.Incarnation, a.Partition)
}

func (a Address) path() string { return parkedDir + "/" + a.dirName() }

// parseAddress parses a spill log's directory name.
func parseAddress(name string) (a Address, ok bool) {
	if name == unreadableName {
		return Address{}, true
	}
	rest, number, ok := cutLast(name, ".p")
	if !ok || strings.Contains(name, "/") {
		return Address{}, false
	}
	n, err := strconv.ParseInt(number, 10, 32)
	topic, id, ok := cutLast(rest, ".")
	a = Address{topic, base.Incarnation(id), int32(n)}
	return a, ok && err == nil && n >= 0 && a.Topic != "" && a.dirName() == name
}

func cutLast(s, sep string) (before, after string, found bool) {
	if i := strings.LastIndex(s, sep); i >= 0 {
		return s[:i], s[i+len(sep):], true
	}
	return s, "", false
}

// spillDirs manages the spill log directories.
type parkedDirs struct {
	root  vfs.Dir    // the data directory
	names *env.Mutex // held across I/O; guards the entries of spillDir
}

// open opens a spill log's directory. If it is missing or was partly removed, open durably creates
// a new one, or fails if must is set.
func (s parkedDirs) open(a Address, must bool) (vfs.Dir, error) {
	dir, err := s.root.OpenDir(a.path())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if err == nil {
		segments, _, err := parkedFiles(dir)
		if err == nil && len(segments) > 0 {
			return dir, nil
		}
		dir.Close()
		if err != nil {
			return nil, err
		}
	}
	if must {
		return nil, fmt.Errorf("%w: the log is missing: restore "+
			"it, or stop the engine and remove the file %s to continue without its messages",
			errParkedLost, statefile.CleanMarkName)
	}
	return s.make(a)
}

func (s parkedDirs) make(a Address) (vfs.Dir, error) {
	s.names.Lock()
	defer s.names.Unlock()
	if err := makeDurably(s.root, parkedDir); err != nil {
		return nil, err
	}
	if err := s.removeLocked(a); err != nil {
		return nil, err
	}
	all, err := s.root.OpenDir(parkedDir)
	if err != nil {
		return nil, err
	}
	defer all.Close()
	if err := all.Mkdir(a.dirName()); err != nil {
		return nil, err
	}
	if err := all.Sync(); err != nil {
		return nil, err
	}
	return all.OpenDir(a.dirName())
}

// makeDurably creates a directory under root if necessary and syncs its parent.
func makeDurably(root vfs.Dir, name string) error {
	parent, err := root.OpenDir(path.Dir(name))
	if err != nil {
		return err
	}
	defer parent.Close()
	if err := vfs.MakeDir(parent, path.Base(name)); err != nil {
		return err
	}
	return parent.Sync()
}

// listDir lists a directory under root, treating a missing one as empty.
func listDir(root vfs.Dir, name string) ([]vfs.Info, error) {
	dir, err := root.OpenDir(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return dir.List()
}

// spillFiles lists a spill log's directory: its segments, in order, and all other files.
func parkedFiles(dir vfs.Dir) (segments, others []string, err error) {
	entries, err := dir.List()
	for _, f := range entries {
		if strings.HasSuffix(f.Name, ".wal") {
			segments = append(segments, f.Name)
		} else {
			others = append(others, f.Name)
		}
	}
	return segments, others, err
}

// remove removes a closed spill log's directory.
func (s parkedDirs) remove(a Address) error {
	s.names.Lock()
	defer s.names.Unlock()
	return s.removeLocked(a)
}

// removeLocked durably removes the older segments, then the last segment, then the checkpoint. A
// crash therefore leaves an empty log or none, and nothing is redelivered. It needs s.names.
func (s parkedDirs) removeLocked(a Address) error {
	dir, err := s.root.OpenDir(a.path())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	segments, others, err := parkedFiles(dir)
	if err != nil {
		return err
	}
	if others, err = s.saveLost(a, others); err != nil {
		return err
	}
	last := max(len(segments)-1, 0)
	for _, names := range [][]string{segments[:last], segments[last:], others} {
		if err := removeAll(dir, names); err != nil {
			return err
		}
	}
	return s.removeEmpty(a)
}

// saveLost quarantines the files that hold corrupt messages next to the spill log's directory, and
// returns the remaining names.
func (s parkedDirs) saveLost(a Address, names []string) (others []string, err error) {
	for _, name := range names {
		if !wal.IsLost(name) {
			others = append(others, name)
		} else if err := s.root.Rename(a.path()+"/"+name, a.path()+"."+name); err != nil {
			return nil, err
		}
	}
	return others, nil
}

// removeEmpty durably removes a spill log's empty directory.
func (s parkedDirs) removeEmpty(a Address) error {
	all, err := s.root.OpenDir(parkedDir)
	if err != nil {
		return err
	}
	defer all.Close()
	if err := all.Remove(a.dirName()); err != nil {
		return err
	}
	return all.Sync()
}

// removeAll removes files durably.
func removeAll(dir vfs.Dir, names []string) error {
	for _, name := range names {
		if err := dir.Remove(name); err != nil {
			return err
		}
	}
	if len(names) == 0 {
		return nil
	}
	return dir.Sync()
}
