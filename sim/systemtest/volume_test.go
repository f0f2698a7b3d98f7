//go:build integration

package systemtest

import (
	crand "crypto/rand"
	"io/fs"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"narad/env"
	"narad/env/vfs"
	"narad/sim/disk"
)

// capacity is the size of a disk that is not full, and floor is the nodes' storage.min_free_bytes.
const (
	capacity = 1 << 30
	floor    = 1 << 20
)

// volume is a data directory. The engine's files are on a simulated disk, but the metastore's are
// real, because bbolt maps them.
type volume struct {
	disk *disk.Disk
	dir  string
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

// check panics on an error of the harness itself.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func (r *run) newVolume() volume {
	d := disk.New(r.plan.Disk)
	d.Now = func() int64 { return time.Now().UnixNano() }
	d.SetCapacity(capacity)
	return volume{d, must(os.MkdirTemp(r.scratch, ""))}
}

// copyOf returns a snapshot of a volume, with the page cache but without open files.
func (r *run) copyOf(v volume) volume {
	r.quiesce()
	c := volume{v.disk.Clone(), must(os.MkdirTemp(r.scratch, ""))}
	c.disk.ProcessCrash()
	check(os.CopyFS(c.dir, os.DirFS(v.dir)))
	return c
}

// takeAway returns v out of reach of the process that has it open, whose goroutines cannot be
// killed. raft/ keeps its inode, because peers use that to tell a restart from a copy.
func (r *run) takeAway(v volume) volume {
	c := r.copyOf(v)
	old, copied := filepath.Join(v.dir, "raft"), filepath.Join(c.dir, "raft")
	if files, err := os.ReadDir(old); err == nil {
		for _, f := range files {
			check(os.RemoveAll(filepath.Join(old, f.Name())))
			check(os.Rename(filepath.Join(copied, f.Name()), filepath.Join(old, f.Name())))
		}
		check(os.Remove(copied))
		check(os.Rename(old, copied))
	}
	return c
}

// file is a file on a simulated disk.
type file struct {
	path string
	ino  disk.Ino
	data []byte
}

// filesOf reads every file that may hold messages.
func filesOf(d *disk.Disk) (files []file) {
	var walk func(dir disk.Ino, at string)
	walk = func(dir disk.Ino, at string) {
		entries, _ := d.List(dir) // a running node may have removed it
		for _, e := range entries {
			switch info, ino, err := d.Lookup(dir, e.Name); {
			case err != nil || e.Name == "reserve":
			case info.Dir:
				walk(ino, path.Join(at, e.Name))
			default:
				data := make([]byte, info.Size)
				n, _ := d.ReadAt(ino, data, 0) // or truncated it
				files = append(files, file{path.Join(at, e.Name), ino, data[:n]})
			}
		}
	}
	walk(d.Root(), "")
	return files
}

// realFiles lists the non-empty files of a volume's metastore.
func realFiles(v volume) (paths []string) {
	check(filepath.WalkDir(filepath.Join(v.dir, "raft"), func(p string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() && must(e.Info()).Size() > 0 {
			paths = append(paths, p)
		}
		return err
	}))
	return paths
}

// mounted maps the daemon's data directory, whose real path varies, to one place on the disk.
type mounted struct{ vfs.FS }

func (m mounted) OpenRoot(_ string, create bool) (vfs.Dir, error) {
	return m.FS.OpenRoot("data", create)
}

// fileSystem returns what a node sees of its disk.
func (r *run) fileSystem(d *disk.Disk, hooks ...disk.Hook) vfs.FS {
	if r.plan.has("mount-points") {
		hooks = append(hooks, func(op disk.Op) error { return crossesMount(d, op) })
	}
	fsys := mounted{disk.FS(d, hooks...)}
	if r.plan.has("few-files") {
		return fewFiles{fsys}
	}
	return fsys
}

// mountPoint matches the directory of a short-lived topic at the start of a path.
var mountPoint = regexp.MustCompile(`^topics/(key|purged)-[-\d]+(/|$)`)

// crossesMount fails as Linux does if each such directory, once it exists, is a mount point.
func crossesMount(d *disk.Disk, op disk.Op) error {
	if op.Kind != disk.OpRename && op.Kind != disk.OpRemove {
		return nil
	}
	if op.Kind == disk.OpRename && mountPoint.FindString(path.Dir(op.Path)+"/") != mountPoint.FindString(path.Dir(op.Target)+"/") {
		return syscall.EXDEV
	}
	for _, name := range []string{op.Path, op.Target} {
		if name != "" && mountPoint.FindString(name) == name {
			if _, _, err := d.Lookup(d.Root(), "data/"+name); err == nil {
				return syscall.EBUSY
			}
		}
	}
	return nil
}

// fewFiles reports a descriptor limit that leaves the engine almost none to keep open. Like a real
// one on Linux, its root is a [vfs.Walker], which is how those files are then reached.
type fewFiles struct{ vfs.FS }

func (fewFiles) OpenFileLimit() int { return 16 }

func (f fewFiles) OpenRoot(path string, create bool) (vfs.Dir, error) {
	root, err := f.FS.OpenRoot(path, create)
	if err != nil {
		return nil, err
	}
	return walker{root, root.(vfs.SpaceReporter)}, nil
}

type walker struct {
	vfs.Dir
	vfs.SpaceReporter
}

func (w walker) StatWithin(dir, base string) (d, f vfs.ID, err error) {
	in, err := w.OpenDir(dir)
	if err != nil {
		return d, f, err
	}
	defer in.Close()
	info, err := in.Stat(base)
	return in.ID(), info.ID, err
}

func (w walker) OpenWithin(dir, base string) (f vfs.File, d vfs.ID, err error) {
	in, err := w.OpenDir(dir)
	if err != nil {
		return nil, d, err
	}
	defer in.Close()
	f, err = in.Open(base)
	return f, in.ID(), err
}

type chance struct{}

func (chance) Choose(n int) int { return rand.IntN(n) }

// goroutines is an env.Backend on the bubble's goroutines and clock. env.OS would do, except that
// its short waits spin, which stops virtual time, and that its wall clock cannot be skewed.
type goroutines struct {
	skew   *atomic.Int64
	frozen *atomic.Bool // nil if the process is never frozen
	mu     sync.Mutex   // guards Waiter.Sim
}

var realEnv = env.OS()

func (*goroutines) Now() env.Instant       { return realEnv.Now() }
func (g *goroutines) Wall() env.Wall       { return realEnv.Wall() + env.Wall(g.skew.Load()) }
func (*goroutines) Go(_ string, f func())  { go f() }
func (*goroutines) Point(string)           {}
func (g *goroutines) Unpark(w *env.Waiter) { signal(g.permit(w)) }

func (*goroutines) Seed(string) (seed [32]byte) {
	crand.Read(seed[:])
	return seed
}

func (g *goroutines) permit(w *env.Waiter) chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	if w.Sim.Task == nil {
		w.Sim.Task = make(chan struct{}, 1)
	}
	return w.Sim.Task.(chan struct{})
}

func (g *goroutines) awaitThaw() {
	for g.frozen != nil && g.frozen.Load() {
		time.Sleep(50 * time.Millisecond)
	}
}

func (g *goroutines) Park(w *env.Waiter, until env.Instant) bool {
	defer g.awaitThaw()
	permit := g.permit(w)
	if until == env.Forever || len(permit) > 0 {
		<-permit
		return true
	}
	timer := time.NewTimer(until.Sub(g.Now()))
	defer timer.Stop()
	select {
	case <-permit:
		return true
	case <-timer.C:
		return false
	}
}
