package workload

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	clusternode "narad/cluster/node"
	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/model"
)

// This file has the workload for durable leases, which must survive restarts, moves and failovers.
// Some seeds of the node, cluster and replicas profiles run it instead of the usual clients.
//
// One client uses a queue as an SQS consumer would, with receipts of any age and through any node,
// and also pauses, purges and edits it. The nemesis draws from the cluster faults of
// fault_table.go. The ledgers get very little memory, so that most of their entries are in run
// files on disk. The history judges what the client is told.

// hasDurableLeases reports whether a seed runs this workload: one in 16 of the node and cluster
// profiles, and one in 8 of the tracked and replicas profiles. With replicas, the seed must not
// starve tasks. Starvation can depose a leader at any time, and the waivers for those failovers
// would leave nothing to check.
func (p Profile) hasDurableLeases(seed uint64, policy sim.Policy) bool {
	if p == ReplicasProfile {
		return seed%8 == 6 && !policy.Starve
	}
	mixed := p.Base() == NodeProfile || p.Base() == ClusterProfile
	return (mixed && seed%16 == 14) || (p.tracks() && seed%16 == 6)
}

// bystanders is the feature of a run with extra clients. Their calls overlap those of the main
// client, but do not change what it has been promised.
const bystanders feature = "bystanders"

func (d *durableRun) hasBystanders() bool { return slices.Contains(d.plan.Mix, string(bystanders)) }

// longestHide is the longest delay or visibility timeout during the traffic.
const longestHide = 40 * time.Second

// durablePlan returns the plan of a run with durable leases. Its second topic gets the same
// messages as the first, so that forge can try the first topic's receipts on it.
func durablePlan(w *sim.World, seed uint64, policy sim.Policy, profile Profile) plan {
	spec := engine.TopicSpec{Name: "queue", Partitions: 1 + w.Choose(2), DurableLeases: true}
	spec.MaxInFlight = engine.MaxDurableLeases // finish leases all messages at once
	spec.DeleteAcked = w.Chance(1, 3) || profile.reclaims()
	if profile == ReplicasProfile {
		spec.Replicas = metastore.ReplicationFactor
	}
	other := spec
	other.Name = "other"
	p := plan{
		Mix:      []string{string(durableLeases)},
		Segment:  pick[int64](w, 64<<20, 1<<12),
		Machines: 1,
		Policy:   policy,
		Traffic:  pick(w, 30*time.Second, 90*time.Second),
		Interval: time.Second,
		Tick:     100 * time.Millisecond,
		Topics:   []engine.TopicSpec{spec, other},
		Tracked:  trackedPlan{Entries: pick(w, 8, 8, 64), Delayed: pick(w, 0, 30)},
	}
	p.Policy.Linger = pick(w, "", "engine: run written, not in the ledger", "engine: reserved, not read")
	p.Policy.LingerFor = 60 * time.Millisecond
	if profile.Base() == ClusterProfile || profile == ReplicasProfile {
		p.Machines = 3
	}
	if p.note(bystanders, profile != ReplicasProfile && seed/16%2 == 1) {
		p.IdleAfter = pick(w, time.Second, 0)
		p.Lasting = w.Chance(1, 2)
	}
	drawServiceFaults(w, &p, time.Hour)
	return p
}

// durableRun is the state of a run with durable leases.
type durableRun struct {
	*serviceRun

	topic  engine.Incarnation // of the queue
	paused bool               // every owner has confirmed a pause
	purged []engine.Receipt   // of earlier incarnations
	got    []*engine.Delivery // every delivery of this incarnation
	ended  []endedLease       // recently ended leases, which a crash must not revive
}

// endedLease is a lease whose holder has been told that it is over.
type endedLease struct {
	*engine.Delivery
	asked, answered env.Instant
}

func (f *clusterRun) newDurableRun() *durableRun {
	d := &durableRun{serviceRun: f.newServiceRun()}
	d.skewClocks()
	return d
}

func (f *clusterRun) driveDurable() error {
	d := f.newDurableRun()
	if d.quorum != nil {
		return d.play(d.script)
	}
	return d.play(d.script, d.misuseReceipts, d.countBacklog)
}

func (d *durableRun) script() {
	for _, spec := range d.plan.Topics {
		d.create(spec)
	}

	d.startFaults()
	if d.hasBystanders() {
		d.clients.Go("bystander", func() {
			for d.rest(pick(d.w, time.Second, 6*time.Second)) {
				d.count()
			}
		})
	}
	for end := d.e.Now().Add(d.plan.Traffic); d.e.Now() < end; {
		d.step()
		if d.w.Chance(1, 40) {
			d.operate()
		}
		d.e.Sleep(d.randomWait(pick(d.w, time.Second, 10*time.Millisecond)))
		if d.plan.IdleAfter > 0 && d.w.Chance(1, 20) {
			d.e.Sleep(d.randomWait(4 * d.plan.IdleAfter))
		}
	}
	d.heal()
	d.probeEnded()
	d.finish()
}

// create creates a topic with durable leases, or turns them on afterwards.
func (d *durableRun) create(spec engine.TopicSpec) {
	later := d.w.Chance(1, 2)
	spec.DurableLeases, spec.Tracked = !later, later
	d.createTopic(spec)
	d.insist("turn on durable leases", func(n *clusternode.Node) error {
		patch := engine.TopicPatch{DurableLeases: new(true)}
		t, err := n.AlterTopic(spec.Name, patch)
		d.usage.note("AlterTopic", &patch, err)
		d.topic = cmp.Or(d.topic, t.ID)
		return err
	})
	d.e.Sleep(stepTimeout) // until every owner knows
}

// operate pauses, resumes, edits or purges the queue.
func (d *durableRun) operate() {
	name := d.plan.Topics[0].Name
	switch d.w.Choose(5) {
	case 0, 1:
		d.paused = d.call(func(n *clusternode.Node) error {
			_, err := n.SetDeliveryPaused(name, true)
			return err
		}) == nil
		for range d.w.Choose(8) {
			d.step()
		}
		d.resume()
	case 2, 3:
		patch := pick(d.w, engine.TopicPatch{DeleteAcked: new(d.w.Chance(1, 2))},
			engine.TopicPatch{Visibility: new(d.drawHide())},
			engine.TopicPatch{Backoff: new(drawBackoff(d.w, time.Second))})
		_ = d.call(func(n *clusternode.Node) error { // no check depends on the outcome
			_, err := n.AlterTopic(name, patch)
			return err
		})
	case 4:
		d.purge()
	}
}

func (d *durableRun) resume() {
	d.paused = false
	d.insist("resume the queue", func(n *clusternode.Node) error {
		_, err := n.SetDeliveryPaused(d.plan.Topics[0].Name, false)
		return err
	})
}

// purge empties the queue. From then on its receipts must be worthless (SQS-12).
func (d *durableRun) purge() {
	if d.hasBystanders() {
		defer d.useUntilPurged()()
	}
	d.insist("purge the queue", func(n *clusternode.Node) error {
		t, err := n.PurgeTopic(d.plan.Topics[0].Name)
		d.topic = t.ID
		return err
	})
	for _, got := range d.got {
		d.purged = append(d.purged, got.Durable.Receipt)
	}
	d.got = nil
}

// useUntilPurged has bystanders use the queue until end is called. They may do anything to its
// messages, which are about to go, but must never be told that the queue is missing.
func (d *durableRun) useUntilPurged() (end func()) {
	name, got := d.plan.Topics[0].Name, d.got
	purged, running := false, 0
	for range 4 {
		running++
		d.clients.Go("bystander", func() {
			defer func() { running-- }()
			for calls := 0; calls < 25 && !purged; calls++ {
				var err error
				if len(got) == 0 || d.w.Chance(1, 4) {
					err = d.count()
				} else {
					err = d.apply(name, private.ReceiptAction{
						Receipt: pick(d.w, got...).Durable.Receipt, Delete: d.w.Chance(1, 3),
						Visibility: pick(d.w, 0, d.drawHide()),
					})
				}
				if errors.Is(err, engine.ErrTopicNotFound) {
					d.fail("SQS-12", "a call during a purge returned %v", err)
				}
				d.e.Sleep(d.randomWait(5 * time.Millisecond))
			}
		})
	}
	d.e.Sleep(d.randomWait(20 * time.Millisecond))
	return func() {
		for purged = true; running > 0; {
			d.e.Sleep(10 * time.Millisecond)
		}
	}
}

func (d *durableRun) count() error {
	return d.call(func(n *clusternode.Node) error { return errOf(n.Count(d.plan.Topics[0].Name)) })
}

// startFaults starts the nemesis, and the probes that follow its crashes.
func (d *durableRun) startFaults() {
	d.awaitGroups()
	d.clients.Go("nemesis", d.nemesis)
	d.throttler.start(d.nodes[0])
	d.clients.Go("nemesis", func() { // every seed has a process crash
		d.rest(d.plan.Traffic)
		d.anyNode().crashIfSpared()
	})
	d.clients.Go("prober", func() {
		for d.rest(500 * time.Millisecond) {
			d.probeEnded()
		}
	})
}

// noteEnded notes the result of a call that began at asked, and ends a lease if it succeeds.
func (d *durableRun) noteEnded(got *engine.Delivery, asked env.Instant, err error) {
	if err == nil {
		d.ended = append(d.ended, endedLease{got, asked, d.e.Now()})
	}
}

// probeEnded tries to extend the leases that ended shortly before a fault, and the history judges
// the responses. A crash may undo an ack or a nack, but must not bring its lease back (SQS-16). The
// holder believes that the lease is over and would never end it again, so the message and its key
// would have to wait for it to expire.
func (d *durableRun) probeEnded() {
	end := d.e.Now().Add(3 * time.Second) // for a restarted node to serve its partitions
	window, ended := 2*d.plan.Interval, d.ended
	d.ended = nil // more may end meanwhile
	for _, l := range ended {
		if !d.history.hadUndoingFault(l.asked, l.answered.Add(window)) {
			if d.e.Now() <= l.answered.Add(window) {
				d.ended = append(d.ended, l)
			}
			continue
		}
		for {
			err := d.call(func(n *clusternode.Node) error { return d.queueOf(n).Extend(l.Topic, l.Handle) })
			if err == nil || errors.Is(err, engine.ErrLeaseGone) {
				break
			}
			if d.e.Now() > end {
				d.ended = append(d.ended, l)
				break
			}
			d.e.Sleep(100 * time.Millisecond)
		}
	}
}

func (d *durableRun) drawHide() time.Duration {
	return pick(d.w, 300*time.Millisecond, 3*time.Second, longestHide)
}

// step makes one call.
func (d *durableRun) step() {
	roll := d.w.Choose(12)
	switch {
	case roll == 0 || (roll == 1 && len(d.got) == 0):
		d.send()
		return
	case roll <= 3 || len(d.got) == 0:
		d.receive(d.drawHide(), 0)
		return
	}

	recent := d.got[max(len(d.got)-10, 0):]
	got := pick(d.w, pick(d.w, d.got, recent)...)
	r, asked := got.Durable.Receipt, d.e.Now()
	switch roll {
	case 4, 5:
		err := d.apply(got.Topic, private.ReceiptAction{Receipt: r, Delete: true})
		d.noteEnded(got, asked, err)
	case 6:
		err := d.call(func(n *clusternode.Node) error { return d.queueOf(n).Ack(got.Topic, got.Handle) })
		d.noteEnded(got, asked, err)
		if err == nil {
			d.acked++
		}
	case 7:
		d.forge(r)
	case 8:
		if !d.replicated() {
			d.extend(got)
			break
		}
		fallthrough
	default:
		visibility := pick(d.w, 0, d.drawHide(), d.drawHide())
		err := d.apply(got.Topic, private.ReceiptAction{Receipt: r, Visibility: visibility})
		if visibility == 0 {
			d.noteEnded(got, asked, err)
		}
	}
}

// extend extends a lease by its handle, for a new length or for the one that it began with.
func (d *durableRun) extend(got *engine.Delivery) {
	a := private.Action{Op: private.OpExtend, For: pick(d.w, 0, 0, d.drawHide())}
	_ = d.call(func(n *clusternode.Node) error { // the history has the outcome
		return d.queueOf(n).Apply(got.Topic, got.Handle, a)
	})
}

func (d *durableRun) apply(topic string, a private.ReceiptAction) error {
	err := d.call(func(n *clusternode.Node) error {
		return d.queueOf(n).ApplyReceipts(topic, []private.ReceiptAction{a})[0]
	})
	if a.Delete {
		d.usage.note("Delete", nil, err)
	} else {
		d.usage.note("ChangeVisibility", nil, err)
	}
	if d.w.Logging() {
		d.w.Logf("client: %s %+v: %v", topic, a, err)
	}
	return err
}

// send produces the same messages to each topic.
func (d *durableRun) send() {
	messages := make([]engine.Message, d.batchOf(d.size(produceBatch, 1+d.w.Choose(12))))
	for i := range messages {
		messages[i] = d.draft(0)
		messages[i].Partition = engine.Pin(int32(d.w.Choose(d.plan.Topics[0].Partitions)))
		if percent(d.w, d.plan.Tracked.Delayed) {
			messages[i].Delay = d.drawHide()
		}
	}
	_ = d.call(func(n *clusternode.Node) error { // any ID will do
		messages[0].ID = n.NewMessageID() // as the SQS front does, to return it
		d.usage.note("NewMessageID", nil, nil)
		return nil
	})
	for i, spec := range d.plan.Topics {
		for k := range messages {
			messages[k].Topic = spec.Name
		}
		err := d.produceAt(d.anyNode(), messages)
		if i == 0 && err == nil {
			d.accepted += len(messages)
		}
	}
}

// receive consumes a batch, and returns how many messages it has.
func (d *durableRun) receive(visibility, wait time.Duration) int {
	request := &private.ConsumeRequest{Topic: d.plan.Topics[0].Name, Visibility: visibility, Wait: wait}
	ds, err := d.consumeAt(d.anyNode(), request, d.size(consumeBatch, 10))
	if err != nil {
		return 0
	}
	// An owner that has not heard of a purge may still serve the old incarnation.
	ds = slices.DeleteFunc(ds, func(got *engine.Delivery) bool {
		return d.quorum != nil && got.Durable != nil && got.Durable.Receipt.Incarnation != d.topic
	})
	if d.paused && len(ds) > 0 {
		d.fail("PAU-01", "a paused queue has delivered %d messages", len(ds))
	}
	for _, got := range ds {
		if got.Durable == nil {
			d.fail("SQS-11", "offset %d of partition %d has no receipt", model.Offset(got.Offset), got.Partition)
		}
		if d.w.Logging() {
			d.w.Logf("client: received %v for %v", got.Handle, visibility)
		}
	}
	d.got = append(d.got, ds...)
	return len(ds)
}

// forge tries to delete a message with the receipt of another.
func (d *durableRun) forge(r engine.Receipt) {
	topic := d.plan.Topics[0].Name
	switch d.w.Choose(4) {
	case 3:
		// In a cluster, an owner may not have heard of the purge yet, and would accept the old
		// receipt.
		if len(d.purged) == 0 || d.quorum != nil {
			return
		}
		r = pick(d.w, d.purged...)
	case 0:
		r.Offset++
	case 1:
		r.Sum++
		r.Nonce++
	case 2:
		other := d.plan.Topics[len(d.plan.Topics)-1].Name
		if other == topic {
			return // the shrinker has dropped the second topic
		}
		topic = other
		if d.w.Chance(1, 2) {
			_ = d.call(func(n *clusternode.Node) error {
				t, err := n.Topic(other)
				r.Incarnation = cmp.Or(t.ID, r.Incarnation)
				return err
			})
		}
	}
	if d.apply(topic, private.ReceiptAction{Receipt: r, Delete: true}) == nil {
		d.fail("SQS-12", "a forged receipt for offset %d of partition %d was accepted", model.Offset(r.Offset), r.Partition)
	}
}

// finish leases every open message. The leases must outlast a restart of all nodes, and be counted
// until their messages are deleted.
func (d *durableRun) finish() {
	d.e.Sleep(stepTimeout) // for calls that were given up on
	began, first := d.e.Now(), len(d.got)
	for last := began; d.e.Now() < last.Add(longestHide+stepTimeout); {
		if d.receive(time.Hour, 5*time.Second) > 0 {
			last = d.e.Now()
		}
		d.e.Sleep(100 * time.Millisecond)
	}

	held := d.got[first:]
	for _, n := range d.present() {
		d.restart(n)
	}
	d.awaitCounts(engine.Counts{NotVisible: int64(len(held))})
	for len(held) > 0 {
		batch := make([]private.ReceiptAction, d.sizeUpTo(ackBatch, 1, len(held)))
		for i := range batch {
			batch[i] = private.ReceiptAction{Receipt: held[i].Durable.Receipt, Delete: true}
		}
		d.insist("delete messages", func(n *clusternode.Node) error {
			isGone := func(err error) bool { return errors.Is(err, engine.ErrMessageGone) }
			return errors.Join(slices.DeleteFunc(d.queueOf(n).ApplyReceipts(held[0].Topic, batch), isGone)...)
		})
		held = held[len(batch):]
	}
	d.awaitCounts(engine.Counts{})
	for _, spec := range d.plan.Topics[1:] {
		d.insist("purge a topic", func(n *clusternode.Node) error { return errOf(n.PurgeTopic(spec.Name)) })
	}
}

// misuseReceipts checks that the fields of a receipt, which come from a client, are validated
// (INV-35).
func (d *durableRun) misuseReceipts() {
	spec := d.plan.Topics[0]
	for _, c := range []struct {
		partition  int
		offset     int64
		visibility time.Duration
		want       error
	}{
		{visibility: -1, want: engine.ErrInvalid},
		{visibility: engine.MaxVisibility + 1, want: engine.ErrInvalid},
		{partition: -1, want: engine.ErrMessageGone},
		{partition: spec.Partitions, want: engine.ErrMessageGone},
		{offset: -1, want: engine.ErrMessageGone},
		{offset: math.MaxInt64, want: engine.ErrMessageGone},
	} {
		r := engine.Receipt{Incarnation: d.topic, Partition: int32(c.partition), Offset: c.offset}
		a := private.ReceiptAction{Receipt: r, Visibility: c.visibility}
		if err := d.apply(spec.Name, a); !errors.Is(err, c.want) {
			d.fail("INV-35", "%+v returned %v, expected %q", a, err, c.want)
		}
	}
	for _, err := range []error{
		d.apply("missing", private.ReceiptAction{Delete: true}),
		d.call(func(n *clusternode.Node) error { return errOf(n.Count("missing")) }),
	} {
		if !errors.Is(err, engine.ErrTopicNotFound) {
			d.fail("INV-35", "a call for a missing topic returned %v", err)
		}
	}
}

// countBacklog sends the empty queue more messages than its ledgers hold in memory. A count must
// wait until they have been examined, or until its 100 ms are over, and must tell the delayed
// messages from the others (SQS-14).
func (d *durableRun) countBacklog() {
	const wait = 99 * time.Millisecond // allows for clock drift
	name := d.plan.Topics[0].Name
	var want engine.Counts
	messages := make([]engine.Message, d.batchOf(1+d.w.Choose(100)))
	for i := range messages {
		messages[i].Payload = []byte("counted")
		if d.w.Chance(1, 2) {
			messages[i].Delay = 15 * time.Minute
			want.Delayed++
		} else {
			want.Visible++
		}
	}
	d.insist("send a backlog", func(n *clusternode.Node) error { return d.queueOf(n).ProduceBatch(name, messages) })

	asked := d.e.Now()
	var got engine.Counts
	d.insist("count a backlog", func(n *clusternode.Node) (err error) {
		got, err = n.Count(name)
		return err
	})
	if took := d.e.Now().Sub(asked); got != want && took < wait {
		d.fail("SQS-14", "a count gave up after %v with %+v instead of %+v", took, got, want)
	}
	d.awaitCounts(want)
}

// awaitCounts retries until the queue reports the wanted counts. One attempt is not enough, because
// a count leaves out the owners that do not respond in time.
func (d *durableRun) awaitCounts(want engine.Counts) {
	d.insist(fmt.Sprintf("count %+v", want), func(n *clusternode.Node) error {
		got, err := n.Count(d.plan.Topics[0].Name)
		d.usage.note("Count", nil, err)
		if err == nil && got != want {
			return fmt.Errorf("got %+v", got)
		}
		return err
	})
}
