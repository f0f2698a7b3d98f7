package workload

import (
	"bytes"
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/record"
	"narad/sim/check"
	"narad/sim/disk"
)

// This file decides which promises survive a scenario's damage. Damage to one of three copies
// excuses nothing (REP-02). Damage to an only copy excuses that topic, and no other (INV-37).

// damages is what a scenario has done to files.
type damages struct {
	backups    map[*disk.Disk]*disk.Disk // by their originals
	onlyCopies []onlyCopyDamage
	replicas   []replicaDamage
	cuts       []logCut
}

// onlyCopyDamage is damage to something that a topic has only once.
type onlyCopyDamage struct {
	topic string
	node  *node
	at    env.Instant
	// evident is set for a flipped bit in a message, which a checksum covers, and for damaged acks,
	// without which messages only come again.
	evident bool
}

// replicaDamage is damage that other nodes must make up for.
type replicaDamage struct {
	damage
	disk  *disk.Disk
	boots int // of the node until then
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
	mayRefuse bool        // a file is damaged that the node needs in order to start
	refusal   error       // why its last start has failed for that reason
	alarmedAt env.Instant // when it last reported damage
	// rotten has the files that were damaged while the current process may have had them open.
	rotten []string
}

func reportsDamage(v engine.Event) bool {
	_, refused := v.(event.PartitionRefused)
	return refused || check.IsAlarm(v)
}

// isDispensable reports whether a node must do without a file (INV-36).
func isDispensable(file string) bool {
	return path.Ext(file) == ".idx" || path.Base(file) == ledger.EndName ||
		slices.Contains([]string{cleanMark, "data/clock", "data/lock", "data/reserve"}, file)
}

// noteDamage is called before t is applied.
func (p *player) noteDamage(t damage) {
	n := t.node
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
		for _, topic := range p.referee.judge.Single {
			p.noteOnlyCopy(t, topic)
		}
		if p.cluster != nil && !isUnder(t.path, "data/ingress") {
			p.noteReplicaDamage(t, allGroups)
		}
	}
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
	ofAcks := strings.HasPrefix(path.Base(t.path), "consumer.")
	evident := ofAcks || t.word == "flip-bit" && p.hitsPayload(t)
	p.onlyCopies = append(p.onlyCopies, onlyCopyDamage{topic, t.node, p.w.Now(), evident})
	p.referee.voidLeases(topic)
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

// excusedTopics returns the topics that may lack messages because an only copy was damaged.
// Evident damage is an excuse only once its node has reported it.
func (p *player) excusedTopics() (topics []string) {
	for _, t := range p.onlyCopies {
		if t.evident && t.node.alarmedAt < t.at {
			continue
		}
		for _, spec := range p.plan.Topics {
			if spec.Name == t.topic || spec.DeadLetterTopic == t.topic {
				topics = append(topics, spec.Name)
			}
		}
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}

func (p *player) noteReplicaDamage(t damage, group int) {
	n := t.node
	lostAnother := slices.ContainsFunc(p.lost, func(o *node) bool { return o != n })
	refilling := lostAnother && (p.losing > 0 || p.cluster.replicas.incomplete() != "")
	if refilling && p.hasGroups() || p.isDamagedElsewhere(n, group) {
		p.beyondReplication("a second copy was damaged before the first was replaced")
	}
	p.replicas = append(p.replicas, replicaDamage{t, n.m.Disk(), n.boots, group})
}

func (p *player) hasGroups() bool { return len(p.cluster.quorum.State().Groups()) > 0 }

// isDamagedElsewhere reports whether a group may have a damaged copy on a node other than n.
func (p *player) isDamagedElsewhere(n *node, group int) bool {
	return slices.ContainsFunc(p.replicas, func(t replicaDamage) bool {
		shared := t.group == group || t.group == allGroups || group == allGroups
		return t.node != n && shared && p.hasGroups() && !p.isReplaced(t)
	})
}

// forgetReplaced forgets the lost and damaged copies that have been replaced. It runs before each
// step, because no group looks complete once the next fault has taken a node down.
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
	for _, spec := range p.plan.Topics {
		p.referee.judge.Single = append(p.referee.judge.Single, spec.Name)
		p.referee.voidLeases(spec.Name)
	}
}

// noteCut notes damage to a Raft log that leaves no later write behind it, as a torn write would.
func (p *player) noteCut(t damage) {
	if path.Ext(t.path) != ".wal" || t.word == "repeat-tail" {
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
		// A flipped bit hides only in the header of the last frame, which it can make look longer.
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
// takes three things: the end of a Raft log is gone, the file that records that end is stale or
// damaged too, and the third replica never got the message. The two then outvote the intact copy.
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
