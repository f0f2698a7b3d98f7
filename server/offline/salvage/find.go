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
	"regexp"
	"slices"
	"strconv"
	"strings"

	"narad/cluster/group"
	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/statefile"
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

var (
	keptName      = regexp.MustCompile(`^(.+?)(?:\.next-[0-9a-f]{16})?\.kept-([0-9a-f]{16})$`)
	staleName     = regexp.MustCompile(`\.stale-[0-9a-f]{16}$`)
	spillName     = regexp.MustCompile(`^(.+)\.([0-9a-f]{16})\.p(\d{5})(?:\.dedup)?$`)
	segmentName   = regexp.MustCompile(`^\d{20}\.log$`)
	partitionPath = regexp.MustCompile(`([^/]+)/p(\d{5})(?:\.[^/]+)?$`)
)

// IsDataDir reports whether dir is a node's data directory, possibly an incomplete one.
func IsDataDir(dir vfs.Dir) bool {
	return slices.ContainsFunc([]string{statefile.WALDir, "raft/raft.db", "lock"}, func(name string) bool {
		info, err := dir.Stat(name)
		return err == nil && info.Dir == (name == statefile.WALDir) // a topic may be named "lock"
	})
}

// finder collects items. It goes on after an error, so that one bad directory hides no others.
type finder struct {
	root  vfs.Dir
	items []Item
	err   error
}

// Kept lists what the node of a data directory has kept and does not serve. The node may be
// running. After an error the list is incomplete.
func Kept(root vfs.Dir) ([]Item, error) {
	f := &finder{root: root}
	for _, e := range f.list(topicdir.Name) {
		at := topicdir.Path(e.Name)
		if m := keptName.FindStringSubmatch(e.Name); m != nil && e.Dir {
			f.add(KindTopic, at, m[1], -1)
		} else if e.Dir && !staleName.MatchString(e.Name) {
			f.keptInTopic(at)
		}
	}
	for _, e := range f.list(statefile.SpillDir) {
		m := spillName.FindStringSubmatch(e.Name)
		if m != nil && e.Dir && !f.hasDirectory(m[1], m[2]) {
			f.add(KindSpill, path.Join(statefile.SpillDir, e.Name), m[1], partitionNumber(m[3]))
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

// hasDirectory reports whether an incarnation's directory is in place. A node has one for every
// topic that it serves, so a spill log without one is held, unless the topic is just being removed.
func (f *finder) hasDirectory(topic, id string) bool {
	b, err := vfs.ReadFile(f.root, topicdir.Path(topic)+"/"+metastore.IncarnationFile, 1<<10)
	f.fail(err)
	return string(b) == id
}

// keptInTopic does not list the partitions' directories, because a node calls it for its status.
func (f *finder) keptInTopic(dir string) {
	for _, e := range f.list(dir) {
		at := path.Join(dir, e.Name)
		topic, partition := partitionAt(at)
		if !e.Dir || partition < 0 {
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
func Logs(root vfs.Dir, rootPath string) ([]Item, error) {
	f := &finder{root: root}
	f.findLogs(rootPath, ".")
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
func (item Item) Logs(root vfs.Dir, rootPath string) ([]Item, error) {
	switch item.Kind {
	case KindWALBytes:
		return []Item{lostBytes(rootPath, item.Path, item.Bytes)}, nil
	case KindEntries:
		return []Item{item}, nil
	}
	f := &finder{root: root}
	if item.Kind == KindTopic {
		f.findLogs(rootPath, statefile.WALDir)
		for i := range f.items {
			f.items[i].only = base.Incarnation(keptName.FindStringSubmatch(item.Path)[2])
		}
	}
	f.findLogs(rootPath, item.Path)
	hasOwnItem := func(log Item) bool { return log.Kind == KindWALBytes }
	return slices.DeleteFunc(f.items, hasOwnItem), f.err
}

// lostBytes returns the item for a file of bytes that a WAL or a spill log has quarantined. Those
// of a spill log move to its parent when it is removed.
func lostBytes(rootPath, at string, size int64) Item {
	inWAL := path.Base(path.Dir(path.Join(rootPath, at))) == path.Base(statefile.WALDir)
	return Item{Kind: KindWALBytes, Path: at, Partition: -1, Bytes: size, spilled: !inWAL}
}

func (f *finder) findLogs(rootPath, at string) {
	full := path.Join(rootPath, at)
	item := Item{Path: at, Partition: -1}
	isRaftLog := path.Base(full) == group.DirName || path.Base(full) == group.LostDirName
	for _, e := range f.list(at) {
		_, isWAL := wal.ParseSegmentName(e.Name)
		spill := spillName.FindStringSubmatch(path.Base(full))
		switch {
		case e.Dir && !staleName.MatchString(e.Name):
			f.findLogs(rootPath, path.Join(at, e.Name))
			continue
		case group.IsKeptEntries(e.Name):
			f.add(KindEntries, path.Join(at, e.Name), "", -1)
			continue
		case wal.IsLost(e.Name) && !e.Dir && !isRaftLog:
			f.items = append(f.items, lostBytes(rootPath, path.Join(at, e.Name), e.Size))
			continue
		case segmentName.MatchString(e.Name):
			item.Kind = KindPartition
			item.Topic, item.Partition = partitionAt(full)
		case isWAL && spill != nil:
			item.Kind, item.Topic, item.Partition = KindSpill, spill[1], partitionNumber(spill[3])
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

// partitionAt returns the partition whose directory or copy has this path, or "" and -1.
func partitionAt(dir string) (topic string, partition int32) {
	m := partitionPath.FindStringSubmatch(dir)
	if m == nil {
		return "", -1
	}
	return keptName.ReplaceAllString(m[1], "$1"), partitionNumber(m[2])
}

func partitionNumber(digits string) int32 {
	n, _ := strconv.Atoi(digits) // the patterns admit only numbers that fit
	return int32(n)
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
