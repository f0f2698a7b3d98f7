package workload

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim/check"
	script "narad/sim/scenario"
)

// referee judges a scenario by what its clients are told, as the profiles with replicas, order and
// durable leases do.
type referee struct {
	*player
	judge *check.Replicas
	// A topic is missing from these maps if it makes no such promise, or a step has voided it.
	receipts map[string]*check.Receipts
	keys     map[string]*check.Keys
	// crashes has all receipts, even void ones, because the keys ask them what a fault may undo.
	crashes    []*check.Receipts
	replicated map[string]*check.Receipts // those of topics with three copies
	stops      []*node                    // graceful ones in progress

	// unconfirmedEnds counts the purges and deletions of each topic that have not returned nil.
	unconfirmedEnds map[string]int
	// ended has the incarnations that those of each topic were aimed at, and gone the ones that a
	// later success has certainly ended.
	ended map[string][]engine.Incarnation
	gone  map[engine.Incarnation]bool

	faults      int         // in progress
	disturbedAt env.Instant // when the last one had worn off
}

// needsReferee reports whether a scenario has damage, or a topic, that the nodes' checkers do not
// model.
func needsReferee(s *script.Scenario) bool {
	return s.HasDamage() || slices.ContainsFunc(s.Topics, func(t *script.Step) bool {
		unfollowed := t.Parent != "" && (s.Nodes == 1 || t.Spec.DeadLetterTopic != "")
		return unfollowed || t.Spec.Replicas > 1 || t.Spec.DurableLeases
	})
}

func (p *player) newReferee() *referee {
	o := &referee{player: p, receipts: map[string]*check.Receipts{}, keys: map[string]*check.Keys{}}
	o.replicated = map[string]*check.Receipts{}
	o.unconfirmedEnds = map[string]int{}
	o.ended, o.gone = map[string][]engine.Incarnation{}, map[engine.Incarnation]bool{}
	again := p.out.Has("redrive")
	o.judge = &check.Replicas{Now: p.w.Now, Current: o.incarnation, Redrives: again}
	p.counted = append(p.counted, o.judge.Checks)
	p.deliveries.Undisturbed = o.undisturbed
	if f := p.cluster; f != nil {
		f.replicas = &replicasRun{clusterRun: f, judge: o.judge}
		f.quorum.OnCommit = func(_, after *metastore.State) { o.judge.Committed(after) }
	}
	for _, t := range p.out.Topics {
		if t.Spec.Replicas == 1 && !t.Remote {
			o.judge.Single = append(o.judge.Single, t.Topic)
		}
		if t.Parent != "" {
			o.judge.Children = append(o.judge.Children, &check.ReplicaChild{
				Parent: t.Parent, Name: childName(t), Delay: o.owedDelay(t.Delay), Remote: t.Remote,
				Asked: env.Forever, Attached: env.Forever,
			})
		}
		if !t.Spec.DurableLeases || p.out.Has("skew") {
			continue
		}
		r := &check.Receipts{Now: p.w.Now, Window: p.plan.Interval + time.Second}
		o.receipts[t.Topic], o.crashes = r, append(o.crashes, r)
		if t.Spec.Replicas > 1 {
			o.replicated[t.Topic] = r
		}
		getsLetters := func(s engine.TopicSpec) bool { return s.DeadLetterTopic == t.Topic }
		if t.Spec.Ordered && t.Parent == "" && !again && !slices.ContainsFunc(p.plan.Topics, getsLetters) {
			keys := &check.Keys{Crashes: r, Retention: t.Spec.Retention, MaxDeliveries: t.Spec.MaxDeliveries}
			o.keys[t.Topic] = keys
			p.counted = append(p.counted, keys.Checks)
		}
	}
	return o
}

func childName(t *script.Step) string {
	if t.Remote {
		return remoteName
	}
	return t.Topic
}

// owedDelay returns how much of a delay is promised. A clock that is set forward may end it.
func (o *referee) owedDelay(d time.Duration) time.Duration {
	if o.out.Has("skew") {
		return 0
	}
	return d
}

func (o *referee) state() *metastore.State {
	if o.cluster != nil {
		return o.cluster.quorum.State()
	}
	return o.nodes[0].member.State()
}

func (o *referee) incarnation(topic string) engine.Incarnation {
	t, _ := o.state().Topic(topic)
	return t.ID
}

// undisturbed reports whether nothing has happened since a time that may end a lease or undo an
// ack. A partition with one copy may move at any time.
func (o *referee) undisturbed(since env.Instant) bool {
	mayMove := o.cluster != nil && len(o.judge.Single) > 0
	calm := o.faults == 0 && o.disturbedAt < since && o.leadingSince < since
	sameOffset := o.judge.Redrives && o.out.Has("purge", "delete") // for a message that is sent again
	return calm && !mayMove && !sameOffset && !o.out.Has("skew") && o.startedAt < since
}

// mayUndo notes a fault that may undo recent acks and leases until end is called. o may be nil.
func (o *referee) mayUndo() (end func()) {
	var ends []func()
	if o != nil {
		o.faults++
		ends = append(ends, func() { o.faults, o.disturbedAt = o.faults-1, o.w.Now().Add(2*time.Second) })
		for _, r := range o.crashes {
			ends = append(ends, r.DiskFails())
		}
	}
	return func() { callAll(ends) }
}

// noteMinority follows each call about a lease. A leader goes on for a moment after both of its
// followers have stopped, and cannot store what it then grants.
func (o *referee) noteMinority(d *engine.Delivery) {
	if o.out.Topic(d.Topic).Spec.Replicas == 1 {
		return
	}
	a := o.state().Placement(d.Topic).Of(d.Partition)
	if !a.Replicated() { // the topic is gone
		return
	}
	down := 0
	for _, seat := range o.state().Group(a.Group).Seats {
		if o.cluster.named(seat.Member).isDown() {
			down++
		}
	}
	if down >= 2 {
		o.mayUndo()()
	}
}

// stopping notes a graceful stop, until stopped is called. If another is in progress, a leader may
// have no follower left that stores its last acks and leases. o may be nil.
func (o *referee) stopping(n *node) (stopped func()) {
	if o == nil {
		return func() {}
	}
	ends := []func(){func() { o.stops = slices.DeleteFunc(o.stops, func(m *node) bool { return m == n }) }}
	for _, spec := range o.plan.Topics {
		shares := func(m *node) bool { return m != n && o.shareGroup(spec.Name, m, n) }
		if r := o.replicated[spec.Name]; r != nil && slices.ContainsFunc(o.stops, shares) {
			ends = append(ends, r.DiskFails())
		}
	}
	o.stops = append(o.stops, n)
	return func() { callAll(ends) }
}

// shareGroup reports whether m and n both have a copy of some partition of a topic.
func (o *referee) shareGroup(topic string, m, n *node) bool {
	t, _ := o.state().Topic(topic)
	for i := range int32(t.Partitions) {
		a, seated := o.state().Placement(topic).Of(i), 0
		if !a.Replicated() {
			continue
		}
		for _, seat := range o.state().Group(a.Group).Seats {
			if at := o.cluster.named(seat.Member); at == m || at == n {
				seated++
			}
		}
		if seated >= 2 {
			return true
		}
	}
	return false
}

// diskLost voids the promises of the topics with one copy. o may be nil.
func (o *referee) diskLost() {
	if o == nil {
		return
	}
	o.judge.VolumeLost()
	for _, topic := range o.judge.Single {
		o.voidLeases(topic)
	}
}

// voidLeases ends the checks of a topic's durable leases and of its order.
func (o *referee) voidLeases(topic string) {
	delete(o.receipts, topic)
	delete(o.keys, topic)
	o.voidLetters(topic)
}

// voidLetters notes that a topic may lose dead letters. Without them, nothing tells a message that
// has died from one that its key has skipped.
func (o *referee) voidLetters(topic string) {
	for _, spec := range o.plan.Topics {
		if spec.DeadLetterTopic == topic {
			delete(o.keys, spec.Name)
		}
	}
}

func (o *referee) attaching(st *script.Step) (attached func()) {
	all := o.judge.Children
	k := all[slices.IndexFunc(all, func(k *check.ReplicaChild) bool { return k.Name == childName(st) })]
	k.Asked = min(k.Asked, o.w.Now())
	return func() { k.Attached = o.w.Now() }
}

// dedupWindow is a little less than the default of a topic.
const dedupWindow = 9 * time.Minute

// recognizes reports whether a topic is sure to know a retry of m by its ID.
func (o *referee) recognizes(m *engine.Message) bool {
	spec := o.out.Topic(m.Topic).Spec
	inWindow := spec.DedupWindow == 0 && spec.DedupRecords == 0 && o.w.Now().Sub(0) <= dedupWindow
	samePlace := m.Incarnation == o.incarnation(m.Topic) && !o.out.Has("grow")
	return m.ID != "" && inWindow && samePlace && !o.out.Has("skew")
}

// producer registers messages, and returns the call that produces them in n's process.
func (o *referee) producer(n *node, ids []int) func(*engine.Internals) error {
	topic := o.sent[ids[0]].Topic
	var batch, fresh []engine.Message
	for _, id := range ids {
		m := &o.sent[id]
		if id == o.judge.Next() {
			m.Incarnation = o.incarnation(topic)
			judged := *m
			judged.Delay = o.owedDelay(m.Delay)
			o.judge.New(judged)
			fresh = append(fresh, judged)
		} else if !o.recognizes(m) {
			o.judge.Redrives = true // this retry may be stored beside its original
			delete(o.keys, topic)
		} else if keys := o.keys[topic]; keys != nil {
			keys.RetryingApart(*m)
		}
		batch = append(batch, *m)
		batch[len(batch)-1].Incarnation = ""
	}
	o.deliveries.Producing(fresh)
	keys := o.keys[topic]
	if keys != nil {
		keys.Producing(fresh)
	}
	return func(eng *engine.Internals) error {
		durable, end := o.producing(fresh, !slices.Contains(o.judge.Single, topic))
		for _, id := range ids {
			o.judge.Sending(id)
		}
		t, unknown := eng.Topic(topic)
		if unknown == nil && o.unconfirmedEnds[topic] > 0 && !o.gone[t.ID] && keys == nil {
			// Until a purge has returned, a node may still accept messages for the old incarnation.
			for _, id := range ids {
				o.judge.SendingTo(id, t.ID)
			}
		}
		err := send(n.front(eng), batch)
		for _, id := range ids {
			o.verify(o.judge.Responded(id, err))
		}
		if err == nil {
			if durable(); keys != nil {
				keys.Accepted(batch)
			}
		}
		end()
		return err
	}
}

// received checks the response to a consume.
func (o *referee) received(n *node, q *consumeCall) (got []*lease) {
	topic := q.req.Topic
	visibility := cmp.Or(q.req.Visibility, o.out.Topic(topic).Spec.Visibility)
	if n.stopping {
		// A server finishes its requests before it closes its node. A scenario has no such front,
		// so the confirmation may come too late, and the lease is then only an offer (RTY-16).
		visibility = min(visibility, private.DeliveryTimeout)
	}
	for _, d := range q.deliveries {
		id, err := check.MessageID(d.Payload)
		if err = cmp.Or(err, o.judge.Delivered(id, d), o.deliveries.Received(d, q.asked, visibility)); err != nil {
			o.verify(err)
			return nil
		}
		l := &lease{held: held{message: id, handle: d.Handle, delivery: d}}
		got = append(got, l)
		defer o.noteMinority(d)
		if r := o.receipts[topic]; r != nil {
			r.Repeats = o.judge.Redrives || topic != o.sent[id].Topic // a dead letter, or see Repeated
			o.verify(r.Received(d, q.asked, visibility))
		}
		if keys := o.keys[topic]; keys != nil {
			leases, err := keys.Received([]*engine.Delivery{d}, q.asked, visibility)
			if o.verify(err); err == nil {
				l.key = leases[0]
			}
		}
		if letter := d.DeadLetter; letter != nil {
			o.judge.Acked(id, &engine.Delivery{Topic: letter.Topic}, false)
			if keys := o.keys[letter.Topic]; keys != nil {
				o.verify(keys.DeadLettered(d))
			}
		}
	}
	return got
}

func (o *referee) settle(st *script.Step, n *node, l *lease, a private.Action) error {
	d, asked := l.delivery, o.w.Now()
	defer o.noteMinority(d)
	keys := o.keys[d.Topic]
	switch {
	case keys == nil || a.Op == private.OpAck || a.Op == private.OpExtend && a.For == 0:
	case a.Op == private.OpReject:
		keys.Rejecting(l.key, 0)
	default: // an extension by a given length may shorten the lease too
		keys.GivingBack(l.key, 0)
	}
	if a.Op != private.OpAck && (a.Op != private.OpExtend || a.For > 0) {
		o.deliveries.Nacking(d, a.For)
	}
	r := o.receipts[d.Topic]
	if r != nil && a.Op != private.OpAck && a.Op != private.OpExtend {
		r.GivingBack(d.Durable.Receipt, a.For)
	}
	returned := func() {}
	if r != nil && a.Op == private.OpAck {
		returned = r.Acking(d.Durable.Receipt)
	}
	err := o.request(st, n, "settle", time.Minute, func(eng *engine.Internals) error {
		err := n.front(eng).Apply(d.Topic, d.Handle, a)
		o.logSettled(cmp.Or(st.Word, "ack"), d.Topic, d.Handle, err)
		return err
	})
	returned()
	switch {
	case err == errDown:
	case a.Op == private.OpExtend && r != nil:
		o.verify(r.Extended(d.Durable.Receipt, asked, a.For, err))
	case a.Op == private.OpAck:
		if err == nil {
			o.deliveries.Acked(d)
		}
		if !errors.Is(err, engine.ErrLeaseGone) {
			o.judge.Acked(l.message, d, err == nil)
		}
		if r != nil {
			o.verify(r.Acked(d.Durable.Receipt, asked, err))
		}
		if keys != nil {
			keys.Acked(l.key, 0, asked, err)
		}
	}
	return err
}

// creating notes that a topic is about to be created. It inherits no children from a deleted one.
func (o *referee) creating(topic string) {
	for _, k := range o.judge.Children {
		if k.Parent == topic && o.incarnation(topic) == "" {
			k.Attached = env.Forever
		}
	}
}

// ending notes that a topic is about to be purged or deleted.
func (o *referee) ending(topic string) {
	o.unconfirmedEnds[topic]++
	o.ended[topic] = append(o.ended[topic], o.incarnation(topic))
	delete(o.receipts, topic) // its offsets start again
	o.voidLetters(topic)
	getsLetters := func(s engine.TopicSpec) bool { return s.DeadLetterTopic == topic }
	if o.out.Topic(topic).Parent != "" || slices.ContainsFunc(o.plan.Topics, getsLetters) {
		o.out.Unchecked = "a child or a dead-letter topic was emptied"
		o.judge.Single = append(o.judge.Single, topic)
	}
}

func (o *referee) pending() string {
	if o.judge.Damaged = o.excusedTopics(); o.judge.Damaged != nil {
		o.out.Unchecked = "those of " + strings.Join(o.judge.Damaged, " and ") + ", after damage to an only copy"
	}
	why := cmp.Or(o.judge.Pending(), o.judge.PendingCopy())
	outlived := func(s engine.TopicSpec) bool { return s.Retention > 0 && s.Retention < o.endedAt }
	if why != "" && slices.ContainsFunc(o.plan.Topics, outlived) {
		o.out.Unchecked, o.over = "a retention has passed", true
		return ""
	}
	return why
}

// collectLetters reads the dead letters that are still on their way when nothing else is pending.
// A message can die after a crash has undone its ack, and only its letter tells that from a key
// that has skipped it. o may be nil.
func (o *referee) collectLetters() {
	if o == nil {
		return
	}
	for _, spec := range o.plan.Topics {
		if o.keys[spec.Name] != nil && spec.DeadLetterTopic != "" {
			st := &script.Step{Topic: spec.DeadLetterTopic}
			st.Partition = engine.AnyPartition
			for o.sweep(st, &script.Result{}, time.Second) {
			}
		}
	}
}

func (o *referee) finalChecks() error {
	for _, spec := range o.plan.Topics {
		if keys := o.keys[spec.Name]; keys != nil {
			keys.Current = o.incarnation(spec.Name)
			v := keys.Verdict(3 * historyBudget)
			o.verdict.Checked += v.Checked
			if o.verdict.Unknown += v.Unknown; v.Illegal != nil {
				return v.Illegal
			}
		}
	}
	if o.judge.Redrives {
		return nil
	}
	return o.judge.Repeated()
}
