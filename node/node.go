// Package node puts together all parts of a broker that run in the simulator too. The program and
// the simulated worlds open the same [Node].
package node

import "narad/cluster"

// Options configure a node.
type Options struct {
	cluster.Options
}

// Node is a running node. Any task may call its methods.
type Node struct {
	*cluster.Node
}

// Open opens the data directory and starts all tasks. It waits for no other node.
func Open(dir string, o Options) (*Node, error) {
	member, err := cluster.Open(dir, o.Options)
	if err != nil {
		return nil, err
	}
	n := &Node{Node: member}
	member.Start()
	return n, nil
}
