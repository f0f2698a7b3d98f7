package workload

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	clusternode "narad/cluster/node"
	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim"
)

// This file has the workload for ordered topics, which deliver each key's messages one at a time
// and in order. The history checks that order through all faults. After the drain, scripts check
// that a stuck key blocks no other, and that a key does not wait for its dead-letter topic.

// These profiles have concurrent producers and workers on an ordered topic, through any node, under
// the faults of fault_table.go. Jobs fail, are abandoned, become dead letters and expire. An
// operator pauses, edits and purges the topic, and an ordered child copies it.
const (
	OrderedProfile         Profile = "ordered"
	OrderedClusterProfile  Profile = "ordered-cluster"
	OrderedReplicasProfile Profile = "ordered-replicas"
)

var orderedProfiles = []Profile{OrderedProfile, OrderedClusterProfile, OrderedReplicasProfile}

// The features of those profiles.
const (
	ordering   feature = "ordered keys"
	successors feature = "several messages of a key per response"
)

const orderedChild = "kid"

// dedupSkew is how far a wall clock may be off in a run that retries produces. Another node
// recognizes a retry by its ID only if the clocks differ by less than the deduplication window.
const dedupSkew = 2 * time.Minute

// orderedPoints are where a task can race with the passing of a key from one message to the next.
// The empty name holds no task.
var orderedPoints = []string{
	"", "engine: reserved, not read", "engine: dead letters durable, not settled",
	"engine: ledger read, not written", "cluster: commit received, not stored", servedPoint,
}

// orderedPlan returns the plan of a run with an ordered topic. The second topic, if there is one,
// gets its dead letters.
func orderedPlan(w *sim.World, policy sim.Policy, profile Profile) plan {
	p := plan{
		Mix:       []string{string(ordering)},
		Machines:  3,
		Policy:    policy,
		Segment:   pick[int64](w, 64<<20, 1<<12),
		Traffic:   pick(w, 20*time.Second, 45*time.Second),
		Interval:  time.Second,
		Tick:      100 * time.Millisecond,
		Producers: 2 + w.Choose(2),
		Consumers: 2 + w.Choose(4),
		Think:     pick(w, time.Second, 3*time.Second),
		Size:      pick(w, 20, 600),
		IdleAfter: pick(w, 0, 0, time.Second),
		Tracked:   trackedPlan{Entries: pick(w, 8, 64, 1<<16)},
	}
	p.Policy.Linger, p.Policy.LingerFor = pick(w, orderedPoints...), 60*time.Millisecond
	if p.note(retention, w.Chance(1, 4)) {
		p.Retention = pick(w, 2*time.Second, 6*time.Second)
	}
	p.Pauses = p.note(pausing, w.Chance(1, 3) && !p.expiresEarly())
	p.note(purges, w.Chance(1, 3))
	p.note(children, w.Chance(1, 3))
	p.note(successors, w.Chance(1, 2))
	if p.note(tightLimits, w.Chance(1, 3)) {
		p.LimitDivisor = 1 << 10
	}

	spec := engine.TopicSpec{
		Name: "jobs", Partitions: 1 + w.Choose(3), Ordered: true, MaxInFlight: pick(w, 1024, 1024, 3),
		DeleteAcked: p.note(deletingAcked, w.Chance(1, 3)),
	}
	if w.Chance(1, 2) {
		spec.Backoff = []time.Duration{0, 300 * time.Millisecond}
	}
	switch profile {
	case OrderedProfile:
		p.Machines = 1
	case OrderedReplicasProfile:
		spec.Replicas = metastore.ReplicationFactor
	}
	p.Topics = []engine.TopicSpec{spec}
	if w.Chance(2, 3) {
		dead := engine.TopicSpec{Name: "dead", Partitions: 2, Tracked: true, Ordered: w.Chance(1, 2)}
		dead.Replicas = spec.Replicas
		p.Topics = append(p.Topics, dead)
	}
	drawServiceFaults(w, &p, dedupSkew)
	return p
}

// expiresEarly reports whether the retention is shorter than a user can set it, so that messages
// expire amid the traffic and the faults. The engine refuses to pause or edit such a topic.
func (p *plan) expiresEarly() bool { return p.Retention > 0 && p.Retention < time.Hour }

// orderedRun is the state of a run with an ordered topic.
type orderedRun struct {
	*durableRun
	topics   []string // the first of the plan, and its child if it has one
	keyCount int
	expiring bool // the retention is shorter than the run
}

func (f *clusterRun) driveOrdered() error {
	r, d := f.run, f.newDurableRun()
	o := &orderedRun{durableRun: d, keyCount: pick(r.w, 2, 5, 12, 60)}
	o.topics, o.expiring = []string{o.name()}, o.plan.Retention > 0
	if o.uses(children) {
		o.topics = append(o.topics, orderedChild)
	}
	return o.play(o.script)
}

func (o *orderedRun) name() string { return o.plan.Topics[0].Name }

func (o *orderedRun) hasDeadLetters() bool { return len(o.plan.Topics) > 1 }

func (o *orderedRun) script() {
	o.createTopics()
	if o.uses(children) {
		o.attachChild()
	}
	if o.plan.expiresEarly() {
		o.shortenRetention()
	}

	o.startFaults()
	for range o.plan.Producers {
		o.clients.Go("producer", func() {
			for o.rest(o.plan.Think) {
				o.produce(o.drawBatch())
			}
		})
	}
	for range o.plan.Consumers {
		o.clients.Go("worker", func() {
			for o.rest(100 * time.Millisecond) {
				o.work(pick(o.w, o.topics...))
			}
		})
	}
	o.clients.Go("operator", func() {
		for o.rest(10 * time.Second) {
			o.operate()
		}
	})
	o.e.Sleep(o.plan.Traffic)
	o.heal()
	o.probeEnded()

	if o.plan.expiresEarly() {
		o.endRetention()
	}
	o.e.Sleep(stepTimeout) // for calls that were given up on
	o.drain(o.name())
	if !o.unordered && o.tryBeginScript("a stuck key") {
		o.passStuckKey()
	}
	orderedLetters := o.hasDeadLetters() && o.plan.Topics[1].Ordered && !o.unordered
	if orderedLetters && o.quorum != nil && !o.replicated() {
		o.passDeadLetters()
	}
	if o.hasDeadLetters() || o.uses(children) {
		o.e.Sleep(10 * time.Second) // for messages that are on their way
	}
	if o.uses(children) {
		o.drain(orderedChild)
		o.history.drained(orderedChild)
	}
	o.drainDeadLetters()
}

func (o *orderedRun) createTopics() {
	for i, spec := range slices.Backward(o.plan.Topics) {
		if i == 0 && o.hasDeadLetters() {
			spec.MaxDeliveries, spec.DeadLetterTopic = pick(o.w, 6, 3), o.plan.Topics[1].Name
		}
		o.createTopic(spec)
	}
	o.e.Sleep(5 * time.Second) // until the partitions are served

	patch := engine.TopicPatch{Ordered: new(!o.unordered)}
	o.insist("repeat a topic's setting", func(n *clusternode.Node) error {
		t, err := n.AlterTopic(o.name(), patch)
		o.topic = t.ID
		o.usage.note("AlterTopic", &patch, err)
		return err
	})
}

func (o *orderedRun) createTopic(spec engine.TopicSpec) {
	if o.unordered {
		spec.Ordered, spec.DurableLeases = false, true
	}
	o.serviceRun.createTopic(spec)
}

// attachChild adds an ordered child. It gets each key's messages in their order, and so must keep
// the promises of its parent.
func (o *orderedRun) attachChild() {
	spec := o.plan.Topics[0]
	spec.Name, spec.Partitions = orderedChild, 1+o.w.Choose(3)
	o.createTopic(spec)
	o.insist("attach a child", func(n *clusternode.Node) error {
		if _, found := n.State().Link(o.name(), orderedChild); found {
			return nil
		}
		parent, _ := n.State().Topic(o.name())
		child, _ := n.State().Topic(orderedChild)
		return n.Fanout.Attach(parent, child, 0)
	})
}

// shortenRetention writes the plan's retention directly to the metastore, because the engine would
// refuse so short a value.
func (o *orderedRun) shortenRetention() {
	expire := o.w.Chance(1, 2)
	o.insist("shorten the retention", func(n *clusternode.Node) error {
		return errOf(n.Metastore().Update(o.name(), o.topic, func(t *metastore.Topic) error {
			t.RetentionMs = o.plan.Retention.Milliseconds()
			t.SetExpires(expire)
			return nil
		}))
	})
	if o.quorum == nil {
		o.restart(o.nodes[0]) // a single node does not watch its metastore
	}
}

// endRetention keeps the messages that are produced from now on.
func (o *orderedRun) endRetention() {
	o.insist("end the retention", func(n *clusternode.Node) error {
		return errOf(n.AlterTopic(o.name(), engine.TopicPatch{Retention: new(time.Duration)}))
	})
	o.expiring = false
}

// learnIncarnation asks any node for the topic's incarnation. Its view may be stale during a purge.
func (o *orderedRun) learnIncarnation() {
	if n := o.anyNode(); n.inService() {
		if t, found := n.member.State().Topic(o.name()); found {
			o.topic = t.ID
		}
	}
}

func (o *orderedRun) newMessage(key string) engine.Message {
	id := o.pad(idBytes, fmt.Sprint("m", o.sent))
	m := o.draft(o.plan.Size)
	m.Key, m.ID = []byte(key), id
	return m
}

func (o *orderedRun) drawBatch() (batch []engine.Message) {
	count := o.batchOf(o.size(produceBatch, pick(o.w, 1, 1, 3, 8)))
	keys := max(o.keyCount, count/5) // a key's messages go one by one, so limit them
	prefix := "k"
	if count < 10 {
		prefix = strings.TrimSuffix(o.pad(keyBytes, "k00"), "00") // with room for the number
	}
	for range count {
		batch = append(batch, o.newMessage(fmt.Sprint(prefix, o.w.Choose(keys))))
	}
	return batch
}

// produce retries a batch until it is accepted, relying on its IDs to prevent duplicates. It may
// give up on a batch that has definitely had no effect. It must give up once a purge or the
// retention may have removed an earlier attempt, because the topic could then not recognize the
// retry.
func (o *orderedRun) produce(batch []engine.Message) {
	o.learnIncarnation()
	for i := range batch {
		batch[i].Incarnation = o.topic
	}
	expires := o.expiring
	mayBeStored := false
	for end := o.e.Now().Add(drainLimit); ; o.e.Sleep(o.randomWait(time.Second)) {
		o.mayBreakSession()
		err := o.produceAt(o.anyNode(), batch)
		mayBeStored = mayBeStored || errors.Is(err, engine.ErrOutcomeUnknown)
		purged := o.uses(purges) && errors.Is(err, engine.ErrTopicChanged)
		switch {
		case err == nil:
			o.accepted += len(batch)
			return
		case mayBeStored && (purged || expires):
			return
		case !mayBeStored && (purged || !o.stopping && o.w.Chance(1, 2)):
			return
		case o.stopping && errors.Is(err, engine.ErrTopicFull) && o.e.Now() <= end:
			// The throttler stopped with the traffic, and has left a size limit behind.
			o.throttler.setLimits(o.nodes[0], o.name(), noLimits())
		case o.e.Now() > end:
			o.fail("AVL-01", "could not produce to an ordered topic: %v", err)
		}
	}
}

// mayBreakSession sometimes breaks a session between two nodes while a produce is on its way, so
// that a commit loses its response. It does not with replicas, where that could depose a leader,
// and the failover would waive as much as a crash.
func (o *orderedRun) mayBreakSession() {
	if o.quorum == nil || o.replicated() || o.stopping || !o.w.Chance(1, 5) {
		return
	}
	a := o.anyNode()
	b := o.other(a)
	after := o.w.Duration(0, 5*time.Millisecond)
	o.w.Go("session breaker", func() {
		o.e.Sleep(after)
		o.w.Net().Break(a.name, b.name)
	})
}

// keyLease is the messages of one key in one response.
type keyLease struct{ messages []*engine.Delivery }

func splitByKey(ds []*engine.Delivery) (leases []*keyLease) {
	for _, d := range ds {
		i := slices.IndexFunc(leases, func(l *keyLease) bool { return bytes.Equal(l.messages[0].Key, d.Key) })
		if i < 0 {
			i, leases = len(leases), append(leases, &keyLease{})
		}
		leases[i].messages = append(leases[i].messages, d)
	}
	return leases
}

// receive consumes a batch at any node.
func (o *orderedRun) receive(
	topic string, count int, visibility, wait time.Duration,
) []*keyLease {
	request := &private.ConsumeRequest{Topic: topic, Visibility: visibility, Wait: wait}
	request.Successors = o.uses(successors) && o.w.Chance(1, 2)
	ds, err := o.consumeAt(o.anyNode(), request, count)
	if err != nil {
		return nil
	}
	leases := splitByKey(ds)
	for _, l := range leases {
		first := l.messages[0]
		if o.w.Logging() {
			o.w.Logf("client: received %s of key %s and %d more from %s as %v, for %v",
				first.ID, first.Key, len(l.messages)-1, topic, first.Handle, visibility)
		}
		if len(l.messages) > 1 && !request.Successors && !o.unordered {
			o.fail("ORD-13", "a batch has %d messages of key %q", len(l.messages), first.Key)
		}
	}
	return leases
}

// work receives a batch, and runs its jobs. Some take long enough to meet a restart or a move.
func (o *orderedRun) work(topic string) {
	visibility := pick(o.w, 20*time.Second, 20*time.Second, 3*time.Second, 300*time.Millisecond)
	count := o.size(consumeBatch, pick(o.w, 1, 10))
	for _, l := range o.receive(topic, count, visibility, pick(o.w, 0, 2*time.Second)) {
		o.e.Sleep(o.randomWait(pick(o.w, 5*time.Millisecond, 5*time.Millisecond, 50*time.Millisecond)))
		if o.w.Chance(1, 12) {
			o.rest(6 * time.Second)
		}
		done := 0
		for done < len(l.messages) && !o.w.Chance(1, 6) {
			if o.ack(l, done) != nil {
				break
			}
			done++
		}
		abandons := visibility < 5*time.Second && o.w.Chance(1, 2)
		if done < len(l.messages) && !abandons {
			o.giveBack(l, done)
		}
	}
}

func (o *orderedRun) ack(l *keyLease, i int) error {
	d, asked := l.messages[i], o.e.Now()
	err := o.call(func(n *clusternode.Node) error { return o.queueOf(n).Ack(d.Topic, d.Handle) })
	return o.noteAck(l, i, asked, err)
}

// ackTogether acks the first message of each lease with one call, and then the others in turn.
func (o *orderedRun) ackTogether(leases []*keyLease) {
	var ds []*engine.Delivery
	for _, l := range leases {
		ds = append(ds, l.messages[0])
	}
	asked, errs := o.e.Now(), make([]error, len(ds))
	err := o.call(func(n *clusternode.Node) error {
		errs = o.directQueueOf(n).AckDeliveries(ds, private.OpAck)
		return nil
	})
	for i, l := range leases {
		errs[i] = o.noteAck(l, 0, asked, cmp.Or(err, errs[i]))
	}
	for i, l := range leases {
		for next := 1; next < len(l.messages) && errs[i] == nil; next++ {
			errs[i] = o.ack(l, next)
		}
	}
}

// noteAck notes the result of an ack, and returns it.
func (o *orderedRun) noteAck(l *keyLease, i int, asked env.Instant, err error) error {
	d := l.messages[i]
	if o.w.Logging() {
		o.w.Logf("client: acked %v: %v", d.Handle, err)
	}
	o.noteEnded(d, asked, err)
	if err == nil {
		o.acked++
	}
	return err
}

// giveBack fails the message at the given index, and releases those behind it.
func (o *orderedRun) giveBack(l *keyLease, failed int) {
	ops := []private.AckOp{private.OpNack, private.OpNackAfter, private.OpRelease, private.OpReleaseAfter}
	if o.hasDeadLetters() && l.messages[0].Topic == o.name() {
		ops = append(ops, private.OpReject)
	}
	a := private.Action{Op: pick(o.w, ops...)}
	if a.Op == private.OpNackAfter || a.Op == private.OpReleaseAfter {
		a.For = 500 * time.Millisecond
	}
	for _, d := range l.messages[failed:] {
		asked := o.e.Now()
		err := o.call(func(n *clusternode.Node) error { return o.queueOf(n).Apply(d.Topic, d.Handle, a) })
		o.noteEnded(d, asked, err)
		if o.w.Logging() {
			o.w.Logf("client: %+v for %v: %v", a, d.Handle, err)
		}
		a = private.Action{Op: private.OpRelease}
	}
}

// operate purges, pauses or edits the topic. It ignores the outcome, because the history follows
// the metadata itself.
func (o *orderedRun) operate() {
	if o.uses(purges) && o.w.Chance(1, 3) {
		_ = o.call(func(n *clusternode.Node) error { return errOf(n.PurgeTopic(o.name())) })
		return
	}
	if o.plan.Pauses && o.w.Chance(1, 2) {
		_ = o.call(func(n *clusternode.Node) error { return errOf(n.SetDeliveryPaused(o.name(), true)) })
		o.rest(3 * time.Second)
		o.resume()
		return
	}
	patch := pick(o.w, engine.TopicPatch{DeleteAcked: new(o.w.Chance(1, 2))},
		engine.TopicPatch{Backoff: new(drawBackoff(o.w, time.Second))})
	if o.hasDeadLetters() && o.w.Chance(1, 2) {
		patch = engine.TopicPatch{MaxDeliveries: new(pick(o.w, 6, 2))}
	}
	_ = o.call(func(n *clusternode.Node) error { return errOf(n.AlterTopic(o.name(), patch)) })
}

// ackAll receives what there is and acks it.
func (o *orderedRun) ackAll(topic string) {
	leases := o.receive(topic, o.size(consumeBatch, 10), 5*time.Second, time.Second)
	if n := o.sizeUpTo(ackBatch, 1, len(leases)); n > 1 {
		o.ackTogether(leases[:n])
		leases = leases[n:]
	}
	for _, l := range leases {
		for i := range l.messages {
			if o.ack(l, i) != nil {
				break
			}
		}
	}
}

// openIn returns the number of open messages in a topic, or -1 if a partition is not counted.
func (o *orderedRun) openIn(topic string) (open int64) {
	err := o.call(func(n *clusternode.Node) error {
		stats, err := n.TopicStats(topic, engine.AnyPartition)
		for _, p := range stats.Partitions {
			if p.Missing != "" || !p.ConsumerKnown {
				return engine.ErrUnavailable
			}
			open += p.Waiting + p.Delayed + p.Dying + int64(p.Leases)
		}
		return err
	})
	if err != nil {
		return -1
	}
	return open
}

// consumeUntil repeats consume until a topic has the given number of open messages.
func (o *orderedRun) consumeUntil(topic string, open int64, consume func(topic string)) (ok bool) {
	for end := o.e.Now().Add(drainLimit); o.e.Now() < end; o.e.Sleep(10 * time.Millisecond) {
		consume(topic)
		if o.openIn(topic) == open {
			return true
		}
	}
	return false
}

func (o *orderedRun) drain(topic string) {
	if !o.consumeUntil(topic, 0, o.ackAll) {
		o.fail("INV-02", "%d messages of the ordered topic %s are not delivered", o.openIn(topic), topic)
	}
}

// passStuckKey keeps one key's first message leased, with a backlog behind it that exceeds the
// memory of the smallest ledger. The messages of other keys must still be delivered (ORD-15).
func (o *orderedRun) passStuckKey() {
	var backlog []engine.Message
	for range o.batchOf(24) {
		backlog = append(backlog, o.newMessage("stuck"))
	}
	o.produce(backlog)
	var stuck []*keyLease
	o.consumeUntil(o.name(), int64(len(backlog)), func(topic string) {
		for end := o.e.Now().Add(drainLimit); len(stuck) == 0 && o.e.Now() < end; {
			stuck = o.receive(topic, 1, time.Hour, time.Second)
			o.e.Sleep(10 * time.Millisecond)
		}
	})
	if len(stuck) == 0 {
		o.fail("INV-02", "the first message of a key is not delivered")
	}
	o.deleteAsFormerHolder(stuck[0].messages[0])

	for range 3 {
		o.produce(o.drawBatch())
	}
	o.e.Sleep(time.Second) // until they are counted
	if !o.consumeUntil(o.name(), int64(len(backlog)), o.ackAll) {
		o.fail("ORD-15", "%d messages are open, of which a stuck key has %d", o.openIn(o.name()), len(backlog))
	}
	for end := o.e.Now().Add(drainLimit); o.ack(stuck[0], 0) != nil && o.e.Now() < end; {
		o.e.Sleep(time.Second)
	}
	if !o.consumeUntil(o.name(), 0, o.ackAll) {
		o.fail("INV-02", "the messages behind a stuck one are not delivered")
	}
}

// deleteAsFormerHolder tries to delete a leased message with the receipt of a different delivery.
// That must fail, or the key's next message would be delivered while the current worker is still
// busy.
func (o *orderedRun) deleteAsFormerHolder(d *engine.Delivery) {
	a := private.ReceiptAction{Receipt: d.Durable.Receipt, Delete: true, LiveOnly: true}
	a.Receipt.Nonce ^= 1
	err := o.call(func(n *clusternode.Node) error {
		return o.queueOf(n).ApplyReceipts(d.Topic, []private.ReceiptAction{a})[0]
	})
	if err == nil {
		o.fail("ORD-13", "%s was deleted with an old receipt, while it was leased", d.ID)
	}
}

// passDeadLetters rejects the messages of a key while the owner of their dead-letter partition is
// down. The key's next messages must be delivered without waiting for that node (ORD-12).
func (o *orderedRun) passDeadLetters() {
	const key = "doomed"
	placeIn := func(spec engine.TopicSpec) metastore.Assignment {
		partition := engine.PartitionOfKey([]byte(key), int32(spec.Partitions))
		return o.quorum.State().Placement(spec.Name).Of(partition)
	}
	from, to := placeIn(o.plan.Topics[0]), placeIn(o.plan.Topics[1])
	if from.Target != "" || from.Owner == to.Owner || !o.tryBeginScript("a dead-letter topic that is down") {
		return
	}
	down := o.named(to.Owner)
	batch := []engine.Message{o.newMessage(key), o.newMessage(key), o.newMessage(key)}
	o.produce(batch)
	release := down.keepDown()
	down.m.CrashProcess()
	o.rejectUpTo(batch[len(batch)-1].ID)
	release()
	o.awaitReady()
	o.drain(o.name())
}

// rejectUpTo rejects each message that it receives, until it has had the one with this ID.
func (o *orderedRun) rejectUpTo(lastID string) {
	for end := o.e.Now().Add(drainLimit); o.e.Now() < end; o.e.Sleep(10 * time.Millisecond) {
		for _, l := range o.receive(o.name(), 1, time.Second, time.Second) {
			d := l.messages[0]
			reject := private.Action{Op: private.OpReject}
			_ = o.call(func(n *clusternode.Node) error { return o.queueOf(n).Apply(d.Topic, d.Handle, reject) })
			if d.ID == lastID {
				return
			}
		}
	}
	o.fail("ORD-12", "a key waits for the node of its dead-letter topic")
}

func (o *orderedRun) drainDeadLetters() {
	if !o.hasDeadLetters() {
		return
	}
	name := o.plan.Topics[1].Name
	drained := o.consumeUntil(name, 0, func(string) {
		at, request := o.anyNode(), &private.ConsumeRequest{Topic: name, Wait: time.Second}
		ds, _ := o.consumeAt(at, request, engine.MaxConsumeBatch) // a failure shows in the count
		_ = o.callAt(at, func(n *clusternode.Node) error {
			o.directQueueOf(n).AckDeliveries(ds, private.OpAck)
			return nil
		})
	})
	if !drained {
		o.fail("INV-02", "%d dead letters are not delivered", o.openIn(name))
	}
}
