package check

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"

	"narad/committer"
	"narad/engine"
	"narad/internal/base"
	"narad/sim/model"
)

// durableConsumer checks promises COM-15, COM-23 and COM-29 of consumer state.
func (n *Node) durableConsumer(v committer.Event) {
	switch v := v.(type) {
	case committer.WindowWritten:
		if n.tail.torn == nil { // no log of this life was opened before
			n.tail.torn = map[base.Key]bool{}
		}
		if v.Err == nil || failedAt(v.Err, "write") {
			n.tail.torn[v.Key] = v.Err != nil
		}
		if p := n.partOf(v.Key); v.Err == nil && p != nil {
			n.holdsRecord(p, "a window was written", v.Slot, v.Sequence)
		}
	case committer.Primed:
		if v.Err == nil {
			delete(n.tail.torn, v.Key)
		}
		if p := n.partOf(v.Key); v.Err == nil && p != nil && !p.gone {
			n.durableSlot(p, "a partition was primed", v.Anchor)
		}
	case committer.WrittenOut:
		switch {
		case v.Err == nil && n.tail.torn[v.Key]:
			n.fail(model.Violate("INV-12", "%v was written out, the last write of its window, or a sync of it, had failed (COM-16)", v.Key))
		case failedAt(v.Err, "sync") && n.tail.torn != nil:
			n.tail.torn[v.Key] = true
		}
		if p := n.partOf(v.Key); v.Err == nil && p != nil && !p.gone {
			n.holdsRecord(p, "a window was written out", v.Slot, v.Sequence)
			n.durableSlot(p, "a window was written out", v.Slot)
		}
	case committer.OffsetFileWritten:
		if p := n.partOf(v.Key); v.Err == nil && p != nil && !p.gone {
			if v.Durable {
				n.survives("INV-14", "consumer.offset was levelled", p.directory()+"/"+committer.OffsetFile, 0, wholeFile)
			}
			n.holdsFrontier(p, v.Frontier)
		}
	}
}

// failedAt reports whether the error comes from a file call of this kind. A call that was never
// made changes nothing.
func failedAt(err error, op string) bool {
	var failed *fs.PathError
	return errors.As(err, &failed) && failed.Op == op
}

// holdsRecord checks that the visible contents of a slot are the complete record that the event
// describes.
func (n *Node) holdsRecord(p *partition, what string, slot int, sequence uint64) {
	var b [aheadSlot]byte
	held := n.look(p.directory()+"/"+committer.AheadFile, int64(slot)*aheadSlot, b[:])
	if held == 0 || n.unaccountable(p) {
		return // the directory was moved meanwhile
	}
	end := aheadHeader + int64(binary.LittleEndian.Uint32(b[aheadLength:]))
	sum := func() uint32 {
		table := crc32.MakeTable(crc32.Castagnoli)
		return crc32.Update(crc32.Checksum(b[:aheadSum], table), table, b[aheadHeader:end])
	}
	if has := binary.LittleEndian.Uint64(b[aheadSeq:]); has != sequence || end > aheadSlot || binary.LittleEndian.Uint32(b[aheadSum:]) != sum() {
		n.failPart(p, model.Violate("INV-12", "%s with sequence number %d, and slot %d does not hold it whole: its own is %d", what, sequence, slot, has))
	}
}

// holdsFrontier checks that consumer.offset holds the frontier that was written.
func (n *Node) holdsFrontier(p *partition, frontier int64) {
	var b [8]byte
	held := n.look(p.directory()+"/"+committer.OffsetFile, 0, b[:])
	if has := int64(binary.BigEndian.Uint64(b[:])); held > 0 && has != frontier && !n.unaccountable(p) {
		n.failPart(p, model.Violate("INV-14", "%d was written to consumer.offset, which holds %d", frontier, has))
	}
}

// unaccountable reports whether something other than the engine may have changed the files of a
// partition.
func (n *Node) unaccountable(p *partition) bool {
	return p.gone || p.left || n.meddled[p.key] || n.Machine.Disk().Lied()
}

// durableSlot checks the record in a slot; for slot -1 only the name of the file.
func (n *Node) durableSlot(p *partition, what string, slot int) {
	path := p.directory() + "/" + committer.AheadFile
	var header [aheadHeader]byte
	from := int64(max(slot, 0)) * aheadSlot
	if slot < 0 || n.look(path, from, header[:]) < len(header) {
		n.survives("INV-12", what, path, 0, 0)
		return
	}
	n.survives("INV-12", what, path, from, from+aheadHeader+int64(binary.LittleEndian.Uint32(header[aheadLength:])))
}

// durableTopic checks everything that belongs to a new topic: its directory, its incarnation, its
// partitions, and the metastore.
func (n *Node) durableTopic(what, dir string, t engine.Topic) {
	if n.cluster != nil {
		return // the record comes first, and the directories follow
	}
	n.survives("INV-25", what, dir+"/incarnation", 0, wholeFile)
	for i := range t.Partitions {
		n.survives("INV-25", what, fmt.Sprintf("%s/p%05d", dir, i), 0, 0)
	}
	n.durableMetastore(what)
}

// durableMetastore checks the files of a metastore without Raft.
func (n *Node) durableMetastore(what string) {
	n.survives("INV-25", what, snapshotFile, 0, wholeFile)
	n.survives("INV-25", what, journalFile, 0, wholeFile)
}

// durableAtStop checks the state after a graceful stop.
func (n *Node) durableAtStop() {
	n.allConfirmed()
	if left := n.Machine.Disk().Held(""); left > 0 {
		n.fail(model.Violate("INV-32", "the engine was stopped, and %d files and directories are still open", left))
	}
	for _, p := range n.order {
		if p.slots.levelled && !n.unaccountable(p) { // COM-31
			n.survives("INV-10", "the engine was stopped", p.directory()+"/"+committer.OffsetFile, 0, wholeFile)
		}
		p.slots.levelled = false
		if n.parts[p.key] == p && !n.unaccountable(p) {
			n.durablySettled(p)
		}
	}
	n.survives("INV-10", "the engine was stopped", dataDir+"/clean", 0, wholeFile)
	n.survives("INV-10", "the engine was stopped", pointPath, 0, wholeFile)
}
