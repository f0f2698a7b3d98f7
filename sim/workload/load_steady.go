package workload

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	clusternode "narad/cluster/node"
	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/inflight"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/check"
	"narad/sim/disk"
	"narad/sim/model"
)

// Most runs check only that a message arrives by the end of the drain, because their faults and
// random delays could excuse any lateness. This file has the workload that checks deadlines: a
// message must reach a waiting consumer promptly, and the space of acked messages must be freed
// while the load goes on.

// SteadyProfile puts a light, steady load on one node, or on a cluster with one copy or three. It
// has at most one burst of faults, near the start, and no random delays. So nothing excuses a late
// message or unfreed space afterwards, and [check.Progress] can enforce the promised times.
const SteadyProfile Profile = "steady"

// steadyLoad is the feature of such a run.
const steadyLoad = feature(SteadyProfile)

const (
	steadyChild = "kid"
	steadySize  = 600              // bytes of a payload, so that a small segment fills within seconds
	longPoll    = 30 * time.Second // the longest that a server allows
	steadyDelay = 4 * time.Second

	// wakeWithin is how soon a waiting consumer must get an available message. It allows for one
	// period of the task that renews a node's tokens at the owners, and for some round trips
	// (INV-22). dueWithin is the second that a delay, a backoff, a lease's expiry or a child's link
	// may each add (RTY-05, INV-23, FAN-08).
	wakeWithin = 600 * time.Millisecond
	dueWithin  = time.Second
)

// isSteady reports whether a seed has a steady load. Besides SteadyProfile, each profile whose
// features have deadlines gives it a share of its seeds.
func (p Profile) isSteady(seed uint64) bool {
	switch {
	case p == RetentionProfile || p.reclaims():
		return seed%8 == 5
	case p == ReplicasProfile || p.tracks():
		return seed%16 == 5
	case p.Base() == NodeProfile || p.Base() == ClusterProfile:
		return seed%32 == 21
	}
	return p == SteadyProfile
}

func steadyPlan(w *sim.World, seed uint64, policy sim.Policy, profile Profile) plan {
	if profile == SteadyProfile {
		profile = [...]Profile{NodeProfile, ClusterProfile, ReplicasProfile}[seed%3]
	}
	p := plan{
		Mix:      []string{string(steadyLoad)},
		Machines: 1, Policy: policy,
		Traffic: 8 * time.Second, Think: 200 * time.Millisecond,
		Interval: time.Second, Tick: 100 * time.Millisecond,
		Segment: 1 << 12, WALSegment: 1 << 13, Size: steadySize,
	}
	spec := engine.TopicSpec{
		Name: "queue", Partitions: 1 + w.Choose(3), Visibility: 2 * time.Second,
		MaxInFlight: pick(w, 0, 16),
	}
	if profile.Base() == ClusterProfile || profile == ReplicasProfile {
		p.Machines = 3
		p.note(clockSkew, w.Chance(1, 2))
	}
	if profile == ReplicasProfile {
		spec.Replicas = metastore.ReplicationFactor
	}
	if p.note(tracking, w.Chance(2, 3) || profile.tracks()) {
		spec.Tracked, spec.DedupWindow = true, 2*time.Second
		p.Tracked = trackedPlan{Entries: pick(w, 64, 8), Delayed: 30}
	}
	if p.note(retention, profile == RetentionProfile || profile == NodeProfile && w.Chance(1, 5)) {
		p.Retention, spec.Retention, p.IdleAfter = time.Hour, time.Hour, 2*time.Hour
	} else {
		spec.DeleteAcked = p.note(deletingAcked, true)
		switch w.Choose(5) {
		case 1:
			// A trickle never fills its segment, and is too small to be compacted in time. Its
			// space must be freed all the same.
			p.Segment, p.Think, p.Tracked.Delayed = 64<<20, 4*p.Think, 0
			p.Size = steadySize / 10
			p.WALSegment /= 2 // the WAL must fill in time even if new nodes share the load
		case 2:
			if p.note(idempotence, spec.Tracked) {
				p.Think, p.Tracked.Named = 2*p.Think, 30
			}
		}
	}
	p.Topics = []engine.TopicSpec{spec}
	if p.note(children, p.isSkewed() || spec.DeleteAcked && w.Chance(2, 3)) {
		spec.Name = steadyChild
		p.Topics = append(p.Topics, spec)
	}
	drawServiceFaults(w, &p, time.Hour)
	// If clocks differ or are set back, a message that the ledger has not examined yet may have its
	// delay start again. A large ledger examines every message at once.
	if spec.Tracked && (p.isSkewed() || slices.Contains(p.Cluster.Strikes, "clock")) {
		p.Tracked.Entries = 1024
	}
	p.Cluster.AckWindow = pick(w, 1, 1, 2)
	return p
}

func (p *plan) isSkewed() bool { return slices.Contains(p.Mix, string(clockSkew)) }

// steadyRun is the state of a run with a steady load.
type steadyRun struct {
	*serviceRun
	check     *check.Progress
	linkDelay time.Duration
	turn      int          // produces so far
	failed    map[int]bool // the messages that a consumer has nacked or dropped

	// The load goes on after the faults, which end with run.stopping.
	workers  *env.Group
	finished bool
}

func (f *clusterRun) driveSteady() error {
	s := &steadyRun{
		serviceRun: f.newServiceRun(),
		check:      &check.Progress{Now: f.w.Now},
		failed:     map[int]bool{},
		workers:    f.e.NewGroup(),
	}
	if f.plan.isSkewed() {
		for i, n := range f.nodes {
			n.stepClock(time.Duration(i-1) * f.plan.Cluster.Skew)
		}
	}
	f.counted = append(f.counted, s.check.Checks)
	return s.play(s.script)
}

func (s *steadyRun) script() {
	s.setUp()
	began := s.e.Now()
	s.loadUntil(began.Add(2 * time.Second))
	if (s.quorum == nil || s.plan.isSkewed() || s.w.Chance(1, 2)) && s.mayStrike() {
		s.disturb()
	}
	s.loadUntil(s.e.Now().Add(s.plan.Traffic))
	s.checkSpace(began)

	// Under load, the next message would make up for a missed wake-up. So from here on, a batch is
	// sent only after all earlier messages have been delivered.
	for range 4 {
		s.awaitDeliveries()
		s.produce(pick(s.w, 1, 1, 40))
	}
	s.holdBack(s.pauseTopic)
	// A child's delay starts again if the parent's commit times come from a clock that was ahead,
	// so a link is paused only if the clocks agree.
	if len(s.plan.Topics) > 1 && !s.plan.isSkewed() {
		s.holdBack(s.pauseLink)
	}
	s.finished = true
	s.workers.Wait()
}

// setUp creates the topics and starts their consumers.
func (s *steadyRun) setUp() {
	for _, spec := range s.plan.Topics {
		s.insist("create a topic", func(n *clusternode.Node) error { return errOf(n.CreateTopic(spec)) })
	}
	s.awaitGroups()
	if len(s.plan.Topics) > 1 {
		s.linkDelay = pick(s.w, 0, 3*time.Second, 3*time.Second)
		s.insist("attach a child", func(n *clusternode.Node) error {
			parent, _ := n.State().Topic(s.plan.Topics[0].Name)
			child, _ := n.State().Topic(steadyChild)
			return n.Fanout.Attach(parent, child, s.linkDelay.Milliseconds())
		})
	}
	for _, spec := range s.plan.Topics {
		pinned := s.w.Chance(1, 4)
		for partition := range int32(spec.Partitions) {
			if !pinned {
				partition = engine.AnyPartition
			}
			s.workers.Go("consumer", func() { s.consumeLoop(spec.Name, partition) })
		}
	}
}

func (s *steadyRun) loadUntil(end env.Instant) {
	for s.e.Now() < end {
		count := 1
		if s.w.Chance(1, 200) {
			count = 40
		}
		s.produce(count)
		s.e.Sleep(s.randomWait(s.plan.Think))
		s.verify(s.check.Overdue())
	}
}

// disturb has a few faults overlap under load. Progress must then resume by itself.
func (s *steadyRun) disturb() {
	s.check.Suspend()
	over := false
	s.workers.Go("nemesis", func() {
		s.startFaults()
		s.e.Sleep(s.plan.Cluster.Outage)
		s.heal()
		// Wait for the preferred leaders to return, for lost tokens to be sent again, and for
		// restarted delays to end.
		s.e.Sleep(8*time.Second + s.linkDelay + steadyDelay)
		over = true
	})
	for !over {
		s.loadUntil(s.e.Now().Add(time.Second))
	}
	s.check.Resume()
}

func (s *steadyRun) startFaults() {
	c, spec, at := s.plan.Cluster, s.plan.Topics[0], s.anyNode()
	switch {
	case s.quorum == nil:
		s.clients.Go("nemesis", func() { // every seed of the node profile has a process crash
			s.rest(c.Outage)
			at.crashIfSpared()
		})
	// Node 0 has the slowest clock. In these two cases it takes over partitions whose commit times
	// lie in its future.
	case s.plan.isSkewed() && s.replicated():
		s.strike(pick(s.w, "crash", "restart"), s.nodes[0], 0)
	case s.plan.isSkewed():
		for partition := range int32(spec.Partitions) {
			s.beginMove(spec.Name, partition, s.nodes[0])
		}
	}
	for range 1 + s.w.Choose(2) {
		s.strike(pick(s.w, c.Strikes...), s.anyNode(), s.randomWait(c.Outage))
	}
}

// checkSpace keeps up the load until the messages that are acked by now must have left every file
// of every node, including its WALs.
func (s *steadyRun) checkSpace(began env.Instant) {
	// A message may wait for its segment to fill, and for its neighbours' delays and retries.
	rule, ackedBy, within := "RCL-02", s.e.Now(), 25*time.Second
	switch {
	case s.plan.Retention > 0:
		// A full segment is removed in the first retention round after it has expired.
		s.loadUntil(ackedBy.Add(10 * time.Second))
		// Such runs have one node. Stepping its clock back delays the expiry, but the guarantees
		// allow at most twice the retention.
		keep := s.plan.Retention + min(s.nodes[0].setBack, s.plan.Retention)
		s.e.Sleep(began.Add(keep - 5*time.Second).Sub(s.e.Now()))
		rule, within = "INV-29", within+keep+time.Minute
	case s.plan.Segment > 1<<20 && s.replicated():
		// A follower's segment ends a little after its leader's, and so is removed only together
		// with the next one.
		within += 2 * time.Minute
	case s.plan.Segment > 1<<20:
		within += time.Minute
	case s.plan.Tracked.Named > 0:
		// Messages with IDs may stay for two deduplication windows, and after each window for the
		// delays of any repeats (RCL-05).
		within += 35 * time.Second
	}
	s.loadUntil(ackedBy.Add(within))
	for _, at := range s.present() {
		d := at.m.Disk().Clone()
		idle := s.idleRaftFile(at, d)
		for _, f := range filesUnder(d, "data") {
			if f.dir {
				continue
			}
			err := s.check.Freed(rule, f.path+" on "+at.m.Name(), contents(d, f), ackedBy)
			cause := check.LastRaftFile.If(f.path == idle)
			if err != nil && !at.check.Waive(check.LeftoverRaftEntry, cause) {
				s.verify(err)
			}
		}
	}
}

// idleRaftFile returns the last file of n's Raft log if all of n's replicas have moved away, or
// else "". That file may keep acked messages: a log's last file is removed only once it is full,
// and the load no longer reaches this one.
func (s *steadyRun) idleRaftFile(n *node, d *disk.Disk) (last string) {
	if !s.replicated() {
		return ""
	}
	state := s.quorum.State()
	for _, spec := range s.plan.Topics {
		for partition := range int32(spec.Partitions) {
			if state.Group(state.Placement(spec.Name).Of(partition).Group).Wants(n.name) {
				return ""
			}
		}
	}
	for _, f := range filesUnder(d, check.RaftLogDir) {
		if path.Ext(f.path) == ".wal" {
			last = max(last, f.path)
		}
	}
	return last
}

func (s *steadyRun) awaitDeliveries() {
	for s.check.Waiting() {
		s.e.Sleep(250 * time.Millisecond)
		s.verify(s.check.Overdue())
	}
}

// holdBack pauses a topic or a link, produces, and waits until all delays have passed. The resume
// alone must then wake the consumers (PAU-03), and no delay may start again (RTY-05).
func (s *steadyRun) holdBack(set func(n *clusternode.Node, paused bool) error) {
	s.awaitDeliveries()
	s.check.Suspend()
	s.insist("pause", func(n *clusternode.Node) error { return set(n, true) })
	s.produce(12)
	s.e.Sleep(s.linkDelay + steadyDelay + time.Second)
	s.insist("resume", func(n *clusternode.Node) error { return set(n, false) })
	s.check.Resume()
	s.awaitDeliveries()
}

func (s *steadyRun) pauseTopic(n *clusternode.Node, paused bool) error {
	return errOf(n.SetDeliveryPaused(s.plan.Topics[0].Name, paused))
}

func (s *steadyRun) pauseLink(n *clusternode.Node, paused bool) error {
	parent, _ := n.State().Topic(s.plan.Topics[0].Name)
	return n.Fanout.SetPause(parent, steadyChild, metastore.Pause{Paused: paused})
}

// produce sends a batch. It rotates through the nodes and partitions, so that every log keeps
// growing.
func (s *steadyRun) produce(count int) {
	s.turn++
	nodes := s.present()
	spec, at := s.plan.Topics[0], nodes[s.turn%len(nodes)]
	first, asked := s.sent, s.e.Now()
	batch := make([]engine.Message, s.batchOf(count))
	var owed []*check.Owed
	for i := range batch {
		m := &batch[i]
		*m = s.draft(s.plan.Size)
		m.Partition = engine.Pin(int32(s.turn / len(nodes) % spec.Partitions))
		if percent(s.w, s.plan.Tracked.Delayed) {
			m.Delay = pick(s.w, steadyDelay, steadyDelay/2, steadyDelay/20)
		}
		if percent(s.w, s.plan.Tracked.Named) {
			m.ID = fmt.Sprint("id", first+i)
		}
		for _, topic := range s.plan.Topics {
			owed = append(owed, s.expect(topic.Name, first+i, m.Delay))
		}
	}

	err := s.produceAt(at, batch)
	if err != nil {
		s.requireFault(asked, "produce", err)
		return
	}
	s.accepted += len(batch)
	for _, o := range owed {
		o.Due = s.e.Now().Add(batch[o.Message-first].Delay)
		if o.Topic == steadyChild {
			o.Due = o.Due.Add(s.linkDelay)
		}
	}
}

// expect tells the checker that a message is owed to a topic's consumers. Call it before the
// produce, because the delivery may overtake the 202.
func (s *steadyRun) expect(topic string, id int, delay time.Duration) *check.Owed {
	o := &check.Owed{Topic: topic, Message: id, Due: env.Forever, Rule: "INV-22", Within: wakeWithin}
	if s.quorum == nil {
		o.Rule = "INV-17"
	}
	if topic == steadyChild {
		o.Rule, o.Within = "INV-33", o.Within+dueWithin
	}
	if delay > 0 {
		o.Rule, o.Within = "RTY-05", o.Within+dueWithin
	}
	s.check.Expect(o)
	return o
}

// requireFault fails the run if a request has failed in a healthy service.
func (s *steadyRun) requireFault(asked env.Instant, what string, err error) {
	if s.check.Undisturbed(asked) {
		s.fail("INV-31", "a %s failed although there was no fault: %v", what, err)
	}
}

// consumeLoop always has a long poll open at one node. Other tasks handle the messages.
func (s *steadyRun) consumeLoop(topic string, partition int32) {
	at := s.anyNode()
	// likeWork imitates narad work, which sends short polls to any node.
	likeWork := s.quorum != nil && partition == engine.AnyPartition && s.w.Chance(1, 2)
	for !s.finished {
		req := &private.ConsumeRequest{Topic: topic, Partition: engine.Pin(partition), Wait: longPoll}
		if at.gone {
			at = s.anyNode()
		}
		if likeWork {
			at, req.Wait, req.Fair = s.anyNode(), time.Second, true
		}
		got, err := s.consumeAt(at, req, pick(s.w, 40, 10))
		if err != nil && !errors.Is(err, engine.ErrEmpty) {
			s.requireFault(s.e.Now(), "consume", err)
		}
		if err != nil {
			s.e.Sleep(20 * time.Millisecond)
			continue
		}
		var done []*engine.Delivery
		for _, d := range got {
			if s.work(d) {
				done = append(done, d)
			}
		}
		// Send all acks through one node at once, so that they queue there to be forwarded to the
		// owner.
		via := s.anyNode()
		for part := range slices.Chunk(done, pick(s.w, 3, 1, 7)) {
			s.workers.Go("acker", func() { s.ack(via, part) })
		}
	}
}

// work checks a delivery, and reports whether to ack it. Otherwise it has nacked or dropped the
// message, which must come back in time.
func (s *steadyRun) work(d *engine.Delivery) (done bool) {
	id, err := check.MessageID(d.Payload)
	s.verify(err)
	share, err := s.check.Delivered(d.Topic, id)
	s.verify(err)
	s.spend("lateness under steady load", share, 1)
	if s.failed[id] || !s.w.Chance(1, 15) {
		return true
	}

	s.failed[id] = true
	spec := s.plan.Topics[0]
	o := &check.Owed{Topic: d.Topic, Message: id, Due: s.e.Now(), Rule: "INV-23", Within: wakeWithin}
	s.check.Expect(o)
	nack := private.Action{Op: private.OpNack}
	switch {
	case s.w.Chance(1, 4):
		o.Due, o.Within = o.Due.Add(spec.Visibility), o.Within+dueWithin
		return false
	case spec.Tracked && s.w.Chance(1, 2):
		nack = private.Action{Op: private.OpNackAfter, For: steadyDelay / 2}
		o.Due, o.Within, o.Rule = o.Due.Add(nack.For), o.Within+dueWithin, "RTY-06"
	}
	s.workers.Go("acker", func() {
		asked := s.e.Now()
		err := s.call(func(n *clusternode.Node) error { return s.queueOf(n).Apply(d.Topic, d.Handle, nack) })
		if err != nil {
			s.requireFault(asked, "nack", err)
		}
	})
	return false
}

// ack sends a batch of acks with some forged handles among them. Each must get its own result
// (INV-27).
func (s *steadyRun) ack(via *node, ds []*engine.Delivery) {
	const forged = -1
	var handles []inflight.Handle
	var ids []int
	for _, d := range ds {
		count := pick(s.w, 0, 0, 1)
		if len(ds) > 2 && s.w.Chance(1, 8) {
			count = 30 // more than one forwarded call can carry
		}
		for range count {
			handles, ids = append(handles, s.forge(d.Handle)), append(ids, forged)
		}
		id, _ := check.MessageID(d.Payload) // work has checked it
		handles, ids = append(handles, d.Handle), append(ids, id)
	}
	var results []error
	asked := s.e.Now()
	_ = s.callAt(via, func(n *clusternode.Node) error { // without a response there are no results
		results = s.queueOf(n).AckBatch(ds[0].Topic, handles, private.OpAck)
		return nil
	})
	for i, err := range results {
		s.logSettled("ack", ds[0].Topic, handles[i], err)
		switch {
		case ids[i] == forged && err == nil:
			s.fail("INV-27", "%s accepted a forged handle, number %d in a batch of %d acks",
				via.m.Name(), i+1, len(handles))
		case ids[i] == forged:
		case err == nil:
			s.check.Acked(ids[i])
			s.acked++
		case s.check.Undisturbed(asked):
			s.fail("INV-27", "%s refused the valid ack of message %d, number %d in a batch of %d: %v",
				via.m.Name(), model.MessageID(ids[i]), i+1, len(handles), err)
		}
	}
}
