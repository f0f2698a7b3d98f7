package workload

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim/check"
	"narad/sim/scenario"
)

// The nodes' checkers cannot follow a scenario with replicas, durable leases, damaged files or some
// kinds of child topic. This file makes the calls of such a scenario, and reports them to the judge
// that ReplicasProfile uses.

// referee makes the calls of a scenario whose nodes' checkers get no events. The history judges
// those calls as in any run, and the referee adds the checks of [check.Replicas].
type referee struct {
	*player
	judge *check.Replicas
	// emptied has the topics that a step has purged or deleted.
	emptied map[string]bool
}

// needsReferee reports whether a scenario has damage, or a topic, that the nodes' checkers do not
// model.
func needsReferee(s *scenario.Scenario) bool {
	return s.HasDamage() || slices.ContainsFunc(s.Topics, func(t *scenario.Step) bool {
		unfollowed := t.Parent != "" && (s.Nodes == 1 || t.Spec.DeadLetterTopic != "")
		return unfollowed || t.Spec.Replicas > 1 || s.Edited(t.Topic).DurableLeases
	})
}

func (p *player) newReferee() *referee {
	o := &referee{player: p, emptied: map[string]bool{}}
	o.judge = &check.Replicas{Now: p.w.Now, Current: o.incarnation, Redrives: p.out.Has("redrive")}
	if f := p.cluster; f != nil {
		f.replicas = &replicasRun{clusterRun: f, judge: o.judge}
	}
	for _, t := range p.out.Topics {
		if t.Spec.Replicas == 1 && !t.Remote {
			o.judge.Single = append(o.judge.Single, t.Topic)
		}
		if t.Parent != "" {
			o.judge.Children = append(o.judge.Children, &check.ReplicaChild{
				Parent: t.Parent, Name: childName(t), Delay: t.Delay, Remote: t.Remote,
				Asked: env.Forever, Attached: env.Forever,
			})
		}
	}
	return o
}

func childName(t *scenario.Step) string {
	if t.Remote {
		return remoteName
	}
	return t.Topic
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

func (o *referee) attaching(st *scenario.Step) (attached func()) {
	all := o.judge.Children
	k := all[slices.IndexFunc(all, func(k *check.ReplicaChild) bool { return k.Name == childName(st) })]
	k.Asked = min(k.Asked, o.w.Now())
	return func() { k.Attached = o.w.Now() }
}

// dedupWindow is a little less than a topic's default deduplication window, so that a retry within
// it is sure to be recognized.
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
			o.judge.New(id, *m)
			fresh = append(fresh, *m)
		} else if !o.recognizes(m) {
			o.judge.Redrives = true // relaxes the check: this retry may be stored twice
		}
		batch = append(batch, *m)
		batch[len(batch)-1].Incarnation = ""
	}
	return func(eng *engine.Internals) error {
		durable, end := o.producing(fresh, !slices.Contains(o.judge.Single, topic))
		for _, id := range ids {
			o.judge.Sending(id)
		}
		if t, unknown := eng.Topic(topic); unknown == nil && o.emptied[topic] {
			// A node that has not learned of a purge accepts messages for the old incarnation.
			for _, id := range ids {
				o.judge.SendingTo(id, t.ID)
			}
		}
		err := send(n.front(eng), batch)
		for _, id := range ids {
			o.judge.Responded(id, err)
		}
		if err == nil {
			durable()
		}
		end()
		return err
	}
}

// received checks the response to a consume.
func (o *referee) received(q *consumeCall) (got []*lease) {
	for _, d := range q.deliveries {
		id, err := check.MessageID(d.Payload)
		if err = cmp.Or(err, o.judge.Delivered(id, d)); err != nil {
			o.verify(err)
			return nil
		}
		got = append(got, &lease{held: held{message: id, handle: d.Handle, delivery: d}})
	}
	return got
}

func (o *referee) settle(st *scenario.Step, n *node, l *lease, a private.Action) error {
	d := l.delivery
	err := o.request(st, n, "settle", time.Minute, func(eng *engine.Internals) error {
		err := n.front(eng).Apply(d.Topic, d.Handle, a)
		o.logSettled(cmp.Or(st.Word, "ack"), d.Topic, d.Handle, err)
		return err
	})
	if a.Op == private.OpAck && err != errDown && !errors.Is(err, engine.ErrLeaseGone) {
		o.judge.Acked(l.message, d)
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
	o.emptied[topic] = true
	getsLetters := func(s engine.TopicSpec) bool { return s.DeadLetterTopic == topic }
	if o.out.Topic(topic).Parent != "" || slices.ContainsFunc(o.plan.Topics, getsLetters) {
		// The topic's offsets start again, and the judge cannot tell which incarnation a child's
		// copy or a dead letter belongs to. So it must allow both losses and repeats.
		o.judge.Single = append(o.judge.Single, topic)
		o.judge.Redrives = true
	}
}

// pending describes an accepted message that is still owed, or returns "".
func (o *referee) pending() string {
	o.recordDamage()
	why := o.recorders[0].missing(topicNames(o.plan.Topics)...)
	// A remote child is not owed the messages that its parent has lost to retention or to damage.
	outlived := func(s engine.TopicSpec) bool {
		return (s.Expire || !s.IsTracked()) && s.Retention > 0 && s.Retention < o.endedAt
	}
	if why != "" || slices.ContainsFunc(o.plan.Topics, outlived) || len(o.onlyCopies) > 0 {
		return why
	}
	return o.judge.Unshipped()
}

// collectLetters reads the dead letters of ordered topics that are still on their way when nothing
// else is pending. A message can become a dead letter after a crash has undone its ack. Without
// seeing that dead letter, the history would conclude that the key has skipped the message. o may
// be nil.
func (o *referee) collectLetters() {
	if o == nil {
		return
	}
	for _, spec := range o.plan.Topics {
		if spec.Ordered && spec.DeadLetterTopic != "" {
			st := &scenario.Step{Topic: spec.DeadLetterTopic}
			st.Partition = engine.AnyPartition
			for o.sweep(st, &scenario.Result{}, time.Second) {
			}
		}
	}
}

func (o *referee) finalChecks() error {
	if o.judge.Redrives {
		return nil
	}
	return o.judge.Repeated()
}
