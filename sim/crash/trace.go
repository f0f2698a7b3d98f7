package crash

import (
	"fmt"
	"hash/maphash"
	"io/fs"
	"maps"
	"path"
	"sort"
	"strings"

	"github.com/dustin/go-humanize/english"

	"narad/sim/disk"
)

type opKind int

const (
	opCreate opKind = iota // also of a symbolic link
	opMkdir
	opLink
	opRename
	opRemove
	opWrite
	opZero
	opTruncate
	opAllocate
	opAck
	// From here on, an operation reduces what a power loss can undo.
	opSync
	opSyncDir
	opSyncAll
	opSyncFailed
)

// op is one step of a workload.
type op struct {
	kind             opKind
	file, dir, toDir disk.Ino
	name, toName     string
	off, size        int64
	data             []byte
	oldSize          int64  // of the file
	path, toPath     string // as of this step; the line itself for opAck

	stamp   uint64 // of the disk after this step
	acks    int    // ack lines up to and including this step
	ackHash uint64 // of those lines
}

// String describes the operation like a system call.
func (o *op) String() string {
	switch o.kind {
	case opCreate:
		return "create " + o.path
	case opMkdir:
		return "mkdir " + o.path
	case opLink:
		return fmt.Sprintf("link %s as %s", o.path, o.toPath)
	case opRename:
		return fmt.Sprintf("rename %s to %s", o.path, o.toPath)
	case opRemove:
		return "remove " + o.path
	case opWrite:
		return fmt.Sprintf("write %s, %s at offset %d",
			o.path, english.Plural(int(o.size), "byte", ""), o.off)
	case opZero:
		return fmt.Sprintf("punch a hole in %s, %d bytes at %d", o.path, o.size, o.off)
	case opTruncate:
		return fmt.Sprintf("truncate %s to %d bytes", o.path, o.size)
	case opAllocate:
		return fmt.Sprintf("fallocate %s to %d bytes", o.path, o.size)
	case opSync:
		return "fsync " + o.path
	case opSyncDir:
		return "fsync " + dirName(o.path)
	case opSyncAll:
		return "sync"
	case opSyncFailed:
		return "fsync " + o.path + " fails with EIO"
	}
	return fmt.Sprintf("print %.80q", o.path)
}

func dirName(p string) string {
	if p == "." {
		return "the top directory"
	}
	return "directory " + p
}

func (o *op) isSync() bool      { return o.kind >= opSync }
func (o *op) changesName() bool { return o.kind <= opRemove }

const pageSize = 4096

// apply performs the operation on d.
func (o *op) apply(d *disk.Disk) (err error) {
	switch o.kind {
	case opCreate, opMkdir:
		create := d.Create
		if o.kind == opMkdir {
			create = d.Mkdir
		}
		var ino disk.Ino
		ino, err = create(o.dir, o.name)
		if err == nil {
			d.Hold(ino) // the workload may use it after removing it
		}
	case opLink:
		err = d.Link(o.file, o.toDir, o.toName)
	case opRename:
		err = d.RenameAt(o.dir, o.name, o.toDir, o.toName)
	case opRemove:
		err = d.Remove(o.dir, o.name)
	case opWrite, opZero:
		err = o.write(d)
	case opTruncate, opAllocate:
		err = d.Truncate(o.file, o.size)
	case opSync:
		err = d.Sync(o.file)
	case opSyncDir:
		err = d.SyncDir(o.file)
	case opSyncAll:
		d.SyncAll()
	case opSyncFailed:
		d.SyncFails(o.file, true)
	}
	return err
}

// write applies a write. The kernel extends a file page by page, so a power loss can leave a size
// in the middle of an append; the first and the last page boundary stand for all of them.
func (o *op) write(d *disk.Disk) error {
	off, end := o.off, o.off+o.size
	first := (max(off, o.oldSize)/pageSize + 1) * pageSize
	for _, to := range [...]int64{first, (end - 1) / pageSize * pageSize, end} {
		if to <= off || to > end || (to < first && to != end) {
			continue
		}
		if err := d.WriteAt(o.file, o.data[off-o.off:to-o.off], off); err != nil {
			return err
		}
		off = to
	}
	return nil
}

// trace is a recorded run of the workload. A point is a number of completed operations, and stands
// for a power loss at that instant.
type trace struct {
	dir      string // where the workload ran
	ops      []op
	acks     []string
	bytes    int64                  // written or printed
	attrs    map[disk.Ino]disk.Attr // at creation
	chmods   []chmod
	symlinks bool

	setupEnd int
	start    int    // the first point to search: the end of the setup, or the injected fault
	fault    Fault  // "" if none was injected
	faulted  string // describes the call that failed

	snapshots []*disk.Disk // of every stride-th point
	stride    int
}

// chmod is a change of permissions, which is never lost.
type chmod struct {
	point int
	file  disk.Ino
	mode  fs.FileMode
}

func newDisk(m Model) *disk.Disk {
	p := disk.Adversarial
	if m == Ext4 {
		p = disk.Ordered
	}
	d := disk.New(p)
	d.TargetSyncSuffices, d.AnyName = true, true
	return d
}

// index takes the snapshots and assigns the stamps, which are the same under every model.
func (t *trace) index(m Model) {
	// Each snapshot may take an eighth of the bytes written, to track unsynced sectors.
	snapshots := min(256, 4<<30/(t.bytes+1)+1)
	t.stride = len(t.ops)/int(snapshots) + 8
	d := newDisk(m)
	for p := range len(t.ops) + 1 {
		if p%t.stride == 0 {
			t.snapshots = append(t.snapshots, d.Clone())
		}
		if p < len(t.ops) {
			t.ops[p].stamp = t.replay(d, p, p+1).Stamp()
		}
	}
}

func (t *trace) replay(d *disk.Disk, from, to int) *disk.Disk {
	for i := from; i < to; i++ {
		if err := t.ops[i].apply(d); err != nil {
			panic(fmt.Sprintf("crash: %v succeeded when it was recorded: %v", &t.ops[i], err))
		}
	}
	return d
}

// at returns a private copy of the disk at a point.
func (t *trace) at(point int) *disk.Disk {
	i := point / t.stride
	return t.replay(t.snapshots[i].Clone(), i*t.stride, point)
}

// acksAt returns the ack lines printed before a point.
func (t *trace) acksAt(point int) []string {
	if point == 0 {
		return nil
	}
	return t.acks[:t.ops[point-1].acks]
}

// opOf returns the index of the operation that made a change.
func (t *trace) opOf(c disk.Change) int {
	return sort.Search(len(t.ops), func(i int) bool { return t.ops[i].stamp >= c.Stamp })
}

// byOp groups ordered changes by operation.
func (t *trace) byOp(changes []disk.Change) (groups [][]disk.Change) {
	for len(changes) > 0 {
		last := t.ops[t.opOf(changes[0])].stamp
		n := sort.Search(len(changes), func(i int) bool { return changes[i].Stamp > last })
		groups = append(groups, changes[:n:n])
		changes = changes[n:]
	}
	return groups
}

// state is what a power loss left.
type state struct {
	trace *trace
	point int
	lost  []disk.Change // ordered
	image *disk.Disk
	key   stateKey
}

// stateKey is equal for states that the check cannot tell apart.
type stateKey struct{ image, acks uint64 }

var keySeed = maphash.MakeSeed()

// state returns the state that lacks the given changes. d is the disk at the point.
func (t *trace) state(d *disk.Disk, point int, lost []disk.Change) *state {
	set := make(map[disk.Change]bool, len(lost))
	for _, c := range lost {
		set[c] = true
	}
	s := &state{trace: t, point: point, lost: lost}
	s.image = d.Without(func(c disk.Change) bool { return set[c] })
	s.key.image = s.image.Hash()
	if t.symlinks || len(t.chmods) > 0 {
		type file struct {
			path string
			disk.Attr
		}
		attrs := s.attrs()
		walk(s.image, s.image.Root(), "", func(p string, ino disk.Ino) {
			s.key.image += maphash.Comparable(keySeed, file{p, attrs[ino]})
		})
	}
	if point > 0 {
		s.key.acks = t.ops[point-1].ackHash
	}
	return s
}

// attrs returns the attributes of the files. Absolute symbolic links into the directory under test
// become relative, because the state is checked under another path.
func (s *state) attrs() map[disk.Ino]disk.Attr {
	t := s.trace
	attrs := maps.Clone(t.attrs)
	for _, c := range t.chmods {
		if attr, ok := attrs[c.file]; ok && c.point <= s.point {
			attr.Mode = c.mode
			attrs[c.file] = attr
		}
	}
	if t.symlinks {
		walk(s.image, s.image.Root(), "", func(p string, ino disk.Ino) {
			if rest, ok := strings.CutPrefix(attrs[ino].Target+"/", t.dir+"/"); ok {
				up := strings.Repeat("../", strings.Count(p, "/"))
				attrs[ino] = disk.Attr{Target: path.Clean("./" + up + rest)}
			}
		})
	}
	return attrs
}

// walk calls visit for everything below dir, whose path is prefix.
func walk(d *disk.Disk, dir disk.Ino, prefix string, visit func(path string, ino disk.Ino)) {
	entries, _ := d.List(dir) // fails only for a file
	for _, e := range entries {
		p, ino := path.Join(prefix, e.Name), disk.Ino(e.ID.Inode)
		visit(p, ino)
		if e.Dir {
			walk(d, ino, p, visit)
		}
	}
}
