package workload

import (
	"cmp"
	"slices"
	"time"

	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/sim/check"
	"narad/sim/scenario"
)

// The nodes' checkers cannot follow a scenario with replicas, durable leases, damaged files or some
// kinds of child topic. This file makes the calls of such a scenario.

// referee makes the calls of a scenario whose nodes' checkers get no events. The history judges
// them as in any run.
type referee struct {
	*player
	// remote follows the remote child, which is in another cluster and so not in the history.
	remote *check.Replicas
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
	o := &referee{player: p}
	o.remote = &check.Replicas{Now: p.w.Now, Current: o.incarnation}
	if f := p.cluster; f != nil {
		f.replicas = &replicasRun{clusterRun: f, judge: o.remote}
	}
	o.remote.Single = p.oneCopyTopics()
	for _, t := range p.out.Topics {
		if t.Remote {
			o.remote.Children = append(o.remote.Children, &check.ReplicaChild{
				Parent: t.Parent, Name: remoteName, Remote: true, Attached: env.Forever,
			})
		}
	}
	return o
}

func (p *player) oneCopyTopics() (names []string) {
	for _, t := range p.out.Topics {
		if t.Spec.Replicas == 1 && !t.Remote {
			names = append(names, t.Topic)
		}
	}
	return names
}

func (o *referee) incarnation(topic string) engine.Incarnation {
	t, _ := o.recorders[0].metadata().Topic(topic)
	return t.ID
}

// producer registers messages, and returns the call that produces them in n's process.
func (o *referee) producer(n *node, ids []int) func(*engine.Internals) error {
	topic := o.sent[ids[0]].Topic
	var batch, fresh []engine.Message
	for _, id := range ids {
		m := o.sent[id]
		batch = append(batch, m)
		if id == o.remote.Next() {
			m.Incarnation = o.incarnation(topic)
			o.remote.New(id, m)
			fresh = append(fresh, m)
		}
	}
	return func(eng *engine.Internals) error {
		durable, end := o.producing(fresh, !slices.Contains(o.remote.Single, topic))
		served, _ := eng.Topic(topic)
		for _, id := range ids {
			o.remote.Sending(id)
			if served.ID != "" { // a node that has not learned of a purge accepts it for the old topic
				o.remote.SendingTo(id, served.ID)
			}
		}
		err := send(n.front(eng), batch)
		for _, id := range ids {
			o.remote.Responded(id, err)
		}
		if err == nil {
			durable()
		}
		end()
		return err
	}
}

// received returns the leases in the response to a consume.
func (o *referee) received(q *consumeCall) (got []*lease) {
	for _, d := range q.deliveries {
		id, err := check.MessageID(d.Payload)
		if err != nil || id >= len(o.sent) {
			o.fail("INV-01", "nobody produced %.40q", d.Payload)
			return nil
		}
		got = append(got, &lease{held: held{message: id, handle: d.Handle, delivery: d}})
	}
	return got
}

func (o *referee) settle(st *scenario.Step, n *node, l *lease, a private.Action) error {
	d := l.delivery
	return o.request(st, n, "settle", time.Minute, func(eng *engine.Internals) error {
		err := n.front(eng).Apply(d.Topic, d.Handle, a)
		o.logSettled(cmp.Or(st.Word, "ack"), d.Topic, d.Handle, err)
		return err
	})
}

// creating notes that a topic is about to be created. It inherits no children from a deleted one.
func (o *referee) creating(topic string) {
	for _, k := range o.remote.Children {
		if k.Parent == topic && o.incarnation(topic) == "" {
			k.Attached = env.Forever
		}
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
	return o.remote.Unshipped()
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
