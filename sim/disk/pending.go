package disk

import (
	"cmp"
	"slices"
)

type opKind uint8

const (
	opLink   opKind = iota // a new file or directory got a name
	opUnlink               // a name was removed
	opRename               // a name moved and replaced any inode that had the target name
	opSize                 // Ordered only: a journalled, explicit size change
)

// nameOp is an operation on names that no sync has made durable.
type nameOp struct {
	stamp    uint64
	kind     opKind
	isDir    bool // the inode is a directory
	dir      Ino  // the directory of name
	name     string
	ino      Ino // the inode that has the name after the operation
	toDir    Ino // rename: the directory of toName
	toName   string
	replaced Ino   // the inode that lost its name by removal or replacement
	synced   uint8 // which of its directories were synced: syncedDir, syncedToDir

	// Adversarial: stamps of the pending operations that this one depends on. The first `hard` of
	// them become durable together with it.
	deps []uint64
	hard int
}

// The bits of nameOp.synced.
const (
	syncedDir = 1 << iota
	syncedToDir
)

// fullySynced reports whether every directory that the operation changes has been synced.
func (op *nameOp) fullySynced() bool {
	if op.kind == opRename {
		return op.synced == syncedDir|syncedToDir
	}
	return op.synced == syncedDir
}

// touches reports whether the operation changes that name.
func (op *nameOp) touches(dir Ino, name string) bool {
	if op.kind == opSize {
		return false
	}
	isSource := op.dir == dir && op.name == name
	isTarget := op.kind == opRename && op.toDir == dir && op.toName == name
	return isSource || isTarget
}

// inDir reports whether the operation changes a name in that directory.
func (op *nameOp) inDir(dir Ino) bool {
	if op.kind == opSize {
		return false
	}
	renamesInto := op.kind == opRename && op.toDir == dir
	return op.dir == dir || renamesInto
}

// mentions calls fn for each inode that must exist for the operation to be done or undone.
func (op *nameOp) mentions(fn func(Ino)) {
	for _, i := range [...]Ino{op.dir, op.ino, op.toDir, op.replaced} {
		if i != 0 {
			fn(i)
		}
	}
}

// record adds an operation of the current stamp to the pending ones.
func (d *Disk) record(op nameOp) {
	op.stamp = d.stamp
	if d.personality == Adversarial {
		d.depend(&op)
	}
	op.mentions(func(i Ino) { d.own(i).refs++ })
	d.pending = append(d.pending, op)
	if len(d.pending) > maxPendingNames {
		d.commitOldest()
	}
}

// commitOldest makes a quarter of the pending operations durable, oldest first.
func (d *Disk) commitOldest() {
	if d.personality == Ordered {
		d.commit(d.pending[len(d.pending)/4].stamp)
		return
	}
	take := make([]bool, len(d.pending))
	for i := range len(take) / 4 {
		take[i] = true // no operation depends on a later one
	}
	d.applyDurable(take)
}

// depend collects the pending operations that op depends on:
//
//   - the last one on each name that op changes, so that each name goes through its values in
//     order;
//   - when op removes a directory: all operations on names in it, so that a file that was moved out
//     is not lost with the directory;
//   - when op moves a directory to another parent: the last such move, so that no cycle can arise;
//   - softly, the creation of the directory that op links into. Without that directory, a file
//     cannot move there and a new name there means nothing. The dependency is soft for two reasons:
//     a sync of the directory does not make its own name durable, and a new file that moved on does
//     not need the directory where it was made.
func (d *Disk) depend(op *nameOp) {
	need := func(stamp uint64) {
		if stamp != 0 && !slices.Contains(op.deps, stamp) {
			op.deps = append(op.deps, stamp)
		}
	}
	need(d.lastOn(op.dir, op.name))
	if op.kind == opRename {
		need(d.lastOn(op.toDir, op.toName))
	}
	if op.replaced != 0 && op.isDir {
		for i := range d.pending {
			if d.pending[i].inDir(op.replaced) {
				need(d.pending[i].stamp)
			}
		}
	}
	if op.kind == opRename && op.isDir && op.dir != op.toDir {
		if _, ok := d.pendingAt(d.moves); ok {
			need(d.moves)
		}
		d.moves = op.stamp
	}
	op.hard = len(op.deps)

	switch op.kind {
	case opLink:
		need(d.birth(op.dir))
	case opRename:
		need(d.birth(op.toDir))
		if !op.isDir {
			d.detach(op.dir, op.name)
		}
	}
}

// detach removes the dependency of new files with this name on the directory they were created in.
func (d *Disk) detach(dir Ino, name string) {
	for i := range d.pending {
		if op := &d.pending[i]; op.kind == opLink && !op.isDir && op.touches(dir, name) {
			op.deps = op.deps[:op.hard]
		}
	}
}

// lastOn returns the stamp of the last pending operation on a name, or 0 if there is none.
func (d *Disk) lastOn(dir Ino, name string) uint64 {
	for i := len(d.pending) - 1; i >= 0; i-- {
		if d.pending[i].touches(dir, name) {
			return d.pending[i].stamp
		}
	}
	return 0
}

// birth returns the stamp of the pending operation that created a directory, or 0 if it is durable.
func (d *Disk) birth(dir Ino) uint64 {
	for i := range d.pending {
		if op := &d.pending[i]; op.kind == opLink && op.ino == dir {
			return op.stamp
		}
	}
	return 0
}

// pendingAt returns the index of the pending operation with that stamp.
func (d *Disk) pendingAt(stamp uint64) (int, bool) {
	return slices.BinarySearchFunc(d.pending, stamp, func(op nameOp, s uint64) int { return cmp.Compare(op.stamp, s) })
}

// syncNames makes the operations on names in a directory durable, with their dependencies.
func (d *Disk) syncNames(dir Ino) {
	if len(d.pending) == 0 {
		return
	}
	take := make([]bool, len(d.pending))
	taken := false
	// Go backwards, so that an operation is seen before those that it depends on.
	for i := len(d.pending) - 1; i >= 0; i-- {
		op := &d.pending[i]
		if op.dir == dir {
			op.synced |= syncedDir
		}
		if op.toDir == dir {
			op.synced |= syncedToDir
			if d.TargetSyncSuffices {
				op.synced |= syncedDir
			}
		}
		if op.fullySynced() {
			take[i] = true
		}
		if !take[i] {
			continue
		}
		taken = true
		for _, s := range op.deps[:op.hard] {
			if at, ok := d.pendingAt(s); ok {
				take[at] = true
			}
		}
	}
	if taken {
		d.applyDurable(take)
	}
}

// commit writes the journal of an Ordered disk up to stamp.
func (d *Disk) commit(stamp uint64) {
	count := 0
	for count < len(d.pending) && d.pending[count].stamp <= stamp {
		count++
	}
	if count == 0 {
		return
	}
	take := make([]bool, len(d.pending))
	for i := range count {
		take[i] = true
	}
	d.applyDurable(take)
}

// applyDurable makes the chosen pending operations durable.
func (d *Disk) applyDurable(take []bool) {
	var done []nameOp
	keep := d.pending[:0]
	for i := range d.pending {
		if op := d.pending[i]; take[i] {
			done = append(done, op)
		} else {
			keep = append(keep, op)
		}
	}
	clear(d.pending[len(keep):])
	d.pending = keep

	// Reap only at the end: until then, a later operation may still need the inode.
	for i := range done {
		d.applyOne(&done[i])
	}
	for i := range done {
		done[i].mentions(func(ino Ino) { d.own(ino).refs-- })
	}
	for i := range done {
		done[i].mentions(d.reap)
	}
}

// dropDurableName records that one of the inode's names is durably gone.
func (n *inode) dropDurableName() {
	if n.durableAliases > 0 {
		n.durableAliases--
	} else {
		n.durableLinked = false
	}
}

// applyOne applies an operation to the durable state.
func (d *Disk) applyOne(op *nameOp) {
	switch op.kind {
	case opLink:
		set(&d.own(op.dir).durable, op.name, op.ino)
		n := d.own(op.ino)
		if n.durableLinked {
			n.durableAliases++
		}
		n.durableLinked = true
	case opUnlink:
		remove(&d.own(op.dir).durable, op.name)
		d.own(op.replaced).dropDurableName()
	case opRename:
		remove(&d.own(op.dir).durable, op.name)
		set(&d.own(op.toDir).durable, op.toName, op.ino)
		d.own(op.ino).durableLinked = true
		if op.replaced != 0 {
			d.own(op.replaced).dropDurableName()
		}
	case opSize:
		n := d.own(op.ino)
		count := 0
		for count < len(n.sizes) && n.sizes[count].stamp <= op.stamp {
			count++
		}
		d.syncSizes(n, count)
	}
}
