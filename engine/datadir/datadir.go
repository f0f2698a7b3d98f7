// Package datadir makes the top of a data directory, and finds out whether a part of it was lost
// or replaced by an older copy since a graceful stop. The errors of the checks name the remedy.
package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"narad/engine/topicdir"
	"narad/ident"
	"narad/internal/cleanmark"
	"narad/internal/jsonfile"
	"narad/vfs"
)

// Names in the data directory.
const (
	Ingress   = "ingress"
	Produce   = "ingress/produce"
	Metastore = "metastore"
	Lock      = "lock"
)

// Make creates the missing directories and makes their names durable. It reports whether the
// directory of the ingress log was missing: every start needs that directory, so the data directory
// is new.
func Make(root vfs.Dir, withMetastore bool) (fresh bool, err error) {
	names := []string{topicdir.Name, Ingress, Produce}
	if withMetastore {
		names = append(names, Metastore)
	}
	for _, name := range names {
		err := root.Mkdir(name)
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return false, err
		}
		fresh = fresh || err == nil && name == Produce
	}
	ingress, err := root.OpenDir(Ingress)
	if err != nil {
		return false, err
	}
	defer ingress.Close()
	if err := ingress.Sync(); err != nil {
		return false, err
	}
	return fresh, root.Sync()
}

// CheckIngress returns an error if the ingress log, which ends before next, is shorter than at the
// stop. It may be longer: after a failed write it keeps the written records (WAL-10).
func CheckIngress(m *cleanmark.Mark, next ident.Seq) error {
	if next < m.WALNext {
		return &topicdir.CorruptError{File: Produce, Offset: 0, Cause: fmt.Errorf("the ingress log ended before record %d when the engine stopped and ends before %d now; "+
			"restore it, or remove the file %s to go on without what is missing", m.WALNext, next, cleanmark.Name)}
	}
	return nil
}

// CheckMetastore returns an error if the metastore has made fewer changes than at the time of the
// stop. The engine would treat the topics that it lacks as deleted.
func CheckMetastore(m *cleanmark.Mark, version uint64) error {
	if m == nil || version >= m.Metastore {
		return nil
	}
	if version == 0 {
		return &topicdir.CorruptError{File: Metastore, Offset: 0, Cause: fmt.Errorf("there is no metastore, and there was one of %d changes when the engine stopped: restore it", m.Metastore)}
	}
	return &topicdir.CorruptError{File: Metastore, Offset: 0, Cause: fmt.Errorf("the metastore had made %d changes when the engine stopped and has made %d now, so it is older than the "+
		"messages; restore it, or remove the file %s to go on without the topics that it does not know, whose directories are kept", m.Metastore, version, cleanmark.Name)}
}

// CheckLog returns an error if the partition log at path ends below the point where it was closed.
func CheckLog(dir vfs.Dir, path string, hw, end ident.Offset) error {
	if hw >= end {
		return nil
	}
	file, size := newestSegment(dir)
	return &topicdir.CorruptError{File: path + "/" + file, Offset: size,
		Cause: fmt.Errorf("the log ended before offset %d when it was closed and ends before %d now; restore it, or stop the engine and remove the file %s to go on without what is missing", end, hw, cleanmark.Name)}
}

// newestSegment returns the name and size of the last segment file of a partition directory, as far
// as they are known.
func newestSegment(dir vfs.Dir) (name string, size int64) {
	entries, _ := dir.List()
	for _, f := range entries {
		if strings.HasSuffix(f.Name, ".log") {
			name, size = f.Name, f.Size
		}
	}
	return name, size
}

// VersionName is the file in [Ingress] with a version of the metastore that has seen the topics of
// all accepted messages. Only a single node has it.
const VersionName = "metastore.version"

// VersionFile is the format of that file.
const VersionFile jsonfile.Kind = "NARADMSV"

// ReadVersion reads the file [VersionName]. Errors: jsonfile.ErrDamaged, or one of the file system.
func ReadVersion(root vfs.Dir) (version uint64, err error) {
	err = VersionFile.Read(root, Ingress+"/"+VersionName, &version)
	return version, err
}

// WriteVersion durably replaces the file [VersionName].
func WriteVersion(root vfs.Dir, version uint64) error {
	dir, err := root.OpenDir(Ingress)
	if err != nil {
		return err
	}
	defer dir.Close()
	return VersionFile.Write(dir, VersionName, version)
}
