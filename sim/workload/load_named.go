package workload

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"narad/cluster"
	clusternode "narad/cluster/node"
	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/check"
)

// This file has the workload for an operator's actions on single messages, which are named by the
// entries of a listing. The actions race with workers, and each crash strike comes just after or
// during a deletion, which it must not undo once it is confirmed.

// NamedProfile has operators list, delete, run, dead-letter and redrive the messages of a plain,
// tracked or ordered topic while workers consume it, under the faults of fault_table.go. Its seeds
// alternate between one node, three nodes with one copy, and three copies. check.Named judges what
// clients are told.
const NamedProfile Profile = "named"

// namedActions is the feature of such a run.
const namedActions feature = "actions on named messages"

// namedBase returns the profile whose topology a seed of this workload uses, or "" if the seed runs
// another workload. Besides the seeds of NamedProfile, one in 32 of the node, cluster and replicas
// profiles runs this one.
func (p Profile) namedBase(seed uint64, policy sim.Policy) Profile {
	bases := []Profile{NodeProfile, ClusterProfile, ReplicasProfile}
	switch {
	case p == NamedProfile:
		if p = bases[seed%3]; p == ReplicasProfile && policy.Starve { // see hasDurableLeases
			return ClusterProfile
		}
		return p
	case seed%32 != 27 || !slices.Contains(bases, p) || (p == ReplicasProfile && policy.Starve):
		return ""
	}
	return p
}

// outlastsRun is a delay that only an operator can end.
const outlastsRun = 24 * time.Hour

// namedPlan returns the plan of a run with namedActions. A tracked topic gets a second topic for
// its dead letters.
func namedPlan(w *sim.World, policy sim.Policy, base Profile) plan {
	p := plan{
		Mix:          []string{string(namedActions)},
		Machines:     3,
		Policy:       policy,
		Segment:      pick[int64](w, 64<<20, 1<<12),
		Traffic:      pick(w, 20*time.Second, 45*time.Second),
		Interval:     time.Second,
		Tick:         100 * time.Millisecond,
		Consumers:    1 + w.Choose(2),
		Think:        pick(w, 3*time.Second, 500*time.Millisecond),
		IdleAfter:    pick(w, 0, 0, time.Second),
		LimitDivisor: pick(w, 0, 1<<10),
		Tracked:      trackedPlan{Entries: pick(w, 8, 8, 64)},
	}
	p.Policy.Linger, p.Policy.LingerFor = pick(w, "", deletionPoint, pick(w, trackedPoints...)), 60*time.Millisecond
	spec := engine.TopicSpec{Name: "jobs", Partitions: 1 + w.Choose(2), Visibility: 3 * time.Second}
	spec.DeleteAcked = w.Chance(1, 3)
	switch base {
	case NodeProfile:
		p.Machines = 1
	case ReplicasProfile:
		spec.Replicas = metastore.ReplicationFactor
	}
	switch kind := w.Choose(4); kind {
	case 0, 1:
		spec.Tracked, spec.DurableLeases, p.Tracked.Delayed = true, kind == 1, pick(w, 20, 80)
	case 2:
		spec.Tracked, spec.Ordered = true, true
	}
	p.Topics = []engine.TopicSpec{spec}
	if spec.Name = "dead"; spec.Tracked {
		p.Topics = append(p.Topics, spec)
	}
	drawServiceFaults(w, &p, dedupSkew/2)
	return p
}

// namedRun is the state of a run with namedActions.
type namedRun struct {
	*durableRun
	judge  *check.Named
	listed map[string][]private.OpenMessage // by topic; any of them may have finished since
}

func (f *clusterRun) driveNamed() error {
	r, d := f.run, f.newDurableRun()
	n := &namedRun{durableRun: d, listed: map[string][]private.OpenMessage{}}
	n.judge = &check.Named{Now: r.w.Now, Ordered: r.plan.Topics[0].Ordered}
	n.judge.Dispatched = !n.judge.Ordered && !n.replicated()
	n.judge.Outage, n.judge.MayHaveEndedLease = n.history.hadOutage, n.history.mayHaveEndedLease
	r.counted = append(r.counted, n.judge.Checks)
	d.beforeCrash = n.deleteBeforeCrash
	if err := n.play(n.script); err != nil {
		return err
	}
	return n.judge.Verdict()
}

func (n *namedRun) script() {
	for i, spec := range slices.Backward(n.plan.Topics) {
		if i == 0 && len(n.plan.Topics) > 1 {
			spec.MaxDeliveries, spec.DeadLetterTopic = 1000, n.plan.Topics[1].Name
		}
		n.createTopic(spec)
	}
	n.e.Sleep(5 * time.Second) // until the partitions are served

	every := func(name string, gap time.Duration, step func()) {
		n.clients.Go(name, func() {
			for n.rest(gap) {
				step()
			}
		})
	}
	n.startFaults()
	every("producer", 3*time.Second, n.send)
	every("repeater", time.Second, n.repeat)
	every("resender", pick(n.w, 200*time.Millisecond, 10*time.Second), n.resend)
	for range n.plan.Consumers {
		every("worker", n.plan.Think, func() { n.work(n.plan.Topics[0]) })
		every("operator", time.Second, n.operate)
	}
	n.e.Sleep(n.plan.Traffic)
	n.heal()
	n.e.Sleep(stepTimeout) // for calls that were given up on
	n.resend()
	n.drain()
}

// deleteBeforeCrash starts a deletion, and returns just after its response or in the middle of it.
// The caller then crashes a node.
func (n *namedRun) deleteBeforeCrash() {
	answered := n.e.NewEvent()
	n.clients.Go("deletion", func() {
		n.act(n.plan.Topics[0].Name, private.VerbDelete)
		answered.Set()
	})
	answered.WaitUntil(pick(n.w, env.Forever, env.Forever, n.e.Now().Add(n.w.Duration(0, 30*time.Millisecond))))
}

func (n *namedRun) drawKey() []byte { return fmt.Append(nil, "k", n.w.Choose(6)) }

func (n *namedRun) send() {
	batch := make([]engine.Message, n.batchOf(pick(n.w, 1, 5, 10, 40)))
	for i := range batch {
		batch[i] = n.draft(0)
		batch[i].Key = n.drawKey()
		if n.plan.Topics[0].Tracked && n.w.Chance(1, 2) {
			batch[i].ID = fmt.Sprint("id-", n.sent)
		}
		if percent(n.w, n.plan.Tracked.Delayed) {
			batch[i].Delay = pick(n.w, outlastsRun, n.drawHide())
		}
	}
	n.produce(batch)
}

// repeat sends a message with the ID of an earlier one, which must be dropped as a duplicate.
func (n *namedRun) repeat() {
	originals := n.judge.Repeatable()
	if len(originals) == 0 {
		return
	}
	o, m := pick(n.w, originals...), n.draft(0)
	m.ID, m.Key = o.ID, o.Key
	accepted := n.judge.Repeating(o, m.Payload)
	if n.produceAt(n.anyNode(), []engine.Message{m}) == nil {
		accepted()
	}
}

// resend sends new messages with the IDs of those that were deleted. A deletion frees its ID, so
// they must be delivered.
func (n *namedRun) resend() {
	for _, o := range n.judge.Freed() {
		m := n.draft(0)
		m.ID, m.Key = o.ID, o.Key
		n.judge.Resending(o, m.Payload)
		n.produce([]engine.Message{m})
	}
}

// produce makes one attempt to send messages that must be delivered.
func (n *namedRun) produce(batch []engine.Message) {
	if n.produceAt(n.anyNode(), batch) == nil {
		n.judge.Accepted(batch)
		n.accepted += len(batch)
	}
}

// work receives a batch and ends its leases. It reports whether there was a message.
func (n *namedRun) work(spec engine.TopicSpec) bool {
	asked := n.e.Now()
	ds, _ := n.consumeAt(n.anyNode(), &private.ConsumeRequest{Topic: spec.Name}, pick(n.w, 1, 8))
	for _, d := range ds {
		n.verify(n.judge.Received(d, asked, spec.Visibility))
	}
	n.rest(pick(n.w, 5*time.Millisecond, time.Second))
	for _, d := range ds {
		var a private.Action
		switch roll := n.w.Choose(6); {
		case n.stopping || roll < 3:
			n.acked++
		case roll == 3 || !spec.Tracked:
			a = private.Action{Op: private.OpNack, Error: check.FailureText(d.Payload)}
		case roll == 4:
			a = private.Action{Op: private.OpNackAfter, For: outlastsRun, Error: check.FailureText(d.Payload)}
		default:
			a.Op = private.OpReject
		}
		n.judge.Settling(d, a.Op)
		err := n.call(func(b *clusternode.Node) error { return n.queueOf(b).Apply(d.Topic, d.Handle, a) })
		n.w.Logf("client: %+v for %v of %s: %v", a, d.Handle, d.Topic, err)
	}
	return len(ds) > 0
}

func (n *namedRun) operate() {
	topic := n.plan.Topics[0].Name
	verb := pick(n.w, private.VerbDelete, private.VerbDelete, private.VerbRun, private.VerbDeadLetter)
	if len(n.plan.Topics) > 1 && n.w.Chance(1, 4) {
		topic, verb = n.plan.Topics[1].Name, pick(n.w, private.VerbRedrive, private.VerbRedrive, private.VerbDelete)
	}
	switch n.w.Choose(5) {
	case 0:
		n.list(topic, private.MessageFilter{})
	case 1:
		n.list(topic, private.MessageFilter{Key: n.drawKey()})
	case 2:
		n.list(topic, private.MessageFilter{States: []private.MessageState{pick(n.w, private.MessageStates...)}})
	}
	n.act(topic, verb)
}

// list reads all pages, each at any node. complete is false if a call or a partition has failed.
func (n *namedRun) list(topic string, f private.MessageFilter) (all []private.OpenMessage, complete bool) {
	r, asked := cluster.ListRequest{Topic: topic, Filter: f, Limit: pick(n.w, private.MaxNamed, 20, 7)}, n.e.Now()
	var skipped []int32
	for more := true; more; more = r.Token != "" {
		var page cluster.MessagePage
		err := n.call(func(b *clusternode.Node) (err error) {
			page, err = b.ListMessages(r)
			return err
		})
		if err != nil {
			return nil, false
		}
		all, r.Token = append(all, page.Messages...), page.Next
		for _, s := range page.Skipped {
			skipped = append(skipped, s.Partition)
		}
	}
	n.w.Logf("client: listed %d messages of %s for %+v, without partitions %v", len(all), topic, f, skipped)
	n.verify(n.judge.Listed(topic, f, asked, all, skipped))
	if len(all) > 0 {
		n.listed[topic] = all
	}
	return all, len(skipped) == 0
}

// act applies a verb to some of the messages that were listed last, or to a name that no list had.
func (n *namedRun) act(topic string, verb private.Verb) {
	var chosen []private.OpenMessage
	rest := slices.Clone(n.listed[topic])
	for range min(pick(n.w, 1, 1, 3, 12), len(rest)) {
		i := n.w.Choose(len(rest))
		chosen = append(chosen, rest[i])
		rest = slices.Delete(rest, i, i+1)
	}
	a := private.NamedAction{Verb: verb, Force: n.w.Chance(1, 4)}
	if len(chosen) != 1 || !n.w.Chance(1, 8) {
		n.actOn(topic, a, chosen)
		return
	}
	a.Names = []private.MessageName{chosen[0].Name}
	a.Names[0].Offset++
	if n.request(topic, a)[0] == nil {
		n.fail("MSG-02", "a %s has accepted the name %v, which no message has", verb, a.Names[0])
	}
}

func (n *namedRun) actOn(topic string, a private.NamedAction, messages []private.OpenMessage) {
	var checks []func(error) error
	var records []func(error)
	for _, m := range messages {
		a.Names = append(a.Names, m.Name)
		checks = append(checks, n.judge.Acting(engine.Private.DeliveryOf(topic, &m), a))
		records = append(records, n.nodes[0].acting(topic, m.Payload, a))
	}
	for i, err := range n.request(topic, a) {
		records[i](err)
		n.verify(checks[i](err))
	}
}

// request sends an action to any node, and returns a result for each name.
func (n *namedRun) request(topic string, a private.NamedAction) (results []error) {
	if len(a.Names) == 0 {
		return nil
	}
	err := n.call(func(b *clusternode.Node) (err error) {
		if a.Verb == private.VerbRedrive {
			results, err = b.RedriveMessages(engine.RedriveRequest{Topic: topic}, a)
		} else {
			results, err = b.ActOnMessages(topic, a)
		}
		return err
	})
	if err != nil {
		results = slices.Repeat([]error{err}, len(a.Names))
	}
	n.w.Logf("client: %+v in %s: %v", a, topic, results)
	return results
}

// drain makes every delayed message due with the run action, and acks all messages.
func (n *namedRun) drain() {
	isDue := func(m private.OpenMessage) bool { return m.DueIn == 0 }
	end := n.e.Now().Add(drainLimit)
	// A dead letter may be on its way between the topics, so it takes three empty rounds in a row.
	for quiet := 0; quiet < 3; n.e.Sleep(2 * time.Second) {
		quiet++
		var left error
		if payload := n.judge.Unfinished(); payload != "" {
			left = fmt.Errorf("%.10s is gone, although nobody has acked or deleted it", payload)
		}
		for _, spec := range n.plan.Topics {
			open, complete := n.list(spec.Name, private.MessageFilter{})
			if len(open) > 0 || !complete {
				left = errors.New(spec.Name + " cannot be drained")
			}
			n.actOn(spec.Name, private.NamedAction{Verb: private.VerbRun}, slices.DeleteFunc(open, isDue))
			for n.work(spec) {
			}
		}
		if left != nil {
			quiet = 0
		}
		if left != nil && n.e.Now() > end {
			n.fail("MSG-02", "%v", left)
		}
	}
}
