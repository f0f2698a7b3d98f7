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
	spillDir       = statefile.SpillDir
	unreadableName = "unreadable" // the spill log for records that cannot be decoded
	dedupSuffix    = ".dedup"     // follows the address in the name of a dedup log
)

// spillID identifies a spill log.
type spillID struct {
	Address
	dedup bool // see dedup.go
}

func (id spillID) dirName() string {
	if id.dedup {
		return id.Address.dirName() + dedupSuffix
	}
	return id.Address.dirName()
}

func (a Address) dirName() string {
	if a == (Address{}) {
		return unreadableName
	}
	return fmt.Sprintf("%s.%s.p%05d", a.Topic, a.Incarnation, a.Partition)
}

func (id spillID) path() string { return spillDir + "/" + id.dirName() }

// ParseSpillName returns the partition whose spill log or dedup log has a directory of this name.
// The address is zero for the log of records that cannot be decoded.
func ParseSpillName(name string) (Address, bool) {
	id, ok := parseSpillID(name)
	return id.Address, ok
}

// parseSpillID is the inverse of spillID.dirName.
func parseSpillID(name string) (spillID, bool) {
	address, dedup := strings.CutSuffix(name, dedupSuffix)
	at, ok := parseAddress(address)
	return spillID{at, dedup}, ok
}

// parseAddress is the inverse of Address.dirName.
func parseAddress(name string) (a Address, ok bool) {
	if name == unreadableName {
		return Address{}, true
	}
	rest, number := cutLast(name, ".p")
	topic, id := cutLast(rest, ".")
	n, _ := strconv.ParseInt(number, 10, 32)
	a = Address{topic, base.Incarnation(id), int32(n)}
	valid := n >= 0 && topic != "" && !strings.Contains(name, "/")
	// Only the canonical spelling is ours, which also rules out a missing or malformed part.
	return a, valid && a.dirName() == name
}

func cutLast(s, sep string) (before, after string) {
	if i := strings.LastIndex(s, sep); i >= 0 {
		return s[:i], s[i+len(sep):]
	}
	return s, ""
}

// spillDirs manages the spill log directories.
type spillDirs struct {
	root  vfs.Dir    // the data directory
	names *env.Mutex // held across I/O; guards the entries of spillDir
}

// list returns the names of all spill log directories.
func (s spillDirs) list() (names []string, err error) {
	entries, err := listDir(s.root, spillDir)
	for _, entry := range entries {
		if entry.Dir {
			names = append(names, entry.Name)
		}
	}
	return names, err
}

// open opens a spill log's directory. If it is missing or was partly removed, open durably creates
// a new one, or fails if mustExist is set.
func (s spillDirs) open(a spillID, mustExist bool) (vfs.Dir, error) {
	dir, err := s.root.OpenDir(a.path())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if err == nil {
		segments, _, err := spillFiles(dir)
		if err == nil && len(segments) > 0 {
			return dir, nil
		}
		dir.Close()
		if err != nil {
			return nil, err
		}
	}
	if mustExist {
		return nil, fmt.Errorf("%w: the log is missing: restore "+
			`it, or stop the node and run "narad repair" to continue without its messages`,
			errSpillLost)
	}
	return s.create(a)
}

// create durably creates an empty directory for a spill log, replacing the remains of an old one.
func (s spillDirs) create(a spillID) (vfs.Dir, error) {
	s.names.Lock()
	defer s.names.Unlock()
	if err := makeDurably(s.root, spillDir); err != nil {
		return nil, err
	}
	if err := s.removeLocked(a); err != nil {
		return nil, err
	}
	all, err := s.root.OpenDir(spillDir)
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
func spillFiles(dir vfs.Dir) (segments, others []string, err error) {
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
func (s spillDirs) remove(a spillID) error {
	s.names.Lock()
	defer s.names.Unlock()
	return s.removeLocked(a)
}

// removeLocked durably removes the older segments, then the last segment, then the checkpoint. A
// crash therefore leaves an empty log or none, and nothing is redelivered. s.names must be held.
func (s spillDirs) removeLocked(a spillID) error {
	dir, err := s.root.OpenDir(a.path())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	segments, others, err := spillFiles(dir)
	if err != nil {
		return err
	}
	others, err = s.quarantineLost(a, others)
	if err != nil {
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

// quarantineLost quarantines the files that hold corrupt messages next to the spill log's
// directory, and returns the remaining names.
func (s spillDirs) quarantineLost(a spillID, names []string) (others []string, err error) {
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
func (s spillDirs) removeEmpty(a spillID) error {
	all, err := s.root.OpenDir(spillDir)
	if err != nil {
		return err
	}
	defer all.Close()
	if err := all.Remove(a.dirName()); err != nil {
		return err
	}
	return all.Sync()
}

// removeAll removes files durably. It syncs even if there are none, because an attempt that failed
// may have removed them (vfs D6).
func removeAll(dir vfs.Dir, names []string) error {
	for _, name := range names {
		if err := dir.Remove(name); err != nil {
			return err
		}
	}
	return dir.Sync()
}
