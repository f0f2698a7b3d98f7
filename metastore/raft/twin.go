package raft

import (
	"context"
	"fmt"
)

// A twin is a process that runs on a copy of another one's volume. It would vote in that one's
// name, and take messages for its partitions (V7).

// refuseTwin returns an error if this server has a new address and still answers at the old one.
func refuseTwin(found *survey, c Config) error {
	m, _ := found.replica.state.Member(c.NodeID)
	if c.lone() || m.Addr == "" || m.Addr == c.Addr {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), greetingTime)
	defer cancel()
	if s, err := greet(ctx, c, m.Addr, greeting{}); err != nil || s.peer.From != found.volume.id() {
		return nil
	}
	return fmt.Errorf("the node %s already runs at %s with a copy of this data directory; "+
		"a further node needs an empty directory and a name of its own", c.NodeID, m.Addr)
}

// isTwin reports whether the sender of a greeting follows this leader at another address.
func (l *life) isTwin(g greeting) bool { return l.follows(g.From) && g.Addr != l.locate(g.From) }
