package workload

import (
	"errors"
	"time"

	"narad/cluster"
	"narad/engine"
	"narad/env"
	"narad/internal/metastore"
)

// pauseLoop pauses one topic at a time and resumes it, until the traffic ends.
func (n *node) pauseLoop() {
	r := n.run
	n.createTopics()
	for r.rest(r.plan.Traffic / 8) {
		name := pick(r.w, r.plan.Topics...).Name
		n.setPaused(name, true)
		r.rest(pick(r.w, 10*time.Millisecond, r.plan.Traffic/20, r.plan.Traffic/4))
		for !n.setPaused(name, false) && !r.stopping {
			r.e.Sleep(200 * time.Millisecond)
		}
	}
}

// resumeAll ends the pauses that a fault has left behind. No fault may be active.
func (n *node) resumeAll() {
	for _, spec := range n.run.plan.Topics {
		for n.run.plan.Pauses && !n.setPaused(spec.Name, false) {
			n.run.e.Sleep(200 * time.Millisecond)
		}
	}
}

// setPaused pauses or resumes a topic, in a cluster at any node, and reports whether every owner
// has confirmed that.
func (n *node) setPaused(name string, paused bool) bool {
	f := n.run.cluster
	if f != nil {
		n = f.anyNode()
	}
	if !paused {
		n.check.Resuming(name)
	}

	var err error
	asked, waiting := n.run.e.Now(), true
	got := n.call("pause topic", changeTimeout, func(eng *engine.Internals) {
		var t metastore.Topic
		if f != nil {
			t, err = n.member.SetDeliveryPaused(name, paused)
		} else {
			t, err = n.alterTopic(eng, name, engine.TopicPatch{DeliveryPaused: &paused})
		}
		if !paused || !waiting { // a response that nobody awaits promises nothing
			return
		}
		if partly, ok := errors.AsType[*cluster.UnconfirmedError](err); ok {
			n.check.DeliveryPaused(t, partly.Nodes)
		} else if err == nil {
			n.check.DeliveryPaused(t, nil)
		}
	})
	waiting = false
	return got == responded && n.switched(err, asked)
}

// switched checks the response to a change of one setting, and reports whether it is done.
func (n *node) switched(err error, asked env.Instant) bool {
	switch f := n.run.cluster; {
	case err == nil || errors.Is(err, engine.ErrTopicNotFound):
		return true
	case f != nil:
		f.changeFailed(n, err, asked)
	default:
		n.failedChange(err)
	}
	return false
}
