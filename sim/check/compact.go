package check

import (
	"bytes"
	"fmt"
	"path"
	"slices"

	"narad/engine"
	"narad/internal/record"
	"narad/segment"
	"narad/sim/disk"
	"narad/sim/model"
)

// This file checks compaction in topics that delete acked messages (RCL-06). Compaction rewrites a
// segment, and replaces each settled record with a tombstone: a stub without the payload.
//
// Just before the new file replaces the segment, the checker reads both from the disk. The new file
// must be durable, and must differ only by tombstones for records that are durably settled. A
// tombstone waives nothing else: its only permitted effect is that a replay of its offset gets a
// 410.

// storedRecord is a record in a segment's file.
type storedRecord struct {
	record.Record
	origin record.Origin
}

// recordsIn decodes a segment up to its first corrupt frame.
func recordsIn(b []byte) (all []storedRecord) {
	for {
		frame, size, err := record.ParseFrame(b)
		if err != nil {
			return all
		}
		origins, _ := frame.Origins()
		for i, raw := range frame.Records() {
			r, _ := record.ParseRecord(raw)
			r.Fields = r.Fields.OfMessage()
			all = append(all, storedRecord{r, origins.At(i)})
		}
		b = b[size:]
	}
}

// fileContents returns a file as a process would read it, or nil. It takes no simulated time.
func fileContents(d *disk.Disk, file string) []byte {
	info, ino, err := d.Lookup(d.Root(), file)
	if err != nil {
		return nil
	}
	b := make([]byte, info.Size)
	n, _ := d.ReadAt(ino, b, 0)
	return b[:n]
}

// Rewritten checks that a compacted file in dir has each record of its segment, or a tombstone with
// the record's origin and commit time. It returns the offsets of the new tombstones.
func Rewritten(d *disk.Disk, dir string, v segment.Compacting) (dropped []int64, _ error) {
	file := dir + "/" + v.File
	was := recordsIn(fileContents(d, dir+"/"+segment.File{Base: v.Base}.Name()))
	now := recordsIn(fileContents(d, file))
	if int64(len(now)) != v.End-v.Base {
		return nil, model.Violate("RCL-06", "%s has %d records instead of %d", model.File(file), len(now), v.End-v.Base)
	}
	if lost := d.ContentsAtRisk(file); lost != "" && !d.Lied() {
		return nil, model.Violate("RCL-06", "%s replaces a segment, but is not durable: %s", model.File(file), lost)
	}
	for i, r := range now {
		offset, tombstone := v.Base+int64(i), r.Fields.IsTombstone()
		unreadable := i >= len(was) // the segment has rotted since it was read
		if tombstone && (unreadable || !was[i].Fields.IsTombstone()) {
			dropped = append(dropped, offset)
		}
		if unreadable {
			continue
		}
		old := was[i]
		same := bytes.Equal(r.Key, old.Key) && bytes.Equal(r.Fields, old.Fields) &&
			bytes.Equal(r.Payload, old.Payload)
		if r.origin != old.origin || r.CommittedMs != old.CommittedMs || (!same && !tombstone) {
			return nil, model.Violate("RCL-06", "%s has changed the record at offset %d", model.File(file), model.Offset(offset))
		}
	}
	return dropped, nil
}

// compacting checks that only records whose ack would survive a power loss become tombstones. If a
// power loss undid the ack, the message would be due again, but its payload would be gone.
func (n *Node) compacting(p *partition, v segment.Compacting) error {
	if p.gone {
		return nil
	}
	dropped, err := Rewritten(n.Machine.Disk(), p.directory(), v)
	if err != nil {
		return err
	}
	if t := n.topicOf(p); !t.DeleteAcked && v.End > p.ages.keptFrom {
		if p.topic.RetentionMs == 0 {
			return model.Violate("RCL-06", "offsets below %d were compacted in an ordinary topic", v.End)
		}
		if err := n.retention.checkOldEnough(p, v.Base, v.End-1); err != nil {
			return err
		}
		n.Goal("RTY-03 kept")
	}
	for _, offset := range dropped {
		if !p.model.IsDurablySettled(offset) {
			return model.Violate("RCL-06", "offset %d was compacted, but is not durably settled", model.Offset(offset))
		}
	}
	n.noteDroppedIDs(p, v)
	p.ages.compacted = append(p.ages.compacted, dropped...)
	n.Goal("RCL-06 compacted")
	if c := n.cluster; c != nil && c.state.Parent(p.key.Topic) != "" {
		n.Goal("RCL-06 compacted a child")
	}
	return nil
}

// noteDroppedIDs notes the records whose tombstones no longer have their deduplication hash. For
// deduplication they count as removed (RCL-05).
func (n *Node) noteDroppedIDs(p *partition, v segment.Compacting) {
	for i, r := range recordsIn(fileContents(n.Machine.Disk(), p.directory()+"/"+v.File)) {
		offset := int(v.Base) + i
		if _, kept := r.Fields.Hash(); !kept && offset < len(p.records) {
			n.noteRemovedOriginal(p, p.records[offset])
		}
	}
}

// MayBeCompacted reports whether a tombstone may have replaced a record.
func (n *Node) MayBeCompacted(key engine.Key, offset int64) bool {
	has := func(p *partition) bool { return p.key == key && slices.Contains(p.ages.compacted, offset) }
	return slices.ContainsFunc(n.order, has)
}

// Oversized describes a log in dir that takes more space than its unsettled messages justify, or
// returns "" (RCL-06). The log must have had time to be compacted. Payloads count with their
// uncompressed size, because a workload's payloads are mostly padding.
func Oversized(d *disk.Disk, dir string, openBytes int) string {
	const perRecord, perLog = 100, 96 << 10
	_, ino, err := d.Lookup(d.Root(), dir)
	if err != nil {
		return ""
	}
	files, _ := d.List(ino)
	size, limit := 0, 3*openBytes+perLog
	for _, f := range files {
		if ext := path.Ext(f.Name); ext != logSuffix && ext != ".tmp" {
			continue
		}
		payloads := 0
		for _, r := range recordsIn(fileContents(d, dir+"/"+f.Name)) {
			payloads += len(r.Payload)
			limit += perRecord
		}
		size += max(payloads, int(f.Size))
	}
	if size <= limit {
		return ""
	}
	return fmt.Sprintf("%s takes %d bytes for open messages of %d", dir, size, openBytes)
}
