// Package node puts together all parts of a broker that run in the simulator too. The program and
// the simulated worlds open the same [Node].
package node

import (
	"narad/cluster"
	"narad/cluster/fanout"
	"narad/cluster/move"
)

// Options configure a node.
type Options struct {
	cluster.Options
	Fanout fanout.Settings
	Move   move.Settings
}

// Node is a running node. Any task may call its methods.
type Node struct {
	*cluster.Node
	Fanout *fanout.Fanout
	mover  *move.Mover // nil on a lone node
}

// Open opens the data directory and starts all tasks. It waits for no other node.
func Open(dir string, o Options) (*Node, error) {
	member, err := cluster.Open(dir, o.Options)
	if err != nil {
		return nil, err
	}
	n := &Node{Node: member}
	n.Fanout = fanout.Start(fanout.Options{
		Settings: o.Fanout, Env: member.Env(), Engine: member.Engine, Calls: member.Calls(),
		Node: member.ID(), Volume: member.Volume(), CreateTopic: member.CreateTopic,
	})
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
	return n.Node.Close()
}
