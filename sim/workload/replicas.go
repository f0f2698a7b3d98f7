package workload

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"narad/cluster"
	clusternode "narad/cluster/node"
	"narad/engine"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/check"
)

// This file has the workload for topics with three copies. Each partition belongs to a Raft group
// of three nodes. The traffic runs under the strikes of a cluster, which here also destroy volumes.
// No accepted message may be lost (REP-02), and the groups must recover without an operator.
//
// After the drain come the scripts of script_replicas.go and the other replicas_ files. Each has
// one known fault, and so can be checked more strictly than the traffic.

// ReplicasProfile runs the nodes and strikes of ClusterProfile with replicated topics. It also
// destroys volumes, but only while every group has all its replicas. The nodes' checkers assume one
// copy, so they get no events. The history and [check.Replicas] judge what the clients are told.
const ReplicasProfile Profile = "replicas"

// The features of ReplicasProfile. Most are drawn for a third of the seeds; see withReplicas.
const (
	delays      feature = "delays"
	deadLetters feature = "dead letters"
	redrives    feature = "redrives"
	idempotence feature = "idempotent produce"
	purges      feature = "purges"
	bitFlips    feature = "bit flips"
	mixedTopics feature = "ordinary topics"
	growth      feature = "growth"
	twoLosses   feature = "two lost volumes" // in a quarter of the prompt runs
)

// shortProbation limits how long a node that has failed must stay healthy before it gets its
// leadership back. The product's minutes would outlast a script.
const shortProbation = 2 * time.Second

func withReplicas(w *sim.World, p *plan) {
	clustered(w, p)
	c := p.Cluster
	// A replica that falls behind the tail needs a full copy (a fill), so a short tail makes fills
	// common.
	c.TailBytes = pick(w, 1<<8, 1<<12, 1<<20)
	c.Strikes = append(c.Strikes, "wipe", "wipe")
	c.Features = slices.DeleteFunc(c.Features, func(f feature) bool {
		return f == bursts || f == topicChanges
	})
	p.Churn, p.Traffic, c.Outage = 0, min(p.Traffic, 90*time.Second), min(c.Outage, 80*time.Second)
	on := func(f feature) bool { return p.note(f, w.Chance(1, 3)) }

	spec := p.Topics[0]
	spec.Replicas = 3
	oneIn := 4
	// A record may be deleted only once every child has it, so that combination is drawn more
	// often.
	if slices.Contains(c.Features, children) {
		oneIn = 2
	}
	spec.DeleteAcked = p.note(deletingAcked, w.Chance(1, oneIn))
	p.Pauses = on(pausing)
	on(purges)
	on(bitFlips)
	on(mixedTopics)
	on(growth)
	if p.note(twoLosses, c.Prompt && w.Chance(1, 4)) {
		p.Machines = 5 // so that the metastore keeps its majority
	}
	spec.Tracked = slices.Contains([]bool{on(delays), on(idempotence), on(deadLetters)}, true)
	p.Topics = []engine.TopicSpec{spec}
	if spec.Tracked {
		p.Tracked.Entries = pick(w, 8, 64)
	}
	if slices.Contains(p.Mix, string(deadLetters)) {
		spec.Name = "dead"
		p.Topics = append(p.Topics, spec)
		p.Topics[0].MaxDeliveries, p.Topics[0].DeadLetterTopic = 1+w.Choose(3), spec.Name
		p.note(redrives, w.Chance(1, 2))
	}
}

func (p *plan) hasReplicas() bool { return p.Cluster != nil && p.Cluster.TailBytes > 0 }

// replicasRun is the state of a run with replicated topics.
type replicasRun struct {
	*clusterRun
	judge   *check.Replicas
	history *recorder
	topics  []engine.TopicSpec // those of the plan, then the ordinary one, then the children
	expired bool               // the retention has passed
	corrupt []*corruption      // all that were made, whether or not they have been repaired
}

// driveReplicas takes over from driveCluster once the nodes are registered.
func (f *clusterRun) driveReplicas() error {
	f.w.Go("script", f.newReplicasRun().script)
	return f.w.Run(f.watch.limit(clusterTime))
}

func (f *clusterRun) newReplicasRun() *replicasRun {
	r := &replicasRun{clusterRun: f, history: f.recorders[0]}
	f.replicas = r
	r.judge = &check.Replicas{Now: f.w.Now, Current: r.incarnation, Redrives: r.uses(redrives)}
	f.counted = append(f.counted, r.judge.Checks)
	r.drawTopics()
	f.parts = []part{members(f), withRemoteChild(f)}
	f.quorum.OnCommit = func(before, after *metastore.State) {
		r.judge.Committed(after)
		for _, p := range f.parts {
			if p.Committed != nil {
				p.Committed(before, after)
			}
		}
	}
	return r
}

func (r *replicasRun) incarnation(topic string) engine.Incarnation {
	t, _ := r.quorum.State().Topic(topic)
	return t.ID
}

// setUp starts the nodes on a healthy network, and waits until all topics have all their copies.
func (r *replicasRun) setUp() {
	r.w.Net().Configure(healthyNet)
	for _, n := range r.nodes {
		r.switchOn(n)
	}
	r.awaitReady()
	r.createTopics()
	r.awaitComplete()
}

func (r *replicasRun) script() {
	r.setUp()
	for _, k := range r.judge.Children {
		if r.w.Chance(2, 3) {
			r.await("AVL-01", "could not attach "+k.Name, changeTimeout, func() string { return r.attach(k) })
		} else {
			r.clients.Go("operator", func() {
				for r.rest(r.plan.Traffic/3) && r.attach(k) != "" {
				}
			})
		}
	}

	r.w.Net().Configure(r.plan.Cluster.Net)
	r.startClients()
	r.clients.Go("producer", r.produceTogether)
	r.clients.Go("nemesis", r.nemesis)
	r.clients.Go("nemesis", r.aim)
	r.clients.Go("operator", r.operate)
	r.throttler.start(r.nodes[0])
	r.sleep(r.plan.Traffic)
	r.stopping = true
	r.clients.Wait()

	r.heal()
	r.judge.NoLostResponses, r.judge.NoFailover = r.plan.Cluster.Prompt, r.plan.Cluster.Prompt
	r.drain()
	r.driftApart()
	// A run with stretched sizes is already slow, so it skips most scripts.
	if r.isStretched() {
		r.loseLeader()
		r.checkRetainedState()
		r.w.Stop()
		return
	}
	removed := r.leadersOldest()
	r.handOver()
	r.checkRemoved(removed)
	r.checkRetainedState()
	r.expire()
	r.losePower()
	r.pinSpace()
	r.loseLeader()
	r.failLeaderDisk()
	r.fillDisksUnderLoad()
	r.corruptLeader()
	r.damageEveryCopy()
	r.scrubDamageAway()
	r.outlastDelay()
	r.failOverWhilePaused()
	r.failOverWhileWaiting()
	r.loseMajority()
	r.damageLeader()
	r.damageRecentEntries()
	r.loseTwoVolumes()
	r.replay()
	r.loseLastLog()
	r.w.Stop()
}

func (r *replicasRun) startClients() {
	for range r.plan.Producers {
		r.clients.Go("producer", func() {
			for r.rest(r.plan.Think) {
				r.produce(r.anyNode())
				if r.uses(mixedTopics) {
					_ = r.produceOrdinary(r.anyNode()) // the judge has the outcome
				}
			}
		})
	}
	for range r.plan.Consumers {
		r.clients.Go("consumer", func() {
			for r.rest(r.plan.Pause) {
				r.consume(pick(r.w, r.topics[:1+r.w.Choose(len(r.topics))]...))
			}
		})
	}
}

// heal ends all faults, and waits until the groups have recovered without an operator.
func (r *replicasRun) heal() {
	r.endFaults()
	r.setPaused(false)
	r.e.Sleep(10 * time.Second) // for connections that a fault has left half open
	if lost := r.lostForGood(); len(lost) > 0 {
		for _, c := range lost {
			r.acceptLoss(c)
		}
		r.recoverGroups()
	}
	r.awaitComplete()
	r.throttler.removeLimits(r.nodes[0])
}

// try sends a request to a node. err is meaningful only if it responded.
func (r *replicasRun) try(n *node, what string, do func(*clusternode.Node) error) (callOutcome, error) {
	var err error
	if got := n.call(what, time.Minute, func(*engine.Internals) { err = do(n.member) }); got != responded {
		return got, errors.New("no response")
	}
	return responded, err
}

// insist repeats a request until it succeeds. No fault may be active.
func (r *replicasRun) insist(what string, do func(*clusternode.Node) error) {
	r.await("AVL-01", "could not "+what, changeTimeout, func() string {
		if _, err := r.try(r.anyNode(), "create topic", do); err != nil {
			return err.Error()
		}
		return ""
	})
}

// operate pauses, purges, grows and redrives topics until the traffic ends. It ignores the
// outcomes, because the judge follows the metastore itself.
func (r *replicasRun) operate() {
	for r.rest(r.plan.Traffic / 3) {
		switch f := pick(r.w, pausing, purges, growth, redrives, redrives); {
		case !r.uses(f):
		case f == pausing:
			r.setPaused(r.w.Chance(1, 2))
		case f == growth:
			r.grow()
		case f == purges:
			r.purge()
		case !r.uses(purges):
			// Runs with purges do not redrive. A purge would remove redriven messages whichever
			// incarnation they were first produced to, and the judge does not model that.
			_, _ = r.try(r.anyNode(), "redrive", func(b *clusternode.Node) error {
				r.nodeOf(b).redriving(r.plan.Topics[1].Name)
				_, err := b.Redrive(engine.RedriveRequest{Topic: r.plan.Topics[1].Name, Max: 10})
				return err
			})
		}
	}
}

func (r *replicasRun) purge() {
	_, _ = r.try(r.anyNode(), "purge", func(b *clusternode.Node) error {
		_, err := b.PurgeTopic(r.plan.Topics[0].Name)
		return err
	})
}

// aim arms crashes at the points of the replication code, and flips bits in stored records.
func (r *replicasRun) aim() {
	for r.rest(r.plan.Traffic/2) && r.mayStrike() {
		n := r.anyNode()
		if r.plan.Crashes > 0 {
			n.m.ArmCrashAt(sim.CrashKind(r.w.Choose(2)), pick(r.w, replicaPoints...), 1+r.w.Choose(3))
		}
		if r.uses(bitFlips) {
			r.flipRandomly(n)
		}
	}
}

// produce sends a message or a batch, and repeats it if it is idempotent.
func (r *replicasRun) produce(n *node) {
	spec, first := r.plan.Topics[0], r.judge.Next()
	count := 1
	if percent(r.w, r.plan.Clients.Batch) {
		count = 2 + r.w.Choose(20)
	}
	batch := make([]engine.Message, r.batchOf(r.size(produceBatch, count)))
	// Deduplication compares the wall clocks of the nodes that accept a message and its repeat, so
	// runs with skewed clocks use no IDs.
	named := r.uses(idempotence) && !r.has(clockSkew) && r.w.Chance(2, 3)
	for i := range batch {
		m := &batch[i]
		*m = r.draft(spec.Name)
		switch r.w.Choose(3) {
		case 1:
			m.Key = []byte(r.pad(keyBytes, fmt.Sprint(r.w.Choose(5))))
		case 2:
			m.Partition = engine.Pin(int32(r.w.Choose(spec.Partitions)))
		}
		if named {
			m.ID = r.pad(idBytes, fmt.Sprint("id", first+i))
		}
		if r.uses(delays) && r.w.Chance(1, 2) {
			m.Delay = r.delay(drawDelay(r.w, 20*time.Second))
		}
		if spec.Tracked {
			decorate(m, first+i)
		}
		r.judge.New(*m)
	}
	for again := true; again; n = r.anyNode() {
		_ = r.submit(n, first, batch...) // the judge has the outcome
		again = named && r.w.Chance(1, 2) && r.rest(time.Second)
	}
}

// produceTogether now and then sends a few messages to one partition within milliseconds. Its group
// then has several log entries in different stages of their commit.
func (r *replicasRun) produceTogether() {
	for r.plan.Producers > 0 && r.rest(r.plan.Traffic/2) {
		for range 4 {
			r.clients.Go("producer", func() {
				_ = r.produceToFirst(r.anyNode()) // the judge has the outcome
			})
			r.e.Sleep(r.w.Duration(0, 3*time.Millisecond))
		}
	}
}

// draft returns the next message, which the caller must register with the judge.
func (r *replicasRun) draft(topic string) engine.Message {
	padding := strings.Repeat("x", r.w.Choose(r.plan.Size))
	return engine.Message{
		Topic: topic, Incarnation: r.incarnation(topic),
		Payload: fmt.Appendf(nil, "m%09d %s", r.judge.Next(), padding),
	}
}

// submit makes one attempt to produce registered messages, whose numbers begin with first.
func (r *replicasRun) submit(n *node, first int, batch ...engine.Message) error {
	r.watch.producesFrom(r.run, first, len(batch))
	accepted, end := r.producing(batch, !slices.Contains(r.judge.Single, batch[0].Topic))
	defer end()
	_, err := r.try(n, "produce", func(b *clusternode.Node) error {
		for i := range batch {
			r.judge.Sending(first + i)
		}
		err := send(r.queueOf(b), batch)
		r.logProduced(err, batch...)
		for i := range batch {
			r.judge.Responded(first+i, err)
		}
		if err == nil {
			accepted()
		}
		return err
	})
	return err
}

// produceOne registers a message and makes one attempt to produce it.
func (r *replicasRun) produceOne(n *node, m engine.Message) error {
	id := r.judge.Next()
	r.judge.New(m)
	return r.submit(n, id, m)
}

func (r *replicasRun) report(err error) {
	if err != nil {
		r.w.Fail(err)
	}
}

// runningNode picks a node that is up, if there is one.
func (r *replicasRun) runningNode() *node {
	up := slices.DeleteFunc(r.present(), func(n *node) bool { return n.engine == nil })
	if len(up) == 0 {
		return r.anyNode()
	}
	return pick(r.w, up...)
}

// receive leases some messages through any node, and returns them with their numbers.
func (r *replicasRun) receive(spec engine.TopicSpec) ([]*engine.Delivery, []int) {
	req := &private.ConsumeRequest{Topic: spec.Name, Wait: pick(r.w, 0, time.Second)}
	req.Wait /= time.Duration(1 + len(r.judge.Children)/fewChildren) // a drain polls each child
	count := r.size(consumeBatch, pick(r.w, 1, 5, 30))
	return r.receiveAt(r.runningNode(), req, count)
}

func (r *replicasRun) receiveAt(
	n *node, req *private.ConsumeRequest, count int,
) ([]*engine.Delivery, []int) {
	asked := r.e.Now()
	var got []*engine.Delivery
	var ids []int
	_, err := r.try(n, "consume", func(b *clusternode.Node) (err error) {
		req.Tentative = true // like a server's consume, whose leases outlast a handover
		got, err = r.directQueueOf(b).ConsumeBatch(req, count, func(*engine.Delivery) bool { return true })
		for _, d := range got {
			id, _ := check.MessageID(d.Payload) // the judge compares the whole payload
			r.logDelivered("consume", d)
			r.report(r.judge.Delivered(id, d))
			ids = append(ids, id)
		}
		r.report(r.judge.Consumed(n.name, req.Topic, asked, got))
		b.Confirm(got)
		return err
	})
	if err != nil {
		return nil, nil
	}
	return got, ids
}

// consume takes some messages and settles them through any node. It reports whether there were any.
func (r *replicasRun) consume(spec engine.TopicSpec) bool {
	got, ids := r.receive(spec)
	r.settle(got, ids)
	return len(got) > 0
}

func (r *replicasRun) settle(got []*engine.Delivery, ids []int) {
	if n := r.sizeUpTo(ackBatch, 1, len(got)); n > 1 {
		r.ack(got[:n], ids[:n])
		got, ids = got[n:], ids[n:]
	}
	for i, d := range got {
		switch {
		case !r.stopping && percent(r.w, r.plan.Clients.Forget):
		case !r.stopping && percent(r.w, 3*r.plan.Clients.Nack):
			_, _ = r.try(r.anyNode(), "nack", func(b *clusternode.Node) error {
				return r.queueOf(b).Nack(d.Topic, d.Handle)
			})
		default:
			r.ack(got[i:i+1], ids[i:i+1])
		}
	}
}

// ack acks one message by itself, and several as a batch.
func (r *replicasRun) ack(ds []*engine.Delivery, ids []int) {
	errs := make([]error, len(ds))
	outcome, failure := r.try(r.runningNode(), "ack", func(b *clusternode.Node) error {
		if len(ds) == 1 {
			errs[0] = r.queueOf(b).Ack(ds[0].Topic, ds[0].Handle)
		} else {
			errs = r.directQueueOf(b).AckDeliveries(ds, private.OpAck)
		}
		for i, d := range ds {
			r.logSettled("ack", d.Topic, d.Handle, errs[i])
		}
		return nil
	})
	for i, d := range ds {
		err := cmp.Or(failure, errs[i])
		if !outcome.neverSent() && !errors.Is(err, engine.ErrLeaseGone) {
			r.judge.Acked(ids[i], d)
		}
	}
}

// drain consumes until every accepted message is acked, and nothing more is ready.
func (r *replicasRun) drain() {
	sweep := func(pending func() string) func() string {
		return func() string {
			for _, spec := range r.topics {
				for r.consume(spec) {
				}
			}
			return pending()
		}
	}
	r.await("REP-02", "an accepted message is lost", drainLimit, sweep(r.missing))
	if r.missingCopy() != "" {
		r.await("REP-07", "a child lacks a message", drainLimit, sweep(r.missingCopy))
	}
	r.history.drained(topicNames(r.topics)...)
	r.report(r.judge.Repeated())
}

// missing describes the first accepted message that its own topic still owes, or returns "".
func (r *replicasRun) missing() string {
	isChild := func(spec engine.TopicSpec) bool { return r.quorum.State().Parent(spec.Name) != "" }
	return r.history.missing(topicNames(slices.DeleteFunc(slices.Clone(r.topics), isChild))...)
}

// missingCopy is like missing, and includes the children.
func (r *replicasRun) missingCopy() string {
	if len(r.judge.Children) == 0 {
		return ""
	}
	return cmp.Or(r.history.missing(topicNames(r.topics)...), r.judge.Unshipped())
}

// leader returns the node that leads a group in the highest term, or nil.
func (f *clusterRun) leader(number int) (leader *node, status cluster.GroupStatus) {
	for _, n := range f.present() {
		if n.engine == nil {
			continue
		}
		all := n.member.Groups()
		if len(all) > 0 && all[number-1].Leader == n.name && all[number-1].Term >= status.Term {
			leader, status = n, all[number-1]
		}
	}
	return leader, status
}

// incomplete describes the first group that would not survive the loss of a volume, or returns "".
func (f *clusterRun) incomplete() string {
	for _, g := range f.quorum.State().Groups() {
		n, status := f.leader(g.Number)
		if n == nil {
			return fmt.Sprintf("group %d has no leader: %+v", g.Number, *g)
		}
		lost := func(s metastore.Seat) bool { return s.Volume != f.quorum.Volume(f.named(s.Member).m) }
		stale := n.member.State().Group(g.Number).Revision != g.Revision
		if !status.Complete || stale || g.Converging || slices.ContainsFunc(g.Seats, lost) {
			return fmt.Sprintf("%+v, wanted %+v", status, *g)
		}
	}
	return ""
}

func (r *replicasRun) awaitComplete() {
	r.await("REP-02", "a group lacks a copy despite having no faults", drainLimit, r.incomplete)
	r.checkFillsEnded()
}

// strikeLeader replaces the move strike, because a replicated partition never moves. It inflicts a
// fault on a partition's leader, so that another node takes over.
func (f *clusterRun) strikeLeader(d time.Duration) {
	spec := f.plan.Topics[0]
	a := f.quorum.State().Placement(spec.Name).Of(int32(f.w.Choose(spec.Partitions)))
	if n, _ := f.leader(a.Group); n != nil {
		f.inflict(pick(f.w, "down", "isolate", "one way", "pause", "disk", "wipe"), n, d)
	}
}
