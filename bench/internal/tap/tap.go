// Package tap wraps a file system to count reads, writes, bytes, syncs and sync time per kind of
// file in a data directory.
package tap

import (
	"path"
	"strings"
	"sync/atomic"
	"time"

	"narad/env/vfs"
	"narad/internal/statefile"
	"narad/segment"
)

// Kind classifies a file by its path.
type Kind int

// File kinds.
const (
	Ingress    Kind = iota // the WAL and the spill logs, with their directories
	Checkpoint             // WAL checkpoint
	Partition              // a partition's segments, indexes and bounds
	Ahead                  // consumer.ahead
	Offset                 // consumer.offset
	Other
	Directory // any other
	Kinds     // number of kinds
)

var kindNames = [Kinds]string{
	"ingress WAL", "checkpoint", "partition logs", "consumer.ahead", "consumer.offset", "other files",
	"directories",
}

// String returns the name of the kind.
func (k Kind) String() string { return kindNames[k] }

// kindOf classifies a file by its path within the data directory.
func kindOf(at string) Kind {
	name := path.Base(at)
	_, isSegment := segment.ParseFileName(name)
	_, isIndex := segment.ParseIndexName(name)
	switch {
	case inIngress(at) && name == "checkpoint":
		return Checkpoint
	case inIngress(at):
		return Ingress
	case isSegment, isIndex, name == segment.ActiveIndexFile, name == segment.BoundsFile:
		return Partition
	case name == "consumer.ahead":
		return Ahead
	case name == "consumer.offset":
		return Offset
	}
	return Other
}

func inIngress(at string) bool { return strings.HasPrefix(at+"/", statefile.IngressDir+"/") }

// Count holds the counters for one kind of file.
type Count struct {
	Reads     int64         `json:"reads"`
	ReadBytes int64         `json:"read_bytes"`
	Writes    int64         `json:"writes"`
	Bytes     int64         `json:"bytes"` // bytes written
	Syncs     int64         `json:"syncs"`
	SyncTime  time.Duration `json:"sync_ns"`
}

// Counts is a snapshot of the counters for every kind.
type Counts [Kinds]Count

// Since returns the change since an earlier snapshot.
func (c Counts) Since(before Counts) (d Counts) {
	for k := range c {
		d[k] = Count{
			c[k].Reads - before[k].Reads, c[k].ReadBytes - before[k].ReadBytes, c[k].Writes - before[k].Writes,
			c[k].Bytes - before[k].Bytes, c[k].Syncs - before[k].Syncs, c[k].SyncTime - before[k].SyncTime,
		}
	}
	return d
}

// Total returns the sums over all kinds.
func (c Counts) Total() (t Count) {
	for _, n := range c {
		t.Reads += n.Reads
		t.ReadBytes += n.ReadBytes
		t.Writes += n.Writes
		t.Bytes += n.Bytes
		t.Syncs += n.Syncs
		t.SyncTime += n.SyncTime
	}
	return t
}

// BesideMessages returns the sums over all kinds that hold no messages. Under a steady load that is
// the consumer state, whichever files and directories a design keeps it in.
func (c Counts) BesideMessages() Count {
	c[Ingress], c[Checkpoint], c[Partition] = Count{}, Count{}, Count{}
	return c.Total()
}

type counter struct {
	reads, readBytes, writes, bytes, syncs, syncTime atomic.Int64
	_                                                [16]byte // pads to a cache line
}

// FS is a file system that counts all calls. Create it with [New].
type FS struct {
	below    vfs.FS
	counters [Kinds]counter
}

// New wraps below in a file system that counts calls.
func New(below vfs.FS) *FS { return &FS{below: below} }

// Counts returns the counters.
func (t *FS) Counts() (c Counts) {
	for k := range t.counters {
		n := &t.counters[k]
		c[k] = Count{
			n.reads.Load(), n.readBytes.Load(), n.writes.Load(), n.bytes.Load(), n.syncs.Load(),
			time.Duration(n.syncTime.Load()),
		}
	}
	return c
}

// synced counts a sync that began at start.
func (t *FS) synced(k Kind, start time.Time) {
	t.counters[k].syncs.Add(1)
	t.counters[k].syncTime.Add(int64(time.Since(start)))
}

// OpenRoot implements vfs.FS.
func (t *FS) OpenRoot(name string, create bool) (vfs.Dir, error) {
	d, err := t.below.OpenRoot(name, create)
	if err != nil {
		return nil, err
	}
	return &dir{d, t, "."}, nil
}

// OpenFileLimit returns the underlying file system's limit, or 0 if it reports none.
func (t *FS) OpenFileLimit() int {
	if l, ok := t.below.(interface{ OpenFileLimit() int }); ok {
		return l.OpenFileLimit()
	}
	return 0
}

// dir is an instrumented vfs.Dir.
type dir struct {
	vfs.Dir
	tap  *FS
	path string // as opened, from the root
}

func (d *dir) OpenDir(name string) (vfs.Dir, error) {
	sub, err := d.Dir.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &dir{sub, d.tap, path.Join(d.path, name)}, nil
}

func (d *dir) Create(name string) (vfs.File, error) { return d.wrap(name, d.Dir.Create) }

func (d *dir) Open(name string) (vfs.File, error) { return d.wrap(name, d.Dir.Open) }

func (d *dir) wrap(name string, open func(string) (vfs.File, error)) (vfs.File, error) {
	f, err := open(name)
	if err != nil {
		return nil, err
	}
	w := &file{f, d.tap, kindOf(path.Join(d.path, name))}
	if s, ok := f.(vfs.DeviceSyncer); ok {
		return &deviceFile{w, s}, nil
	}
	return w, nil
}

func (d *dir) Sync() error {
	start := time.Now()
	err := d.Dir.Sync()
	kind := Directory
	if inIngress(d.path) {
		kind = Ingress
	}
	d.tap.synced(kind, start)
	return err
}

// file is an instrumented vfs.File.
type file struct {
	vfs.File
	tap  *FS
	kind Kind
}

func (f *file) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	c := &f.tap.counters[f.kind]
	c.reads.Add(1)
	c.readBytes.Add(int64(n))
	return n, err
}

func (f *file) WriteAt(p []byte, off int64) (int, error) {
	n, err := f.File.WriteAt(p, off)
	c := &f.tap.counters[f.kind]
	c.writes.Add(1)
	c.bytes.Add(int64(n))
	return n, err
}

func (f *file) Sync() error {
	start := time.Now()
	err := f.File.Sync()
	f.tap.synced(f.kind, start)
	return err
}

// StartWriteback implements [vfs.WritebackStarter]. Without it, a committer that falls behind would
// be slower in a benchmark than in a server.
func (f *file) StartWriteback() {
	if s, ok := f.File.(vfs.WritebackStarter); ok {
		s.StartWriteback()
	}
}

// deviceFile is a file on a drive with a write cache. SyncToDevice counts as a file sync, and
// FlushDevice as a Directory sync.
type deviceFile struct {
	*file
	device vfs.DeviceSyncer
}

func (f *deviceFile) SyncToDevice() error {
	start := time.Now()
	err := f.device.SyncToDevice()
	f.tap.synced(f.kind, start)
	return err
}

func (f *deviceFile) FlushDevice() error {
	start := time.Now()
	err := f.device.FlushDevice()
	f.tap.synced(Directory, start)
	return err
}
