// Package tap is a file system that passes all calls to another one and counts them. It counts
// reads, writes, bytes and syncs, and measures the time of syncs, for each kind of file. It can
// also record the calls, in order to simulate a power loss (see [FS.CutPower]).
//
// Files: tap.go (counting), record.go (power cuts).
package tap

import (
	"path"
	"strings"
	"sync/atomic"
	"time"

	"narad/env/vfs"
	"narad/sim/recorder"
)

// Kind is the purpose of a file, recognised by its name.
type Kind int

// The kinds of files. Directory counts the syncs of directories.
const (
	Ingress    Kind = iota // segments of the ingress WAL
	Checkpoint             // checkpoint of the ingress WAL
	Partition              // segments of partition logs
	Ahead                  // consumer.ahead
	Offset                 // consumer.offset
	Other
	Directory
	Kinds // number of kinds
)

var kindNames = [Kinds]string{
	"ingress log", "checkpoint", "partition logs", "consumer.ahead", "consumer.offset", "other files",
	"directories",
}

// String returns the name of the kind.
func (k Kind) String() string { return kindNames[k] }

func kindOf(name string) Kind {
	switch base := path.Base(name); {
	case strings.HasSuffix(base, ".wal"), strings.HasSuffix(base, ".prep"):
		return Ingress
	case base == "checkpoint":
		return Checkpoint
	case strings.HasSuffix(base, ".log"):
		return Partition
	case base == "consumer.ahead":
		return Ahead
	case base == "consumer.offset":
		return Offset
	}
	return Other
}

// Count has the counters for one kind of files.
type Count struct {
	Reads     int64         `json:"reads"`
	ReadBytes int64         `json:"read_bytes"`
	Writes    int64         `json:"writes"`
	Bytes     int64         `json:"bytes"` // written bytes
	Syncs     int64         `json:"syncs"`
	SyncTime  time.Duration `json:"sync_ns"`
}

// Counts has the counters for all kinds of files at one moment.
type Counts [Kinds]Count

// Since returns the differences to earlier counters.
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

type counter struct {
	reads, readBytes, writes, bytes, syncs, syncTime atomic.Int64
	_                                                [16]byte // fills up the cache line
}

// FS is a file system that counts all calls. Create it with [New] or [Recording].
type FS struct {
	below    vfs.FS
	counters [Kinds]counter
	record   *recorder.FS // the same as below if calls are recorded, otherwise nil
}

// New returns a file system that passes all calls to below and counts them.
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
	return &dir{d, t}, nil
}

// OpenFileLimit returns the limit of the file system below, or 0 if it has no such method.
func (t *FS) OpenFileLimit() int {
	if l, ok := t.below.(interface{ OpenFileLimit() int }); ok {
		return l.OpenFileLimit()
	}
	return 0
}

// dir is a directory that counts. Methods that need not be counted come from the embedded vfs.Dir.
type dir struct {
	vfs.Dir
	tap *FS
}

func (d *dir) OpenDir(name string) (vfs.Dir, error) {
	sub, err := d.Dir.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &dir{sub, d.tap}, nil
}

func (d *dir) Create(name string) (vfs.File, error) { return d.wrap(name, d.Dir.Create) }

func (d *dir) Open(name string) (vfs.File, error) { return d.wrap(name, d.Dir.Open) }

func (d *dir) wrap(name string, open func(string) (vfs.File, error)) (vfs.File, error) {
	f, err := open(name)
	if err != nil {
		return nil, err
	}
	w := &file{f, d.tap, kindOf(name)}
	if s, ok := f.(vfs.DeviceSyncer); ok {
		return &deviceFile{w, s}, nil
	}
	return w, nil
}

func (d *dir) Sync() error {
	start := time.Now()
	err := d.Dir.Sync()
	d.tap.synced(Directory, start)
	return err
}

// file is a file that counts.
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

// deviceFile is a file on a drive with a write cache. SyncToDevice counts as a sync of the file,
// and FlushDevice as a sync of the kind Directory.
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
