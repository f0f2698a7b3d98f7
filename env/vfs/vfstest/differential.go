package vfstest

import (
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"path"
	"strings"
	"testing"

	"narad/env/vfs"
)

// Differential applies ops random operations to both of the empty directories a and b, and fails at
// the first difference in error kind, data, size, listing or ID equality. It then compares the two
// trees. The operations are determined by seed alone.
func Differential(t *testing.T, a, b vfs.Dir, ops int, seed uint64) {
	t.Helper()
	if err := compare(a, b, ops, seed); err != nil {
		t.Fatalf("seed %d: %v", seed, err)
	}
}

func compare(a, b vfs.Dir, ops int, seed uint64) error {
	left, right := newActor(a), newActor(b)
	defer left.close()
	defer right.close()
	rng := rand.New(rand.NewPCG(seed, 0))
	var log []string
	for i := range ops {
		o := randomOp(rng)
		one, two := left.do(o), right.do(o)
		left.forgetRemoved()
		right.forgetRemoved()
		log = append(log, fmt.Sprintf("%d: %s -> %s", i, o, one))
		if one != two {
			return differ("results", one, two, log)
		}
	}
	if one, two := tree(a, ""), tree(b, ""); one != two {
		return differ("trees", one, two, log)
	}
	return nil
}

func differ(what, one, two string, log []string) error {
	return fmt.Errorf("the %s differ: %s\nand: %s\nafter\n%s", what, one, two,
		strings.Join(log[max(0, len(log)-60):], "\n"))
}

// op is one operation. Its indexes mean the same on both sides.
type op struct {
	verb           string
	dir            int // index of the open directory, modulo their number
	handle         int // index of the open file or lock, likewise
	source, target string
	off            int64
	data           string
}

func (o op) String() string {
	return fmt.Sprintf("%s dir=%d handle=%d %q %q off=%d len=%d",
		o.verb, o.dir, o.handle, o.source, o.target, o.off, len(o.data))
}

// lockName usually returns the same name, so that locks collide.
func (o op) lockName() string {
	if o.off == 0 {
		return o.source
	}
	return "lock"
}

// verbs has each operation in proportion to its frequency.
var verbs = strings.Fields(`
	create create create create mkdir mkdir mkdir open open open opendir opendir stat stat list list
	rename rename rename rename remove remove remove sync lock lock lock unlock id id
	read read read write write write write write write write truncate truncate preallocate size fsync
	close closedir readfile replacefile replacefile removeall`)

func randomOp(rng *rand.Rand) op {
	return op{
		verb:   verbs[rng.IntN(len(verbs))],
		dir:    rng.IntN(64),
		handle: rng.IntN(64),
		source: randomName(rng),
		target: randomName(rng),
		off:    randomOffset(rng),
		data:   randomData(rng),
	}
}

// randomName returns one of a few names, so that operations collide.
func randomName(rng *rand.Rand) string {
	if rng.IntN(50) == 0 {
		return badNames[rng.IntN(len(badNames))]
	}
	depth := 1 + rng.IntN(2)*rng.IntN(3)
	var elements []string
	for range depth {
		elements = append(elements, string(rune('a'+rng.IntN(4))))
	}
	return path.Join(elements...)
}

// randomOffset favours sector and page boundaries.
func randomOffset(rng *rand.Rand) int64 {
	edge := []int64{0, 0, vfs.SectorSize, 2 * vfs.SectorSize, 4096, 8192}[rng.IntN(6)]
	return max(0, edge+int64(rng.IntN(9))-4)
}

func randomData(rng *rand.Rand) string {
	n := []int{0, 1, 5, vfs.SectorSize - 1, vfs.SectorSize, vfs.SectorSize + 1, 3000, 5000}[rng.IntN(8)]
	return strings.Repeat(string(rune('A'+rng.IntN(26))), n)
}

// maxHandles is the largest number of open handles of each kind.
const maxHandles = 6

// actor applies operations to one directory and renders each result as a string.
type actor struct {
	roots []vfs.Dir // the first is the directory under test and stays open
	files []vfs.File
	locks []io.Closer
	ids   map[vfs.ID]int // in the order seen, so that two disks can be compared
	seen  int
}

func newActor(d vfs.Dir) *actor {
	w := &actor{roots: []vfs.Dir{d}, ids: map[vfs.ID]int{}}
	w.number(d.ID())
	return w
}

func (w *actor) close() {
	for _, d := range w.roots[1:] {
		d.Close()
	}
	for _, f := range w.files {
		f.Close()
	}
	for _, l := range w.locks {
		l.Close()
	}
}

func (w *actor) number(id vfs.ID) int {
	if _, ok := w.ids[id]; !ok {
		w.ids[id] = w.seen
		w.seen++
	}
	return w.ids[id]
}

// forgetRemoved drops the IDs that have neither a name nor a handle. A new file can get one of them
// within a tick of the kernel's clock; see [vfs.ID].
func (w *actor) forgetRemoved() {
	exists := map[vfs.ID]bool{}
	for _, d := range w.roots {
		exists[d.ID()] = true
	}
	for _, f := range w.files {
		exists[f.ID()] = true
	}
	collectIDs(w.roots[0], exists)
	maps.DeleteFunc(w.ids, func(id vfs.ID, _ int) bool { return !exists[id] })
}

// collectIDs adds the IDs of everything below d. After an error it leaves some out, which shows as
// a difference.
func collectIDs(d vfs.Dir, ids map[vfs.ID]bool) {
	infos, _ := d.List()
	for _, info := range infos {
		ids[info.ID] = true
		if !info.Dir {
			continue
		}
		if sub, err := d.OpenDir(info.Name); err == nil {
			collectIDs(sub, ids)
			sub.Close()
		}
	}
}

func (w *actor) do(o op) string {
	d := w.roots[o.dir%len(w.roots)]
	switch o.verb {
	case "create":
		return w.keepFile(d.Create(o.source))
	case "open":
		return w.keepFile(d.Open(o.source))
	case "opendir":
		return w.keepDir(d.OpenDir(o.source))
	case "mkdir":
		return kind(d.Mkdir(o.source))
	case "stat":
		info, err := d.Stat(o.source)
		return w.describe(info, err)
	case "list":
		return w.list(d)
	case "rename":
		return kind(d.Rename(o.source, o.target))
	case "remove":
		return kind(d.Remove(o.source))
	case "sync":
		return kind(d.Sync())
	case "id":
		return fmt.Sprint(w.number(d.ID()))
	case "closedir":
		return w.closeDir(o.dir)
	case "lock":
		return w.keepLock(d.Lock(o.lockName()))
	case "unlock":
		return w.unlock(o.handle)
	case "readfile":
		b, err := vfs.ReadFile(d, o.source, 6000)
		return digest(b) + kind(err)
	case "replacefile":
		return kind(vfs.ReplaceFile(d, o.source, []byte(o.data)))
	case "removeall":
		return kind(vfs.RemoveAll(d, o.source))
	}
	if len(w.files) == 0 {
		return "no file is open"
	}
	return w.doFile(o)
}

func (w *actor) doFile(o op) string {
	f := w.files[o.handle%len(w.files)]
	switch o.verb {
	case "read":
		b := make([]byte, len(o.data))
		n, err := f.ReadAt(b, o.off)
		if n == 0 && len(b) == 0 {
			err = nil // an io.ReaderAt may return either at the end of the file
		}
		return fmt.Sprint(n, digest(b[:n]), kind(err))
	case "write":
		n, err := f.WriteAt([]byte(o.data), o.off)
		return fmt.Sprint(n, kind(err))
	case "truncate":
		return kind(f.Truncate(o.off))
	case "preallocate":
		return kind(f.Preallocate(o.off))
	case "size":
		n, err := f.Size()
		return fmt.Sprint(n, kind(err), w.number(f.ID()))
	case "fsync":
		return kind(f.Sync())
	case "close":
		i := o.handle % len(w.files)
		w.files = append(w.files[:i], w.files[i+1:]...)
		return kind(f.Close())
	}
	panic("unknown verb " + o.verb)
}

func (w *actor) keepFile(f vfs.File, err error) string {
	if err != nil {
		return kind(err)
	}
	w.files = append(w.files, f)
	if len(w.files) > maxHandles {
		w.files[0].Close()
		w.files = w.files[1:]
	}
	return fmt.Sprint("file ", w.number(f.ID()))
}

func (w *actor) keepDir(d vfs.Dir, err error) string {
	if err != nil {
		return kind(err)
	}
	w.roots = append(w.roots, d)
	if len(w.roots) > maxHandles {
		w.roots[1].Close()
		w.roots = append(w.roots[:1], w.roots[2:]...)
	}
	return fmt.Sprint("directory ", w.number(d.ID()))
}

func (w *actor) keepLock(l io.Closer, err error) string {
	if err != nil {
		return kind(err)
	}
	w.locks = append(w.locks, l)
	if len(w.locks) > 2 {
		w.locks[0].Close()
		w.locks = w.locks[1:]
	}
	return "locked"
}

func (w *actor) unlock(handle int) string {
	if len(w.locks) == 0 {
		return "no lock is held"
	}
	i := handle % len(w.locks)
	l := w.locks[i]
	w.locks = append(w.locks[:i], w.locks[i+1:]...)
	return kind(l.Close())
}

func (w *actor) closeDir(i int) string {
	i %= len(w.roots)
	if i == 0 {
		return "stays open"
	}
	d := w.roots[i]
	w.roots = append(w.roots[:i], w.roots[i+1:]...)
	return kind(d.Close()) + kind(d.Sync())
}

func (w *actor) list(d vfs.Dir) string {
	infos, err := d.List()
	if len(infos) == 0 {
		return "empty" // listing a removed directory may also fail
	}
	var b strings.Builder
	for _, info := range infos {
		b.WriteString(w.describe(info, nil))
	}
	return b.String() + kind(err)
}

func (w *actor) describe(info vfs.Info, err error) string {
	if err != nil {
		return kind(err)
	}
	return fmt.Sprintf("[%s dir=%v size=%d id=%d]", info.Name, info.Dir, info.Size, w.number(info.ID))
}

// kind classifies an error as callers may. An invalid name and an invalid operation, such as moving
// a directory below itself, are both "refused".
func kind(err error) string {
	for _, k := range []struct {
		err  error
		name string
	}{
		{io.EOF, "EOF"}, {fs.ErrNotExist, "missing"}, {fs.ErrExist, "exists"},
		{fs.ErrClosed, "closed"}, {vfs.ErrLocked, "locked"},
	} {
		if errors.Is(err, k.err) {
			return k.name
		}
	}
	if err != nil {
		return "refused"
	}
	return "ok"
}

func digest(b []byte) string {
	h := fnv.New64a()
	h.Write(b)
	return fmt.Sprintf("%d bytes %x ", len(b), h.Sum64())
}

// tree describes everything below d, without IDs.
func tree(d vfs.Dir, at string) string {
	infos, err := d.List()
	if err != nil {
		return at + ": " + err.Error() + "\n"
	}
	var b strings.Builder
	for _, info := range infos {
		name := path.Join(at, info.Name)
		if !info.Dir {
			data, err := vfs.ReadFile(d, info.Name, 1<<30)
			fmt.Fprintln(&b, name, digest(data), err)
			continue
		}
		fmt.Fprintln(&b, name+"/")
		sub, err := d.OpenDir(info.Name)
		if err != nil {
			fmt.Fprintln(&b, err)
			continue
		}
		b.WriteString(tree(sub, name))
		sub.Close()
	}
	return b.String()
}
