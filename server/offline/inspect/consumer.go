package inspect

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"math"

	"narad/committer"
	"narad/engine/topicdir"
	"narad/env/vfs"
)

// identity returns the identity that the engine gives the committer for this partition. It binds
// consumer state to an incarnation.
func (o owner) identity() uint64 {
	if !o.known {
		return 0 // unknown: any identity is accepted
	}
	h := fnv.New64a()
	h.Write([]byte(o.incarnation))
	h.Write(binary.LittleEndian.AppendUint32(nil, uint32(o.partition)))
	return h.Sum64()
}

// aheadFile reads a consumer.ahead. Slots that belong to another partition are described but not
// used.
func (x *inspector) aheadFile(d vfs.Dir, n *Node, o owner) {
	slots, err := committer.ReadSlots(d, o.identity())
	if err != nil {
		x.unread(n, err)
		return
	}
	raw := x.slotHeads(d)
	n.Ahead = &AheadFile{Newest: slots.Newest}
	for i := range slots.Slot {
		n.Ahead.Slots[i] = slotOf(i, slots, raw[i], o)
	}

	x.checkSlots(n, slots)
	if slots.Size > 2*aheadSlotSize {
		x.warn(n, 2*aheadSlotSize, "ahead-size",
			fmt.Sprintf("the file has %d bytes, but two slots need only %d",
				n.Size, 2*aheadSlotSize),
			"None: bytes after the second slot are never read.")
	}

	if w := slots.Newest; w >= 0 {
		s := slots.Slot[w].State
		n.Summary = settledText(s.Committed, len(s.Ahead), ranges(s.Ahead))
		n.Summary += fmt.Sprintf(" (slot %d, sequence %d)", w, slots.Slot[w].Sequence)
	} else {
		n.Summary = "no usable slot; nothing settled"
	}
}

// slotHeads returns the leading bytes of both slots, where present.
func (x *inspector) slotHeads(d vfs.Dir) (heads [2][]byte) {
	f, err := d.Open(aheadName)
	if err != nil {
		return heads // ReadSlots reports the same error
	}
	defer f.Close()
	for i := range heads {
		b := make([]byte, 16)
		got, _ := f.ReadAt(b, int64(i)*aheadSlotSize)
		heads[i] = b[:got]
	}
	return heads
}

// slotOf describes slot i. head holds its first bytes, which are shown even if it is unusable.
func slotOf(i int, slots committer.Slots, head []byte, o owner) Slot {
	r := slots.Slot[i]
	s := Slot{Offset: int64(i) * aheadSlotSize}
	if errors.Is(r.Err, committer.ErrBlank) {
		s.State, s.Why = "blank", "never written"
		return s
	}

	if len(head) > 5 { // four bytes of magic, the version and the encoding
		s.Magic = preview(head[:4])
		s.Version = int(head[4])
		s.Encoding = slotEncodings[head[5]]
	}
	if r.Err == nil || errors.Is(r.Err, committer.ErrForeign) {
		s.Identity = fmt.Sprintf("%016x", r.Identity)
		s.Sequence = r.Sequence
		s.Frontier = r.State.Committed
		s.Ahead = len(r.State.Ahead)
		s.Ranges = ranges(r.State.Ahead)
	}
	if o.known && s.Identity != "" {
		owned := r.Identity == o.identity()
		s.Owned = &owned
	}

	switch {
	case r.Err != nil:
		s.State = "unusable"
		s.Why = slotReason(r.Err)
	case i == slots.Newest:
		s.State, s.Why = "newest", "highest sequence; recovery uses it as the anchor"
	default:
		s.State, s.Why = "older", r.Lost+"; the next tick writes here"
	}
	return s
}

// slotEncodings names the ways in which a slot stores the offsets that are acked ahead.
var slotEncodings = map[byte]string{1: "bitmap", 2: "runs"}

// slotReason says in plain words why a slot is unusable.
func slotReason(err error) string {
	if c, ok := errors.AsType[*committer.CorruptError](err); ok {
		err = c.Cause
	}
	switch {
	case errors.Is(err, committer.ErrChecksum):
		return "the checksum does not match"
	case errors.Is(err, committer.ErrMagic):
		return "it does not begin with NAAH"
	case errors.Is(err, committer.ErrForeign):
		return "it belongs to another partition or incarnation"
	}
	return err.Error()
}

// checkSlots reports unusable slots. A crash can tear one slot, which is normal as long as the
// other is intact.
func (x *inspector) checkSlots(n *Node, slots committer.Slots) {
	for i, r := range slots.Slot {
		if r.Err == nil || errors.Is(r.Err, committer.ErrBlank) {
			continue
		}
		at := int64(i) * aheadSlotSize
		what := fmt.Sprintf("slot %d is unusable: %s", i, slotReason(r.Err))
		malformed := errors.Is(r.Err, committer.ErrChecksum) ||
			errors.Is(r.Err, committer.ErrMagic) ||
			errors.Is(r.Err, committer.ErrLength)
		torn := malformed && !x.clean // a clean shutdown tears nothing

		other := slots.Slot[1-i]
		switch {
		case torn && other.Err == nil:
			x.note(n, at, "slot-torn",
				what+"; the other is intact",
				"Expected after a power loss during a tick. The other slot is used; "+
					"at most about a second of acks is lost, and those messages are redelivered.")
		case other.Err == nil:
			x.damage(n, at, aheadSlotSize, "slot",
				what+"; the other is intact",
				fmt.Sprintf("If this was the newer slot, recent acks are lost and messages above "+
					"offset %d may be redelivered. No messages are lost.", other.State.Committed),
				adviceState)
		case torn && errors.Is(other.Err, committer.ErrBlank):
			x.warn(n, at, "slot-first",
				what+"; the other was never written",
				"Expected after a power loss during a partition's first tick, "+
					"in which case no durable ack is lost. Any older acks that are not in "+
					"consumer.offset are lost, and those messages are redelivered.")
		default:
			state := "also unusable"
			if errors.Is(other.Err, committer.ErrBlank) {
				state = "blank"
			}
			x.damage(n, at, aheadSlotSize, "slot",
				what+"; the other is "+state,
				"Recovery falls back to consumer.offset, if present, "+
					"which may be up to 30 seconds older. Messages acked since then are "+
					"redelivered. No messages are lost.",
				adviceState)
		}
	}
}

// offsetFile reads a consumer.offset.
func (x *inspector) offsetFile(d vfs.Dir, n *Node) {
	_, r, err := committer.Recover(onlyOffset{d}, 0, math.MaxInt64)
	if err != nil {
		x.unread(n, err)
		return
	}
	switch {
	case r.OffsetErr != nil:
		n.Summary = "ignored"
		var c *committer.CorruptError
		cause := r.OffsetErr
		if errors.As(cause, &c) {
			cause = c.Cause
		}
		x.damage(n, 0, n.Size, "offset", fmt.Sprintf("no valid frontier: %v", cause),
			"The file is ignored; recovery uses only consumer.ahead.", adviceState)
	case n.Size == 0:
		n.Summary = "empty; ignored"
	default:
		n.Frontier = &r.OffsetFrontier
		n.Summary = settledText(r.OffsetFrontier, 0, "")
	}
}

// onlyOffset hides a partition directory's consumer.ahead, so that committer.Recover reports on
// consumer.offset alone.
type onlyOffset struct{ vfs.Dir }

// Open implements vfs.Dir.
func (d onlyOffset) Open(name string) (vfs.File, error) {
	return alias{d.Dir, offsetName, offsetName}.Open(name)
}

// cursorsShown is the maximum number of children named in a file's summary.
const cursorsShown = 5

// cursorFile inspects the file that records how far each child has copied a partition.
func (x *inspector) cursorFile(d vfs.Dir, n *Node) {
	file, err := topicdir.ReadCursors(d)
	if err != nil && !errors.Is(err, topicdir.ErrDamaged) {
		x.unread(n, err)
		return
	}
	if err != nil {
		n.Summary = "damaged child cursors"
		x.damage(n, 0, n.Size, "cursors", err.Error(),
			"Each child is resent all records since it was attached, and stores those it is missing.",
			adviceNone)
		return
	}

	n.Cursors = file.Cursors
	n.Summary = plural(int64(len(file.Cursors)), "child", "children")
	for _, c := range file.Cursors[:min(len(file.Cursors), cursorsShown)] {
		n.Summary += fmt.Sprintf("; %q continues at offset %d", c.Child, c.Next)
	}
}
