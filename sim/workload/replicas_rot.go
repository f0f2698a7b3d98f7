package workload

import (
	"math"
	"slices"
	"time"

	"narad/engine"
	"narad/internal/metastore"
	"narad/segment"
	"narad/sim"
	"narad/sim/check"
	"narad/sim/disk"
	"narad/sim/history"
)

// This file flips bits in the records of replicas. A record must survive for as long as any node
// can read it, whatever else is damaged on that node (REP-02).

// neighborTopic has a partition in every group, so that one shares a group with the first
// partition of the plan's topic.
const neighborTopic = "neighbor"

// maxRandomFlips bounds the flips during the strikes.
const maxRandomFlips = 4

// corruption is a flipped bit in one replica of a partition.
type corruption struct {
	node  *node
	key   engine.Key
	group int
	frame storedFrame
	// mayBeOnlyCopy is set if other faults may keep every other replica from supplying the frame's
	// records. The group may then give up those whose messages are already settled.
	mayBeOnlyCopy  bool
	outlivedVolume bool // another replica of the group was lost before this one was repaired
}

// overlaps reports whether the corrupt frame has any of a partition's offsets in [from, to).
func (c *corruption) overlaps(key engine.Key, from, to int64) bool {
	return c.key == key && from < c.frame.end() && c.frame.base < to
}

func (f storedFrame) end() int64 { return f.base + int64(len(f.ids)) }

// firstPartition and neighborPartition return two partitions of the first group.
func (r *replicasRun) firstPartition() engine.Key { return engine.Key{Topic: r.plan.Topics[0].Name} }

func (r *replicasRun) neighborPartition() engine.Key {
	key, placement := engine.Key{Topic: neighborTopic}, r.quorum.State().Placement(neighborTopic)
	for placement.Of(key.Partition).Group != r.firstGroup() {
		key.Partition++
	}
	return key
}

func (r *replicasRun) produceTo(key engine.Key) {
	m := r.draft(key.Topic)
	m.Partition = engine.Pin(key.Partition)
	_ = r.anyNode().produceOnce(m) // the history has the outcome
}

// firstSeats returns the nodes that hold the first group, beginning with a random one.
func (r *replicasRun) firstSeats() (nodes []*node) {
	for _, seat := range r.quorum.State().Group(r.firstGroup()).Seats {
		nodes = append(nodes, r.named(seat.Member))
	}
	at := r.w.Choose(len(nodes))
	return slices.Concat(nodes[at:], nodes[:at])
}

// flipRandomly is a strike. It corrupts any partition on n, or else two partitions of one group on
// different nodes, after which the third node may lose its volume.
func (r *replicasRun) flipRandomly(n *node) {
	r.produceTo(r.neighborPartition())
	if len(r.corrupt) >= maxRandomFlips || r.incomplete() != "" {
		return
	}
	flip := func(n *node, key engine.Key) {
		if c := r.flipBit(n, key, math.MaxInt); c != nil {
			c.mayBeOnlyCopy = true
		}
	}
	if r.w.Chance(1, 2) {
		flip(n, engine.Key{Topic: r.plan.Topics[0].Name, Partition: int32(r.w.Choose(r.plan.Topics[0].Partitions))})
		return
	}
	seats := r.firstSeats()
	flip(seats[0], r.firstPartition())
	flip(seats[1], r.neighborPartition())
	if r.w.Chance(1, 2) {
		r.inflict("wipe", seats[2], time.Second)
	}
}

// flipBit corrupts one of the last frames in a node's copy of a partition, other than those whose
// records were ever corrupted on another node. It returns nil if there is none.
func (r *replicasRun) flipBit(n *node, key engine.Key, last int) *corruption {
	frames, err := framesOf(n.m.Disk(), key)
	r.verify(err)
	frames = slices.DeleteFunc(frames[max(len(frames)-last, 0):], func(f storedFrame) bool {
		return slices.ContainsFunc(r.corrupt, func(c *corruption) bool {
			return c.node != n && c.overlaps(key, f.base, f.end())
		})
	})
	if len(frames) == 0 {
		return nil
	}
	return r.flipBitIn(n, key, pick(r.w, frames...))
}

func (r *replicasRun) flipBitIn(n *node, key engine.Key, f storedFrame) *corruption {
	r.w.Notef(sim.FaultLine, "nemesis: a bit flips in the frame at offset %d of %v on %s",
		f.base, key, n.name)
	n.m.Rot(f.path, f.file, f.at*8+int64(r.w.Choose(int(f.size)*8)))
	n.recordRot(key.Topic, nil) // the other copies have the messages
	r.goal("a replica was corrupted")
	group := r.quorum.State().Placement(key.Topic).Of(key.Partition).Group
	c := &corruption{node: n, key: key, group: group, frame: f}
	r.corrupt = append(r.corrupt, c)
	return c
}

// volumeLost is called before a node's volume is destroyed.
func (r *replicasRun) volumeLost(n *node) {
	r.judge.VolumeLost()
	isSeat := func(s metastore.Seat) bool { return s.Member == n.name }
	for _, c := range r.corrupt {
		if c.node != n && c.frame.isCorruptOn(c.node.m.Disk()) &&
			slices.ContainsFunc(r.quorum.State().Group(c.group).Holders(), isSeat) {
			c.outlivedVolume = true
		}
	}
}

// damageEveryCopy damages the first group on all three nodes, in different records or by wiping a
// volume. The group must repair itself without an operator, because each open message is still
// readable on some node.
func (r *replicasRun) damageEveryCopy() {
	if !r.uses(bitFlips) || !r.tryBeginScript("every copy of a group is damaged") {
		return
	}
	r.judge.NoLostResponses = false
	first, neighbor := r.firstPartition(), r.neighborPartition()
	for range 3 {
		r.produceTo(first)
		r.produceTo(neighbor)
		r.e.Sleep(4 * time.Second) // so that each has its own frame, and has left the Raft log
	}
	if r.w.Chance(1, 3) {
		r.damageRecordTwice()
		return
	}
	finished := r.w.Chance(1, 3)
	if finished {
		r.drain()
		r.e.Sleep(5 * time.Second) // until the acks are saved
	}
	r.awaitVoters()

	seats, wipes := r.firstSeats(), r.w.Chance(1, 2)
	damaged := seats
	if wipes {
		damaged = seats[:2]
	}
	for i, n := range damaged {
		switch {
		case finished:
			r.flipLastRecord(n, neighbor)
		case i == 0:
			r.flipBit(n, first, 3)
		default:
			r.flipBit(n, pick(r.w, first, neighbor), 3)
		}
	}
	if wipes {
		r.wipe(seats[2])
	}
	// Restart the damaged nodes, so that they read their files. Without a restart, the damage is
	// found only when the new volume is filled from them.
	if !wipes || r.w.Chance(1, 2) {
		for _, n := range damaged {
			n.m.CrashProcess()
		}
	}
	r.goal("every copy of a group was damaged")
	r.e.Sleep(5 * time.Second)
	r.awaitReady()
	r.awaitComplete()
	r.drain()
}

// damageRecordTwice corrupts a record in two copies, which find that out while the third is away.
// They must wait for it.
func (r *replicasRun) damageRecordTwice() {
	r.awaitVoters()
	seats, key := r.firstSeats(), r.firstPartition()
	for _, n := range seats[:2] {
		frames, err := framesOf(n.m.Disk(), key)
		if r.verify(err); len(frames) < 2 {
			return
		}
		f := frames[len(frames)-2] // a gap, and not the end of the log
		isOnThird := func(c *corruption) bool { return c.node == seats[2] && c.overlaps(key, f.base, f.end()) }
		if slices.ContainsFunc(r.corrupt, isOnThird) {
			return
		}
		r.flipBitIn(n, key, f).mayBeOnlyCopy = true
	}
	release := seats[2].keepDown()
	seats[2].stopGracefully()
	for end := r.e.Now().Add(8 * time.Second); r.e.Now() < end; r.e.Sleep(500 * time.Millisecond) {
		r.sweep()
	}
	release()
	r.awaitReady()
	r.awaitComplete()
	r.drain()
}

// flipLastRecord corrupts the last frame of a node's copy, whatever the other nodes have there.
func (r *replicasRun) flipLastRecord(n *node, key engine.Key) *corruption {
	frames, err := framesOf(n.m.Disk(), key)
	r.verify(err)
	if len(frames) == 0 {
		return nil
	}
	c := r.flipBitIn(n, key, frames[len(frames)-1])
	c.mayBeOnlyCopy = true
	return c
}

// mayBeGivenUp reports whether a record may have been lost with a corrupt frame.
func (r *replicasRun) mayBeGivenUp(key engine.Key, offset int64) bool {
	return slices.ContainsFunc(r.corrupt, func(c *corruption) bool {
		return c.mayBeOnlyCopy && c.overlaps(key, offset, offset+1)
	})
}

// lostForGood returns the corrupt frames that have stopped a group through faults on two disks:
// this copy is corrupt, another was on a volume that was lost, and the third lacks some of the
// records. That is beyond what REP-02 promises.
func (r *replicasRun) lostForGood() (lost []*corruption) {
	for _, c := range r.corrupt {
		if leader, _ := r.leader(c.group); leader != nil || !c.outlivedVolume {
			continue
		}
		hasRecords := func(n *node) bool { return canRead(n.m.Disk(), c.key, c.frame) }
		if !slices.ContainsFunc(r.present(), hasRecords) {
			lost = append(lost, c)
		}
	}
	return lost
}

// isReadable reports whether any replica of its group can read the records of a corrupt frame.
func (r *replicasRun) isReadable(c *corruption) bool {
	return slices.ContainsFunc(r.quorum.State().Group(c.group).Seats, func(s metastore.Seat) bool {
		return canRead(r.named(s.Member).m.Disk(), c.key, c.frame)
	})
}

// canRead reports whether a disk's copy of a partition has all offsets of a frame.
func canRead(d *disk.Disk, key engine.Key, f storedFrame) bool {
	dir, err := disk.FS(d.Clone()).OpenRoot(directoryOf(key), false)
	if err != nil {
		return false
	}
	defer dir.Close()
	found := 0
	err = segment.Scan(dir, segment.StoredBounds{}, segment.Visitor{
		Record: func(offset int64, _ segment.Record) error {
			if f.base <= offset && offset < f.end() {
				found++
			}
			return nil
		},
		Lost:    func(_, _ int64) {},
		Segment: func(int64, error) {},
	})
	return err == nil && found == len(f.ids)
}

// acceptLoss tells the history that recovering the group may skip the messages of a corrupt frame,
// and no others. The children and dead-letter topics that would have got them from that frame lose
// them too. A damaged survivor also drops the acks that it had not synced, in all partitions of its
// group (G5 in package group).
func (r *replicasRun) acceptLoss(c *corruption) {
	lost := claims{}
	for _, spec := range r.topics() {
		for _, id := range c.frame.ids {
			lost[check.Claim{Topic: spec.Name, Message: id}] = true
		}
	}
	c.node.recordLoss(history.Disaster, lost, c.node.history.partitionsOf(c.group-1))
	r.goal("a last replica was corrupt")
}
