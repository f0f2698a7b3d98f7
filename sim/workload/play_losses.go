package workload

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"path"
	"slices"
	"strings"
	"time"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/record"
	"narad/segment"
	"narad/sim/check"
	"narad/sim/disk"
	"narad/sim/history"
)

// This file tells the history what a scenario's damage to files has destroyed, and so which
// guarantees still hold. It judges nothing; play_repairs.go checks that damage does not linger.
//
//   - Damage to one of three copies excuses nothing (REP-02).
//   - Damage to a topic's only copy excuses the loss of the messages whose bytes it has hit. If the
//     node then refuses to serve the partition, the messages in it are excused too (INV-37).
//   - Nor do corrupt records in several copies, as long as each can still be read in one.
//   - Any other damage to a second copy, before the first is replaced, is beyond what replication
//     promises. Deliveries must then only match what was produced.

// damages is what a scenario has done to files.
type damages struct {
	backups    map[*disk.Disk]*disk.Disk // by their originals
	onlyCopies []onlyCopyDamage
	replicas   []replicaDamage
	cuts       []logCut
}

// onlyCopyDamage is damage to something that a topic has only once.
type onlyCopyDamage struct {
	damage
	topic string
	// fault is the entry for the history, and recorded is set once it has been added.
	fault    history.Fault
	recorded bool
}

// replicaDamage is damage that other nodes must make up for.
type replicaDamage struct {
	damage
	disk  *disk.Disk
	boots int // the node's number of boots at the time
	group int // or allGroups
}

// allGroups is not the number of any group.
const allGroups = 0

// logCut is damage after which a Raft log looks as if it had ended earlier.
type logCut struct {
	node  *node
	boots int
	next  uint64 // the first record that is gone
	lost  []byte // the records from there on
}

// nodeDamage is what a node's own checks need to know of a scenario's damage.
type nodeDamage struct {
	mayRefuse bool                // a file is damaged that the node needs in order to start
	refusal   error               // why its last start has failed for that reason
	alarmedAt env.Instant         // when it last reported damage
	refused   map[engine.Key]bool // what it does not serve; a whole topic has engine.AnyPartition
	missesEnd bool                // it has refused a partition because the end of its log is missing
	// mayBeEdited is set once a step or a script may have changed one of its files.
	mayBeEdited bool
	// rotten has the files that were damaged while the current process may have had them open.
	rotten []string
	// badSector is set once the rot profile has made a page unreadable.
	badSector *badSector
}

// noteReports takes each event of a scenario's node.
func (n *node) noteReports(v engine.Event) {
	if n.refused == nil {
		n.refused = map[engine.Key]bool{}
	}
	switch v := v.(type) {
	case event.PartitionRefused:
		n.refused[v.Key], n.alarmedAt = true, n.run.w.Now()
		n.missesEnd = n.missesEnd || errors.Is(v.Err, segment.ErrEndMissing)
	case event.PartitionServed:
		delete(n.refused, v.Key)
	case event.TopicRefused:
		n.refused[engine.Key{Topic: v.Topic.Name, Partition: engine.AnyPartition}] = true
	case event.TopicServed:
		delete(n.refused, engine.Key{Topic: v.Topic.Name, Partition: engine.AnyPartition})
	}
	if check.IsAlarm(v) {
		n.alarmedAt = n.run.w.Now()
	}
}

// isDispensable reports whether a node must keep working if this file is damaged (INV-36).
func isDispensable(file string) bool {
	return path.Ext(file) == ".idx" || path.Base(file) == ledger.EndName ||
		path.Base(file) == committer.OffsetFile ||
		slices.Contains([]string{cleanMark, "data/clock", "data/lock", "data/reserve", "data/scrub"}, file)
}

// noteDamage works out what the damage t may cost, and tells the checkers. It reads the intact
// file, so call it before t is applied.
func (p *player) noteDamage(t damage) {
	n := t.node
	n.mayBeEdited = true
	if !n.isDown() {
		n.rotten = append(n.rotten, t.path)
	}
	inTopics, isOfTopic := strings.CutPrefix(t.path, "data/topics/")
	switch {
	case isDispensable(t.path):
	case isUnder(t.path, check.RaftLogDir):
		p.noteReplicaDamage(t, allGroups)
		p.noteCut(t)
	case isOfTopic:
		topic, rest, _ := strings.Cut(inTopics, "/")
		if st := p.out.Topic(topic); st != nil && st.Spec.Replicas > 1 {
			p.noteReplicaDamage(t, p.groupOf(topic, rest))
		} else if st != nil {
			p.noteOnlyCopy(t, topic)
		}
	default: // all topics share the file
		n.mayRefuse = true
		for _, topic := range p.oneCopyTopics() {
			p.noteOnlyCopy(t, topic)
		}
		if p.cluster != nil && !isUnder(t.path, "data/ingress") {
			p.noteReplicaDamage(t, allGroups)
		}
	}
}

func (p *player) oneCopyTopics() (names []string) {
	for _, t := range p.out.Topics {
		if t.Spec.Replicas == 1 && !t.Remote {
			names = append(names, t.Topic)
		}
	}
	return names
}

// groupOf returns the group that a file in a replicated topic's directory belongs to.
func (p *player) groupOf(topic, file string) int {
	var partition int32
	if _, err := fmt.Sscanf(file, "p%d", &partition); err != nil {
		return allGroups
	}
	return p.cluster.quorum.State().Placement(topic).Of(partition).Group
}

func (p *player) noteOnlyCopy(t damage, topic string) {
	n := t.node
	lost, hit, unacked := p.destroyedBy(t, topic)
	fault := history.Fault{
		Kind: history.Corrupt, Node: n.name, Start: n.history.now(), End: n.history.now(),
		Partitions: hit, Messages: lost.names(),
	}
	if name := path.Base(t.path); name == committer.AheadFile || strings.HasPrefix(name, "ledger") {
		fault.Kind, fault.LedgerOnly = history.CorruptState, strings.HasPrefix(name, "ledger")
		// A running process keeps appending after the damaged bytes, so its later acks may be lost
		// too.
		if !n.isDown() {
			reason := openFault{what: writingToDamaged, number: len(p.onlyCopies)}
			n.beginFault(reason, fault.Kind, hit)
			n.history.Faults[n.openFaults[reason]].LedgerOnly = fault.LedgerOnly
		}
	} else if len(unacked) > 0 {
		n.history.add(history.CorruptState, n.name, 0, unacked)
	}
	if st := p.out.Topic(topic); st != nil && st.Spec.DeleteAcked && t.path == walDir+"/checkpoint" {
		n.recordLoss(history.CorruptState, p.traces(n.m.Disk(), walDir, []string{topic}), noPartitions)
	}
	p.onlyCopies = append(p.onlyCopies, onlyCopyDamage{damage: t, topic: topic, fault: fault})
}

// span returns the bytes of a file that t changes.
func (t damage) span() (from, to int) {
	switch t.word {
	case "flip-bit":
		return t.at, t.at + 1
	case "bad-sector":
		return t.page(), t.page() + vfs.PageSize
	case "zero-sector":
		return t.sector(), t.sector() + vfs.SectorSize
	case "truncate":
		return t.at, math.MaxInt
	case "repeat-tail":
		return 0, 0
	}
	return 0, math.MaxInt
}

// destroyedBy returns what the damage t is about to cost a topic. lost has the messages that it
// destroys. Messages that were written together share a checksum, and so are lost together. hit has
// the partitions whose acks it may undo or whose offsets may be used again. unacked has those of
// them in which it damages a file other than the log.
func (p *player) destroyedBy(t damage, topic string) (lost claims, hit, unacked []history.Partition) {
	d, backup := t.node.m.Disk(), p.backups[t.node.m.Disk()]
	lost, hit = claims{}, noPartitions
	from, to := t.span()
	for _, f := range filesUnder(d, t.path) {
		var ids []int
		key, inPartition := partitionAt(path.Dir(f.path))
		goesBack := inPartition && from < to
		switch {
		case f.dir:
		case isPartitionLog(f.path):
			var areLast bool
			ids, areLast = messagesInLog(contents(d, f), from, to)
			goesBack = goesBack && areLast // otherwise the log keeps its end
		case isUnder(f.path, "data/ingress"):
			b, end := contents(d, f), to
			// After a crash, zeros in the WAL's last write look like a torn write, so recovery
			// truncates the file there.
			crashed := filesUnder(d, cleanMark) == nil
			if t.word == "zero-sector" && crashed && reachesLastWrite(b, to) {
				end = len(b)
			}
			ids = messagesInWAL(b, from, end)
		}
		if goesBack && !f.dir && key.Topic == topic {
			hit = append(hit, partitionOf(key))
			if !isPartitionLog(f.path) {
				unacked = append(unacked, partitionOf(key))
			}
		}
		for _, id := range ids {
			lost[check.Claim{Topic: topic, Message: id}] = true
		}
	}
	if t.word == "revert" {
		kept := p.stored(backup, func(string, int32) bool { return true })
		maps.DeleteFunc(lost, func(c check.Claim, _ bool) bool { return kept[c] })
	}
	return lost, hit, unacked
}

func (p *player) hitsPayload(t damage) bool {
	b := contents(t.node.m.Disk(), t.diskFile)
	return slices.ContainsFunc(p.sent, func(m engine.Message) bool {
		size := len(m.Payload)
		return bytes.Contains(b[max(t.at-size+1, 0):min(t.at+size, len(b))], m.Payload)
	})
}

func (p *player) hasDamagedOnlyCopy(topic string) bool {
	return slices.ContainsFunc(p.onlyCopies, func(t onlyCopyDamage) bool { return t.topic == topic })
}

// recordDamage adds a fault to the history for each injected damage to data that has no other copy.
// The checker then waives the loss of those messages. A node is bound to detect a flipped bit or a
// bad sector in a message, which is called evident damage. That is added only once some node has
// reported it, so that a silent loss fails the run.
//
// A node may respond to any other damage by refusing the partition until an operator repairs it,
// which no scenario does. The messages that wait for such a partition are then recorded as lost
// too.
func (p *player) recordDamage() {
	for i := range p.onlyCopies {
		t := &p.onlyCopies[i]
		h := t.node.history
		hasReported := func(n *node) bool { return n.alarmedAt >= t.struckAt } // a move takes the damage along
		if !t.recorded && (!t.evident || slices.ContainsFunc(p.nodes, hasReported)) {
			h.Faults, t.recorded = append(h.Faults, t.fault), true
		}
		refuses := func(partition int32) bool {
			return t.node.refused[engine.Key{Topic: t.topic, Partition: partition}] ||
				t.node.refused[engine.Key{Topic: t.topic, Partition: engine.AnyPartition}]
		}
		refusesAny := false
		for partition := range int32(p.out.Partitions(t.topic)) {
			refusesAny = refusesAny || refuses(partition)
		}
		if t.evident && !t.mayLookCutOff() || !refusesAny || h.missing(topicNames(p.plan.Topics)...) == "" {
			continue
		}
		withheld := claims{}
		for id := range p.sent {
			withheld[check.Claim{Topic: t.topic, Message: id}] = true
		}
		for _, n := range p.nodes {
			isServed := func(_ string, partition int32) bool { return !refuses(partition) }
			served := p.stored(n.m.Disk(), isServed)
			maps.DeleteFunc(withheld, func(c check.Claim, _ bool) bool { return served[c] })
		}
		t.node.recordLoss(history.Corrupt, withheld, noPartitions)
	}
}

// mayLookCutOff reports whether evident damage may have looked like a truncated log, which a node
// may refuse. That is so if t is in a log's last frame, and a later crash has torn the next write,
// so that no intact frame follows. The node must have reported that the end of a log is missing.
func (t *onlyCopyDamage) mayLookCutOff() bool {
	return t.node.missesEnd && len(t.fault.Partitions) > 0 && slices.ContainsFunc(t.node.history.Faults, func(f history.Fault) bool {
		return f.Node == t.node.name && f.Start >= t.fault.Start && (f.Kind == history.Crash || f.Kind == history.PowerLoss)
	})
}

// recordUnreportedDamage is called before n's volume is lost. It adds to the history the damage
// that is on that volume, or has moved there. No node can report that damage any more, and the
// search for the messages that are lost with the volume would not recognize the damaged ones.
func (p *player) recordUnreportedDamage(n *node) {
	for i := range p.onlyCopies {
		t := &p.onlyCopies[i]
		if !t.recorded && (t.node == n || filesUnder(n.m.Disk(), t.path) != nil) {
			t.node.history.Faults, t.recorded = append(t.node.history.Faults, t.fault), true
		}
	}
}

func (p *player) noteReplicaDamage(t damage, group int) {
	n := t.node
	lostAnother := slices.ContainsFunc(p.lost, func(o *node) bool { return o != n })
	refilling := lostAnother && (p.losing > 0 || p.cluster.replicas.incomplete() != "")
	p.replicas = append(p.replicas, replicaDamage{t, n.m.Disk(), n.boots, group})
	if refilling && p.hasGroups() || p.isDamagedElsewhere(n, group) && !p.isMendable(group) {
		p.beyondReplication("a second copy was damaged before the first was replaced")
	}
	n.recordLoss(history.Corrupt, nil, noPartitions) // it may make the node give up its groups
}

// recordsHit returns the messages in the frames that t is about to hit, if it corrupts a
// partition's log in place.
func (t damage) recordsHit() []int {
	if !isPartitionLog(t.path) || !slices.Contains([]string{"flip-bit", "bad-sector", "zero-sector"}, t.word) {
		return nil
	}
	from, to := t.span()
	ids, _ := messagesInLog(contents(t.node.m.Disk(), t.diskFile), from, to)
	return ids
}

// isMendable reports whether the copies of a group have no other damage than corrupt records, each
// of which some node can still read.
func (p *player) isMendable(group int) bool {
	all := slices.DeleteFunc(slices.Clone(p.replicas), func(t replicaDamage) bool { return !t.concerns(group) })
	for _, t := range all {
		if t.records == nil {
			return false
		}
		for _, id := range t.records {
			canRead := func(n *node) bool {
				hasHit := func(other replicaDamage) bool { return other.node == n && slices.Contains(other.records, id) }
				inLog := func(f diskFile) bool {
					return path.Dir(f.path) == path.Dir(t.path) && isPartitionLog(f.path) &&
						slices.Contains(payloadsIn(contents(n.m.Disk(), f)), id)
				}
				return !slices.ContainsFunc(all, hasHit) && slices.ContainsFunc(filesUnder(n.m.Disk(), "data/topics"), inLog)
			}
			if len(p.nodesThat(canRead)) == 0 {
				return false
			}
		}
	}
	return true
}

func (t replicaDamage) concerns(group int) bool {
	return t.group == group || t.group == allGroups || group == allGroups
}

func (p *player) hasGroups() bool { return len(p.cluster.quorum.State().Groups()) > 0 }

// isDamagedElsewhere reports whether a group may have a damaged copy on a node other than n.
func (p *player) isDamagedElsewhere(n *node, group int) bool {
	return slices.ContainsFunc(p.replicas, func(t replicaDamage) bool {
		return t.node != n && t.concerns(group) && p.hasGroups() && !p.isReplaced(t)
	})
}

// forgetReplaced forgets the lost and damaged copies that have been replaced, so that a further
// fault counts as the first again. It runs before each step, because once the next fault has taken
// a node down, no group looks complete.
func (p *player) forgetReplaced() {
	f := p.cluster
	if f == nil || f.replicas == nil {
		return
	}
	p.replicas = slices.DeleteFunc(p.replicas, p.isReplaced)
	if p.lost != nil && p.losing == 0 && f.allVote() && f.replicas.incomplete() == "" {
		p.lost = nil
	}
}

// noticeWithin is how long a node takes, after its start, to open its copies and report on them.
const noticeWithin = 5 * time.Second

// isReplaced reports whether a damaged copy is certainly gone. A complete group does not show that,
// because damage is found only when it is read.
func (p *player) isReplaced(t replicaDamage) bool {
	n := t.node
	if n.gone || n.m.Disk() != t.disk {
		return true
	}
	noticed := !t.isInPlace()
	if t.word == "remove" || t.word == "revert" {
		noticed = n.boots > t.boots
	}
	settled := n.isReady() && p.w.Now().Sub(p.startedAt) >= noticeWithin
	return noticed && settled && p.cluster.replicas.incomplete() == ""
}

// beyondReplication notes faults that three copies do not promise to survive. Offsets may then be
// used again, but whatever is delivered must still be what was produced.
func (p *player) beyondReplication(why string) {
	p.out.Unchecked = cmp.Or(p.out.Unchecked, why)
	p.recorders[0].add(history.Disaster, "", history.Never, nil)
	if p.remote != nil {
		p.remote.Single = topicNames(p.plan.Topics)
	}
}

// noteCut notes damage to a Raft log that no later write follows. Recovery cannot tell such damage
// from a torn write, and so truncates the log there.
func (p *player) noteCut(t damage) {
	if path.Ext(t.path) != ".wal" || t.word == "repeat-tail" || t.word == "bad-sector" {
		return
	}
	b := contents(t.node.m.Disk(), t.diskFile)
	from, to := t.at, len(b)
	if t.word == "zero-sector" {
		from, to = t.sector(), t.sector()+vfs.SectorSize
	}
	cut := logCut{node: t.node, boots: t.node.boots}
	for at := 0; at < len(b); {
		h, err := record.ParseWALHeader(b[at:])
		if err != nil {
			at++ // padding, or earlier damage
			continue
		}
		// A checksum reveals a flipped bit, except in the header of the last frame. There it can
		// make the frame look longer than the file, and so look torn.
		flipShows := at > t.at || at+record.WALHeaderSize <= t.at && t.at < at+h.Size()
		if at >= to && h.Stamp != 0 || t.word == "flip-bit" && flipShows {
			return
		}
		if cut.lost == nil && at+h.Size() > from {
			cut.next, cut.lost = h.Sequence, b[at:]
		}
		at += h.Size()
	}
	p.cuts = append(p.cuts, cut)
}

// noteHiddenCuts looks for the one case in which damage to a single replica can lose a message. It
// takes three things: the end of a Raft log is gone, the file that records where that log ended is
// stale or damaged too, and the third replica never got the message. The damaged replica then does
// not know that it lacks anything, and together with the lagging one it outvotes the intact copy.
func (p *player) noteHiddenCuts(n *node) {
	progress, _ := n.m.Disk().DurableFile(check.RaftLogDir + "/" + record.WALEndName)
	recorded, _ := record.ParseWALEnd(progress)
	for _, cut := range p.cuts {
		if cut.node != n || cut.boots != n.boots || cut.next < recorded {
			continue
		}
		for _, m := range p.sent {
			hasCopy := func(o *node) bool { return o != n && o.hasDurably(m.Payload) }
			if bytes.Contains(cut.lost, m.Payload) && len(p.nodesThat(hasCopy)) < 2 {
				p.beyondReplication("a Raft log lost its end without a trace, while another copy lagged")
				return
			}
		}
	}
}

func (n *node) hasDurably(payload []byte) bool {
	return slices.ContainsFunc(filesUnder(n.m.Disk(), "data"), func(f diskFile) bool {
		b, _ := n.m.Disk().DurableHead(f.path)
		return bytes.Contains(b, payload)
	})
}

// replaceRefused gives an empty disk to each node that refuses its damaged one, as an operator
// would. It reports whether the final checks can go on.
func (p *player) replaceRefused() bool {
	for _, n := range p.nodesThat(func(n *node) bool { return n.refusal != nil }) {
		if p.noteLoss(n); p.out.Unchecked != "" {
			p.out.Unchecked = "a node refuses to start on its damaged files"
			return false
		}
		p.replaceDisk(n)
		p.start([]*node{n})
	}
	return true
}
