package cluster

import (
	"time"

	"narad/cluster/internal/relay"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine/dispatch"
	"narad/engine/private"
	"narad/engine/routing"
)

// A topic's limits on concurrency and rate apply to all its partitions together. The owner of
// partition 0, the grantor, enforces them: the other owners report their leases to it, and get
// permits for more. This file carries those calls; see [routing.Grantors].

// permitBudget is the timeout of those calls. Permits that took longer would arrive expired.
const permitBudget = time.Second

// Report implements [routing.Grantors].
func (s commitSender) Report(r routing.LeaseReport) (routing.Permits, error) {
	grantor := s.Owner(dispatch.Address{Topic: r.Topic, Incarnation: r.Incarnation})
	if grantor == "" || grantor == s.self {
		return routing.Permits{}, private.ErrElsewhere
	}
	var reply permits
	call := rpc.Call{Peer: grantor, Op: wire.OpReportLeases, Body: (*leaseReport)(&r), Budget: permitBudget}
	err := s.calls.Call(call, &reply)
	return routing.Permits(reply), err
}

// AskForReport implements [routing.Grantors].
func (s commitSender) AskForReport(node, topic string) {
	if node != "" && node != s.self {
		body := wire.Raw(topic)
		s.calls.Start(rpc.Call{Peer: node, Op: wire.OpAskForReport, Body: &body, Budget: permitBudget})
	}
}

func (n *Node) serveLeaseReport(r *rpc.Request) (wire.Message, error) {
	var report leaseReport
	if err := r.Decode(&report); err != nil {
		return nil, err
	}
	reply, err := n.Engine.AnswerReport(r.Peer, (*routing.LeaseReport)(&report))
	return (*permits)(&reply), relay.ToPeer(err)
}

func (n *Node) serveAskForReport(r *rpc.Request) (wire.Message, error) {
	var topic wire.Raw
	if err := r.Decode(&topic); err != nil {
		return nil, err
	}
	n.Engine.ReportNow(string(topic))
	return nil, nil
}

// MissingPartition is an unavailable partition that keeps a topic with a concurrency or rate limit
// from delivering anything. Either its owner is the grantor, or its leases cannot be counted.
type MissingPartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Node      string `json:"node"` // its owner
}

// missingPartitions returns the partitions that, as far as this node knows, are blocking their
// topics in that way.
func (n *Node) missingPartitions() (missing []MissingPartition) {
	if n.SingleNode() {
		return nil
	}
	state := n.State()
	for _, name := range state.TopicNames() {
		t, _ := state.Topic(name)
		placement := state.Placement(name)
		if (t.Concurrency == 0 && !t.Rate.IsSet()) || placement.Len() < 2 {
			continue
		}
		down := make([]bool, placement.Len())
		for p := range down {
			owner := placement.Of(int32(p)).Owner
			m, _ := state.Member(owner)
			down[p] = owner != n.ID() && (!m.Alive() || n.calls.Unreachable(owner))
		}
		blockers := n.Engine.LimitBlockedBy(name, func(p int32) bool { return int(p) < len(down) && down[p] })
		if down[0] {
			blockers = []int32{0} // the grantor
		}
		for _, p := range blockers {
			if int(p) < len(down) {
				missing = append(missing, MissingPartition{name, p, placement.Of(p).Owner})
			}
		}
	}
	return missing
}

type leaseReport routing.LeaseReport

// maxReported bounds the partitions in a report, far above those of any topic.
const maxReported = 1 << 16

// Fields implements [wire.Message].
func (m *leaseReport) Fields(c *wire.Codec) {
	wire.String(c, &m.Topic)
	wire.String(c, &m.Incarnation)
	wire.Int(c, &m.Ticket)
	wire.Int(c, &m.Limits.Concurrency)
	wire.Int(c, &m.Limits.Interval)
	wire.Int(c, &m.Limits.Burst)
	wire.Int(c, &m.Limits.Partitions)
	wire.List(c, &m.Partitions, maxReported, func(c *wire.Codec, p *routing.PartitionLeases) {
		wire.Int(c, &p.Partition)
		wire.Int(c, &p.Epoch)
		wire.Int(c, &p.Leases)
		c.Check(p.Leases >= routing.Uncounted)
	})
	wire.Int(c, &m.Held)
	wire.Int(c, &m.Returned)
	wire.Int(c, &m.Want)
	wire.Int(c, &m.Weight)
	wire.Int(c, &m.Waited)
	// No grantor reads this flag, but a holder at metastore.OldestPeerLevel sends it.
	if patient := true; c.More(patient) {
		wire.Bool(c, &patient)
	}
	c.Check(m.Held >= 0 && m.Returned >= 0 && m.Want >= 0)
}

type permits routing.Permits

// Fields implements [wire.Message].
func (m *permits) Fields(c *wire.Codec) {
	wire.Int(c, &m.Epoch)
	wire.Int(c, &m.Ticket)
	wire.Int(c, &m.Status)
	wire.Int(c, &m.Count)
	wire.Bool(c, &m.Plenty)
	wire.Bool(c, &m.NoPlace)
	wire.Bool(c, &m.NoToken)
	if c.More(m.Patience != 0) {
		wire.Int(c, &m.Patience)
	}
	c.Check(m.Count >= 0 && m.Patience >= 0)
}
