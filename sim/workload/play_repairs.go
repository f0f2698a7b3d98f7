package workload

import (
	"math"
	"path"
	"slices"
	"time"

	"narad/engine"
)

// A second fault is beyond the promises only while the first has not been repaired. A cluster that
// never repaired anything would thus earn a waiver for every later loss. So this file gives each
// repair a deadline, which runs while the scenario leaves the nodes alone.

const (
	// repairWithin is how long undisturbed nodes may take to replace a small copy that they know to
	// be lost or damaged. Each partition and each byte adds to that.
	repairWithin       = 12 * time.Second
	repairPerPartition = 250 * time.Millisecond
	repairPerByte      = time.Microsecond
	// badSectorWithin is how long a scrub keeps trying to read a bad sector.
	badSectorWithin = 35 * time.Second
)

// calmWords are the steps that hold up no repair.
var calmWords = []string{
	"produce", "consume", "ack", "nack", "release", "reject", "extend", "drain",
	"backup", "sleep", "wait",
}

// disturb starts the deadlines of all repairs again, after the given time.
func (p *player) disturb(lasts time.Duration) { p.calmFrom = max(p.calmFrom, p.w.Now().Add(lasts)) }

// overdue returns by how much the nodes have had more time than they need to repair what they know
// of. It is negative if they have had less, or if no repair is promised.
func (p *player) overdue() time.Duration {
	// A node may need a restart after a disk fault, and a volume may be of any speed.
	isHindered := len(p.onHeal)+len(p.atEnd)+p.losing > 0 || p.anyIsDown() || p.out.Disk != nil
	if isHindered || p.out.Unchecked != "" {
		return -1
	}
	needed := repairWithin
	for _, t := range p.out.Topics {
		needed += time.Duration(p.out.Partitions(t.Topic)) * repairPerPartition
	}
	for _, m := range p.sent {
		needed += time.Duration(len(m.Payload)) * repairPerByte
	}
	return p.w.Now().Sub(p.calmFrom) - needed
}

// checkRepairs runs before each step, and after the last.
func (p *player) checkRepairs() {
	if len(p.damagedFiles)+len(p.lost) == 0 {
		return
	}
	overdue := p.overdue()
	if overdue < 0 {
		return
	}
	calm := p.w.Now().Sub(p.calmFrom).Round(time.Second)

	// Damage that only a scrub finds may be found at any time, so its repair may have just begun.
	isScrubbed := overdue >= p.plan.ScrubInterval && p.plan.ScrubInterval > 0
	if p.cluster != nil && (len(p.damagedFiles) == 0 || isScrubbed && !p.hasBadSector()) {
		if why := p.cluster.incomplete(); why != "" {
			p.fail("REP-02", "a group still lacks a copy after %v without a fault: %s", calm, why)
		}
	}
	for _, t := range p.damagedFiles {
		isDue := isScrubbed && (t.word != "bad-sector" || overdue >= p.plan.ScrubInterval+badSectorWithin)
		if !isDue || t.node.gone || !t.hidesRecords() {
			continue
		}
		key, _ := partitionAt(path.Dir(t.path))
		switch {
		case t.node.history.isReplicated(key.Topic):
			p.fail("REP-09", "%s on %s is still damaged after %v without a fault, with a scrub every %v",
				t.path, t.node.name, calm, p.plan.ScrubInterval)
		case t.evident && t.node.alarmedAt < t.struckAt && p.isOwner(t.node, key):
			p.fail("REP-09", "%s has not reported the damage in %s after %v, with a scrub every %v",
				t.node.name, t.path, calm, p.plan.ScrubInterval)
		}
	}
}

func (p *player) hasBadSector() bool {
	return slices.ContainsFunc(p.damagedFiles, func(t damage) bool { return t.word == "bad-sector" })
}

func (p *player) isOwner(n *node, key engine.Key) bool {
	return p.cluster == nil || p.owner(key) == n
}

// hidesRecords reports whether the file that t has hit is still in use, and keeps its node from
// reading a record.
func (t damage) hidesRecords() bool {
	d := t.node.m.Disk()
	if t.records == nil || !t.isInPlace() {
		return false
	}
	if t.word == "bad-sector" {
		_, isBad := d.Unreadable(t.ino, int64(t.at), int64(t.at)+1)
		return isBad
	}
	// A recovery may have cut the frame off, and stored its records again in another place.
	var readable []int
	for _, f := range filesUnder(d, path.Dir(t.path)) {
		if isPartitionLog(f.path) {
			ids, _ := messagesInLog(contents(d, f), 0, math.MaxInt)
			readable = append(readable, ids...)
		}
	}
	return slices.ContainsFunc(t.records, func(id int) bool { return !slices.Contains(readable, id) })
}
