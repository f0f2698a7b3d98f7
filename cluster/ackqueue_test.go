package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/cluster/transport/wire"
	"narad/env"
)

// FWD-08: nobody waits for a confirmation, so nobody withdraws it when its time is up.
func TestExpiredAckIsNotSent(t *testing.T) {
	q := &ackQueue{node: &Node{env: env.OS()}}
	g := q.add([]wire.Ack{{}}, AckBudget)
	g.deadline = q.node.env.Now()
	require.Empty(t, q.passSlot())
	require.Equal(t, []error{errAckNotSent}, g.wait())
}

// Both the timeout and the client's departure may withdraw an ack.
func TestAckIsGivenUpOnce(t *testing.T) {
	events := 0
	q := &ackQueue{node: &Node{env: env.OS(), opts: Options{Listener: func(Event) { events++ }}}}
	g := q.add([]wire.Ack{{}}, AckBudget)
	require.True(t, g.withdraw())
	require.True(t, g.withdraw())
	require.Equal(t, 1, events)
}
