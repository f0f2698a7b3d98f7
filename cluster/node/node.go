// Package node assembles the parts of a server that also run in the simulator. The daemon and the
// simulator open the same [Node].
//
// This package is not a stable API.
package node

import (
	"narad/cluster"
	"narad/cluster/fanout"
	"narad/cluster/move"
	"narad/cluster/remote"
	"narad/internal/metastore"
)

// Options configure a node.
type Options struct {
	cluster.Options
	Fanout fanout.Settings
	Remote remote.Settings
	Move   move.Settings
}

// Node is a running node. It is safe for concurrent use.
type Node struct {
	*cluster.Node
	Fanout  *fanout.Fanout
	Remotes *remote.Remotes
	mover   *move.Mover // nil in single-node mode
}

// Open opens the data directory and starts all tasks. It waits for no other node.
func Open(dir string, o Options) (*Node, error) {
	member, err := cluster.Open(dir, o.Options)
	if err != nil {
		return nil, err
	}
	n := &Node{Node: member}
	n.Remotes = remote.New(remote.Options{
		Settings: o.Remote, Env: member.Env(), Engine: member.Engine, Calls: member.Calls(), Node: member.ID(),
	})
	if o.Fanout.Remote == nil {
		o.Fanout.Remote = n.Remotes.NewSink
	}
	n.Fanout = fanout.Start(fanout.Options{
		Settings: o.Fanout, Env: member.Env(), Engine: member.Engine, Calls: member.Calls(),
		Node: member.ID(), Volume: member.Volume(), CreateTopic: member.CreateTopic,
		MembershipValid: member.MembershipValid,
	})
	n.Remotes.Start(n.Fanout)
	member.ReportStalledChildren(n.Remotes.Stalled)
	member.SetCopier(n.Fanout)
	if !member.SingleNode() {
		o.Move.FinalCursors = n.Fanout.FinalCursors
		n.mover = move.Start(member, o.Move)
	}
	member.Start()
	return n, nil
}

// DeleteTopic is [cluster.Node.DeleteTopic], after the topic's children have caught up.
func (n *Node) DeleteTopic(name string, guards ...metastore.Guard) error {
	return n.Fanout.EndParent(name, func() error { return n.Node.DeleteTopic(name, guards...) })
}

// PurgeTopic is [cluster.Node.PurgeTopic], after the topic's children have caught up.
func (n *Node) PurgeTopic(name string, guards ...metastore.Guard) (t metastore.Topic, err error) {
	err = n.Fanout.EndParent(name, func() (err error) {
		t, err = n.Node.PurgeTopic(name, guards...)
		return err
	})
	return t, err
}

// Close shuts the node down gracefully.
func (n *Node) Close() error {
	if n.mover != nil {
		n.mover.Close()
	}
	n.Fanout.Close()
	n.Remotes.Close()
	return n.Node.Close()
}
