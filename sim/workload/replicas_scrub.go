package workload

import (
	"fmt"
	"slices"
	"time"

	"narad/sim/check"
)

// This file has the script in which scrubs find damage on several replicas of a group. A replica is
// unfit, and does not count towards the majority, while it is being repaired. The replicas must
// therefore be repaired one at a time, or the scrub itself would stop the group.

// maxRepairPause is how long a group may have fewer than two fit replicas, if one repair makes
// another replica read its own corrupt last record.
const maxRepairPause = time.Second

// scrubDamageAway damages the records of settled messages on several nodes at once. Scrubs must get
// them repaired without ever leaving the group with fewer than two fit replicas, even while the
// third node is down for a time (REP-09).
func (r *replicasRun) scrubDamageAway() {
	if !r.uses(bitFlips) || !r.tryBeginScript("a scrub finds damage") {
		return
	}
	r.judge.NoLostResponses = false
	key := r.firstPartition()
	for range 3 {
		r.produceTo(key)
		r.e.Sleep(4 * time.Second) // so that each has its own frame, and has left the Raft log
	}
	r.drain()
	r.awaitVoters()

	seats, release := r.firstSeats(), func() {}
	damaged := seats[:2+r.w.Choose(2)]
	if r.w.Chance(1, 3) {
		damaged, release = seats[:1], seats[2].keepDown()
		seats[2].m.CrashProcess()
		r.e.Sleep(3 * time.Second) // for an election, whose winner may read its last records
	}
	var flips []*corruption
	hitsAnEnd := false
	for _, n := range damaged {
		frames, err := framesOf(n.m.Disk(), key)
		r.verify(err)
		if c := r.flipBit(n, key, 3); c != nil {
			flips = append(flips, c)
			hitsAnEnd = hitsAnEnd || c.frame.base == frames[len(frames)-1].base
		}
	}
	// Only a scrub waits for its turn before it reports damage. Compaction also reads old records,
	// and reports their damage at once, so the check cannot be strict if the topic deletes acked
	// messages.
	strict := r.plan.Cluster.Prompt && !r.plan.Topics[0].DeleteAcked
	// A new leader and the source of a fill read their last record, and report its damage at once
	// too. The damage on the other replica may be left from an earlier script.
	remains := func(c *corruption) bool {
		return c.frame.isCorruptOn(c.node.m.Disk()) && !canRead(c.node.m.Disk(), key, c.frame)
	}
	isOnAnother := func(c *corruption) bool {
		return c.key == key && c.node != flips[0].node && remains(c)
	}
	var allowed time.Duration
	if hitsAnEnd && (len(flips) > 1 || slices.ContainsFunc(r.corrupt, isOnAnother)) {
		allowed = maxRepairPause
	}
	for round := 0; slices.ContainsFunc(flips, remains); round++ {
		if round == 60 {
			r.fail("REP-09", "scrubs have not repaired %v within five minutes", key)
			return
		}
		for _, n := range damaged {
			n.beginScrub()
		}
		if paused, why := r.watchMajority(seats, 5*time.Second); paused > allowed && strict {
			r.fail("REP-09", "a scrub has stopped the group of %v for %v: %s", key, paused, why)
		} else if paused > 0 && strict {
			r.check.Waive(check.GroupAwaitsRepair, check.CorruptLastRecord)
		}
		release()
		release = func() {}
	}
	release()
	r.goal("a scrub had a replica repaired")
	r.awaitComplete()
}

// watchMajority watches the first group for d. It returns for how long two of its replicas were
// down or unfit at once, and why.
func (r *replicasRun) watchMajority(seats []*node, d time.Duration) (paused time.Duration, why string) {
	const step = 25 * time.Millisecond
	for end := r.e.Now().Add(d); r.e.Now() < end; r.e.Sleep(step) {
		var out []string
		for _, n := range seats {
			if n.engine == nil {
				out = append(out, n.name+" is down")
			} else if err := n.member.Groups()[r.firstGroup()-1].Error; err != "" {
				out = append(out, fmt.Sprintf("%s is unfit: %s", n.name, err))
			}
		}
		if len(out) > 1 {
			paused, why = paused+step, fmt.Sprint(out)
		}
	}
	return paused, why
}
