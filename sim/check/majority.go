package check

import (
	"bytes"
	"iter"
	"slices"

	"narad/cluster/group"
	"narad/internal/record"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/model"
)

// This file checks that Raft's state is durable before a node acts on it (REP-02). At a 202 for a
// replicated topic, the message must be synced in the Raft logs of two of its three replicas. A
// vote must be synced before it is sent.
//
// A 202 or a vote that comes too early does harm only if power is lost just then. So the checks do
// not wait for that, but search the synced bytes on the simulated disks.

// RaftLogDir is the directory of the groups' WAL on a simulated disk.
const RaftLogDir = "data/" + group.DirName

// majority is the number of a partition's three replicas that must have a message.
const majority = 2

// Majority checks the Raft logs on the disks at each 202 and each vote.
type Majority struct {
	open    map[int]*proposed // the messages whose produce has not returned
	checked Counts
}

// proposed is a message, and the disks that are known to have had it durably.
type proposed struct {
	payload []byte
	disks   []*disk.Disk
}

// Sending records the start of a produce to a replicated topic.
func (c *Majority) Sending(id int, payload []byte) {
	if c.open == nil {
		c.open = map[int]*proposed{}
	}
	c.open[id] = &proposed{payload: payload}
}

// Inspect notes which of the messages on their way are durable in a disk's Raft log. Call it for
// the disks at a 202, and before a disk loses any part of that log: a slow response may arrive
// after the log has been compacted, or the volume destroyed.
func (c *Majority) Inspect(d *disk.Disk) {
	var sought []*proposed
	for _, p := range c.open { // order-free: each message is independent
		if len(p.disks) < majority && !slices.Contains(p.disks, d) {
			sought = append(sought, p)
		}
	}
	if len(sought) == 0 {
		return
	}
	for data := range durableRaftLog(d) {
		sought = slices.DeleteFunc(sought, func(p *proposed) bool {
			found := bytes.Contains(data, p.payload)
			if found {
				p.disks = append(p.disks, d)
			}
			return found
		})
		if len(sought) == 0 {
			return
		}
	}
}

// Lacks reports whether a message on its way has yet to be found on a majority of the disks.
func (c *Majority) Lacks(id int) bool {
	p := c.open[id]
	return p != nil && len(p.disks) < majority
}

// Accepted checks a message at the instant of its 202, if Sending has announced it.
func (c *Majority) Accepted(id int) error {
	p := c.open[id]
	if p == nil {
		return nil
	}
	c.checked[majorityCheck]++
	if len(p.disks) < majority {
		return model.Violate("REP-02",
			"message %d got a 202, but only %d of its 3 copies would survive a power loss now",
			model.MessageID(id), len(p.disks))
	}
	return nil
}

// Ended records that no client waits for a produce any more.
func (c *Majority) Ended(id int) { delete(c.open, id) }

// Voted checks a vote at the instant when it is sent. A replica that forgot it could vote again in
// that term, and two leaders would overwrite each other's accepted messages.
func (c *Majority) Voted(m *sim.Machine, v group.Event) error {
	c.checked[voteCheck]++
	for data := range durableRaftLog(m.Disk()) {
		for _, payload := range slices.Backward(slices.Collect(walPayloads(data))) { // it is recent
			if group.KeepsVote(payload, v) {
				return nil
			}
		}
	}
	return model.Violate("REP-02",
		"%s has voted in term %d of group %d, but a power loss now would erase the vote from %s",
		m.Name(), v.Term, model.Group(v.Group+1), RaftLogDir)
}

// Checks returns how often the checks have run.
func (c *Majority) Checks() Counts { return c.checked }

// durableRaftLog yields the synced contents of each file of a Raft log, newest first.
func durableRaftLog(d *disk.Disk) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		_, dir, err := d.Lookup(d.Root(), RaftLogDir)
		if err != nil {
			return
		}
		files, _ := d.List(dir)
		for _, f := range slices.Backward(files) {
			if data, found := d.DurableHead(RaftLogDir + "/" + f.Name); found && !yield(data) {
				return
			}
		}
	}
}

// walPayloads yields the intact records of a WAL file. It goes on after damage, which is harmless
// below the checkpoint.
func walPayloads(data []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for len(data) > 0 {
			header, _ := record.ParseWALHeader(data) // parsing the frame repeats any error
			payload, size, err := record.ParseWALFrame(data, header.Sequence)
			if err == nil && !yield(payload) {
				return
			}
			data = data[max(size, 1):]
		}
	}
}
