package workload

import (
	"bytes"
	"path"
	"slices"
	"time"

	"narad/engine"
	"narad/env/vfs"
	"narad/sim"
	"narad/sim/check"
)

// This file has the script in which a replica's Raft log loses entries that it has acknowledged.
// Raft assumes that this never happens, so Narad must keep such a replica from voting as if its log
// were complete.

// damageRecentEntries has two replicas accept messages while the third is down. Both then crash,
// one's Raft log is damaged among those entries, and the nodes start in any order. If the damaged
// replica voted for the lagging one, they would overwrite the only intact copy (REP-02).
func (r *replicasRun) damageRecentEntries() {
	// With bit flips, another copy may be corrupt already.
	if r.uses(bitFlips) || !r.tryBeginScript("a Raft log is damaged") {
		return
	}
	r.awaitVoters()
	r.e.Sleep(time.Second) // until the earlier acks are committed
	r.judge.NoLostResponses, r.judge.NoFailover = false, false
	seats := r.quorum.State().Group(r.firstGroup()).Seats
	first := r.w.Choose(len(seats))
	seat := func(i int) *node { return r.named(seats[(first+i)%len(seats)].Member) }
	lagging, victim, intact := seat(0), seat(1), seat(2)

	starts := []func(){lagging.keepDown()}
	lagging.m.CrashProcess()
	r.e.Sleep(3 * time.Second) // until the others have a leader
	accepted := r.produceOneByOne(intact, 4+r.w.Choose(8))

	powerLoss := r.w.Chance(1, 2)
	for _, n := range []*node{victim, intact} {
		starts = append(starts, n.keepDown())
		if powerLoss {
			n.m.PowerLoss()
		} else {
			n.m.CrashProcess()
		}
	}
	if powerLoss {
		// After a power loss, damage to the last write cannot be told from a torn write. That
		// write's first sector also holds the end of the previous message, so spare the last two.
		accepted = accepted[:max(len(accepted)-2, 0)]
	}
	if len(accepted) > 0 {
		r.damageEntry(victim, pick(r.w, accepted...), !powerLoss)
	}

	for len(starts) > 0 {
		i := pick(r.w, 0, r.w.Choose(len(starts))) // lagging, victim, intact is the dangerous order
		starts[i]()
		starts = slices.Delete(starts, i, i+1)
		r.e.Sleep(pick(r.w, 6*time.Second, 6*time.Second, 0))
	}
	r.awaitReady()
	r.awaitComplete()
	r.drain()
}

// produceOneByOne sends messages to the first partition, each longer than a sector and with a sync
// of its own. It returns the payloads of those that were accepted.
func (r *replicasRun) produceOneByOne(n *node, count int) (accepted [][]byte) {
	for range count {
		m := r.draft(r.plan.Topics[0].Name)
		m.Partition = engine.Pin(0)
		m.Payload = append(m.Payload, bytes.Repeat([]byte("x"), vfs.SectorSize)...)
		if n.produceOnce(m) == nil {
			accepted = append(accepted, m.Payload)
		}
	}
	return accepted
}

// damageEntry damages a stopped node's Raft log within a payload. If mayLoseRest is set, the damage
// can extend to the end of the file.
func (r *replicasRun) damageEntry(n *node, payload []byte, mayLoseRest bool) {
	d := n.m.Disk()
	for _, f := range filesUnder(d, check.RaftLogDir) {
		if path.Ext(f.path) != ".wal" {
			continue
		}
		b := contents(d, f)
		at := bytes.Index(b, payload)
		if at < 0 {
			continue
		}
		at += r.w.Choose(len(payload))
		sector := at - at%vfs.SectorSize

		var how string
		switch way := r.w.Choose(5); {
		case way == 1:
			how = "has a flipped bit"
			r.must(d.WriteAt(f.ino, []byte{b[at] ^ 1}, int64(at)))
		case way == 2 && mayLoseRest:
			how = "was cut"
			r.must(d.Truncate(f.ino, int64(at)))
		case way == 3 && mayLoseRest:
			how = "lost all sectors from the one"
			r.must(d.WriteAt(f.ino, make([]byte, len(b)-sector), int64(sector)))
		default:
			how = "lost the sector"
			r.must(d.WriteAt(f.ino, make([]byte, min(vfs.SectorSize, len(b)-sector)), int64(sector)))
		}
		r.must(d.Sync(f.ino))
		r.w.Notef(sim.FaultLine, "nemesis: on %s, %s %s at byte %d", n.name, f.path, how, at)
		r.goal("recent Raft entries were damaged while a replica lagged")
		return
	}
}
