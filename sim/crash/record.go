package crash

import (
	"bytes"
	"errors"
	"fmt"
	"hash/maphash"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"narad/sim/disk"
	"narad/sim/faultdisk"
)

// Limits on a recording, which is kept in memory.
const (
	maxRecordedBytes = 1 << 30
	maxRecordedOps   = 2_000_000
	maxWriteOffset   = 64 << 30
)

// recorder builds a trace from the calls on the mount and the workload's output. It mirrors each
// operation to a disk, which assigns the inode numbers that every replay will reproduce.
type recorder struct {
	// poll passes the output that is already printed to [recorder.printed]. It runs before each
	// call, so an ack is ordered before the calls that follow it and after those that it follows.
	poll func()

	mu      sync.Mutex // guards the fields below
	trace   trace
	disk    *disk.Disk
	inodes  map[uint64]disk.Ino // by real inode number
	names   map[disk.Ino][]entry
	line    []byte // incomplete output
	ackHash uint64
	notes   []string
	err     error // the recording is unusable

	armed      bool          // the setup is over
	candidates map[Fault]int // calls so far that each fault could fail
	inject     injection
}

// entry is a name in a directory.
type entry struct {
	dir  disk.Ino
	name string
}

// injection selects the n-th call, from 1, that a fault can fail.
type injection struct {
	fault Fault
	n     int
	// The workload is killed after this long, because it may wait for the fault to clear.
	timeout time.Duration
}

func newRecorder(inject injection) *recorder {
	r := &recorder{
		disk: newDisk(POSIX), inject: inject, poll: func() {},
		names: map[disk.Ino][]entry{}, candidates: map[Fault]int{},
	}
	r.inodes = map[uint64]disk.Ino{faultdisk.Root: r.disk.Root()}
	r.trace.attrs = map[disk.Ino]disk.Attr{}
	return r
}

// endSetup makes everything so far durable, and starts the part of the trace that is searched.
func (r *recorder) endSetup() {
	r.syncAll()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.trace.setupEnd = len(r.trace.ops)
	r.trace.start = len(r.trace.ops)
	r.armed = true
}

func (r *recorder) syncAll() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.poll()
	r.add(op{kind: opSyncAll})
}

// printed consumes standard output of the workload. The caller holds mu.
func (r *recorder) printed(p []byte) {
	const maxLine = 1 << 20
	for len(p) > 0 {
		part, rest, complete := bytes.Cut(p, []byte("\n"))
		p = rest
		if len(r.line) < maxLine {
			r.line = append(r.line, part...)
		}
		if !complete {
			return
		}
		line := strings.TrimSuffix(string(r.line), "\r")
		r.line = r.line[:0]
		if line == "ack" || strings.HasPrefix(line, "ack ") || strings.HasPrefix(line, "ack\t") {
			r.trace.acks = append(r.trace.acks, line)
			r.ackHash = maphash.Comparable(keySeed, [2]uint64{r.ackHash, maphash.String(keySeed, line)})
			r.trace.bytes += int64(len(line))
			r.add(op{kind: opAck, path: line})
		}
	}
}

func (r *recorder) note(text string) {
	if !slices.Contains(r.notes, text) {
		r.notes = append(r.notes, text)
	}
}

// noteLines formats the notes for the end of an error, which they may explain.
func (r *recorder) noteLines() (text string) {
	for _, note := range r.notes {
		text += "\nNote: " + note
	}
	return text
}

// Before implements [faultdisk.Observer]. It injects the fault.
func (r *recorder) Before(c *faultdisk.Call) syscall.Errno {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.poll()
	if r.err != nil {
		return syscall.EIO
	}
	if !r.armed {
		return 0
	}
	fault, what := r.faultFor(c)
	if fault == "" {
		return 0
	}

	r.candidates[fault]++
	n := r.candidates[fault]
	if fault != r.inject.fault || n < r.inject.n {
		return 0
	}
	if n > r.inject.n && fault == FailedSync { // a disk stays full, but only one fsync fails
		return 0
	}

	errno := syscall.ENOSPC
	if fault == FailedSync {
		errno = syscall.EIO
		file := r.inodes[c.File]
		r.add(op{kind: opSyncFailed, file: file, path: r.path(file)})
	}
	if t := &r.trace; t.fault == "" {
		t.fault = fault
		t.faulted = what
		t.start = len(t.ops)
	}
	return errno
}

// faultFor returns the fault that can fail a call, and a description of the call. The fault is ""
// for a call that neither syncs a file nor needs space.
func (r *recorder) faultFor(c *faultdisk.Call) (fault Fault, what string) {
	file := r.inodes[c.File]
	size, _ := r.disk.Size(file)
	switch c.Kind {
	case faultdisk.CallSync:
		return FailedSync, "fsync of " + r.path(file)
	case faultdisk.CallCreate, faultdisk.CallMkdir:
		return FullDisk, "creation of " + path.Join(r.path(r.inodes[c.Dir]), c.Name)
	case faultdisk.CallWrite:
		if c.Off+int64(len(c.Data)) > size {
			return FullDisk, "write to " + r.path(file)
		}
	case faultdisk.CallAllocate:
		if c.Size > size {
			return FullDisk, "write to " + r.path(file)
		}
	}
	return "", ""
}

// After implements [faultdisk.Observer].
func (r *recorder) After(c *faultdisk.Call) {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := op{file: r.inodes[c.File], off: c.Off, size: c.Size}
	o.path = r.path(o.file)
	o.oldSize, _ = r.disk.Size(o.file)
	switch c.Kind {
	case faultdisk.CallCreate, faultdisk.CallMkdir, faultdisk.CallSymlink:
		r.created(c)
		return
	case faultdisk.CallLink, faultdisk.CallRename, faultdisk.CallRemove:
		r.renamed(c)
		return
	case faultdisk.CallUnmodeled:
		if c.File != faultdisk.Root {
			delete(r.inodes, c.File) // a special file may reuse the number of a removed one
		}
		r.note(c.Name)
		return
	case faultdisk.CallChmod:
		r.trace.chmods = append(r.trace.chmods,
			chmod{len(r.trace.ops), o.file, fs.FileMode(c.Mode).Perm()})
		return
	case faultdisk.CallWrite:
		o.kind = opWrite
		o.data = c.Data
		o.size = int64(len(c.Data))
	case faultdisk.CallZero:
		o.kind = opZero
		o.size = min(c.Size, o.oldSize-c.Off)
		if o.size <= 0 {
			return
		}
	case faultdisk.CallTruncate, faultdisk.CallAllocate:
		if c.Size == o.oldSize || (c.Kind == faultdisk.CallAllocate && c.Size < o.oldSize) {
			return
		}
		o.kind = opTruncate
		if c.Kind == faultdisk.CallAllocate {
			o.kind = opAllocate
		}
	case faultdisk.CallSync:
		o.kind = opSync
	case faultdisk.CallSyncDir:
		o.kind = opSyncDir
	}
	r.add(o)
}

// created records a new file, directory or symbolic link.
func (r *recorder) created(c *faultdisk.Call) {
	o := op{kind: opCreate, dir: r.inodes[c.Dir], name: c.Name}
	if c.Kind == faultdisk.CallMkdir {
		o.kind = opMkdir
	}
	o.path = path.Join(r.path(o.dir), o.name)
	r.add(o)
	if r.err != nil {
		return
	}
	_, ino, _ := r.disk.Lookup(o.dir, o.name)
	r.trace.ops[len(r.trace.ops)-1].file = ino
	r.inodes[c.File] = ino
	r.names[ino] = []entry{{o.dir, o.name}}
	r.trace.attrs[ino] = disk.Attr{Mode: fs.FileMode(c.Mode).Perm(), Target: string(c.Data)}
	r.trace.symlinks = r.trace.symlinks || c.Kind == faultdisk.CallSymlink
}

// renamed records a link, rename or removal.
func (r *recorder) renamed(c *faultdisk.Call) {
	from, to := entry{r.inodes[c.Dir], c.Name}, entry{r.inodes[c.ToDir], c.ToName}
	o := op{kind: opRemove}
	if c.Kind == faultdisk.CallLink {
		// A link has its new name in Dir and Name, and removes no name.
		to = from
		from = entry{}
		o.kind = opLink
		o.file = r.inodes[c.File]
		o.path = r.path(o.file)
	} else {
		_, o.file, _ = r.disk.Lookup(from.dir, from.name)
		o.path = path.Join(r.path(from.dir), from.name)
		if c.Kind == faultdisk.CallRename {
			o.kind = opRename
		}
	}
	if o.file == 0 { // a special file, which matters only if it replaces a recorded one
		if o.kind == opRename {
			r.renamed(&faultdisk.Call{Kind: faultdisk.CallRemove, Dir: c.ToDir, Name: c.ToName})
		}
		return
	}
	o.dir, o.name = from.dir, from.name
	if o.kind != opRemove {
		o.toDir = to.dir
		o.toName = to.name
		o.toPath = path.Join(r.path(to.dir), to.name)
		_, replaced, _ := r.disk.Lookup(to.dir, to.name)
		r.unname(replaced, to)
		r.names[o.file] = append(r.names[o.file], to)
	}
	r.unname(o.file, from)
	r.add(o)
}

// unname forgets a name, but keeps the last one of a file for use in reports.
func (r *recorder) unname(ino disk.Ino, e entry) {
	if i := slices.Index(r.names[ino], e); i >= 0 && len(r.names[ino]) > 1 {
		r.names[ino] = slices.Delete(r.names[ino], i, i+1)
	}
}

func (r *recorder) path(ino disk.Ino) string {
	names := r.names[ino]
	if len(names) == 0 {
		return "."
	}
	return path.Join(r.path(names[0].dir), names[0].name)
}

// add appends an operation to the trace. The caller holds mu.
func (r *recorder) add(o op) {
	writes := o.kind == opWrite || o.kind == opZero
	if writes {
		r.trace.bytes += o.size
	}
	switch {
	case r.err != nil:
		return
	case r.trace.bytes > maxRecordedBytes || len(r.trace.ops) >= maxRecordedOps:
		r.err = errors.New("the workload wrote more than 1 GiB or made more than 2 million calls; " +
			"use a smaller one, because a few hundred transactions are enough")
		return
	case writes && o.off > maxWriteOffset:
		r.err = fmt.Errorf("cannot record %q: offsets beyond 64 GiB are not supported", &o)
		return
	case o.kind == opZero:
		o.data = make([]byte, o.size)
	}
	if err := o.apply(r.disk); err != nil {
		r.err = fmt.Errorf("cannot record %q: %w", &o, err)
		return
	}
	if n := len(r.trace.ops); n > r.trace.start && r.trace.ops[n-1].continuedBy(&o) {
		first := &r.trace.ops[n-1]
		first.data = append(first.data, o.data...)
		first.size += o.size
		return
	}
	o.acks = len(r.trace.acks)
	o.ackHash = r.ackHash
	r.trace.ops = append(r.trace.ops, o)
}

// continuedBy reports whether next looks like the rest of the same write(2): FUSE sends a first
// page that is only partly written in a request of its own.
func (o *op) continuedBy(next *op) bool {
	return o.kind == opWrite && next.kind == opWrite && o.file == next.file &&
		o.size < pageSize && o.off+o.size == next.off && next.off%pageSize == 0
}

// verify compares the recording with the real files. A difference means that a change was missed,
// and that crash states would be wrong.
func (r *recorder) verify(backing string) error {
	recorded := map[string]disk.Ino{}
	walk(r.disk, r.disk.Root(), "", func(p string, ino disk.Ino) { recorded[p] = ino })
	err := filepath.WalkDir(backing, func(p string, e fs.DirEntry, err error) error {
		if err != nil || p == backing {
			return err
		}
		if special := e.Type()&^(fs.ModeDir|fs.ModeSymlink) != 0; special {
			return nil // not recorded
		}
		p = p[len(backing)+1:]
		ino, ok := recorded[p]
		if !ok {
			return fmt.Errorf("%s was not recorded", p)
		}
		delete(recorded, p)
		if !e.Type().IsRegular() {
			return nil
		}
		return r.verifyFile(ino, filepath.Join(backing, p))
	})
	if errors.Is(err, fs.ErrPermission) {
		return nil // the workload made a file unreadable
	}
	if err == nil && len(recorded) > 0 {
		err = fmt.Errorf("%d recorded files do not exist", len(recorded))
	}
	if err != nil {
		return fmt.Errorf("the recording differs from the real files, which is a bug in this tool: %w", err)
	}
	return nil
}

func (r *recorder) verifyFile(ino disk.Ino, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if size, _ := r.disk.Size(ino); size != info.Size() {
		return fmt.Errorf("%s has %d bytes, not %d", path, info.Size(), size)
	}
	return r.disk.Extents(ino, func(off int64, data []byte) error {
		actual := make([]byte, len(data))
		if _, err := f.ReadAt(actual, off); err != nil || !bytes.Equal(actual, data) {
			return errors.Join(fmt.Errorf("%s differs after offset %d", path, off), err)
		}
		return nil
	})
}
