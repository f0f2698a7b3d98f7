package workload

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/internal/metastore"
	"narad/segment"
	"narad/sim/check"
	"narad/sim/disk"
	"narad/sim/model"
)

// This file checks what replicas have on their disks. No client sees a follower's files until that
// follower becomes the leader, which may never happen in a run, so a client's checks alone would
// miss most bugs in them. The checks take no simulated time.

// eachReplica calls do for each running replica of each replicated partition, with the names of its
// files.
func (r *replicasRun) eachReplica(do func(key engine.Key, group int, n *node, files []string)) {
	s := r.quorum.State()
	for _, topic := range s.TopicNames() {
		placement := s.Placement(topic)
		for p := range int32(placement.Len()) {
			a, key := placement.Of(p), engine.Key{Topic: topic, Partition: p}
			if !a.Replicated() {
				continue
			}
			for _, seat := range s.Group(a.Group).Seats {
				if n := r.named(seat.Member); n.engine != nil && hasTopicOf(n, s, topic) {
					do(key, a.Group, n, filesOf(n, key))
				}
			}
		}
	}
}

// hasTopicOf reports whether a node's directory of a topic is for the incarnation in s.
func hasTopicOf(n *node, s *metastore.State, topic string) bool {
	want, _ := s.Topic(topic)
	has, _ := n.member.State().Topic(topic)
	return has.ID == want.ID && n.engine.AppliedVersion() >= n.member.State().Sequence()
}

func directoryOf(key engine.Key) string {
	return fmt.Sprintf("data/topics/%s/p%05d", key.Topic, key.Partition)
}

func filesOf(n *node, key engine.Key) (names []string) {
	d := n.m.Disk()
	_, dir, err := d.Lookup(d.Root(), directoryOf(key))
	if err != nil {
		return nil
	}
	files, _ := d.List(dir)
	for _, f := range files {
		names = append(names, f.Name)
	}
	return names
}

// segmentBases returns the first offsets of the segments among files, in order.
func segmentBases(files []string) (bases []int64) {
	for _, name := range files {
		if digits, isSegment := strings.CutSuffix(name, ".log"); isSegment {
			base, _ := strconv.ParseInt(digits, 10, 64)
			bases = append(bases, base)
		}
	}
	slices.Sort(bases)
	return bases
}

// checkFillsEnded fails the run if a replica counts as a complete copy although its directory still
// has the marker of an unfinished fill. The node would discard that copy at its next restart
// (REP-02).
func (r *replicasRun) checkFillsEnded() {
	r.eachReplica(func(key engine.Key, group int, n *node, files []string) {
		if !slices.Contains(files, "filling") {
			return
		}
		if status := n.member.Groups()[group-1]; status.Applied > 0 && status.Error == "" {
			r.fail("REP-02", "%s counts as a copy of %v, but is marked as incomplete", n, key)
		}
	})
}

// checkSaved fails the run if a replica's files differ from the state that it claims to have saved.
// Such a replica would undo acks once it has restarted and become the leader (REP-04). Clients
// would seldom notice, because the next ack usually rewrites the file first. A missing file is not
// checked here: that is damage, which the replica detects by itself.
func (r *run) checkSaved(n *node, v event.ReplicaSaved) {
	r.checkSavedRecords(n, v)
	d, path := n.m.Disk(), directoryOf(v.Key)
	if slices.Contains(n.rotten, path+"/"+committer.AheadFile) ||
		slices.Contains(n.rotten, path+"/"+ledger.JournalName) {
		return // the replica finds that damage at its next start
	}
	dir, err := disk.FS(d).OpenRoot(path, false)
	if err != nil {
		return // the topic has been removed
	}
	defer dir.Close()
	slots, err := committer.ReadSlots(dir, topicdir.Identity(v.Incarnation, v.Key.Partition))
	if err != nil || slots.Newest < 0 {
		return
	}
	acks := slots.Slot[slots.Newest].State
	if acks.Committed != v.Acks.Committed || !slices.Equal(acks.Ahead, v.Acks.Ahead) {
		r.fail("REP-04", "%s has saved the acks %v of %v, but its file has %v",
			n, v.Acks, v.Key, acks)
	}
	lost := d.AtRisk(path+"/"+committer.AheadFile, 0, -1)
	if lost != "" && !n.check.Waive(check.UnsyncedAcks, check.DiskFault.If(n.faulted)) {
		r.fail("REP-04", "%s has saved the acks of %v, but not durably: %s", n, v.Key, lost)
	}
	journal, found := d.DurableFile(path + "/" + ledger.JournalName)
	if found && !bytes.HasPrefix(journal, v.Journal) {
		r.fail("REP-04", "%s has saved the journal of %v, but its file differs", n, v.Key)
	}
}

// checkSavedRecords fails the run if a replica reports records as saved that are not durable in its
// partition log. The group would then drop them from its Raft log (REP-02). Clients would notice
// only if a majority lost them at once. The bounds file is synced after the records, so it is
// enough to check that file.
func (r *run) checkSavedRecords(n *node, v event.ReplicaSaved) {
	path := directoryOf(v.Key) + "/" + segment.BoundsFile
	cause := cmp.Or(
		check.LyingDisk.If(n.m.Disk().Lied()),
		check.Damage.If(slices.Contains(n.rotten, path)))
	if n.check.Waive(check.UncheckedFiles, cause) {
		return
	}
	file, _ := n.m.Disk().DurableFile(path)
	bounds := segment.CombineBounds(file, topicdir.Identity(v.Incarnation, v.Key.Partition))
	if bounds.Found && bounds.End < v.End { // otherwise the topic has been removed or replaced
		r.fail("REP-02", "%s has saved %v up to offset %d, but its durable bounds end at %d",
			n, v.Key, model.Offset(v.End), bounds.End)
	}
}

// leadersOldest returns, for each partition, an offset below which its leader has no records.
func (r *replicasRun) leadersOldest() map[engine.Key]int64 {
	oldest := map[engine.Key]int64{}
	r.eachReplica(func(key engine.Key, group int, n *node, files []string) {
		leader, _ := r.leader(group)
		if bases := segmentBases(files); n == leader && len(bases) > 0 {
			oldest[key] = bases[0]
		}
	})
	return oldest
}

// checkRemoved fails if a replica keeps a whole segment of what its leader had removed some seconds
// earlier (RET-05). Its disk would fill, although the messages have expired or been acked.
func (r *replicasRun) checkRemoved(oldest map[engine.Key]int64) {
	if r.check.Waive(check.UncheckedDeadline, check.Delays.If(!r.plan.Cluster.Prompt)) {
		return
	}
	r.eachReplica(func(key engine.Key, _ int, n *node, files []string) {
		if bases := segmentBases(files); len(bases) > 1 && bases[1] <= oldest[key] {
			r.fail("RET-05", "%s keeps offsets %d to %d of %v, whose leader has none below %d",
				n, bases[0], bases[1]-1, key, oldest[key])
		}
	})
}
