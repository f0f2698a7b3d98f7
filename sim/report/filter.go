package report

import (
	"fmt"
	"slices"
	"strings"

	"narad/committer"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/internal/base"
	"narad/segment"
	"narad/sim"
	"narad/sim/workload"
	"narad/wal"
)

// minor reports whether an event is routine, occurring at every start or pump pass.
func minor(v engine.Event) bool {
	switch v := v.(type) {
	case event.PumpPass, event.PumpPutBack, event.Opened, event.LeaseTableOpened,
		event.TopicCreated, dispatch.Stored, event.ConsumerSnapshot, event.LimitsSet,
		event.LedgerOpened, event.LedgerRead, event.LedgerSyncing,
		dispatch.Routed, dispatch.CallBegan, dispatch.CallEnded:
		return true
	case event.Log:
		_, recovered := v.Event.(segment.Recovered)
		return recovered
	case event.WAL:
		_, recovered := v.Event.(wal.Recovered)
		return recovered
	}
	return false
}

// concerns reports whether an event belongs in the trace.
func (f *Focus) concerns(e Event) bool {
	// On the nodes that the check does not name, only the subject matters; see rankOf.
	hasSubject := f.cluster && len(f.subject.messages)+len(f.subject.groups) > 0
	if e.Node != f.Node && (f.Node != "" || hasSubject) {
		return false
	}
	if _, ok := e.Event.Event.(event.Opened); ok {
		return true
	}
	whole := f.whole()
	unfocused := whole && f.Key.Topic == "" // the failure does not even name a partition
	if f.ofIngress() {
		switch v := e.Event.Event.(type) {
		case event.WAL:
			return f.concernsWAL(v.Event)
		case event.Accepted, dispatch.Checkpointed:
			return true
		}
		return false
	}
	switch v := e.Event.Event.(type) {
	case event.Accepted:
		return f.concernsRecord(v.Key, v.Seq)
	case dispatch.Recognised:
		return f.concernsRecord(v.Key, v.Seq)
	case dispatch.Dispatched:
		// A checkpoint depends on the commits of all other records.
		return f.concernsRecord(v.Key, v.Seq) || f.Invariant == "INV-03"
	case event.WAL:
		return f.concernsWAL(v.Event)
	case event.Log:
		switch c := v.Event.(type) {
		case segment.Committed:
			return f.isPart(v.Key) && (whole || f.wide || f.hasOffset(c.Base, c.Next))
		case segment.Rolled, segment.Closed:
			return false
		}
		return f.isPart(v.Key)
	case event.Consumer:
		return f.concernsConsumer(v.Event)
	case event.LeaseTableOpened:
		return f.isPart(v.Key)
	case event.WaiterJoined, event.WaiterLeft, event.WaiterServed, event.PumpPass, event.PumpPutBack:
		ofWaiters := f.Invariant == "INV-17" || f.Invariant == "INV-19"
		return unfocused || (ofWaiters && f.Key.Topic == topicOf(v))
	case event.ConsumerSnapshot:
		return unfocused || (f.Key == v.Key && f.ofCommitter())
	case dispatch.Checkpointed:
		return unfocused
	case event.Withheld:
		return unfocused || (f.Key == v.Key && f.ofLeases())
	case event.LimitsSet:
		return f.Key == v.Key && f.ofLeases()
	case event.LeasesExpired:
		return f.isPart(v.Key)
	case event.LedgerOpened:
		return f.isPart(v.Key)
	case event.LedgerFailed:
		return f.isPart(v.Key)
	case event.LedgerSpilled:
		return f.Key == v.Key && f.ofLedger()
	case event.LedgerRead:
		return f.Key == v.Key && f.ofLedger()
	case event.LedgerSynced:
		return f.Key == v.Key && f.ofLedger()
	case event.LedgerWritten:
		return f.Key == v.Key && f.ofLedger()
	case event.Forwarding:
		return f.isPart(v.Key) &&
			(whole || slices.ContainsFunc(v.Offsets, func(o int64) bool { return f.hasOffset(o, o+1) }))
	case event.TopicCreated:
		return whole && (f.Key.Topic == "" || f.Key.Topic == v.Topic.Name)
	case event.TopicOpened:
		return false
	}
	key, offset, ok := about(e.Event.Event)
	if !ok {
		key = keyOf(e.inner())
		return whole && (key.Topic == "" || f.isPart(key))
	}
	return f.isPart(key) && (whole || (f.wide && f.Key == key) || f.hasOffset(offset, offset+1))
}

// concernsRecord reports whether a WAL record for the partition k belongs in the trace.
func (f *Focus) concernsRecord(k engine.Key, seq uint64) bool {
	showsPartition := (f.wide && f.Key == k) || (f.whole() && f.isPart(k))
	return showsPartition || f.hasSeq(seq, seq+1)
}

// topicOf returns the topic of an event about parked requests.
func topicOf(v engine.Event) string {
	switch v := v.(type) {
	case event.WaiterJoined:
		return v.Waiter.Topic
	case event.WaiterLeft:
		return v.Waiter.Topic
	case event.WaiterServed:
		return v.Waiter.Topic
	case event.PumpPass:
		return v.Topic
	case event.PumpPutBack:
		return v.Waiter.Topic
	}
	return ""
}

// everything reports whether the subject of the failure is unknown.
func (f *Focus) everything() bool {
	return f.whole() && f.Key.Topic == "" && len(f.Files) == 0 && f.Invariant != ""
}

// ofTopic reports whether a call creates, changes or deletes a topic.
func ofTopic(c workload.Call) bool { return strings.HasSuffix(c.Name, " topic") }

// core reports whether an event is about the failure itself: its offsets, or the subject of its
// check.
func (f *Focus) core(v engine.Event) bool {
	switch v := v.(type) {
	case event.Consumer:
		return f.ofCommitter()
	case event.Withheld:
		return true
	case event.ConsumerSnapshot:
		return f.ofCommitter() && !f.whole()
	case event.WAL:
		if _, ok := v.Event.(wal.CheckpointStored); ok {
			return f.Invariant == "INV-03"
		}
	}
	return f.named(v) || (f.whole() && !minor(v))
}

// whole reports whether the failure names no specific offset or record.
func (f *Focus) whole() bool { return len(f.Offsets) == 0 && len(f.Records) == 0 }

// named reports whether an event is about one of the offsets or records of the failure.
func (f *Focus) named(v engine.Event) bool {
	switch v := v.(type) {
	case event.Accepted:
		return f.hasSeq(v.Seq, v.Seq+1)
	case dispatch.Dispatched:
		return f.hasSeq(v.Seq, v.Seq+1)
	case dispatch.Recognised:
		return f.hasSeq(v.Seq, v.Seq+1)
	}
	_, offset, ok := about(v)
	return ok && f.hasOffset(offset, offset+1)
}

// maxFileCalls limits a trace to its newest file calls.
const maxFileCalls = 40

// fileCalls returns the file calls that determine the subject's durability: changes to the WAL, the
// partition log or the committer's files.
func (f *Focus) fileCalls(calls []DiskCall) (list []DiskCall) {
	if len(f.Files) > 0 {
		return f.callsOn(calls)
	}
	for _, c := range calls {
		if f.changesNode(c) && f.dependsOn(c.Path) {
			list = append(list, c)
		}
	}
	return list[max(0, len(list)-maxFileCalls):]
}

// changesNode reports whether a call can change the files of the failing node.
func (f *Focus) changesNode(c DiskCall) bool {
	return c.Machine == f.Node && c.Op != sim.OpRead && c.Op != sim.OpOpen
}

// dependsOn reports whether the failed check is about the durability of the file at path.
func (f *Focus) dependsOn(path string) bool {
	dir := fmt.Sprintf("/%s/p%05d", f.Key.Topic, f.Key.Partition)
	switch {
	case f.Invariant == "INV-02", f.Invariant == "INV-03":
		isWAL := strings.HasSuffix(path, ".wal") || strings.HasSuffix(path, "/produce")
		return isWAL && len(f.Records) > 0
	case f.Invariant == "INV-04":
		return strings.Contains(path, dir+"/") && strings.HasSuffix(path, ".log")
	case f.ofCommitter():
		return strings.HasSuffix(path, dir) || strings.Contains(path, dir+"/consumer.")
	}
	return false
}

// callsOn returns the calls on the files named by the failure and on their directory entries.
func (f *Focus) callsOn(calls []DiskCall) (list []DiskCall) {
	for _, c := range calls {
		if !f.changesNode(c) {
			continue
		}
		if slices.ContainsFunc(f.Files, func(file string) bool { return onPath(c, file) }) {
			list = append(list, c)
		}
	}
	return list[max(0, len(list)-maxFileCalls):]
}

// onPath reports whether a call affects a file, its directory entry or a directory on its path.
func onPath(c DiskCall, file string) bool {
	renames := c.Op == sim.OpRename && strings.Contains(c.Text, baseName(file))
	return c.Path == file || renames || strings.HasPrefix(file, c.Path+"/")
}

func baseName(path string) string { return path[strings.LastIndexByte(path, '/')+1:] }

// about returns the partition and the offset of an event that is about one message.
func about(v engine.Event) (engine.Key, int64, bool) {
	switch v := v.(type) {
	case event.Leased:
		return v.Key, v.Lease.Offset, true
	case event.Delivered:
		return v.Key, v.Offset, true
	case event.Replayed:
		return v.Key, v.Offset, true
	case event.Acked:
		return v.Key, v.Offset, true
	case event.LeaseEnded:
		return v.Key, v.Offset, true
	case event.LeaseExtended:
		return v.Key, v.Lease.Offset, true
	case event.HandleRefused:
		return v.Key, v.Handle.Offset, true
	case event.CorruptSkipped:
		return v.Key, v.Offset, true
	case event.LedgerChanged:
		return v.Key, v.Offset, true
	case event.DeadLettered:
		return v.Key, v.Entry.Offset, true
	}
	return engine.Key{}, 0, false
}

// isPart reports whether k may be the failing partition. Any may, if the failure names none.
func (f *Focus) isPart(k engine.Key) bool { return f.Key.Topic == "" || f.Key == k }

func (f *Focus) hasOffset(from, to int64) bool {
	return slices.ContainsFunc(f.Offsets, func(o int64) bool { return o >= from && o < to })
}

func (f *Focus) hasSeq(from, to uint64) bool {
	return slices.ContainsFunc(f.Records, func(s uint64) bool { return s >= from && s < to })
}

func (f *Focus) concernsWAL(v wal.Event) bool {
	switch v := v.(type) {
	case wal.BatchSynced:
		return (len(f.Records) == 0 && f.Key.Topic == "") || f.hasSeq(v.First, v.Next)
	case wal.SegmentRemoved:
		return f.hasSeq(v.First, v.Next)
	case wal.CheckpointStored, wal.CheckpointSynced:
		return f.Invariant == "INV-03" || f.Invariant == "INV-02"
	case wal.SegmentRolled, wal.SegmentPrepared:
		return f.ofIngress()
	}
	return true
}

// ofIngress reports whether WAL files are the failure's only known subject.
func (f *Focus) ofIngress() bool {
	return f.whole() && f.Key.Topic == "" &&
		slices.ContainsFunc(f.Files, func(p string) bool {
			return strings.HasPrefix(p, "data/ingress/")
		})
}

func (f *Focus) concernsConsumer(v committer.Event) bool {
	var k base.Key
	switch v := v.(type) {
	case committer.Primed:
		k = v.Key
	case committer.WindowWritten:
		k = v.Key
	case committer.WrittenOut:
		k = v.Key
	case committer.OffsetFileWritten:
		k = v.Key
	case committer.Abandoned:
		k = v.Key
	default:
		return false
	}
	if !f.ofCommitter() {
		return false
	}
	return f.Key.Topic != "" && k.Topic == f.Key.Topic && k.Partition == f.Key.Partition
}

// ofLeases reports whether the failed check is about which offsets may be leased.
func (f *Focus) ofLeases() bool {
	switch f.Invariant {
	case "INV-05", "INV-16", "INV-17", "INV-18", "INV-24", "INV-31":
		return true
	}
	return false
}

// ofLedger reports whether the failed check is about a ledger's files or memory.
func (f *Focus) ofLedger() bool {
	return slices.Contains([]string{"RTY-03", "RTY-08", "RTY-13", "RTY-14"}, f.Invariant)
}

// ofCommitter reports whether the failed check is about the consumer state on the disk.
func (f *Focus) ofCommitter() bool {
	switch f.Invariant {
	case "INV-08", "INV-09", "INV-10", "INV-11", "INV-12", "INV-13", "INV-14", "INV-25":
		return true
	}
	return false
}

func (f *Focus) produced(c workload.Call) bool {
	return slices.ContainsFunc(c.Messages, func(m int) bool { return slices.Contains(f.subject.messages, m) })
}
