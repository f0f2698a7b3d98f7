package workload

import (
	"bytes"
	"maps"
	"math"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"narad/engine"
	"narad/env/vfs"
	"narad/internal/record"
	"narad/sim/check"
	"narad/sim/disk"
	"narad/sim/history"
)

// A fault that destroys data excuses the loss of the messages that it has destroyed, and of no
// others. This file finds those messages by reading the simulated disks. Every payload begins with
// its message's number, so they can be found even in a damaged file.

// claims is a set of messages, each in one topic.
type claims map[check.Claim]bool

// names returns the set as the Messages of a fault.
func (c claims) names() map[string][]string {
	byTopic := map[string][]string{}
	for claim := range c { // order-free: the lists are sorted below
		byTopic[claim.Topic] = append(byTopic[claim.Topic], strconv.Itoa(claim.Message))
	}
	for _, names := range byTopic { // order-free: each on its own
		slices.Sort(names)
	}
	return byTopic
}

// recordLoss records a fault that has destroyed some messages, or the files of some partitions.
func (n *node) recordLoss(kind history.FaultKind, lost claims, hit []history.Partition) {
	h := n.history
	h.Faults[h.add(kind, n.name, 0, hit)].Messages = lost.names()
}

// recordRot records a flipped bit in a frame with these messages.
func (n *node) recordRot(topic string, ids []int) {
	lost := claims{}
	for _, id := range ids {
		lost[check.Claim{Topic: topic, Message: id}] = true
	}
	n.recordLoss(history.Corrupt, lost, noPartitions)
}

// ownedBy returns the partitions with one copy that are assigned to n.
func (f *clusterRun) ownedBy(n *node) []history.Partition {
	owned, state := noPartitions, f.quorum.State()
	for _, topic := range state.TopicNames() {
		for index, a := range state.Placement(topic).All() {
			if !a.Replicated() && a.Owner == n.name {
				owned = append(owned, history.Partition{Topic: topic, Index: int(index)})
			}
		}
	}
	return owned
}

// lostWith returns the messages of one-copy topics that are lost when the nodes in from get new
// volumes. Each gets a copy of its snapshot, or of its own files if the snapshot is nil. A message
// is lost if it is on an old volume, and is neither in a snapshot nor durable at its partition's
// owner.
func (f *clusterRun) lostWith(from map[*node]*snapshot) claims {
	topics := f.recorders[0].oneCopyTopics()
	lost, safe := claims{}, claims{}
	for _, n := range f.nodes {
		s, replaced := from[n]
		if len(topics) == 0 || n.gone && !replaced {
			continue
		}
		if s != nil {
			maps.Copy(lost, f.traces(n.m.Disk(), "data", topics))
			maps.Copy(safe, s.holds)
			continue
		}
		// Only the owner's copy is safe, because a former owner may be about to remove its own. But
		// a node whose files become a new volume keeps all its copies.
		counts := func(topic string, partition int32) bool {
			all := f.quorum.State().Placement(topic)
			return replaced || (int(partition) < all.Len() && all.Of(partition).Owner == n.name)
		}
		// On a failing disk, a frame may belong to a failed commit that is yet to be truncated.
		if replaced || !n.faulted {
			maps.Copy(safe, f.stored(n.m.Disk().Durable(), counts))
		}
	}
	// After a redrive or a purge, a message can be on its way to a topic that has stored it before.
	// The stored copy then does not show that the message is safe.
	again := slices.ContainsFunc(f.recorders[0].Calls, func(c history.Call) bool {
		return c.Op == history.Redrive || c.Op == history.Purge && f.restores == nil
	})
	if !again {
		maps.DeleteFunc(lost, func(c check.Claim, _ bool) bool { return safe[c] })
	}
	return lost
}

var payloadStart = regexp.MustCompile(`m\d{9} `)

// payloadsIn returns the messages whose payloads begin in b.
func payloadsIn(b []byte) (ids []int) {
	for _, payload := range payloadStart.FindAll(b, -1) {
		id, _ := check.MessageID(payload) // the pattern admits no other
		ids = append(ids, id)
	}
	return ids
}

// traces returns the messages that have any bytes in a file below dir. A file counts for each of
// the topics that its path or its content names.
func (r *run) traces(d *disk.Disk, dir string, topics []string) claims {
	found := claims{}
	r.eachFile(d, dir, func(root vfs.Dir, file string) {
		if ext := path.Ext(file); ext != ".log" && ext != ".wal" {
			return
		}
		b, err := vfs.ReadFile(root, file, math.MaxInt32)
		r.verify(err)
		ids := payloadsIn(b)
		// A compacted file is compressed whatever the codec, so its payloads must be decoded.
		if isPartitionLog(file) {
			ids = append(ids, r.messagesIn(root, file)...)
		}
		for _, topic := range topics {
			if !strings.Contains(file, topic) && !bytes.Contains(b, []byte(topic)) {
				continue
			}
			for _, id := range ids {
				found[check.Claim{Topic: topic, Message: id}] = true
			}
		}
	})
	return found
}

// partitionAt returns the partition whose directory is dir. It reports false for any other
// directory, such as a copy that is being made or was set aside.
func partitionAt(dir string) (key engine.Key, found bool) {
	index, err := strconv.Atoi(strings.TrimPrefix(path.Base(dir), "p"))
	return engine.Key{Topic: path.Base(path.Dir(dir)), Partition: int32(index)}, err == nil
}

// stored returns the messages in the intact frames of the partitions for which counts is true.
func (r *run) stored(d *disk.Disk, counts func(topic string, partition int32) bool) claims {
	found := claims{}
	r.eachFile(d, "data/topics", func(root vfs.Dir, file string) {
		key, isPartition := partitionAt(path.Dir(file))
		if !isPartitionLog(file) || !isPartition || !counts(key.Topic, key.Partition) {
			return
		}
		topic, _, _ := strings.Cut(key.Topic, ".kept-")
		for _, id := range r.messagesIn(root, file) {
			found[check.Claim{Topic: topic, Message: id}] = true
		}
	})
	return found
}

// messagesIn returns the messages in the intact frames of a partition's log file.
func (r *run) messagesIn(root vfs.Dir, file string) []int {
	b, err := vfs.ReadFile(root, file, math.MaxInt32)
	r.verify(err)
	ids, _ := messagesInLog(b, 0, len(b))
	return ids
}

// messagesInLog returns the messages in those frames of a partition's log file that have bytes in
// [from, to). It also reports whether no intact frame follows them.
func messagesInLog(b []byte, from, to int) (ids []int, areLast bool) {
	for at := 0; at < len(b); {
		frame, size, err := record.ParseFrame(b[at:])
		switch {
		case err != nil:
			skip := bytes.Index(b[at+1:], record.FrameMagic[:]) // padding, or earlier damage
			if skip < 0 {
				return ids, true
			}
			at += 1 + skip
			continue
		case at >= to:
			return ids, false
		}
		if at += size; at <= from {
			continue
		}
		for _, stored := range frame.Records() {
			rec, _ := record.ParseRecord(stored) // a tombstone has no payload, and so no number
			if id, err := check.MessageID(rec.Payload); err == nil {
				ids = append(ids, id)
			}
		}
	}
	return ids, true
}

// messagesInWAL is like messagesInLog, for a file of a WAL.
func messagesInWAL(b []byte, from, to int) (ids []int) {
	for at := 0; at < min(len(b), to); {
		h, err := record.ParseWALHeader(b[at:])
		if err != nil {
			at++ // padding, or earlier damage
			continue
		}
		end := min(at+h.Size(), len(b))
		if end > from {
			ids = append(ids, payloadsIn(b[at:end])...)
		}
		at = end
	}
	return ids
}

// reachesLastWrite reports whether damage that ends at byte to reaches the last write to a WAL
// file, which is so if no write begins at or after that byte.
func reachesLastWrite(b []byte, to int) bool {
	for at := 0; at < len(b); {
		h, err := record.ParseWALHeader(b[at:])
		switch {
		case err != nil:
			at++
		case at >= to && h.Stamp != 0:
			return false
		default:
			at += h.Size()
		}
	}
	return true
}

// eachFile calls do for the files below dir, on a clone of d.
func (r *run) eachFile(d *disk.Disk, dir string, do func(root vfs.Dir, file string)) {
	root, err := disk.FS(d.Clone()).OpenRoot(".", false)
	if err != nil {
		r.verify(err)
		return
	}
	defer root.Close()
	for _, f := range filesUnder(d, dir) {
		if !f.dir {
			do(root, f.path)
		}
	}
}
