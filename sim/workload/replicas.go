package workload

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"narad/cluster"
	broker "narad/cluster/node"
	"narad/engine"
	"narad/internal/metastore"
	"narad/internal/private"
	"narad/sim"
	"narad/sim/check"
)

// ReplicasProfile runs the nodes and strikes of ClusterProfile with replicated topics, and destroys
// a volume whenever the groups are complete. The nodes' checkers assume one copy, so they get no
// events, and [check.Replicas] judges what the clients are told.
const ReplicasProfile Profile = "replicas"

// The features of ReplicasProfile, each drawn for a third of the seeds.
const (
	delays      feature = "delays"
	deadLetters feature = "dead letters"
	redrives    feature = "redrives"
	idempotence feature = "idempotent produce"
	purges      feature = "purges"
	bitFlips    feature = "bit flips"
)

func withReplicas(w *sim.World, p *plan) {
	clustered(w, p)
	c := p.Cluster
	c.TailBytes = pick(w, 1<<8, 1<<12, 1<<20) // a short tail makes fills common
	c.Strikes = append(c.Strikes, "wipe", "wipe")
	c.Features = slices.DeleteFunc(c.Features, func(f feature) bool {
		return f == children || f == remoteChild || f == bursts || f == topicChanges
	})
	p.Churn, p.Traffic, c.Outage = 0, min(p.Traffic, 90*time.Second), min(c.Outage, 80*time.Second)
	on := func(f feature) bool { return p.note(f, w.Chance(1, 3)) }

	spec := p.Topics[0]
	spec.Replicas = 3
	spec.DeleteAcked = on(deletingAcked)
	p.Pauses = on(pausing)
	on(purges)
	on(bitFlips)
	spec.Tracked = slices.Contains([]bool{on(delays), on(idempotence), on(deadLetters)}, true)
	p.Topics = []engine.TopicSpec{spec}
	if spec.Tracked {
		p.Tracked.Entries = pick(w, 8, 64)
		// A delay rightly follows a wall clock that is set while its leader changes.
		c.Strikes = slices.DeleteFunc(c.Strikes, func(s string) bool { return s == "clock" })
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
	calm    bool // no leader will fail, so acks are final
	expired bool // the retention has passed
}

// driveReplicas takes over from driveCluster once the nodes are registered.
func (f *clusterRun) driveReplicas() error {
	r := &replicasRun{clusterRun: f}
	f.replicas = r
	r.judge = &check.Replicas{Now: f.w.Now, Current: r.incarnation, Redrives: r.uses(redrives)}
	f.parts = []part{members(f)}
	f.quorum.OnCommit = f.parts[0].Committed
	f.w.Go("script", r.script)
	return f.w.Run(f.watch.limit(clusterTime))
}

func (r *replicasRun) uses(f feature) bool { return slices.Contains(r.plan.Mix, string(f)) }

func (r *replicasRun) incarnation() engine.Incarnation {
	t, _ := r.quorum.State().Topic(r.plan.Topics[0].Name)
	return t.ID
}

func (r *replicasRun) script() {
	r.w.Net().Configure(healthyNet)
	for _, n := range r.nodes {
		r.switchOn(n)
	}
	r.awaitReady()
	for _, spec := range slices.Backward(r.plan.Topics) {
		r.insist("create a topic", func(b *broker.Node) error {
			if _, err := b.CreateTopic(spec); !errors.Is(err, engine.ErrTopicExists) {
				return err
			}
			return nil
		})
	}
	r.awaitComplete()

	r.w.Net().Configure(r.plan.Cluster.Net)
	for range r.plan.Producers {
		r.clients.Go("producer", func() {
			for r.rest(r.plan.Think) {
				r.produce(r.anyNode())
			}
		})
	}
	for range r.plan.Consumers {
		r.clients.Go("consumer", func() {
			for r.rest(r.plan.Pause) {
				r.consume(pick(r.w, r.plan.Topics[:1+r.w.Choose(len(r.plan.Topics))]...))
			}
		})
	}
	r.clients.Go("nemesis", r.nemesis)
	r.clients.Go("nemesis", r.aim)
	r.clients.Go("operator", r.operate)
	r.sleep(r.plan.Traffic)
	r.stopping = true
	r.clients.Wait()

	r.heal()
	r.calm = r.plan.Cluster.Prompt
	r.drain()
	r.handOver()
	r.expire()
	r.loseLeader()
	r.replay()
	r.w.Stop()
}

// heal ends all faults, and waits until the groups have recovered without an operator.
func (r *replicasRun) heal() {
	r.run.heal()
	r.w.Net().Configure(healthyNet)
	for _, n := range r.present() {
		n.m.SetLatency(promptDisk())
		if n.faulted && n.engine != nil && n.member.Ready() != nil { // WAL-11
			n.m.CrashProcess()
		}
	}
	r.clients.Go("operator", r.parts[0].drain)
	r.await("REP-02", "the membership has not settled", 2*drainLimit, r.parts[0].pending)
	r.drained = true
	r.clients.Wait()
	r.awaitReady()
	r.setPaused(false)
	r.e.Sleep(10 * time.Second) // for connections that a fault has left half open
	r.awaitComplete()
}

// try sends a request to a node. err is meaningful only if it responded.
func (r *replicasRun) try(n *node, what string, do func(*broker.Node) error) (callOutcome, error) {
	var err error
	if got := n.call(what, time.Minute, func(*engine.Internals) { err = do(n.member) }); got != responded {
		return got, errors.New("no response")
	}
	return responded, err
}

// insist repeats a request until it succeeds. No fault may be active.
func (r *replicasRun) insist(what string, do func(*broker.Node) error) {
	r.await("AVL-01", "could not "+what, changeTimeout, func() string {
		if _, err := r.try(r.anyNode(), "create topic", do); err != nil {
			return err.Error()
		}
		return ""
	})
}

func (r *replicasRun) setPaused(paused bool) {
	set := func(b *broker.Node) error {
		_, err := b.SetDeliveryPaused(r.plan.Topics[0].Name, paused)
		return err
	}
	if r.draining {
		r.insist("resume the topic", set)
	} else {
		_, _ = r.try(r.anyNode(), "pause", set) // heal resumes it
	}
}

// operate pauses, purges and redrives. The judge follows the metastore, so outcomes do not matter.
func (r *replicasRun) operate() {
	for r.rest(r.plan.Traffic / 3) {
		switch f := pick(r.w, pausing, purges, redrives, redrives); {
		case !r.uses(f):
		case f == pausing:
			r.setPaused(r.w.Chance(1, 2))
		case f == purges:
			_, _ = r.try(r.anyNode(), "purge", func(b *broker.Node) error {
				_, err := b.PurgeTopic(r.plan.Topics[0].Name)
				return err
			})
		case !r.uses(purges): // a purge would take redriven messages of any incarnation with it
			_, _ = r.try(r.anyNode(), "redrive", func(b *broker.Node) error {
				_, err := b.Redrive(engine.RedriveRequest{Topic: r.plan.Topics[1].Name, Max: 10})
				return err
			})
		}
	}
}

// aim arms crashes in the narrow windows of replication, and corrupts one copy of a frame. It stops
// at one, because a fill might not mend it before the others were corrupted too.
func (r *replicasRun) aim() {
	flip := r.uses(bitFlips)
	for r.rest(r.plan.Traffic/2) && r.mayStrike() {
		n, spec := r.anyNode(), r.plan.Topics[0]
		if r.plan.Crashes > 0 {
			n.m.ArmCrashAt(sim.CrashKind(r.w.Choose(2)), pick(r.w, replicaPoints...), 1+r.w.Choose(3))
		}
		if !flip || r.incomplete() != "" {
			continue
		}
		key := engine.Key{Topic: spec.Name, Partition: int32(r.w.Choose(spec.Partitions))}
		frames, err := framesOf(n.m.Disk(), key)
		r.report(err)
		if len(frames) > 0 {
			f := pick(r.w, frames...)
			r.w.Logf("nemesis: a bit flips in the frame at offset %d of %v on %s", f.base, key, n.name)
			n.m.Rot(f.path, f.file, f.at*8+int64(r.w.Choose(int(f.size)*8)))
			r.check.Goal("a replica was corrupted")
			flip = false
		}
	}
}

// produce sends a message or a batch, and repeats it if it is idempotent.
func (r *replicasRun) produce(n *node) {
	spec, first := r.plan.Topics[0], r.judge.Next()
	batch := make([]engine.Message, 1)
	if percent(r.w, r.plan.Clients.Batch) {
		batch = make([]engine.Message, 2+r.w.Choose(20))
	}
	// The window of an ID is measured between the wall clocks of the nodes that accept it.
	named := r.uses(idempotence) && !r.has(clockSkew) && r.w.Chance(2, 3)
	for i := range batch {
		m := &batch[i]
		m.Topic, m.Incarnation = spec.Name, r.incarnation()
		m.Payload = fmt.Appendf(nil, "m%09d %s", first+i, strings.Repeat("x", r.w.Choose(r.plan.Size)))
		switch r.w.Choose(3) {
		case 1:
			m.Key = fmt.Append(nil, r.w.Choose(5))
		case 2:
			m.Partition = engine.Pin(int32(r.w.Choose(spec.Partitions)))
		}
		if named {
			m.ID = fmt.Sprint("id", first+i)
		}
		if r.uses(delays) && r.w.Chance(1, 2) {
			m.Delay = drawPause(r.w, 20*time.Second)
		}
		r.judge.New(*m)
	}
	for again := true; again; n = r.anyNode() {
		_, _ = r.try(n, "produce", func(b *broker.Node) error {
			for i := range batch {
				r.judge.Sending(first + i)
			}
			err := send(b, batch)
			for i := range batch {
				r.report(r.judge.Responded(first+i, err))
			}
			return err
		})
		again = named && r.w.Chance(1, 2) && r.rest(time.Second)
	}
}

func (r *replicasRun) report(err error) {
	if err != nil {
		r.w.Fail(err)
	}
}

// consume takes some messages and settles them through any node. It reports whether there were any.
func (r *replicasRun) consume(spec engine.TopicSpec) bool {
	req := &private.ConsumeRequest{Topic: spec.Name, Wait: pick(r.w, 0, time.Second)}
	count := pick(r.w, 1, 5, 30)
	var got []*engine.Delivery
	var ids []int
	_, err := r.try(r.anyNode(), "consume", func(b *broker.Node) (err error) {
		got, err = b.ConsumeBatch(req, count, func(*engine.Delivery) bool { return true })
		for _, d := range got {
			id, _ := check.MessageID(d.Payload) // the judge compares the whole payload
			r.w.Logf("client: got message %d at %s/%d/%d", id, d.Topic, d.Partition, d.Offset)
			r.report(r.judge.Delivered(id, d))
			ids = append(ids, id)
		}
		return err
	})
	if err != nil {
		return false
	}
	for i, d := range got {
		switch {
		case !r.stopping && percent(r.w, r.plan.Clients.Forget):
		case !r.stopping && percent(r.w, 3*r.plan.Clients.Nack):
			_, _ = r.try(r.anyNode(), "nack", func(b *broker.Node) error { return b.Nack(d.Topic, d.Handle) })
		default:
			outcome, err := r.try(r.anyNode(), "ack", func(b *broker.Node) error {
				return b.Ack(d.Topic, d.Handle)
			})
			r.w.Logf("client: ack of message %d: %v", ids[i], err)
			if !outcome.neverSent() && !errors.Is(err, engine.ErrLeaseGone) {
				r.judge.Acked(ids[i], d, err == nil && r.calm)
			}
		}
	}
	return true
}

// drain consumes until every accepted message is acked, and nothing more is ready.
func (r *replicasRun) drain() {
	r.await("REP-02", "an accepted message is lost", drainLimit, func() string {
		for _, spec := range r.plan.Topics {
			for r.consume(spec) {
			}
		}
		return r.judge.Pending()
	})
}

// handOver restarts a node gracefully just after some acks, which must stay done (REP-04).
func (r *replicasRun) handOver() {
	n := r.anyNode()
	for range 5 {
		r.produce(r.anyNode())
	}
	for r.consume(r.plan.Topics[0]) {
	}
	if !n.stopGracefully() || n.lingers() {
		r.fail("INV-10", "%s did not stop gracefully within a minute", n.name)
	}
	r.drain()
	r.awaitReady()
	r.awaitComplete()
}

// loseLeader destroys a leader's volume just after some produces. Another node must take over in
// time (REP-03), with every message (REP-02) and every earlier ack (REP-04).
func (r *replicasRun) loseLeader() {
	r.await("REP-02", "the voters have not settled", drainLimit, func() string {
		if !r.allVote() {
			return "some node has no vote"
		}
		return r.incomplete()
	})
	r.e.Sleep(time.Second)
	r.calm = false
	for range 5 {
		r.produce(r.anyNode())
	}
	number := r.quorum.State().Placement(r.plan.Topics[0].Name).Of(0).Group
	if n, _ := r.leader(number); n != nil && r.incomplete() == "" {
		release := n.keepDown()
		r.wipe(n)
		limit := time.Minute
		if r.plan.Cluster.Prompt {
			limit = 2 * time.Second
		}
		r.await("REP-03", "a group has no leader", limit, func() string {
			if n, _ := r.leader(number); n == nil {
				return fmt.Sprint("group ", number)
			}
			return ""
		})
		r.drain()
		release()
	}
	r.awaitComplete()
	r.drain()
}

// expire occasionally lets all records pass their retention, so that the last fill finds none.
func (r *replicasRun) expire() {
	if r.has(retention) && r.w.Chance(1, 12) {
		r.expired = true
		r.e.Sleep(70 * time.Minute)
		r.check.Goal("replicated records expired")
	}
}

// replay reads every record that was delivered again, from whichever replica leads now.
func (r *replicasRun) replay() {
	mayBeGone := r.expired || r.uses(deletingAcked)
	for _, was := range r.judge.Seen() {
		r.await("REP-05", "a record cannot be read", drainLimit, func() string {
			_, err := r.try(r.anyNode(), "replay", func(b *broker.Node) error {
				d, err := b.Replay(was.Topic, was.Partition, was.Offset)
				if err == nil {
					r.report(r.judge.Replayed(was, d))
				}
				return err
			})
			if err == nil || mayBeGone && errors.Is(err, engine.ErrOffsetGone) {
				return ""
			}
			return fmt.Sprintf("offset %d of %s/%d: %v", was.Offset, was.Topic, was.Partition, err)
		})
	}
}

// leader returns the node that leads a group in the highest term, or nil.
func (r *replicasRun) leader(number int) (leader *node, status cluster.GroupStatus) {
	for _, n := range r.present() {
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
func (r *replicasRun) incomplete() string {
	for _, g := range r.quorum.State().Groups() {
		n, status := r.leader(g.Number)
		if n == nil {
			return fmt.Sprintf("group %d has no leader: %+v", g.Number, *g)
		}
		lost := func(s metastore.Seat) bool { return s.Volume != r.quorum.Volume(r.named(s.Member).m) }
		stale := n.member.State().Group(g.Number).Revision != g.Revision
		if !status.Complete || stale || g.Converging || slices.ContainsFunc(g.Seats, lost) {
			return fmt.Sprintf("%+v, wanted %+v", status, *g)
		}
	}
	return ""
}

func (r *replicasRun) awaitComplete() {
	r.await("REP-02", "a group lacks a copy despite having no faults", drainLimit, r.incomplete)
}

// strikeLeader stands in for a move, which a replicated partition never makes.
func (r *replicasRun) strikeLeader(d time.Duration) {
	spec := r.plan.Topics[0]
	a := r.quorum.State().Placement(spec.Name).Of(int32(r.w.Choose(spec.Partitions)))
	if n, _ := r.leader(a.Group); n != nil {
		pick(r.w, r.takeDown, r.cutOff, r.cutOneWay, r.pauseNode, r.failDisk, r.wipeVolume)(n, d)
	}
}

// openReplica opens a member whose events go only to the log.
func (n *node) openReplica(o cluster.Options) (*engine.Internals, error) {
	o.Replicas = cluster.ReplicaSettings{Enabled: true, TailBytes: n.run.plan.Cluster.TailBytes}
	o.Listener = func(v cluster.Event) {
		if w := n.run.w; w.Logging() {
			w.Logf("%T %+v", v, v)
		}
	}
	member, err := broker.Open("data", broker.Options{Options: o})
	if err != nil {
		o.Store.Close()
		return nil, err
	}
	n.member = member
	return member.Engine, nil
}
