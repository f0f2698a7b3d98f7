package workload

import (
	"errors"
	"time"

	"narad/cluster"
	"narad/engine"
	"narad/env"
	"narad/internal/metastore"
)

// This file has an operator who pauses and resumes the delivery of topics. It tells the checkers
// which nodes have confirmed a pause, and they check that those nodes deliver nothing until the
// resume.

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

// resumeAll resumes every topic before the drain, since a fault may have made the last resume fail.
// No fault may be active.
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
		// The checkers hold a node to a pause only if the client got the response. After a timeout,
		// the client may already have sent the resume.
		if !paused || !waiting {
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

// switched checks the response to an edit of one setting. It reports whether the caller can stop
// retrying: the edit has succeeded, or the topic is gone.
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
