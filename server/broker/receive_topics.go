package broker

import (
	"errors"
	"fmt"
	"time"

	"narad/cluster"
	"narad/engine"
	"narad/engine/private"
	"narad/inflight"
	"narad/internal/metastore"
	"narad/server/broker/auth"
)

// MaxReceiveTopics is the most topics that one receive may name.
const MaxReceiveTopics = 256

// topicsPerConsume is how many topics of a receive count as one consume in flight. Each takes
// memory while the receive waits.
const topicsPerConsume = 16

// TopicsRequest describes a receive from several topics. Its batch is always flexible and fair; see
// [ReceiveRequest], which also explains the other fields.
type TopicsRequest struct {
	// Sources has at most [MaxReceiveTopics] different topics. The receive sets their visibilities
	// and errors.
	Sources []cluster.Source
	Max     int
	Wait    time.Duration
	// Visibility applies only to the tracked topics.
	Visibility time.Duration
	Tentative  bool

	// Settings is set by the receive. For each source it has the topic's record from before any
	// lease was taken, or the zero value if the user may not consume from it.
	Settings []metastore.Topic
}

// ReceiveTopics is like [Call.Receive] for several topics, which succeed or fail independently
// (CON-50). The errors of the sources are final when it calls enc.Send or returns engine.ErrEmpty.
func (c *Call) ReceiveTopics(r *TopicsRequest, enc Encoder) error {
	if c.b.Stopping() {
		return errStopping
	}
	if len(r.Sources) > 1 || r.Max > smallReceive || c.b.clustered {
		c.client.Detach()
	}
	if err := c.admitConsumes(1+len(r.Sources)/topicsPerConsume, false); err != nil {
		return err
	}
	c.admitSources(r)

	c.receive.sources = r.Sources
	err := c.receiveAdmitted(ReceiveRequest{
		Wait: r.Wait, Max: r.Max, Flexible: true, Fair: true, Tentative: r.Tentative,
	}, enc)
	if err == nil || Classify(err).Code != CodePermissionDenied {
		return err
	}
	// A grant was revoked meanwhile. Any leases have gone back, and the next request gets them.
	for i := range r.Sources {
		if err := c.checkIn(c.b.state(), auth.Consume, r.Sources[i].Topic); err != nil {
			r.Sources[i].Err, r.Settings[i] = err, metastore.Topic{}
		}
	}
	return engine.ErrEmpty
}

// admitSources sets the error of each source that the user may not consume from or that does not
// exist, and the visibility of the others.
//
// It does not ask the leader about a topic that this node does not know, since the other topics
// would have to wait for that.
func (c *Call) admitSources(r *TopicsRequest) {
	c.b.limits.Activity.Note(c.tenant())
	state := c.b.state()
	r.Settings = make([]metastore.Topic, len(r.Sources))
	for i := range r.Sources {
		s := &r.Sources[i]
		if s.Err = c.Require(auth.Consume, s.Topic, ""); s.Err != nil {
			continue
		}
		t, exists := state.Topic(s.Topic)
		if !exists {
			s.Err = fmt.Errorf("%w: %.255q", engine.ErrTopicNotFound, s.Topic)
			continue
		}
		c.receive.granted = append(c.receive.granted, s.Topic)
		c.b.noteConsumer(s.Topic)
		r.Settings[i] = t
		// The response states each topic's lease length, which must hold even if the topic is
		// altered.
		if t.Tracked && r.Visibility > 0 {
			s.Visibility = r.Visibility
		} else if t.Tracked {
			s.Visibility = min(time.Duration(t.VisibilityMs)*time.Millisecond, engine.MaxVisibility)
		}
	}
}

// TopicLease is one ack of [Call.AckAtOnce].
type TopicLease struct {
	Topic string
	Lease
}

var errAckAlone = Errorf(CodePreconditionFailed,
	"this ack cannot share a request with other topics; send it to its topic's own route")

// AckAtOnce acks leases of any topics, and sets their results. It refuses each ack that would wait
// for another node or for the disk, since the rest of the request would wait too (API-19).
// It reports whether it has refused any for that reason.
func (c *Call) AckAtOnce(leases []TopicLease) (refused bool) {
	if c.b.clustered {
		c.client.Detach()
	}
	stale := 0
	for rest := leases; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Topic == rest[0].Topic {
			n++
		}
		c.ackTopicAtOnce(rest[0].Topic, rest[:n])
		rest = rest[n:]
	}
	for _, l := range leases {
		if errors.Is(l.Err, errAckAlone) {
			refused = true
		} else if isClientFault(l.Err) {
			stale++
		}
	}
	c.paceStale(stale, len(leases))
	return refused
}

func (c *Call) ackTopicAtOnce(topic string, leases []TopicLease) {
	refusal := c.authorizeSettle(topic)
	if t, exists := c.b.state().Topic(topic); refusal == nil && (!exists || t.DurableLeases) {
		refusal = errAckAlone
	}

	var local []*TopicLease
	var handles []inflight.Handle
	for i := range leases {
		switch l := &leases[i]; {
		case l.Err != nil:
		case refusal != nil:
			l.Err = refusal
		case !c.b.owns(topic, l.Handle.Partition):
			l.Err = errAckAlone
		default:
			local, handles = append(local, l), append(handles, l.Handle)
		}
	}
	if len(handles) == 0 {
		return
	}
	for i, err := range c.b.queue.ApplyBatch(topic, handles, private.Action{Op: private.OpAck}) {
		local[i].Err = ackError(err)
	}
}
