package inspect

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/statefile"
	"narad/segment"
	"narad/wal"
)

// ErrInUse reports that a server is running on the data directory.
var ErrInUse = errors.New("the data directory is in use by a running server")

// Options configures [Run]. The zero value reads only frame headers.
type Options struct {
	// Verify reads every byte and cross-checks the files while holding the data directory's lock.
	Verify bool
	// ForRepair says that the path is a data directory, even if parts of it are missing, and that
	// the caller holds its lock.
	ForRepair bool
	// Records includes records in the report: at most Limit per file (default 20) and 10,000 in
	// total.
	Records bool
	Limit   int
	// Metastore reads the topics and change sequence of the Raft metastore in dataDir. rebuilt
	// lists damage that the server repairs on its next start. It may return vfs.ErrLocked or a
	// *metastore.CorruptError. If nil, a Raft metastore is not read.
	Metastore func(dataDir string) (topics []metastore.Topic, sequence uint64, rebuilt []error, err error)
	// Progress is called periodically with the bytes read so far and the total. It must not block.
	Progress func(done, total int64, file string)
}

const (
	defaultLimit  = 20
	maxRecords    = 10_000   // per report
	maxFindings   = 100      // per file
	maxMetaBytes  = 64 << 20 // largest file that is read in one piece
	maxParentDirs = 6        // how far above the path the data directory is looked for
	aheadSlotSize = 4096     // of each of the two slots in a consumer.ahead
)

// Run inspects the file or directory at path, which must be clean and should be absolute. It
// returns an error only if the path cannot be read at all, or ErrInUse; damage is described in the
// report. Run modifies nothing.
func Run(e *env.Env, path string, o Options) (*Report, error) {
	if o.Limit <= 0 {
		o.Limit = defaultLimit
	}
	x := &inspector{
		env:     e,
		fs:      vfs.ReadOnly(e.FS()), // N1
		path:    path,
		o:       o,
		report:  &Report{Version: ReportVersion, Path: path, Verified: o.Verify, Findings: []Finding{}},
		meter:   meter{report: o.Progress},
		deep:    o.Verify || o.Records,
		perFile: map[string]int{},
	}

	unlock, err := x.enter()
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := x.look(); err != nil {
		return nil, err
	}
	x.reportUnreadable(x.report.Root)
	x.finish()
	return x.report, nil
}

// inspector is the state of one run.
type inspector struct {
	env    *env.Env
	fs     vfs.FS
	path   string
	o      Options
	report *Report
	meter  meter
	deep   bool // read every byte

	perFile    map[string]int // findings so far
	records    int            // records reported so far
	unreadable []vfs.LostRange
	refused    bool // the server does not open the partition that is being inspected

	// What is known about the enclosing data directory, whatever the path is.
	root        string              // its path, once dataDir has found it
	clean       bool                // the last shutdown was clean
	mark        statefile.CleanMark // log ends at that shutdown; zero if unknown
	topics      map[string]metastore.Topic
	topicsKnown bool // topics has been loaded from the metastore

	// replica holds the results of Options.Metastore.
	replica struct {
		topics   []metastore.Topic
		sequence uint64
		rebuilt  []error
		err      error
	}
}

// enter checks for a clean shutdown and, with Verify, locks the enclosing data directory.
func (x *inspector) enter() (unlock func(), err error) {
	unlock = func() {}
	root := x.dataDir()
	if root == nil {
		return unlock, nil
	}
	if _, err := root.Stat(cleanName); err == nil {
		x.clean = true
		x.readMark(root)
	}
	if !x.o.Verify || x.o.ForRepair {
		x.report.Locked = x.o.ForRepair
		return unlock, root.Close()
	}

	lock, err := root.Lock(lockName)
	switch {
	case errors.Is(err, vfs.ErrLocked):
		root.Close()
		return nil, ErrInUse
	case errors.Is(err, fs.ErrNotExist): // the lock file is never created (N1)
		return unlock, root.Close()
	case err != nil:
		root.Close()
		return nil, fmt.Errorf("lock the data directory: %w", err)
	}
	x.report.Locked = true
	return func() {
		lock.Close()
		root.Close()
	}, nil
}

// dataDir returns the data directory at or above the path, or nil.
func (x *inspector) dataDir() vfs.Dir {
	at := x.path
	for range maxParentDirs {
		if d, err := x.fs.OpenRoot(at, false); err == nil {
			if isDataDir(d) || x.o.ForRepair {
				x.root = at
				return d
			}
			d.Close()
		}
		if filepath.Dir(at) == at {
			break
		}
		at = filepath.Dir(at)
	}
	return nil
}

// isDataDir reports whether d has topics, a WAL and either kind of metastore.
func isDataDir(d vfs.Dir) bool {
	for _, name := range []string{topicdir.Name, statefile.IngressDir} {
		if info, err := d.Stat(name); err != nil || !info.Dir {
			return false
		}
	}
	info, err := d.Stat(metastoreName)
	hasLocal := err == nil && info.Dir
	return hasLocal || onRaft(d)
}

// look classifies the path and inspects it.
func (x *inspector) look() error {
	d, err := x.fs.OpenRoot(x.path, false)
	if err == nil {
		defer d.Close()
		x.report.Root, err = x.directory(x.pastBadSectors(d))
		return err
	}

	// The path may be a file. If it is not, the first error is the one that explains the failure.
	parent, perr := x.fs.OpenRoot(filepath.Dir(x.path), false)
	if perr != nil {
		return err
	}
	defer parent.Close()
	info, serr := parent.Stat(filepath.Base(x.path))
	if serr != nil {
		return serr
	}
	if info.Dir {
		return err
	}
	x.deep = true
	x.report.Root, err = x.single(x.pastBadSectors(parent), info)
	return err
}

// directory inspects a directory of any kind.
func (x *inspector) directory(d vfs.Dir) (*Node, error) {
	entries, err := d.List()
	if err != nil {
		return nil, err
	}
	n := &Node{Name: filepath.Base(x.path), file: ".", dir: true}
	x.measure(d, entries)
	switch kindOfDir(n.Name, entries) {
	case KindDataDir:
		x.dataDirectory(d, n, entries)
	case KindIngressDir:
		x.loadTopics()
		if x.inGroups(n.file) {
			x.groupsDirectory(d, n, entries)
		} else {
			x.ingressDirectory(d, n, entries)
		}
	case KindMetastoreDir:
		x.metastoreDirectory(d, n, entries)
	case KindTopicsDir:
		x.loadTopics()
		x.topicsDirectory(d, n, entries)
	case KindTopicDir:
		x.loadTopics()
		x.topicDirectory(d, n, entries)
	case KindPartitionDir:
		x.loadTopics()
		x.partitionDirectory(d, n, entries, x.ownerAbove())
	default:
		return nil, fmt.Errorf("%s is not a Narad data, topic or partition directory", x.path)
	}
	return n, nil
}

// kindOfDir derives the kind of a directory from its entries.
func kindOfDir(name string, entries []vfs.Info) Kind {
	has := map[string]bool{}
	var hasFile, hasWAL, hasLog, hasPartition bool
	for _, e := range entries {
		has[e.Name] = true
		_, isWAL := wal.ParseSegmentName(e.Name)
		_, isLog := segment.ParseFileName(e.Name)
		_, isPartition := topicdir.ParsePartition(e.Name)
		switch {
		case !e.Dir:
			hasFile = true
			hasWAL = hasWAL || isWAL
			hasLog = hasLog || isLog
		case isPartition:
			hasPartition = true
		}
	}

	// A damaged data directory may lack one of its parts.
	topicsAndMore := has[topicdir.Name] && (has[statefile.IngressDir] || has[metastoreName] || has[raftName])
	allButTopics := has[statefile.IngressDir] && has[metastoreName]
	_, isPartition := topicdir.ParsePartition(name)
	switch {
	case topicsAndMore || allButTopics:
		return KindDataDir
	case has[metastore.SnapshotFile] || has[metastore.JournalFile]:
		return KindMetastoreDir
	case hasWAL || has[checkpointName]:
		return KindIngressDir
	case has[topicdir.IncarnationFile] || hasPartition:
		return KindTopicDir
	case hasLog || has[aheadName] || has[offsetName] || isPartition:
		return KindPartitionDir
	case name == topicdir.Name && !hasFile:
		return KindTopicsDir
	}
	return KindUnknown
}

// finish computes the outcome.
func (x *inspector) finish() {
	x.rollUp(x.report.Root)
	x.report.Complete = x.deep
	if x.o.ForRepair {
		x.report.Topics = x.topics
	}
	t := &x.report.Totals
	x.report.Outcome = Clean
	if t.Unread > 0 {
		x.report.Outcome = Unreadable
	}
	if t.Damage > 0 {
		x.report.Outcome = Damaged
	}
}

// rollUp propagates sizes and worst severities up the tree.
func (x *inspector) rollUp(n *Node) {
	for _, c := range n.Children {
		x.rollUp(c)
		n.Size += c.Size
		if c.Worst.rank() > n.Worst.rank() {
			n.Worst = c.Worst
		}
	}
}

// readMark reads the log ends recorded at the last clean shutdown. cleanMarkFile reports any
// damage.
func (x *inspector) readMark(root vfs.Dir) {
	if b, err := vfs.ReadFile(root, cleanName, statefile.MaxCleanMarkSize); err == nil {
		x.mark, _ = statefile.DecodeCleanMark(b)
	}
}

// endOf returns a partition's state at the last clean shutdown, or the zero value if unknown.
func (x *inspector) endOf(o owner) statefile.LogEnd {
	for _, p := range x.mark.Partitions {
		if p.ID == o.incarnation && p.Partition == o.partition {
			return p
		}
	}
	return statefile.LogEnd{}
}
