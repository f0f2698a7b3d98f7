package enginetest

import (
	"errors"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/private"
	"narad/engine/routing"
)

// This file has what an engine asks of its cluster and of the term that it leads. The fields of
// [Trio] and [Peer] decide the answers.

func (n *Peer) Volume() string { return n.Name }

func (n *Peer) MembershipValid() bool { return !n.Lapsed }

func (n *Peer) Senders() ([]routing.Senders, string) {
	if n.OnSurvey != nil {
		n.OnSurvey()
	}
	return nil, n.Silent
}

// Reach finds the other nodes' ordinary partitions only if OnSend is set.
func (n *Peer) Reach(dispatch.Address) dispatch.Reach {
	if n.OnSend != nil {
		return dispatch.Remote
	}
	return dispatch.Unreachable
}

func (n *Peer) Owner(dispatch.Address) string { return "" }

func (n *Peer) Send(c routing.Commit) (routing.CommitResult, error) {
	if n.OnSend != nil {
		return n.OnSend(c)
	}
	return routing.CommitResult{}, dispatch.ErrNotStored
}

func (n *Peer) RequestFill(int, error) {
	n.NeedsFill = true
	n.Repairs++
}

func (n *Peer) Skews() map[string]int64 {
	skews := map[string]int64{}
	for _, other := range n.Trio.Nodes {
		if other != n {
			skews[other.Name] = n.Machine.Wall().UnixMilli() - other.Machine.Wall().UnixMilli()
		}
	}
	return skews
}

func (n *Peer) Progress(int) (applied, committed uint64) {
	return uint64(n.Applied), uint64(len(n.Trio.Log))
}

func (n *Peer) Propose(batch []routing.Proposal) {
	for i := range batch {
		p := &batch[i]
		if p.Group == n.Trio.Failing {
			p.Err = engine.ErrUnavailable
			continue
		}
		for p.Err = routing.ErrNotReady; errors.Is(p.Err, routing.ErrNotReady); {
			leader := n.Trio.Leader
			n.On(leader, func() { _, p.Err = peerTerm{leader, p.Group}.Propose(p.Entry) })
		}
	}
}

// Peers names no node, since package cluster tests size limits across nodes.
func (n *Peer) Peers() []string { return nil }

func (n *Peer) SizesAt(string, []routing.SizeQuestion) ([]routing.TopicSize, error) { return nil, nil }

func (n *Peer) SharedTime() (now time.Time, ok bool) { return now, false }

func (n *Peer) ListOpen(dispatch.Address, private.ListQuery) (private.ListResult, error) {
	return private.ListResult{}, private.ErrUnavailable
}

// Term returns the peer's leadership of a group, for a test that calls [routing.Replica.Lead].
func (n *Peer) Term(group int) routing.Term { return peerTerm{n, group} }

// peerTerm is a peer's leadership of one group.
type peerTerm struct {
	N     *Peer
	group int
}

func (t peerTerm) Propose(entry []byte) (uint64, error) {
	c := t.N.Trio
	require.Less(c.T, len(entry), MaxEntryBytes)
	if c.OnPropose != nil {
		if err := c.OnPropose(); err != nil {
			return 0, err
		}
	}
	if err := t.N.Engine.Replica(t.group).Sequence(entry); err != nil {
		return 0, err
	}
	if t.N.Leads != c.Term {
		return uint64(len(c.Log) + 1), nil // it is never committed
	}
	c.Log = append(c.Log, routing.Proposal{Group: t.group, Entry: entry})
	return uint64(len(c.Log)), nil
}

func (t peerTerm) Await(index uint64) error {
	for term := t.N.Leads; uint64(t.N.Applied) < index; t.N.Engine.Env().Sleep(time.Millisecond) {
		if term != t.N.Trio.Term {
			return engine.ErrOutcomeUnknown
		}
	}
	if t.N.Trio.OnApplied != nil {
		t.N.Trio.OnApplied()
	}
	return nil
}

// AwaitCommit need not wait, because Propose commits at once unless the node has been deposed.
func (t peerTerm) AwaitCommit() error {
	if t.N.Leads != t.N.Trio.Term {
		return engine.ErrOutcomeUnknown
	}
	return nil
}

func (t peerTerm) Hurry() { t.N.Hurries++ }

func (t peerTerm) QuorumFull() bool { return t.N.Trio.QuorumFull }

func (t peerTerm) InDoubt() bool { return t.N.InDoubt }

func (t peerTerm) Number() uint64 { return uint64(t.N.Leads) }

func (t peerTerm) AheadMs() int64 {
	return t.N.Machine.Wall().UnixMilli() - t.N.Trio.Nodes[0].Machine.Wall().UnixMilli()
}
