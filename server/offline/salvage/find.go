// Package salvage finds the data that a node has kept for its operator, and reads the unacked
// messages in it. It works without a metastore, and modifies nothing.
//
// This package is not a stable API.
//
// When in doubt it repeats a message: a record counts as acked only if a file with a valid checksum
// says so.
package salvage

import (
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"narad/cluster/group"
	"narad/engine/dispatch"
	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/statefile"
	"narad/segment"
	"narad/wal"
)

// Kind says what an [Item] is. Operators see the values.
type Kind string

// The kinds that hold readable messages.
const (
	KindTopic     Kind = "topic_incarnation" // NAME.kept-ID
	KindPartition Kind = "partition"         // pN.aside-EPOCH; for Logs, any partition's directory
	KindSpill     Kind = "spill_log"
	KindWAL       Kind = "wal"
	KindWALBytes  Kind = "corrupt_wal_bytes" // N.lost
	KindRaftLog   Kind = "raft_log"          // groups; for Logs, groups.lost too
	KindGroups    Kind = "corrupt_raft_log"  // groups.lost
	KindEntries   Kind = "raft_entries"      // group-*.lost
)

// The kinds that are kept only for investigation.
const (
	KindLedger   Kind = "corrupt_ledger"    // ledger.quarantined, which stands for its runs too
	KindDamaged  Kind = "corrupt_metadata"  // raft/*.damaged
	KindBefore   Kind = "former_metadata"   // raft.before
	KindImported Kind = "imported_metadata" // metastore.imported
)

// HasMessages reports whether [Logs] can find anything in an item of this kind.
func (k Kind) HasMessages() bool {
	return !slices.Contains([]Kind{KindLedger, KindDamaged, KindBefore, KindImported}, k)
}

// Item is a file or directory.
type Item struct {
	Kind      Kind
	Path      string // relative to the directory that was searched
	Topic     string // empty if unknown, or if the item does not belong to one
	Partition int32  // likewise -1
	Bytes     int64

	only    base.Incarnation // if set, a WAL's records of other incarnations are ignored
	spilled bool             // its records have the format of a spill log
}

// Metadata returns the metadata of the data directory that contains a path, which is relative to
// the directory that is searched. It returns nil if there is none, or it cannot be read.
type Metadata func(at string) *metastore.State

// IsDataDir reports whether dir is a node's data directory, possibly an incomplete one.
func IsDataDir(dir vfs.Dir) bool {
	return slices.ContainsFunc([]string{statefile.WALDir, "raft/raft.db", "lock"}, func(name string) bool {
		info, err := dir.Stat(name)
		return err == nil && info.Dir == (name == statefile.WALDir) // a topic may be named "lock"
	})
}

// finder collects items. It goes on after an error, so that one bad directory hides no others.
type finder struct {
	root     vfs.Dir
	rootPath string // absolute, with slashes
	metadata Metadata
	items    []Item
	err      error
}

// Kept lists what the node of a data directory has kept and does not serve. The node may be
// running. After an error the list is incomplete.
func Kept(root vfs.Dir, metadata Metadata) ([]Item, error) {
	f := &finder{root: root, metadata: metadata}
	for _, e := range f.list(topicdir.Name) {
		if !e.Dir {
			continue
		}
		at := topicdir.Path(e.Name)
		switch d := f.topicAt(at); d.Mark {
		case topicdir.QuarantineMark:
			f.add(KindTopic, at, d.Topic, -1)
		case topicdir.StaleMark:
		default:
			f.keptInTopic(at, d.Topic)
		}
	}
	for _, e := range f.list(statefile.SpillDir) {
		spill, ok := parseSpillName(e.Name)
		if ok && e.Dir && f.incarnationAt(topicdir.Path(spill.Topic)) != spill.Incarnation {
			// A node has a directory for every topic that it serves, so this log is held, unless
			// its topic is just being removed.
			f.add(KindSpill, path.Join(statefile.SpillDir, e.Name), spill.Topic, spill.Partition)
		}
	}
	f.addBySuffix(KindWALBytes, statefile.IngressDir, ".lost")
	f.addBySuffix(KindDamaged, "raft", ".damaged")
	for _, e := range f.list(".") {
		if group.IsKeptEntries(e.Name) {
			f.add(KindEntries, e.Name, "", -1)
		}
	}
	f.add(KindGroups, group.LostDirName, "", -1)
	f.add(KindBefore, "raft.before", "", -1)
	f.add(KindImported, "metastore.imported", "", -1)
	return f.items, f.err
}

// topicAt parses the name of a topic's directory, which may lie above the root.
func (f *finder) topicAt(at string) topicdir.Dir {
	name := path.Base(path.Join(f.rootPath, at))
	if d := topicdir.ParseDir(name, false); d.Mark == "" {
		return d // nearly always, and without reading anything
	}
	if state := f.metadata(at); state != nil {
		_, isTopic := state.Topic(name)
		return topicdir.ParseDir(name, isTopic)
	}
	return topicdir.ParseDir(name, topicdir.HasTopicsName(f.root, at, name))
}

// incarnationAt returns the contents of the incarnation file in a topic's directory.
func (f *finder) incarnationAt(dir string) base.Incarnation {
	b, err := vfs.ReadFile(f.root, path.Join(dir, topicdir.IncarnationFile), 1<<10)
	f.fail(err)
	return base.Incarnation(b)
}

// parseSpillName leaves out the log of undecodable records, which has no messages to salvage.
func parseSpillName(name string) (dispatch.Address, bool) {
	at, ok := dispatch.ParseSpillName(name)
	return at, ok && at.Topic != ""
}

// keptInTopic does not list the partitions' directories, because a node calls it for its status.
func (f *finder) keptInTopic(dir, topic string) {
	for _, e := range f.list(dir) {
		at := path.Join(dir, e.Name)
		partition, ok := topicdir.PartitionOf(e.Name)
		if !e.Dir || !ok {
			continue
		}
		if c, _ := topicdir.ParseCopy(e.Name); c.Kind == topicdir.Quarantined {
			f.add(KindPartition, at, topic, partition)
			continue
		}
		f.add(KindLedger, path.Join(at, ledger.JournalName+ledger.QuarantineSuffix), topic, partition)
	}
}

// Logs lists the logs of messages in and below root, kept or not, except those of deleted topics.
// rootPath is root's absolute path with slashes, from which it takes the names of topics. After an
// error the list is incomplete.
func Logs(root vfs.Dir, rootPath string, metadata Metadata) ([]Item, error) {
	f := &finder{root: root, rootPath: rootPath, metadata: metadata}
	f.findLogs(".")
	slices.SortStableFunc(f.items, func(a, b Item) int { return a.recency() - b.recency() })
	return f.items, f.err
}

// recency orders logs so that the older messages of a key come first.
func (item Item) recency() int {
	switch _, isCopy := topicdir.ParseCopy(path.Base(item.Path)); {
	case isCopy:
		return 0
	case item.Kind == KindPartition:
		return 1
	}
	return 2 // its messages had yet to reach their partitions
}

// Logs is like the function [Logs] for a result of [Kept]. A quarantined topic's logs include the
// WAL, because its messages there reach a spill log only once the node has run for a while.
func (item Item) Logs(root vfs.Dir, rootPath string, metadata Metadata) ([]Item, error) {
	switch item.Kind {
	case KindWALBytes:
		return []Item{lostBytes(rootPath, item.Path, item.Bytes)}, nil
	case KindEntries:
		return []Item{item}, nil
	}
	f := &finder{root: root, rootPath: rootPath, metadata: metadata}
	if item.Kind == KindTopic {
		f.findLogs(statefile.WALDir)
		id := f.incarnationAt(item.Path)
		if !topicdir.IsIncarnation(string(id)) {
			id = f.topicAt(item.Path).ID
		}
		for i := range f.items {
			f.items[i].only = id
		}
	}
	f.findLogs(item.Path)
	hasOwnItem := func(log Item) bool { return log.Kind == KindWALBytes }
	return slices.DeleteFunc(f.items, hasOwnItem), f.err
}

// lostBytes returns the item for a file of bytes that a WAL or a spill log has quarantined. Those
// of a spill log move to its parent when it is removed.
func lostBytes(rootPath, at string, size int64) Item {
	inWAL := path.Base(path.Dir(path.Join(rootPath, at))) == path.Base(statefile.WALDir)
	return Item{Kind: KindWALBytes, Path: at, Partition: -1, Bytes: size, spilled: !inWAL}
}

func (f *finder) findLogs(at string) {
	full := path.Join(f.rootPath, at)
	item := Item{Path: at, Partition: -1}
	isRaftLog := path.Base(full) == group.DirName || path.Base(full) == group.LostDirName
	spill, isSpill := parseSpillName(path.Base(full))
	for _, e := range f.list(at) {
		_, isWAL := wal.ParseSegmentName(e.Name)
		_, isSegment := segment.ParseFileName(e.Name)
		switch {
		case e.Dir && f.topicAt(path.Join(at, e.Name)).Mark != topicdir.StaleMark:
			f.findLogs(path.Join(at, e.Name))
			continue
		case group.IsKeptEntries(e.Name):
			f.add(KindEntries, path.Join(at, e.Name), "", -1)
			continue
		case wal.IsLost(e.Name) && !e.Dir && !isRaftLog:
			f.items = append(f.items, lostBytes(f.rootPath, path.Join(at, e.Name), e.Size))
			continue
		case isSegment, e.Name == segment.BoundsFile: // which shows the loss if no segment is left
			item.Kind = KindPartition
			item.Topic, item.Partition = f.partitionAt(at)
			if !isSegment {
				continue
			}
		case isWAL && isSpill:
			item.Kind, item.Topic, item.Partition = KindSpill, spill.Topic, spill.Partition
			item.spilled = true
		case isWAL && isRaftLog:
			item.Kind = KindRaftLog
		case isWAL && path.Base(full) == path.Base(statefile.WALDir):
			item.Kind = KindWAL
		default:
			continue
		}
		item.Bytes += e.Size
	}
	if item.Kind != "" {
		f.items = append(f.items, item)
	}
}

// partitionAt returns the partition whose directory or copy is at a path, or "" and -1.
func (f *finder) partitionAt(at string) (topic string, partition int32) {
	parent, name := path.Split(path.Join(f.rootPath, at))
	partition, ok := topicdir.PartitionOf(name)
	if !ok || parent == "/" {
		return "", -1
	}
	return f.topicAt(path.Join(at, "..")).Topic, partition
}

// add adds an item if it exists.
func (f *finder) add(kind Kind, at, topic string, partition int32) {
	info, err := f.root.Stat(at)
	if err != nil {
		f.fail(err)
		return
	}
	item := Item{Kind: kind, Path: at, Topic: topic, Partition: partition}
	if info.Dir {
		f.walk(at, func(_ string, size int64) { item.Bytes += size })
	} else {
		item.Bytes = info.Size
	}
	f.items = append(f.items, item)
}

func (f *finder) addBySuffix(kind Kind, dir, suffix string) {
	f.walk(dir, func(file string, _ int64) {
		if strings.HasSuffix(file, suffix) {
			f.add(kind, file, "", -1)
		}
	})
}

// walk calls visit for each file below dir.
func (f *finder) walk(dir string, visit func(file string, size int64)) {
	for _, e := range f.list(dir) {
		if at := path.Join(dir, e.Name); e.Dir {
			f.walk(at, visit)
		} else {
			visit(at, e.Size)
		}
	}
}

func (f *finder) list(at string) (entries []vfs.Info) {
	f.fail(within(f.root, at, func(dir vfs.Dir) (err error) {
		entries, err = dir.List()
		return err
	}))
	return entries
}

func (f *finder) fail(err error) {
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.err = errors.Join(f.err, err)
	}
}

// within calls do with a directory below root, or with root itself if at is ".".
func within(root vfs.Dir, at string, do func(vfs.Dir) error) error {
	if at == "." {
		return do(root)
	}
	dir, err := root.OpenDir(at)
	if err != nil {
		return err
	}
	defer dir.Close()
	return do(dir)
}
