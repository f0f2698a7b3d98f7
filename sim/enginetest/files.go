package enginetest

import (
	"bytes"
	"path"
	"sort"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/sim/disk"
)

// These functions reach the disk directly, so they take no virtual time and meet no faults.

// FirstWALSegment is the end of the path of a WAL's first file.
const FirstWALSegment = "/00000000000000000001.wal"

// FirstJournal is the path of the journal of t's first partition.
const FirstJournal = firstPartitionDir + "/" + ledger.JournalName

const firstPartitionDir = "data/topics/t/p00000"

// PartitionDir opens the directory of t's first partition. The caller must close it.
func (l *Lab) PartitionDir() vfs.Dir {
	dir, err := disk.FS(l.Machine.Disk()).OpenRoot(firstPartitionDir, false)
	require.NoError(l.T, err)
	return dir
}

// PartitionFiles lists the files of t's first partition.
func (l *Lab) PartitionFiles() (names []string) {
	_, dir, err := l.Machine.Disk().Lookup(l.Machine.Disk().Root(), firstPartitionDir)
	require.NoError(l.T, err)
	files, _ := l.Machine.Disk().List(dir)
	for _, f := range files {
		names = append(names, f.Name)
	}
	return names
}

// SegmentNames lists the segments in a partition's directory, oldest first.
func (l *Lab) SegmentNames(dir vfs.Dir) (names []string) {
	infos, err := dir.List()
	require.NoError(l.T, err)
	for _, info := range infos {
		if strings.HasSuffix(info.Name, ".log") {
			names = append(names, info.Name)
		}
	}
	sort.Strings(names)
	return names
}

// EditPartition changes the files of t's first partition while no engine runs.
func (l *Lab) EditPartition(edit func(dir vfs.Dir) error) {
	l.T.Helper()
	dir := l.PartitionDir()
	defer dir.Close()
	require.NoError(l.T, edit(dir))
}

// EditTopics modifies the topic directories of a machine whose engine is stopped.
func (l *Lab) EditTopics(do func(topics vfs.Dir)) {
	topics, err := disk.FS(l.Machine.Disk()).OpenRoot("data/topics", false)
	require.NoError(l.T, err)
	do(topics)
	require.NoError(l.T, topics.Sync())
	require.NoError(l.T, topics.Close())
}

// Tamper changes a file or directory of the data directory behind the engine's back.
func (l *Lab) Tamper(name string, change func(parent vfs.Dir, base string) error) {
	dir, err := disk.FS(l.Machine.Disk()).OpenRoot(path.Dir("data/"+name), false)
	require.NoError(l.T, err)
	defer dir.Close()
	require.NoError(l.T, change(dir, path.Base(name)))
}

// ReplaceBy returns a change for [Lab.Tamper] that replaces a file's content.
func ReplaceBy(content []byte) func(vfs.Dir, string) error {
	return func(d vfs.Dir, name string) error { return vfs.ReplaceFile(d, name, content) }
}

// MoveAway is a change for [Lab.Tamper] that renames a file or directory.
func MoveAway(d vfs.Dir, name string) error { return d.Rename(name, "moved away") }

// RotFile flips a bit in the first occurrence of each payload. The path is relative to the data
// directory.
func RotFile(t *testing.T, l *Lab, path string, payloads ...string) {
	root := OpenData(l.Machine.Disk())
	defer root.Close()
	f, err := root.Open(path)
	require.NoError(t, err)
	defer f.Close()
	size, err := f.Size()
	require.NoError(t, err)
	b := make([]byte, size)
	_, err = f.ReadAt(b, 0)
	require.NoError(t, err)
	for _, p := range payloads {
		at := bytes.Index(b, []byte(p))
		require.Positive(t, at)
		_, err = f.WriteAt([]byte{b[at] ^ 1}, int64(at))
		require.NoError(t, err)
	}
}

// SetID overwrites an incarnation file.
func SetID(t *testing.T, topics vfs.Dir, topic string, id base.Incarnation) {
	dir, err := topics.OpenDir(topic)
	require.NoError(t, err)
	require.NoError(t, vfs.ReplaceFile(dir, topicdir.IncarnationFile, []byte(id)))
	require.NoError(t, dir.Close())
}

// OpenData opens the data directory on a disk.
func OpenData(d *disk.Disk) vfs.Dir {
	root, err := disk.FS(d).OpenRoot("data", false)
	if err != nil {
		panic(err)
	}
	return root
}

// Walk visits all files on a disk in path order.
func Walk(d *disk.Disk, emit func(path string, size int64)) {
	root := OpenData(d)
	defer root.Close()
	WalkDir(root, "data", emit)
}

// WalkDir visits all files below dir, whose own path is at.
func WalkDir(dir vfs.Dir, at string, emit func(path string, size int64)) {
	entries, err := dir.List()
	if err != nil {
		panic(err)
	}
	for _, e := range entries {
		if !e.Dir {
			emit(at+"/"+e.Name, e.Size)
			continue
		}
		sub, err := dir.OpenDir(e.Name)
		if err != nil {
			panic(err)
		}
		WalkDir(sub, at+"/"+e.Name, emit)
		sub.Close()
	}
}
