package workload

import (
	"path"
	"slices"
	"strings"

	"narad/engine/ledger"
	"narad/env/vfs"
	"narad/internal/record"
	"narad/internal/statefile"
	"narad/segment"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/model"
	"narad/sim/plan"
)

// In some runs the data directory suffers wear while the node is down: bytes that the node can do
// without are damaged, and other programs leave files behind. No checker waives anything for that.
// The node must start, lose no message, repeat none, and leave the foreign files alone (INV-36).

const wearing plan.Name = "damage at rest"

func init() {
	features.Register(plan.Feature{
		Name: wearing, Stage: plan.Faults, Share: 17, Needs: onMixedEngine,
		Conflicts: conflicts("on such a disk no byte is certain to be redundant",
			lyingDisk, rotting, garbageSectors),
	})
}

const walDir = "data/ingress/produce"

// strayNames resemble the node's own names, or are what backups and file servers leave behind.
var strayNames = []string{
	".nfs0001", "checkpoint~", "00000000000000000001.wal.bak", "00000000000000000000.log.bak",
	"1.idx", "0000000000000000000x.idx", "+0000000000000000009.idx", "t.0.p00000.to", "t.0.p-1",
	"t.0.p00000.to1", "t.to1", "t.0.p-0001", "t.0.p1", "t.p00000", ".0.p00000", "t.0.px",
}

// diskFile is a file or directory on the disk of a node.
type diskFile struct {
	path string
	ino  disk.Ino
	dir  bool
}

// wear damages some files of a node that is down, and adds stray ones.
func (n *node) wear() {
	w, d := n.run.w, n.m.Disk()
	hosts := []string{
		"data", "data/topics", "data/ingress", "data/ingress/parked", "data/ingress/detours", walDir,
	}
	for _, f := range filesUnder(d, "data") {
		name := path.Base(f.path)
		// Only a partition directory that has a log gets stray files. The node removes an orphaned
		// directory if it is empty, and a stray file would rightly make it keep that directory.
		if path.Ext(name) == ".log" {
			hosts = append(hosts, path.Dir(f.path))
		}
		switch {
		case f.dir || isStray(name) || !w.Chance(1, 3):
		case path.Ext(name) == ".idx", name == ledger.EndName:
			n.spoil(f)
		case name == statefile.CleanMarkName:
			if n.spoil(f) {
				n.check.CleanMarkDamaged()
			}
		case name == segment.BoundsFile:
			n.spoilBounds(f)
		case path.Dir(f.path) == walDir && path.Ext(name) == ".wal":
			n.spoilDispatched(f)
		}
	}

	// These calls fail if the name is taken or the directory is missing.
	// These two directories seldom exist, so try every name in them.
	for _, name := range strayNames {
		_, _ = d.Mkdir(d.Root(), spillDir+"/"+name)
		_, _ = d.Create(d.Root(), "data/ingress/detours/"+name)
	}
	if host := pick(w, hosts...); w.Chance(1, 4) {
		_, _ = d.Mkdir(d.Root(), host+"/"+vfs.LostFound)
	} else {
		_, _ = d.Create(d.Root(), host+"/"+pick(w, strayNames...))
	}
}

func isStray(name string) bool { return name == vfs.LostFound || slices.Contains(strayNames, name) }

// removed is the machine's OnRemove. A node may remove a foreign file only as part of a topic's
// directory.
func (n *node) removed(file string) {
	if isStray(path.Base(file)) && !strings.HasPrefix(path.Dir(file), "data/topics/") {
		n.run.fail("INV-36", "%s removed %s, which is not its own", n, model.File(file))
	}
	n.check.Unlinked(file)
}

// spoil flips a bit of a file, truncates it or extends it. It reports whether the file changed.
func (n *node) spoil(f diskFile) bool {
	w, d := n.run.w, n.m.Disk()
	size := len(contents(d, f))
	switch {
	case size == 0:
		return false
	case w.Chance(1, 4):
		return n.damaged(f, d.Truncate(f.ino, int64(w.Choose(size))))
	case w.Chance(1, 4):
		return n.damaged(f, d.WriteAt(f.ino, []byte("tail"), int64(size)))
	}
	return n.flip(f, 0, size)
}

// spoilBounds damages one of the two cells of a bounds file. It does so only if both cells agree on
// the log's oldest offset, so that the damaged one is redundant.
func (n *node) spoilBounds(f diskFile) {
	b := contents(n.m.Disk(), f)
	first, err1 := segment.ParseBounds(b)
	second, err2 := segment.ParseBounds(b[min(segment.BoundsCellAt, len(b)):])
	if err1 == nil && err2 == nil && first.Oldest == second.Oldest {
		n.flip(f, n.run.w.Choose(2)*segment.BoundsCellAt, len(b)-segment.BoundsCellAt)
	}
}

// spoilDispatched damages a WAL record below the durable checkpoint. Such a record is already in
// its partition, so the node no longer needs it.
func (n *node) spoilDispatched(f diskFile) {
	b := contents(n.m.Disk(), f)
	starts := []int{0}
	for at := 0; ; {
		h, err := record.ParseWALHeader(b[at:])
		if err != nil || !n.check.IsCheckpointed(h.Sequence) {
			break
		}
		if _, _, err := record.ParseWALFrame(b[at:], h.Sequence); err != nil {
			break
		}
		at += h.Size()
		starts = append(starts, at)
	}
	if frames := len(starts) - 1; frames > 0 {
		// The last frame and the headers are the hardest to skip.
		i := pick(n.run.w, frames-1, n.run.w.Choose(frames))
		n.flip(f, starts[i], pick(n.run.w, record.WALHeaderSize, starts[i+1]-starts[i]))
	}
}

// flip flips a bit among the size bytes at offset from. It writes and syncs instead of calling
// Machine.Rot, after which the checkers could no longer tell what is durable.
func (n *node) flip(f diskFile, from, size int) bool {
	w, d := n.run.w, n.m.Disk()
	at := from + w.Choose(size)
	flipped := contents(d, f)[at] ^ 1<<w.Choose(8)
	return n.damaged(f, d.WriteAt(f.ino, []byte{flipped}, int64(at)))
}

// damaged syncs a change to a file, unless a full disk refused it with err.
func (n *node) damaged(f diskFile, err error) bool {
	if err != nil {
		return false
	}
	if n.run.w.Logging() {
		n.run.w.Notef(sim.FaultLine, "%s: %s is damaged at rest", n.name, f.path)
	}
	n.run.worn = true
	return n.m.Disk().Sync(f.ino) == nil
}

func contents(d *disk.Disk, f diskFile) []byte {
	size, _ := d.Size(f.ino)
	b := make([]byte, size)
	read, _ := d.ReadAt(f.ino, b, 0)
	return b[:read]
}

// filesUnder lists a directory and everything below it, or nothing if it does not exist.
func filesUnder(d *disk.Disk, name string) []diskFile {
	info, ino, err := d.Lookup(d.Root(), name)
	if err != nil {
		return nil
	}
	all := []diskFile{{name, ino, info.Dir}}
	if info.Dir {
		entries, _ := d.List(ino)
		for _, e := range entries {
			all = append(all, filesUnder(d, name+"/"+e.Name)...)
		}
	}
	return all
}
