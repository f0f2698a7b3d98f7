package engine

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/statefile"
	"narad/internal/topicdir"
)

// This file makes the top of a data directory, and finds out whether a part of it was lost
// or replaced by an older copy since a graceful stop. The errors of the checks name the remedy.

// Names in the data directory.
const (
	ingressDirName   = "ingress"
	walDirName       = "ingress/produce"
	metastoreDirName = "metastore"
	lockFileName     = "lock"
)

// makeDataDir creates the missing directories and makes their names durable. It reports whether the
// directory of the ingress log was missing: every start needs that directory, so the data directory
// is new.
func makeDataDir(root vfs.Dir, withMetastore bool) (fresh bool, err error) {
	names := []string{topicdir.Name, ingressDirName, walDirName}
	if withMetastore {
		names = append(names, metastoreDirName)
	}
	for _, name := range names {
		err := root.Mkdir(name)
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return false, err
		}
		fresh = fresh || err == nil && name == walDirName
	}
	ingress, err := root.OpenDir(ingressDirName)
	if err != nil {
		return false, err
	}
	defer ingress.Close()
	if err := ingress.Sync(); err != nil {
		return false, err
	}
	return fresh, root.Sync()
}

// checkIngressEnd returns an error if the ingress log, which ends before next, is shorter than at
// the stop. It may be longer: after a failed write it keeps the written records (WAL-10).
func checkIngressEnd(m *statefile.CleanMark, next base.Seq) error {
	if next < m.WALNext {
		return &topicdir.CorruptError{File: walDirName, Offset: 0, Cause: fmt.Errorf("the ingress log ended before record %d when the engine stopped and ends before %d now; "+
			"restore it, or remove the file %s to go on without what is missing", m.WALNext, next, statefile.CleanMarkName)}
	}
	return nil
}

// checkMetastoreVersion returns an error if the metastore has made fewer changes than at the time
// of the stop. The engine would treat the topics that it lacks as deleted.
func checkMetastoreVersion(m *statefile.CleanMark, version uint64) error {
	if m == nil || version >= m.Metastore {
		return nil
	}
	if version == 0 {
		return &topicdir.CorruptError{File: metastoreDirName, Offset: 0, Cause: fmt.Errorf("there is no metastore, and there was one of %d changes when the engine stopped: restore it", m.Metastore)}
	}
	return &topicdir.CorruptError{File: metastoreDirName, Offset: 0, Cause: fmt.Errorf("the metastore had made %d changes when the engine stopped and has made %d now, so it is older than the "+
		"messages; restore it, or remove the file %s to go on without the topics that it does not know, whose directories are kept", m.Metastore, version, statefile.CleanMarkName)}
}

// checkLogEnd returns an error if the partition log at path ends below the point where it was
// closed.
func checkLogEnd(dir vfs.Dir, path string, hw, end base.Offset) error {
	if hw >= end {
		return nil
	}
	file, size := newestSegment(dir)
	return &topicdir.CorruptError{File: path + "/" + file, Offset: size,
		Cause: fmt.Errorf("the log ended before offset %d when it was closed and ends before %d now; restore it, or stop the engine and remove the file %s to go on without what is missing", end, hw, statefile.CleanMarkName)}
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

// readVersionFile reads the file [statefile.VersionName]. Errors: statefile.ErrDamaged, or one of
// the file system.
func readVersionFile(root vfs.Dir) (version uint64, err error) {
	err = statefile.VersionFile.Read(root, ingressDirName+"/"+statefile.VersionName, &version)
	return version, err
}

// writeVersionFile durably replaces the file [statefile.VersionName].
func writeVersionFile(root vfs.Dir, version uint64) error {
	dir, err := root.OpenDir(ingressDirName)
	if err != nil {
		return err
	}
	defer dir.Close()
	return statefile.VersionFile.Write(dir, statefile.VersionName, version)
}
