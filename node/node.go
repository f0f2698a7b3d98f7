// Package node puts together all parts of a broker that run in the simulator too. The program and
// the simulated worlds open the same [Node].
package node

import (
	"narad/cluster"
	"narad/cluster/fanout"
	"narad/cluster/move"
	"narad/cluster/remote"
)

// Options configure a node.
type Options struct {
	cluster.Options
	Fanout fanout.Settings
	Remote remote.Settings
	Move   move.Settings
}

// Node is a running node. Any task may call its methods.
type Node struct {
	*cluster.Node
	Fanout  *fanout.Fanout
	Remotes *remote.Remotes
	mover   *move.Mover // nil on a lone node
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
	})
	n.Remotes.Start(n.Fanout)
	if !member.Lone() {
		n.mover = move.Start(member, o.Move)
	}
	member.Start()
	return n, nil
}

// Close stops gracefully.
func (n *Node) Close() error {
	if n.mover != nil {
		n.mover.Close()
	}
	n.Fanout.Close()
	n.Remotes.Close()
	return n.Node.Close()
}
