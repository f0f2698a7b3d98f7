package disk

// WriteShort writes only the first count bytes of p, simulating an interrupted write. It fails as a
// write of count bytes would.
func (d *Disk) WriteShort(f Ino, p []byte, off int64, count int) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	_, err := d.write(f, p[:min(max(0, count), len(p))], off, false)
	return err
}

// SyncFails simulates a sync that fails with EIO on Linux: the unsynced sectors are marked clean,
// so no later sync writes them (rule D4), although the disk still holds their old contents. With
// keepVisible, readers see the new contents until Evict; otherwise they see the old contents
// immediately. Writing to such a sector makes all of it dirty again. The size and names stay
// unsynced.
//
// To model sectors that the device did write before it failed, call Background first.
func (d *Disk) SyncFails(f Ino, keepVisible bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := d.alive(f); n == nil || n.dir || len(n.dirty) == 0 {
		return
	}
	n := d.own(f)
	d.revert(n, func(e *dirtySector) bool {
		show := !e.clean && !keepVisible
		e.clean = true
		e.mid = nil
		return show
	})
}

// Evict drops a file's clean pages from the cache, so that readers see what is on disk.
func (d *Disk) Evict(f Ino) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := d.alive(f); n == nil || n.dir || len(n.dirty) == 0 {
		return
	}
	d.revert(d.own(f), func(e *dirtySector) bool { return e.clean })
}

// revert shows readers the durable contents of each sector for which show returns true.
func (d *Disk) revert(n *inode, show func(*dirtySector) bool) {
	keep := n.dirty[:0]
	for i := range n.dirty {
		e := n.dirty[i]
		if !show(&e) {
			keep = append(keep, e)
			continue
		}
		if e.number*sectorSize < n.size {
			d.overwrite(n, e.number, e.base)
		}
		if (e.number+1)*sectorSize > n.size {
			keep = append(keep, e) // the disk holds more than readers may see
		}
	}
	clear(n.dirty[len(keep):])
	n.dirty = keep
}

// FlipBit simulates bit rot by flipping one bit on disk, counting from the start of the file.
// Readers see it immediately unless the cache holds a different version of that sector. Bits past
// the end of the file are ignored.
func (d *Disk) FlipBit(f Ino, bit int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.alive(f)
	if n == nil || n.dir || bit < 0 || bit/8 >= max(n.size, n.durableSize) {
		return
	}
	d.lied = true
	n = d.own(f)
	s := bit / 8 / sectorSize
	var rotten sector
	at := n.findDirty(s)
	isDirty := at < len(n.dirty) && n.dirty[at].number == s
	was := n.content.sector(s)
	if isDirty {
		was = n.dirty[at].base
	}
	if was != nil {
		rotten = *was
	}
	rotten[bit/8%sectorSize] ^= 1 << (bit % 8)
	if isDirty {
		n.dirty[at].base = &rotten // the cache hides it
		return
	}
	d.overwrite(n, s, &rotten)
}

// LoseWrite simulates a write that the disk acknowledges, along with later syncs, but never stores.
// Readers see it until Evict or a power loss.
func (d *Disk) LoseWrite(f Ino, p []byte, off int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lied = true
	_, err := d.write(f, p, off, true)
	return err
}

// MisdirectWrite simulates a write that the disk acknowledges, along with later syncs, but stores
// in the wrong place: its sectors immediately and durably overwrite victim, starting at the sector
// that contains offset to. Until Evict or a power loss, readers see the write at off and victim's
// old contents. Sectors past the end of victim land in free space.
func (d *Disk) MisdirectWrite(f Ino, p []byte, off int64, victim Ino, to int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lied = true
	_, err := d.write(f, p, off, true)
	if err != nil || len(p) == 0 {
		return err
	}
	v, err := d.file("write", victim)
	if err != nil {
		return nil // there is no such victim, so the write is merely lost
	}
	n := d.node(f)
	v = d.own(v.ino)
	for s := off / sectorSize; s <= (off+int64(len(p))-1)/sectorSize; s++ {
		data := n.content.sector(s)
		land := to/sectorSize + s - off/sectorSize
		if land < 0 || land*sectorSize >= v.size {
			continue
		}
		at := v.findDirty(land)
		if at == len(v.dirty) || v.dirty[at].number != land {
			v.insertDirty(at, dirtySector{number: land, clean: true})
		}
		v.dirty[at].base = data
	}
	return nil
}

// FileAt returns the k-th linked file in inode order, wrapping around, and its size in bytes. It
// panics if there are no linked files.
func (d *Disk) FileAt(k uint32) (Ino, int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	files := 0
	for i := range d.table {
		if n := d.table[i].node; !n.dir && n.linked {
			files++
		}
	}
	at := int(k) % files
	for i := range d.table {
		n := d.table[i].node
		if n.dir || !n.linked {
			continue
		}
		if at == 0 {
			return n.ino, n.size
		}
		at--
	}
	panic("disk: no linked files")
}
