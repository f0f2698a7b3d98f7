package disk

import (
	"fmt"
	"slices"
)

// Report describes a power loss. It counts only files and names that are reachable afterwards.
type Report struct {
	SectorsKept int // unsynced sectors whose newest contents survived
	SectorsLost int // unsynced sectors that show older contents, or lie beyond the surviving size
	Garbage     int // sectors that hold garbage
	// multi-sector writes that survived only in part; each sector is attributed to its last write
	TornWrites int
	NamesKept  int // unsynced operations on names that survived
	NamesLost  int
	SizesKept  int // files whose newest unsynced size survived
	SizesLost  int
}

// String returns the counts in one line.
func (r Report) String() string {
	return fmt.Sprintf("sectors kept %d lost %d garbage %d, torn writes %d, names kept %d lost %d, sizes kept %d lost %d",
		r.SectorsKept, r.SectorsLost, r.Garbage, r.TornWrites, r.NamesKept, r.NamesLost, r.SizesKept, r.SizesLost)
}

// ProcessCrash simulates a process crash: all handles and locks are released, and the page cache
// survives.
func (d *Disk) ProcessCrash() {
	d.mu.Lock()
	defer d.mu.Unlock()
	held := d.holds
	d.endProcess()
	if len(held) == 0 {
		return
	}

	// Free the removed files that only a handle kept alive. Go backwards, because reap deletes
	// from the table.
	for i := len(d.table) - 1; i >= 0; i-- {
		if n := d.table[i].node; held[n.ino] > 0 && !n.linked {
			d.usedPages -= n.pages
			d.reap(n.ino)
		}
	}
}

// endProcess closes every handle and releases every lock.
func (d *Disk) endProcess() {
	d.holds, d.locks = nil, nil
	d.generation++
}

// PowerLoss simulates a power loss: all handles and locks are released, and the disk keeps its
// durable image plus an admissible subset of the unsynced state, chosen by c. c is not consulted if
// nothing is unsynced. A nil c loses all unsynced state.
func (d *Disk) PowerLoss(c Chooser) Report { return d.PowerLossWith(c, Loss{}) }

// Loss selects the kind of power loss. The zero value never corrupts a sector.
type Loss struct {
	// TornGarbage lets sectors with unsynced contents hold garbage. This violates rule D5, and only
	// checksums protect against it.
	TornGarbage bool
	// Fresh restricts garbage to sectors that had no durable contents. It models file systems that
	// allocate space before writing it, and so expose whatever the medium held before.
	Fresh bool
	// Torn keeps everything but one run of sectors of each file, as far as the personality allows.
	Torn bool
}

// PowerLossWith is like PowerLoss but takes the kind of loss.
func (d *Disk) PowerLossWith(c Chooser, how Loss) Report {
	if c == nil {
		c = new(script) // all zeros: loseAll
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.endProcess()
	ch := d.choose(c, how.Torn)
	report := d.report(ch)
	garbage := drawGarbage(c, how, ch)

	// This changes the inodes in place, so everything that reads the unsynced state comes first.
	img := d.image(ch, d.owner)
	d.table = img.table
	d.usedPages = img.usedPages
	d.recent = 0
	clear(d.pending)
	d.pending = d.pending[:0]
	for _, g := range garbage {
		d.place(g)
	}
	report.Garbage = len(garbage)
	return report
}

// report counts what a choice keeps and loses. It must run before the choice is applied.
func (d *Disk) report(ch *choice) (r Report) {
	for i, kept := range ch.ops {
		switch {
		case d.pending[i].kind == opSize:
		case kept:
			r.NamesKept++
		default:
			r.NamesLost++
		}
	}
	for i := range ch.files {
		f := &ch.files[i]
		if len(f.node.sizes) > 0 {
			if f.sizes == len(f.node.sizes) {
				r.SizesKept++
			} else {
				r.SizesLost++
			}
		}
		r.sectors(f)
	}
	return r
}

// sectors counts the sectors and torn writes of one file.
func (r *Report) sectors(f *fileChoice) {
	type write struct {
		stamp      uint64
		kept, lost bool
	}
	// Writes seen so far. Stamps mostly ascend with sector number, so search from the end.
	var recent []write
	size := f.node.sizeAt(f.sizes)
	for i := range f.node.dirty {
		e := &f.node.dirty[i]
		if e.clean {
			continue
		}
		at := len(recent) - 1
		for at >= 0 && recent[at].stamp != e.stamp {
			at--
		}
		if at < 0 {
			recent = append(recent, write{stamp: e.stamp})
			at = len(recent) - 1
		}
		w := &recent[at]
		wasTorn := w.kept && w.lost
		if f.versions[i] == e.newest() && e.number*sectorSize < size {
			r.SectorsKept++
			w.kept = true
		} else {
			r.SectorsLost++
			w.lost = true
		}
		if !wasTorn && w.kept && w.lost {
			r.TornWrites++
		}
	}
}

// garbage is one sector to fill with noise.
type garbage struct {
	ino    Ino
	sector int64
	seed   uint64
}

// drawGarbage picks the unsynced sectors that will hold garbage.
func drawGarbage(c Chooser, how Loss, ch *choice) (out []garbage) {
	if !how.TornGarbage {
		return nil
	}
	for i := range ch.files {
		f := &ch.files[i]
		size := f.node.sizeAt(f.sizes)
		for k := range f.node.dirty {
			e := &f.node.dirty[k]
			start := e.number * sectorSize
			if e.clean || start >= size {
				continue // not being written, or not visible afterwards
			}
			if how.Fresh && start < f.node.durableSize {
				continue
			}
			if c.Choose(4) == 1 {
				out = append(out, garbage{f.node.ino, e.number, uint64(c.Choose(1 << 30))})
			}
		}
	}
	return out
}

// place fills a sector with noise, up to the end of the file.
func (d *Disk) place(g garbage) {
	n := d.own(g.ino)
	var noise sector
	for i := range noise {
		noise[i] = byte(mix(g.seed+uint64(i), noiseKey) >> 32)
	}
	d.overwrite(n, g.sector, &noise)
}

// overwrite changes the cached contents of a sector, up to the end of the file, without making it
// dirty. The disk owns data afterwards.
func (d *Disk) overwrite(n *inode, s int64, data *sector) {
	data = data.to(n.size - s*sectorSize)
	n.content.set(d.owner, s, data)
	if i := s / pageSectors; data != nil && i >= n.reserved && !n.content.hasPage(i) {
		n.content.takePage(d.owner, i)
		n.pages++
		d.usedPages++
	}
}

// image returns the disk that results from a choice, with contents owned by o. If o is d's owner,
// d's inodes are modified in place and d must not be used afterwards.
func (d *Disk) image(ch *choice, o *owner) *Disk {
	img := &Disk{
		Now: d.Now, Device: d.Device, personality: d.personality, owner: o, nextIno: d.nextIno,
		stamp: d.stamp, clock: d.clock, generation: d.generation, capacity: d.capacity,
		table: make([]slot, 0, len(ch.space.nodes)), TargetSyncSuffices: d.TargetSyncSuffices,
		AnyName: d.AnyName,
	}
	files := ch.files // in inode order, like the nodes
	for i, n := range ch.space.nodes {
		switch {
		case n.dir:
			n = n.survivingDir(o, ch.space.entries(n), ch.space.parents[i])
		case len(files) > 0 && files[0].node == n:
			n = n.survivingFile(o, &files[0])
			files = files[1:]
		default:
			n = n.withDurableName(o)
		}
		if aliases := ch.space.aliases[n.ino]; n.aliases != aliases || n.durableAliases != aliases {
			n = n.owned(o)
			n.aliases, n.durableAliases = aliases, aliases
		}
		img.usedPages += n.pages
		img.table = append(img.table, slot{n.ino, n})
	}
	return img
}

// withDurableName returns the inode with equal visible and durable names.
func (n *inode) withDurableName(o *owner) *inode {
	if n.linked && n.durableLinked && n.refs == 0 {
		return n
	}
	n = n.owned(o)
	n.linked, n.durableLinked = true, true
	n.refs = 0
	return n
}

// owned returns n if o may modify it, and otherwise a copy that o may.
func (n *inode) owned(o *owner) *inode {
	if n.owner == o {
		return n
	}
	return n.copy(o)
}

// survivingDir returns the directory after a power loss, with the given entries both visible and
// durable.
func (n *inode) survivingDir(o *owner, entries []dirent, parent Ino) *inode {
	n = n.withDurableName(o)
	if n.parent == parent && slices.Equal(n.entries, entries) && slices.Equal(n.durable, entries) {
		return n
	}
	n = n.owned(o)
	n.parent = parent
	n.durable = slices.Clone(entries)
	n.entries = slices.Clone(entries)
	return n
}

// survivingFile returns the file after a power loss, with the size and sectors that f chooses.
func (n *inode) survivingFile(o *owner, f *fileChoice) *inode {
	size, dirty := n.sizeAt(f.sizes), n.dirty
	if n.owner != o {
		// Cheaper than inode.copy, because the unsynced state is dropped below.
		c := *n
		c.owner = o
		c.content.leaves = slices.Clone(n.content.leaves)
		n = &c
	}
	for i := range dirty {
		e := &dirty[i]
		v := f.versions[i]
		differsFromCache := e.clean || v < e.newest()
		if differsFromCache && e.number*sectorSize < size {
			n.show(o, e.number, e.data(n, v))
		}
	}
	n.content.cut(o, size)

	n.linked, n.durableLinked = true, true
	n.refs = 0
	n.dirty, n.sizes = nil, nil
	n.size, n.durableSize = size, size
	n.reserved = min(n.reserved, pagesOf(size))
	n.pages = n.reserved + n.content.count(n.reserved)
	return n
}

// show sets a sector of a surviving file to data. Undoing a truncation also reallocates the
// sector's space.
func (n *inode) show(o *owner, s int64, data *sector) {
	n.content.set(o, s, data)
	if i := s / pageSectors; data != nil && i >= n.reserved && !n.content.hasPage(i) {
		n.content.takePage(o, i)
	}
}

// Background simulates kernel writeback: an admissible subset of the unsynced state, chosen by c,
// becomes durable. Readers see no difference.
func (d *Disk) Background(c Chooser) {
	d.mu.Lock()
	defer d.mu.Unlock()
	ch := d.choose(c, false)
	for i := range ch.files {
		d.advance(&ch.files[i])
	}
	if slices.Contains(ch.ops, true) {
		d.applyDurable(ch.ops)
	}
}

// advance makes the part of a file that a choice keeps durable.
func (d *Disk) advance(f *fileChoice) {
	n := d.own(f.node.ino)
	keep := n.dirty[:0]
	for i := range n.dirty {
		e := n.dirty[i]
		stillDirty := e.makeDurable(n, f.versions[i])
		if stillDirty {
			keep = append(keep, e)
		}
	}
	clear(n.dirty[len(keep):])
	n.dirty = keep
	if f.sizes > 0 {
		n.durableSize = n.sizes[f.sizes-1].size
		n.sizes = slices.Delete(n.sizes, 0, f.sizes)
	}
}
