package engine_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"runtime/metrics"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/internal/testutil/testsize"
	"narad/segment"
	"narad/sim/disk"
	"narad/sim/enginetest"
	"narad/wal"
)

// fixture is a fully synced data directory and the messages it must deliver.
type fixture struct {
	name    string
	disk    *disk.Disk
	promise promise
	copies  map[place]string // contents of each place once everything is dispatched
	stored  map[place]string // contents of each place before that
	files   map[string][]byte
	paths   []string
}

// specimens returns small data directories: one after a graceful shutdown and two after crashes.
func specimens(t *testing.T) (list []*fixture) {
	d, l, next := disk.New(disk.Adversarial), newOracle(), 0
	for i, name := range []string{"stopped", "crashed", "crashed later"} {
		require.NoError(t, executeRun(i, d, nil, l, &next))
		s := &fixture{name: name, disk: d.Clone(), promise: l.promise(), files: map[string][]byte{}}
		root := enginetest.OpenData(s.disk)
		syncAll(root)
		f, err := reopen(1, s.disk.Clone(), nil)
		require.NoError(t, err)
		require.NoError(t, f.check(s.promise))
		s.copies, s.stored = f.state(s.promise).copies, map[place]string{}
		for at, id := range s.copies { // order-free: into a map
			if at.Offset < f.hw[at.Key] {
				s.stored[at] = id
			}
		}
		enginetest.Walk(s.disk, func(path string, size int64) {
			path = strings.TrimPrefix(path, "data/")
			b, err := vfs.ReadFile(root, path, 1<<20)
			require.NoError(t, err)
			s.files[path] = b
			s.paths = append(s.paths, path)
		})
		list = append(list, s)
	}
	return list
}

// syncAll makes everything durable.
func syncAll(dir vfs.Dir) {
	entries, err := dir.List()
	panicOn(err)
	for _, e := range entries {
		if e.Dir {
			sub, err := dir.OpenDir(e.Name)
			panicOn(err)
			syncAll(sub)
			panicOn(sub.Close())
			continue
		}
		f, err := dir.Open(e.Name)
		panicOn(err)
		panicOn(f.Sync())
		panicOn(f.Close())
	}
	panicOn(dir.Sync())
}

func panicOn(err error) {
	if err != nil {
		panic(err)
	}
}

// overwrite replaces a file's contents, creating it if necessary.
func overwrite(d *disk.Disk, path string, b []byte) {
	root := enginetest.OpenData(d)
	defer root.Close()
	f, err := root.Open(path)
	if err != nil {
		f, err = root.Create(path)
	}
	panicOn(err)
	defer f.Close()
	panicOn(f.Truncate(int64(len(b))))
	if len(b) > 0 {
		_, err = f.WriteAt(b, 0)
		panicOn(err)
	}
	panicOn(f.Sync())
	syncAll(root)
}

// verdict is the outcome of opening and draining a damaged directory.
type verdict uint8

const (
	kept     verdict = iota // everything accepted is delivered, or was acked
	returned                // the same, but stored acks were lost
	refused                 // a typed error that names a file and an offset
	// only messages whose WAL records were reported as corrupt are lost
	reported
	skipped // the lost offsets are exactly those that were counted as unreadable
	exempt  // something is lost for one of the reasons in exemptions
	lost    // anything else
)

func (v verdict) String() string {
	return [...]string{"kept", "acks undone", "refused", "named as lost", "counted as unreadable", "exempt", "LOST"}[v]
}

// allocated returns the total number of bytes that the process has allocated.
func allocated() uint64 {
	s := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(s)
	return s[0].Value.Uint64()
}

// maxAllocation is more memory than a directory of a few dozen kilobytes could justify allocating.
const maxAllocation = 64 << 20

// opened is a damaged directory that has been opened and drained.
type opened struct {
	*fixture
	damage
	found *found
	gone  []string // accepted messages that were lost but not counted as unreadable
	moved []place  // places that are settled but were never acked
}

// judge opens a damaged copy and reports what happened to the messages.
func (s *fixture) judge(x damage) (verdict, string) {
	d := s.disk.Clone()
	x.do(d)
	before := allocated()
	f, err := reopen(1, d, x.hook)
	if err != nil {
		return lost, fmt.Sprintf("panic or hang: %v", err)
	}
	if n := allocated() - before; n > maxAllocation {
		return lost, fmt.Sprintf("%d MiB were allocated", n>>20)
	}
	for _, err := range f.refusals() {
		if !typed(err) && !x.isNamed(err) {
			return lost, fmt.Sprintf("error does not identify the damage and its location: %v", err)
		}
	}
	if f.err != nil {
		return refused, f.err.Error()
	}
	if f.altered != nil {
		return lost, f.altered.Error()
	}
	for _, at := range sortedPlaces(f.delivered) {
		if id := f.delivered[at]; !s.promise.tried[id] {
			return lost, fmt.Sprintf("%v holds %s, which was never produced", at, id)
		}
	}
	c := opened{fixture: s, damage: x, found: f, moved: f.unacked(s.promise)}
	counted := map[string]bool{}
	for at := range f.skipped { // order-free: into a set
		counted[s.copies[at]] = true
	}
	lostByName := s.namedAsLost(f)
	for _, id := range f.lost(s.promise) {
		if lostByName[id] {
			continue
		}
		if refusedAll := len(f.refused) > 0 && f.refused[s.placeOf(id).Key] != nil; !counted[id] && !refusedAll {
			c.gone = append(c.gone, id)
		}
	}
	if len(c.gone) > 0 || len(c.moved) > 0 {
		for _, e := range exemptions {
			if e.covers(c) {
				return exempt, e.name
			}
		}
		return lost, fmt.Sprintf("%v, settled but never acked %v; watermarks %v, refused %v, cuts %v, reported %v, quarantined %v",
			c.gone, c.moved, f.ends, f.refused, f.cut, f.loud, f.quarantined)
	}
	for _, at := range sortedPlaces(f.skipped) {
		if _, known := s.copies[at]; !known && !strings.HasPrefix(x.what, "copied to") {
			return lost, fmt.Sprintf("%v was counted as unreadable and never existed", at)
		}
	}
	switch {
	case len(f.refused) > 0:
		return refused, ""
	case len(lostByName) > 0:
		return reported, ""
	case len(f.skipped) > 0:
		return skipped, ""
	case len(f.returned(s.promise)) > 0:
		return returned, ""
	}
	return kept, ""
}

// namedAsLost returns the messages whose WAL records were reported as corrupt before dispatch.
func (s *fixture) namedAsLost(f *found) map[string]bool {
	ids := map[string]bool{}
	for path, b := range s.files { // order-free: into a set
		first, ok := wal.ParseSegmentName(path[strings.LastIndex(path, "/")+1:])
		for seq := first; ok; seq++ {
			payload, n, err := record.ParseWALFrame(b, seq)
			if err != nil {
				break
			}
			b = b[n:]
			for _, d := range f.named {
				if seq >= d.Next-d.Lost && seq < d.Next {
					p, err := record.ParseProduce(payload)
					panicOn(err)
					id, err := idOf(p.Payload)
					panicOn(err)
					ids[id] = true
				}
			}
		}
	}
	return ids
}

// placeOf returns where a message is stored in the intact directory.
func (s *fixture) placeOf(id string) place {
	for _, at := range sortedPlaces(s.copies) {
		if s.copies[at] == id {
			return at
		}
	}
	return place{}
}

// refusals returns the errors for a refused directory or its refused partitions.
func (f *found) refusals() (list []error) {
	if f.err != nil {
		list = append(list, f.err)
	}
	for _, err := range f.refused { // order-free: each on its own
		list = append(list, err)
	}
	return list
}

// typed reports whether an error says which file is damaged and where.
func typed(err error) bool {
	var (
		ofWAL       *wal.CorruptError
		ofLog       *segment.CorruptError
		ofFiles     *segment.DamageError
		ofConsumer  *committer.CorruptError
		ofMetastore *metastore.CorruptError
		ofEngine    *engine.CorruptError
	)
	return errors.As(err, &ofWAL) && ofWAL.File != "" || errors.As(err, &ofLog) && ofLog.File != "" ||
		errors.As(err, &ofFiles) && ofFiles.File != "" ||
		errors.As(err, &ofConsumer) && ofConsumer.File != "" || errors.As(err, &ofMetastore) && ofMetastore.File != "" ||
		errors.As(err, &ofEngine) && ofEngine.File != ""
}

// An exemption is a class of damage that loses messages or deliveries because the specified formats
// cannot detect it. Each is defined as narrowly as possible.
type exemption struct {
	name   string
	covers func(c opened) bool
}

var exemptions = []exemption{
	{
		// For the same reason, the WAL's last frame above the checkpoint, and all frames from a
		// zeroed sector on, which look like an incomplete write. These are reported as wal.TailCut
		// unless the file ends between two frames. All other damage is refused.
		"end of the ingress log",
		func(c opened) bool {
			if strings.HasPrefix(c.what, "byte") && !slices.Equal(c.gone, []string{slices.Max(c.promise.accepted)}) {
				return false // one byte costs one frame, and only the last
			}
			return kindOf(c.path) == "*.wal" && c.path == c.last("ingress/produce/", ".wal") && len(c.moved) == 0 &&
				c.only(func(at place) bool { _, dispatched := c.stored[at]; return !dispatched })
		},
	},
	{
		// Partition log frames record their offset but not their partition. If two partitions have
		// frames of the same layout whose messages differ in only one sector, swapping that sector
		// swaps the frames.
		"sectors of two partitions exchanged",
		func(c opened) bool {
			return c.other != "" && len(c.moved) == 0 && c.only(func(at place) bool {
				from := c.placeOf(c.found.delivered[at])
				return from.Offset == at.Offset && (from.Key == c.key(c.path) || from.Key == c.key(c.other)) ||
					c.beyondCut(c.path, at) || c.beyondCut(c.other, at)
			})
		},
	},
}

// only reports whether all lost messages are stored at places for which fits is true.
func (c opened) only(fits func(at place) bool) bool {
	for _, id := range c.gone {
		if !fits(c.placeOf(id)) {
			return false
		}
	}
	return true
}

// key returns the partition that a file belongs to.
func (s *fixture) key(path string) (k engine.Key) {
	if part := strings.Split(path, "/"); len(part) == 4 {
		k.Topic = part[1]
		fmt.Sscanf(part[2], "p%05d", &k.Partition)
	}
	return k
}

// last returns the last file below a directory with that suffix.
func (s *fixture) last(dir, suffix string) (path string) {
	for _, p := range s.paths {
		if strings.HasPrefix(p, dir) && strings.HasSuffix(p, suffix) {
			path = p
		}
	}
	return path
}

// beyondCut reports whether a place was cut off the end of a newest segment.
func (c opened) beyondCut(path string, at place) bool {
	key, newest := c.newest(path)
	return path == newest && at.Key == key && at.Offset >= c.found.hw[key]
}

// newest returns the partition of a file and its newest segment.
func (c opened) newest(path string) (engine.Key, string) {
	k := c.key(path)
	return k, c.last(fmt.Sprintf("topics/%s/p%05d/", k.Topic, k.Partition), ".log")
}

// damage is one way to corrupt a directory.
type damage struct {
	hook  disk.Hook // optional; active while the directory is opened
	path  string
	what  string
	do    func(d *disk.Disk)
	other string // another file that is damaged too
}

// isNamed reports whether an error names the file, for damage that has no byte offset.
func (x damage) isNamed(err error) bool {
	return (x.what == unreadable || x.what == directory) && strings.Contains(err.Error(), x.path[strings.LastIndex(x.path, "/")+1:])
}

// Kinds of damage that make a file unreadable.
const (
	unreadable = "unreadable"
	directory  = "replaced by a directory"
)

// damages enumerates all the damage for a specimen.
func (s *fixture) damages(each func(damage)) {
	for _, path := range s.paths {
		s.bytes(path, each)
		s.numbers(path, each)
		s.sectors(path, each)
		s.swaps(path, each)
		s.names(path, each)
	}
}

// isFiller reports whether a byte looks like those around it, as in padding and in the fill of a
// message.
func isFiller(b []byte, i int) bool {
	for _, k := range []int{i - 2, i - 1, i + 1, i + 2} {
		if k < 0 || k >= len(b) || b[k] != b[i] {
			return false
		}
	}
	return true
}

// bytes truncates at every byte and flips bits in every byte. Below Soak it samples the filler.
func (s *fixture) bytes(path string, each func(damage)) {
	b, soak := s.files[path], testsize.AtLeast(testsize.Soak)
	for i := range b {
		if !soak && isFiller(b, i) && i%97 != 0 {
			continue
		}
		each(damage{path: path, what: fmt.Sprintf("truncated at %d", i), do: func(d *disk.Disk) { overwrite(d, path, b[:i]) }})
		masks := []byte{0xff, 1 << (i % 8)}
		if soak || len(b) <= 64 {
			masks = []byte{0xff, 1, 2, 4, 8, 16, 32, 64, 128}
		}
		for _, mask := range masks {
			each(damage{path: path, what: fmt.Sprintf("byte %d ^ %#02x", i, mask), do: func(d *disk.Disk) {
				c := slices.Clone(b)
				c[i] ^= mask
				overwrite(d, path, c)
			}})
		}
	}
}

// numbers writes every small value to the files that hold a single unchecksummed number.
func (s *fixture) numbers(path string, each func(damage)) {
	if len(s.files[path]) != 8 {
		return
	}
	for n := range uint64(32) {
		each(damage{path: path, what: fmt.Sprintf("set to %d", n), do: func(d *disk.Disk) { overwrite(d, path, binary.BigEndian.AppendUint64(nil, n)) }})
	}
}

// sectors zeroes and swaps sectors.
func (s *fixture) sectors(path string, each func(damage)) {
	b := s.files[path]
	n := (len(b) + vfs.SectorSize - 1) / vfs.SectorSize
	sector := func(b []byte, i int) []byte { return b[i*vfs.SectorSize : min(len(b), (i+1)*vfs.SectorSize)] }
	for i := range n {
		each(damage{path: path, what: fmt.Sprintf("sector %d zeroed", i), do: func(d *disk.Disk) {
			c := slices.Clone(b)
			clear(sector(c, i))
			overwrite(d, path, c)
		}})
		each(damage{path: path, what: fmt.Sprintf("zeros from sector %d on", i), do: func(d *disk.Disk) {
			c := slices.Clone(b)
			clear(c[i*vfs.SectorSize:])
			overwrite(d, path, c)
		}})
		for k := range i {
			if slices.Equal(sector(b, i), sector(b, k)) {
				continue
			}
			each(damage{path: path, what: fmt.Sprintf("sectors %d and %d swapped", k, i), do: func(d *disk.Disk) {
				c := slices.Clone(b)
				copy(sector(c, i), sector(b, k))
				copy(sector(c, k), sector(b, i))
				overwrite(d, path, c)
			}})
		}
	}
	for _, extra := range []int{1, 7, 512, 4096} {
		each(damage{path: path, what: fmt.Sprintf("%d zeros appended", extra), do: func(d *disk.Disk) {
			overwrite(d, path, append(slices.Clone(b), make([]byte, extra)...))
		}})
	}
	if len(b) > 0 {
		each(damage{path: path, what: "contents appended twice", do: func(d *disk.Disk) { overwrite(d, path, append(slices.Clone(b), b...)) }})
	}
}

// swaps exchanges sectors between files of the same type.
func (s *fixture) swaps(path string, each func(damage)) {
	sectors := func(b []byte) int { return len(b) / vfs.SectorSize }
	for _, other := range s.paths {
		if other <= path || kindOf(other) != kindOf(path) {
			continue
		}
		a, b := s.files[path], s.files[other]
		for i := range sectors(a) {
			for k := range sectors(b) {
				x, y := a[i*vfs.SectorSize:][:vfs.SectorSize], b[k*vfs.SectorSize:][:vfs.SectorSize]
				if slices.Equal(x, y) {
					continue
				}
				each(damage{path: path, other: other, what: fmt.Sprintf("sector %d swapped with %d of %s", i, k, other), do: func(d *disk.Disk) {
					c, e := slices.Clone(a), slices.Clone(b)
					copy(c[i*vfs.SectorSize:], y)
					copy(e[k*vfs.SectorSize:], x)
					overwrite(d, path, c)
					overwrite(d, other, e)
				}})
			}
		}
	}
}

// names removes the file, and copies it to every name that it could be mistaken for.
func (s *fixture) names(path string, each func(damage)) {
	s.whole(path, each)
	for _, to := range s.plausible(path) {
		each(damage{path: path, what: "copied to " + to, do: func(d *disk.Disk) { overwrite(d, to, s.files[path]) }})
	}
}

// whole makes the entire file unavailable: removed, emptied, replaced by a directory or unreadable.
func (s *fixture) whole(path string, each func(damage)) {
	change := func(to func(root vfs.Dir)) func(*disk.Disk) {
		return func(d *disk.Disk) {
			root := enginetest.OpenData(d)
			defer root.Close()
			panicOn(root.Remove(path))
			to(root)
			syncAll(root)
		}
	}
	each(damage{path: path, what: "removed", do: change(func(vfs.Dir) {})})
	each(damage{path: path, what: directory, do: change(func(root vfs.Dir) { panicOn(root.Mkdir(path)) })})
	each(damage{path: path, what: "emptied", do: func(d *disk.Disk) { overwrite(d, path, nil) }})
	each(damage{path: path, what: unreadable, do: func(*disk.Disk) {}, hook: func(op disk.Op) error {
		if op.Kind == disk.OpOpen && op.Path == path {
			return syscall.EACCES
		}
		return nil
	}})
}

// TestProofWholeFiles is the subset of TestProofDamage that affects whole files.
func TestProofWholeFiles(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for _, s := range specimens(t) {
		for _, path := range s.paths {
			s.whole(path, func(x damage) {
				if v, why := s.judge(x); v == lost {
					t.Errorf("%s: %s %s: %s", s.name, x.path, x.what, why)
				} else if v == refused && why != "" { // the whole node
					require.Regexp(t, `^(lock|metastore/.*|ingress/.*)$`, x.path, why)
				}
			})
		}
	}
}

// plausible returns other names for a file of that kind.
func (s *fixture) plausible(path string) (list []string) {
	dir, name := path[:strings.LastIndex(path, "/")+1], path[strings.LastIndex(path, "/")+1:]
	list = append(list, path+".tmp", path+".bak", dir+"next-segment.prep")
	for _, other := range s.paths { // over another file of the same kind
		if other != path && kindOf(other) == kindOf(path) {
			list = append(list, other)
		}
	}
	var n int
	if digits, suffix, ok := strings.Cut(name, "."); ok && len(digits) == 20 {
		fmt.Sscanf(digits, "%d", &n)
		for _, m := range []int{0, 1, n - 1, n + 1, n + 2, 1000} {
			if m >= 0 && m != n {
				list = append(list, fmt.Sprintf("%s%020d.%s", dir, m, suffix))
			}
		}
	}
	switch name {
	case "topics.snapshot":
		list = append(list, dir+"topics.journal")
	case "topics.journal":
		list = append(list, dir+"topics.snapshot")
	case "consumer.ahead":
		list = append(list, dir+"consumer.offset")
	case "consumer.offset":
		list = append(list, dir+"consumer.ahead")
	}
	return list
}

// kindOf returns a file's type.
func kindOf(path string) string {
	name := path[strings.LastIndex(path, "/")+1:]
	if i := strings.IndexByte(name, '.'); i == 20 {
		name = "*" + name[i:]
	}
	return name
}

// LOG-11, LOG-12, INV-02, Q-03, Q-04: any damage to a data directory results in a recovery that
// delivers every accepted message, a typed error that names the file and offset, offsets counted as
// unreadable, or one of the exemptions. It never causes a panic, a hang or excessive allocation.
func TestProofDamage(t *testing.T) {
	for _, s := range specimens(t) {
		t.Run(s.name, func(t *testing.T) {
			counts, cases, total, failures := map[string]int{}, 0, 0, 0
			s.damages(func(x damage) {
				if cases++; !sampled(cases, 397, 41) {
					return
				}
				total++
				v, why := s.judge(x)
				counts[fmt.Sprintf("%-16s %v", kindOf(x.path), v)]++
				switch {
				case v == exempt:
					counts[fmt.Sprintf("exempt: %s", why)]++
				case v == lost:
					if failures++; failures <= 20 {
						t.Errorf("%s %s: %s", x.path, x.what, why)
					}
				}
			})
			t.Logf("%d damaged directories, %d failures", total, failures)
			for _, k := range slices.Sorted(maps.Keys(counts)) {
				t.Logf("%6d %s", counts[k], k)
			}
		})
	}
}
