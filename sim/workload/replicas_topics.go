package workload

import (
	"errors"
	"slices"
	"time"

	"narad/cluster/fanout"
	"narad/cluster/group"
	clusternode "narad/cluster/node"
	"narad/engine"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim/check"
)

// This file has the topics that ReplicasProfile adds to those of the plan: an ordinary topic with
// one copy, and children with one copy or three. Ordinary topics must not depend on the Raft groups
// (REP-01), and a child must get every message of its parent, whichever of them is replicated
// (REP-07).

const ordinaryTopic = "ordinary"

func (r *replicasRun) drawTopics() {
	parent := r.plan.Topics[0]
	add := func(name string, replicas int) {
		spec := engine.TopicSpec{
			Name: name, Partitions: pick(r.w, parent.Partitions, 1+r.w.Choose(3)),
			Visibility: 2 * time.Second, DeleteAcked: parent.DeleteAcked,
		}
		spec.Replicas = replicas
		r.added = append(r.added, spec)
		if replicas == 1 {
			r.judge.Single = append(r.judge.Single, name)
		}
	}
	link := func(k check.ReplicaChild) {
		k.Attached = env.Forever
		r.judge.Children = append(r.judge.Children, &k)
	}

	if r.uses(mixedTopics) {
		add(ordinaryTopic, 1)
	}
	if r.uses(bitFlips) {
		add(neighborTopic, metastore.ReplicationFactor)
		r.added[len(r.added)-1].Partitions = metastore.Groups
	}
	if r.uses(remoteChild) {
		link(check.ReplicaChild{Parent: parent.Name, Name: remoteName, Remote: true})
	}
	if !r.uses(children) {
		return
	}
	r.fanout = fanout.Settings{BatchRecords: pick(r.w, 0, 1, 5), Linger: pick(r.w, 0, -1, time.Second)}
	for _, name := range r.drawChildren() {
		k := check.ReplicaChild{Parent: parent.Name, Name: name}
		// A retention of one hour leaves no room for a delay.
		if !r.uses(retention) {
			k.Delay = r.delay(pick(r.w, 0, 0, 300*time.Millisecond, 10*time.Second))
		}
		add(name, pick(r.w, 3, 3, 1))
		link(k)
	}
	if r.uses(mixedTopics) {
		add("ordinary-kid", metastore.ReplicationFactor)
		link(check.ReplicaChild{Parent: ordinaryTopic, Name: "ordinary-kid"})
	}
}

// checkNoGroups checks that the ordinary topics, which are created first, start no group (REP-01).
func (r *replicasRun) checkNoGroups(before, after *metastore.State) {
	if r.nodes[0].topicsMade || len(before.Groups()) > 0 {
		return
	}
	hasReplicas := slices.ContainsFunc(after.TopicNames(), func(name string) bool {
		t, _ := after.Topic(name)
		return t.Replicated()
	})
	for _, n := range r.nodes {
		d := n.m.Disk()
		_, _, err := d.Lookup(d.Root(), "data/"+group.DirName)
		if err == nil || len(after.Groups()) > 0 && !hasReplicas {
			r.fail("REP-01", "%s has groups before there is a replicated topic", n)
		}
	}
}

// attach makes one attempt to link a child. It describes the failure, or returns "".
func (r *replicasRun) attach(k *check.ReplicaChild) string {
	r.recorders[0].attaching(k.Name)
	n := r.anyNode()
	err := n.try("attach", func(b *clusternode.Node) error {
		if k.Remote {
			r.far.attach(n, pick(r.w, 1, 3))
			return nil
		}
		parent, _ := b.State().Topic(k.Parent)
		child, _ := b.State().Topic(k.Name)
		return b.Fanout.Attach(parent, child, k.Delay.Milliseconds())
	})
	if _, found := r.quorum.State().Link(k.Parent, k.Name); !found {
		return errors.Join(errors.New("there is no link"), err).Error()
	}
	k.Attached = r.e.Now()
	return ""
}

// driftApart has some children fall behind the others, and then the reverse. A parent that deletes
// acked messages must keep them for its slowest child. During the traffic, the children are seldom
// far enough apart for a mistake in that to lose anything.
func (r *replicasRun) driftApart() {
	parent := r.plan.Topics[0]
	links := r.quorum.State().Children(parent.Name)
	affordable := len(links) <= 2*fewChildren
	if len(links) < 2 || !affordable || !parent.DeleteAcked || !r.tryBeginScript("children drift apart") {
		return
	}
	cut := 1 + r.w.Choose(len(links)-1)
	r.leaveBehind(links[:cut])
	r.leaveBehind(links[cut:])
	r.drain()
}

// leaveBehind pauses some links, while the parent's consumers and the other children get several
// segments ahead, and the parent has time to delete acked messages. The children behind the paused
// links must miss nothing (REP-07).
func (r *replicasRun) leaveBehind(slow []metastore.Link) {
	parent := r.plan.Topics[0]
	setPaused := func(paused bool) {
		for _, link := range slow {
			r.insist("pause or resume a link", func(b *clusternode.Node) error {
				t, _ := b.State().Topic(parent.Name)
				return b.Fanout.SetPause(t, link.Child, metastore.Pause{Paused: paused})
			})
		}
	}
	setPaused(true)
	for i := range 6 {
		m := r.draft(parent.Name)
		m.Partition, m.Payload = engine.Pin(0), append(m.Payload, incompressibleJob(i)...)
		_ = r.anyNode().produceOnce(m) // the history has the outcome
	}
	for end := r.e.Now().Add(25 * time.Second); r.e.Now() < end; r.e.Sleep(2 * time.Second) {
		for r.sweep() {
		}
	}
	setPaused(false)
}

func (r *replicasRun) produceOrdinaryLoop() {
	for r.uses(mixedTopics) && r.plan.Producers > 0 && r.rest(r.plan.Think/time.Duration(r.plan.Producers)) {
		_ = r.produceOrdinary(r.anyNode()) // the history has the outcome
	}
}

func (r *replicasRun) produceOrdinary(n *node) error {
	m := r.draft(ordinaryTopic)
	// The topic is deleted, and the judge could not tell which later incarnation gets the message.
	if m.Incarnation == "" {
		return engine.ErrTopicNotFound
	}
	return n.produceOnce(m)
}
