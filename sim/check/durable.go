package check

import (
	"encoding/binary"
	"errors"
	"fmt"
	"path"
	"strings"

	"narad/engine"
	"narad/engine/event"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/dispatch"
	"narad/internal/record"
	"narad/segment"
	"narad/sim/model"
	"narad/wal"
)

// When an event reports data as durable, a power loss at that very instant must not be able to take
// the data. The check asks the simulated disk, which knows the contents, sizes and names that syncs
// have covered. A sync that is missing, too early, of the wrong file, or trusted after a failed one
// shows at once, without any crash.
//
// The first element of each path is the data directory. The engine does not have to sync its name.

// Paths are relative to the root of the disk.
const (
	dataDir      = "data"
	ingressPath  = dataDir + "/ingress/produce"
	metaPath     = dataDir + "/metastore"
	pointPath    = ingressPath + "/checkpoint"
	topicsPath   = dataDir + "/topics"
	walSuffix    = ".wal"
	logSuffix    = ".log"
	aheadSlot    = 4096 // bytes of a slot of consumer.ahead
	aheadHeader  = 44   // bytes in front of the payload
	aheadSeq     = 16   // position of the sequence number, u64 little-endian
	aheadLength  = 36   // position of the length of the payload, u32 little-endian
	aheadSum     = 40   // position of the checksum, CRC-32C of all other bytes, u32 little-endian
	wholeFile    = -1
	journalFile  = metaPath + "/topics.journal"
	snapshotFile = metaPath + "/topics.snapshot"
)

// walTail is the end of the ingress log: the file that is written, and its length.
type walTail struct {
	file string
	end  int64
	// the segment whose removal failed last; its return does no harm, because it lies below the
	// checkpoint
	failed uint64
	torn   map[base.Key]bool // partitions whose last window write, or a sync of it, failed
	// a write or a sync of the ingress log failed in this life (WAL-11)
	latched bool
	logs    map[*partition]logTail
}

// logTail is the end of an open partition log.
type logTail struct {
	end      int64 // committed bytes of the newest segment
	poisoned bool  // the log has reported that it takes no more commits until it is opened again
	// Since then the engine learned so from a failed commit, or from a failed round of retention.
	refusedCommit, refusedRound bool
	// commit time of the newest record, unix milliseconds; 0: unknown
	stamp int64
}

// seeDurable compares the promise of an event with the disk.
func (n *Node) seeDurable(v engine.Event) {
	switch v := v.(type) {
	case event.WAL:
		n.durableWAL(v.Event)
	case event.Log:
		if p := n.cycle.all[incKey{v.Key, v.Incarnation}]; p != nil && !p.gone && n.parts[v.Key] == p {
			n.durableLog(p, v.Event)
		}
	case event.Consumer:
		n.durableConsumer(v.Event)
	case dispatch.Checkpointed:
		n.cachedCheckpoint(v.Seq)
	case dispatch.DispatchFailed:
		if !v.Gone {
			n.opensAgain(v.Key, v.Err, func(t *logTail) *bool { return &t.refusedCommit })
		}
	case event.RetentionFailed:
		n.opensAgain(v.Key, v.Err, func(t *logTail) *bool { return &t.refusedRound })
	case event.Opened:
		for _, name := range []string{topicsPath, ingressPath} {
			n.survives("INV-02", "the engine is open", name, 0, 0)
		}
		n.staysGone("INV-10", "the engine is open and was stopped uncleanly from here on", dataDir+"/clean")
		n.durableMetastore("the engine is open")
	case event.TopicCreated:
		n.durableTopic("a topic was created", topicsPath+"/"+v.Topic.Name, v.Topic)
	case event.TopicAltered:
		// otherwise either name may survive, and the next start recognises both
		if _, unplaced := n.expected.unplaced[v.Topic.Name]; !unplaced {
			n.durableTopic("a topic was altered", topicsPath+"/"+v.Topic.Name, v.Topic)
		}
	case event.TopicPurged:
		n.durableTopic("a topic was purged", nextPath(v.Topic.Name, v.Topic.ID), v.Topic)
	case event.TopicDeleted:
		n.durableMetastore("a topic was deleted")
	case event.SetAside:
		n.survives("INV-25", "a directory was set aside", topicsPath+"/"+v.Stale, 0, 0)
	}
}

// survives checks that a power loss could not take the bytes [from, to) of a file, or a name that
// leads to it.
func (n *Node) survives(invariant, what, path string, from, to int64) {
	if lost := n.Machine.Disk().AtStake(path, from, to); lost != "" {
		n.fail(model.Violate(invariant, "%s, and a power loss now could take of %s: %s", what, path, lost))
	}
}

// staysGone checks that a power loss could not bring back a removed name.
func (n *Node) staysGone(invariant, what, path string) {
	if n.Machine.Disk().MayReturn(path) {
		n.fail(model.Violate(invariant, "%s, and a power loss now could bring back %s", what, path))
	}
}

// look reads the visible contents of a file.
func (n *Node) look(path string, at int64, b []byte) int {
	d := n.Machine.Disk()
	_, ino, err := d.Lookup(d.Root(), path)
	if err != nil {
		return 0
	}
	count, _ := d.ReadAt(ino, b, at)
	return count
}

// newest returns the last file in a directory with this suffix and a number up to most, and its
// size.
func (n *Node) newest(dir, suffix string, most uint64) (path string, size int64) {
	d := n.Machine.Disk()
	_, ino, err := d.Lookup(d.Root(), dir)
	if err != nil {
		return "", 0
	}
	entries, _ := d.List(ino)
	limit := fmt.Sprintf("%020d%s", most, suffix)
	for _, e := range entries {
		if strings.HasSuffix(e.Name, suffix) && len(e.Name) == len(limit) && e.Name <= limit {
			path, size = dir+"/"+e.Name, e.Size
		}
	}
	return path, size
}

// durableWAL checks promises W1 to W6 of the ingress log.
func (n *Node) durableWAL(v wal.Event) {
	switch v := v.(type) {
	case wal.Recovered:
		n.tail.torn, n.tail.logs, n.tail.latched = map[base.Key]bool{}, map[*partition]logTail{}, false
		n.tail.file, n.tail.end = n.newest(ingressPath, walSuffix, v.Next)
		n.survives("INV-03", "the ingress log is open", n.tail.file, n.frameAt(v.Checkpoint), wholeFile)
		n.survives("INV-03", "the ingress log is open", pointPath, 0, wholeFile)
	case wal.SegmentRolled:
		n.tail.file, n.tail.end = fmt.Sprintf("%s/%020d%s", ingressPath, v.First, walSuffix), 0
		n.survives("INV-03", "a segment was begun", n.tail.file, 0, 0)
	case wal.Failed:
		n.tail.latched = true
	case wal.RollFailed:
		n.tail.latched = n.tail.latched || failedAt(v.Err, "syncdir")
	case wal.BatchSynced:
		if v.Err == nil && n.tail.latched {
			n.fail(model.Violate("INV-03", "records %d to %d are reported as durable, but the log had failed before in this life (WAL-11)", v.First, v.Next-1))
		}
		// a write without space is undone, or Failed follows
		n.tail.latched = n.tail.latched || v.Err != nil && !vfs.IsNoSpace(v.Err)
		if v.Err == nil {
			n.survives("INV-03", "a batch is reported as durable", n.tail.file, n.tail.end, n.tail.end+int64(v.Bytes))
			n.tail.end += int64(v.Bytes)
		}
	case wal.CheckpointSynced:
		if v.Err == nil {
			n.durableCheckpoint(v.Seq)
		}
	case wal.SegmentRemoved:
		if v.Err != nil {
			n.tail.failed = v.First
		} else if v.First != n.tail.failed {
			n.staysGone("INV-03", "a segment was removed", fmt.Sprintf("%s/%020d%s", ingressPath, v.First, walSuffix))
		}
	}
}

// durableCheckpoint checks that the file durably holds this checkpoint or a later one.
func (n *Node) durableCheckpoint(seq uint64) {
	if n.Machine.Disk().AtStake(pointPath, 0, wholeFile) == "" {
		return // the durable contents are those that were stored last
	}
	if b, there := n.Machine.Disk().DurableFile(pointPath); there && len(b) >= 8 && binary.BigEndian.Uint64(b) < seq {
		n.fail(model.Violate("INV-03", "checkpoint %d is reported as durable, the disk has %d", seq, binary.BigEndian.Uint64(b)))
	}
}

// cachedCheckpoint checks that a killed process leaves this checkpoint, or a later one, in the page
// cache.
func (n *Node) cachedCheckpoint(seq uint64) {
	var b [8]byte
	if n.look(pointPath, 0, b[:]) == len(b) && binary.BigEndian.Uint64(b[:]) < seq {
		n.fail(model.Violate("INV-03", "checkpoint %d is reported as stored, the file holds %d", seq, binary.BigEndian.Uint64(b[:])))
	}
}

// frameAt returns the position of a record's frame in the last file of the ingress log, or the end
// of the file when it has no such frame. The bytes before that position were durable earlier.
func (n *Node) frameAt(seq uint64) int64 {
	var b [record.WALHeaderSize]byte
	for at := int64(0); at < n.tail.end; {
		if n.look(n.tail.file, at, b[:]) < len(b) {
			return at
		}
		h, err := record.ParseWALHeader(b[:])
		if err != nil || h.Sequence >= seq {
			return at
		}
		at += int64(h.Size())
	}
	return n.tail.end
}

// directory returns the path of the partition's directory.
func (p *partition) directory() string {
	return fmt.Sprintf("%s/%s/p%05d", topicsPath, p.key.Topic, p.key.Partition)
}

// durableLog checks promises LOG-02 and LOG-24 of a partition log.
func (n *Node) durableLog(p *partition, v segment.Event) {
	tail := n.tail.logs[p]
	switch v := v.(type) {
	case segment.Recovered:
		tail = logTail{}
		if v.Next > v.Oldest { // a log without records does not hold the time of its last one
			tail.stamp = p.stamp
		}
		if p.logFile, tail.end = n.newest(p.directory(), logSuffix, uint64(v.Next)); p.logFile != "" {
			n.survives("INV-04", "a partition log is open", p.logFile, 0, wholeFile)
		}
	case segment.Rolled:
		tail.end = 0
		p.logFile = fmt.Sprintf("%s/%020d%s", p.directory(), v.Base, logSuffix)
		n.survives("INV-04", "a segment was begun", p.logFile, 0, 0)
	case segment.Committed:
		tail.end += v.Bytes
		n.failPart(p, n.stampsRise(p, tail.stamp, v))
		tail.stamp, p.stamp = v.StampMs, v.StampMs
		if tail.poisoned {
			n.failPart(p, model.Violate("INV-04", "offsets %d to %d were committed to a log that had failed and was not opened again (LOG-25)", v.Base, v.Next-1))
		}
		if p.logFile != "" {
			n.survives("INV-04", "a commit is visible", p.logFile, -v.Bytes, wholeFile)
		}
	case segment.Poisoned:
		tail.poisoned = true
	case segment.CommitFailed:
		n.afterFailedCommit(p, tail, v.Err)
	}
	if n.tail.logs == nil { // no log of this life was opened before
		n.tail.logs = map[*partition]logTail{}
	}
	n.tail.logs[p] = tail
}

// afterFailedCommit checks a log after a failed commit: either it takes no more commits, or it
// durably ends where it did before (LOG-06, LOG-25).
func (n *Node) afterFailedCommit(p *partition, tail logTail, err error) {
	switch d := n.Machine.Disk(); {
	case tail.poisoned:
	case failedAt(err, "sync") || failedAt(err, "syncdir"):
		n.failPart(p, model.Violate("INV-04", "a sync of the log failed, and the log accepts more commits (LOG-25): %v", err))
	case p.logFile != "":
		if info, _, err := d.Lookup(d.Root(), p.logFile); err == nil && info.Size != tail.end {
			n.failPart(p, model.Violate("INV-04", "a commit failed and left %s with %d bytes, %d of them committed (LOG-06)", p.logFile, info.Size, tail.end))
		}
	}
}

// opensAgain checks that a log which takes no more commits is opened again before the engine uses
// it (LOG-25). The parameter told selects the field that records whether the caller already knows.
func (n *Node) opensAgain(key engine.Key, err error, told func(*logTail) *bool) {
	p := n.parts[key]
	tail, known := n.tail.logs[p]
	if p == nil || p.gone || !known || !tail.poisoned {
		return
	}
	var poison *segment.PoisonedError
	if errors.As(err, &poison) && *told(&tail) {
		n.failPart(p, model.Violate("INV-04", "the log had failed, and was used again without being opened again (LOG-25): %v", err))
	}
	*told(&tail) = true
	n.tail.logs[p] = tail
}

// stampsRise checks that no record has an older commit time than its predecessor. before is
// the commit time of the newest record, 0 when unknown. After bit rot, or after a power loss with
// garbage, the log may not know it either.
func (n *Node) stampsRise(p *partition, before int64, v segment.Committed) error {
	if v.StampMs >= before || len(p.rotten) > 0 || len(p.garbage) > 0 || p.garbled || n.meddled[p.key] || n.Machine.Disk().Lied() {
		return nil
	}
	return model.Violate("INV-29", "offset %d is stamped %d, the one before it %d (Q-53)", v.Base, v.StampMs, before)
}

// Unlinked checks the removal of a segment file. It must be durable before that the log begins
// after the segment. Otherwise a crash right now leaves a log whose oldest file is missing
// (RET-04).
func (n *Node) Unlinked(file string) {
	var base uint64
	dir, name := path.Dir(file), path.Base(file)
	key, ok := partitionAt(dir)
	if count, err := fmt.Sscanf(name, "%020d.log", &base); !ok || err != nil || count != 1 || name != fmt.Sprintf("%020d.log", base) {
		return
	}
	p, d := n.parts[key], n.Machine.Disk()
	if p == nil || p.gone || d.Lied() {
		return
	}
	b, there := d.DurableFile(dir + "/" + segment.BoundsFile)
	oldest, found := int64(0), false
	for i := range 2 {
		if cell, err := segment.ParseBounds(b[min(i*segment.BoundsCellAt, len(b)):]); err == nil {
			oldest, found = max(oldest, cell.Oldest), true
		}
	}
	if there && found && oldest <= int64(base) {
		n.failPart(p, model.Violate("INV-29", "%s was removed, and durably the log still begins at offset %d (RET-04)", name, oldest))
	}
}

// partitionAt returns the partition whose directory has this path.
func partitionAt(dir string) (key engine.Key, ok bool) {
	topic := path.Dir(dir)
	key.Topic = path.Base(topic)
	count, err := fmt.Sscanf(path.Base(dir), "p%05d", &key.Partition)
	return key, path.Dir(topic) == topicsPath && err == nil && count == 1 && path.Ext(dir) == ""
}
