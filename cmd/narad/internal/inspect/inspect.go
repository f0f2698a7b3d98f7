package inspect

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/statefile"
	"narad/wal"
)

// ErrInUse reports that a broker is running on the data directory.
var ErrInUse = errors.New("the data directory is in use: a broker is running on it")

// Options of a run. The zero value reads only the headers of frames.
type Options struct {
	// Verify reads every byte and compares the files with each other. It holds the lock of the data
	// directory meanwhile.
	Verify bool
	// Records adds the records of each file to the report, at most Limit of each file (default 20)
	// and 10,000 in all.
	Records bool
	Limit   int
	// Metastore reads the topics of a metastore on Raft in the given data directory, and the number
	// of changes that made them. Damage that the broker repairs at its next start is in rebuilt.
	// Errors: vfs.ErrLocked, *metastore.CorruptError. When nil, such a metastore is not read.
	Metastore func(dataDir string) (topics []metastore.Topic, sequence uint64, rebuilt []error, err error)
	// Progress is called now and then with the number of bytes read so far and in total. It must
	// not block.
	Progress func(done, total int64, file string)
}

const (
	limitDefault  = 20
	recordsMax    = 10_000
	findingsMax   = 100 // of one file
	metaBytesMax  = 64 << 20
	climbDirsMax  = 6
	aheadSlotSize = 4096
)

// Run inspects the file or directory at path, which must be clean and should be absolute. It
// returns an error only when it cannot read the path at all, or ErrInUse. Everything else, such as
// damage, is in the report. Run changes nothing.
func Run(e *env.Env, path string, o Options) (*Report, error) {
	if o.Limit <= 0 {
		o.Limit = limitDefault
	}
	x := &inspector{
		fs: vfs.ReadOnly(e.FS()), path: path, o: o, deep: o.Verify || o.Records, perFile: map[string]int{},
		report: &Report{Version: ReportVersion, Path: path, Verified: o.Verify, Findings: []Finding{}},
	}
	x.meter.tell = o.Progress
	unlock, err := x.enter()
	if err != nil {
		return nil, err
	}
	defer unlock()
	if err := x.look(); err != nil {
		return nil, err
	}
	x.finish()
	return x.report, nil
}

// inspector is the state of one run.
type inspector struct {
	fs      vfs.FS
	path    string
	o       Options
	report  *Report
	meter   meter
	deep    bool                // everything is read
	perFile map[string]int      // findings so far
	records int                 // in the report so far
	clean   bool                // the last stop was graceful
	mark    statefile.CleanMark // the ends of the logs at that stop; zero when unknown
	parked  bool                // the current log is a parked log, not the ingress log
	topics  map[string]metastore.Topic
	known   bool     // topics holds the topics of the metastore
	root    string   // path of the data directory, once dataDir has found it
	replica struct { // the contents of a metastore on Raft
		topics   []metastore.Topic
		sequence uint64
		rebuilt  []error
		err      error
	}
}

// enter checks whether the last stop was graceful and, with Verify, takes the lock of the data
// directory that contains the path.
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
	if !x.o.Verify {
		return unlock, root.Close()
	}
	lock, err := root.Lock(lockName)
	switch {
	case errors.Is(err, vfs.ErrLocked):
		root.Close()
		return nil, ErrInUse
	case errors.Is(err, fs.ErrNotExist):
		return unlock, root.Close()
	case err != nil:
		root.Close()
		return nil, fmt.Errorf("take the lock of the data directory: %w", err)
	}
	x.report.Locked = true
	return func() {
		lock.Close()
		root.Close()
	}, nil
}

// dataDir returns the data directory that is at the path or above it, nil when there is none.
func (x *inspector) dataDir() vfs.Dir {
	at := x.path
	for range climbDirsMax {
		if d, err := x.fs.OpenRoot(at, false); err == nil {
			if isDataDir(d) {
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

func isDataDir(d vfs.Dir) bool {
	for _, name := range []string{topicsName, ingressName} {
		if info, err := d.Stat(name); err != nil || !info.Dir {
			return false
		}
	}
	info, err := d.Stat(metastoreName)
	return err == nil && info.Dir || onRaft(d)
}

// look determines the kind of the path and inspects it.
func (x *inspector) look() error {
	d, err := x.fs.OpenRoot(x.path, false)
	if err == nil {
		defer d.Close()
		x.report.Root, err = x.directory(d)
		return err
	}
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
	x.report.Root, err = x.single(parent, info)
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
		x.meetTopics()
		x.ingressDirectory(d, n, entries)
	case KindMetastoreDir:
		x.metastoreDirectory(d, n, entries)
	case KindTopicsDir:
		x.meetTopics()
		x.topicsDirectory(d, n, entries)
	case KindTopicDir:
		x.meetTopics()
		x.topicDirectory(d, n, entries, nil)
	case KindPartitionDir:
		x.partitionDirectory(d, n, entries, x.ownerAbove())
	default:
		return nil, fmt.Errorf("%s is no directory of Narad: a data, topic or partition directory is expected", x.path)
	}
	return n, nil
}

// kindOfDir derives the kind of a directory from its entries.
func kindOfDir(name string, entries []vfs.Info) Kind {
	has := map[string]bool{}
	var wals, logs, partitions, topics, files int
	for _, e := range entries {
		has[e.Name] = true
		_, isWAL := wal.ParseSegmentName(e.Name)
		_, isLog := parseLogName(e.Name)
		_, isPartition := parsePartitionName(e.Name)
		switch {
		case !e.Dir:
			files++
			wals += count(isWAL)
			logs += count(isLog)
		case isPartition:
			partitions++
		case metastore.ValidateName(e.Name) == nil:
			topics++
		}
	}
	_, isPartition := parsePartitionName(name)
	switch {
	case has[topicsName] && (has[ingressName] || has[metastoreName] || has[raftName]), has[ingressName] && has[metastoreName]:
		return KindDataDir
	case has[metastore.SnapshotFile] || has[metastore.JournalFile]:
		return KindMetastoreDir
	case wals > 0 || has[checkpointName]:
		return KindIngressDir
	case has[incarnationName] || partitions > 0:
		return KindTopicDir
	case logs > 0 || has[aheadName] || has[offsetName] || isPartition:
		return KindPartitionDir
	case name == topicsName && files == 0:
		return KindTopicsDir
	}
	return KindUnknown
}

func count(b bool) int {
	if b {
		return 1
	}
	return 0
}

// finish computes the outcome.
func (x *inspector) finish() {
	x.settle(x.report.Root)
	x.report.Complete = x.deep
	t := &x.report.Totals
	x.report.Outcome = Clean
	if t.Unread > 0 {
		x.report.Outcome = Unreadable
	}
	if t.Damage > 0 {
		x.report.Outcome = Damaged
	}
}

// settle gives every directory the size and the worst severity of its contents.
func (x *inspector) settle(n *Node) {
	for _, c := range n.Children {
		x.settle(c)
		n.Size += c.Size
		if c.Worst.rank() > n.Worst.rank() {
			n.Worst = c.Worst
		}
	}
}

// readMark reads the ends of the logs at the graceful stop. Damage of the mark is reported when its
// file is inspected.
func (x *inspector) readMark(root vfs.Dir) {
	if b, err := vfs.ReadFile(root, cleanName, statefile.MaxCleanMarkSize); err == nil {
		x.mark, _ = statefile.DecodeCleanMark(b)
	}
}

// endOf returns the high watermark of a partition at the graceful stop, 0 when it is unknown.
func (x *inspector) endOf(o owner) int64 {
	for _, p := range x.mark.Partitions {
		if p.ID == o.incarnation && p.Partition == o.partition {
			return p.HighWatermark
		}
	}
	return 0
}
