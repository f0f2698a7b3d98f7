package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/cluster/group"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
	"narad/engine/routing"
)

type refusingReplica struct {
	routing.Replica
	err error
}

func (r refusingReplica) Sequence([]byte) error { return r.err }
func (r refusingReplica) Sync() error           { return r.err }

// A producer must learn whether its entry may have been stored, and whether to try again.
func TestOutcomeOfAProposal(t *testing.T) {
	refusal := func(cause error) error {
		_, err := machine{Replica: refusingReplica{err: cause}}.Sequence(nil)
		return err
	}
	for _, c := range []struct{ outcome, want error }{
		{group.ErrNoLeader, engine.ErrUnavailable},
		{group.ErrClosed, engine.ErrUnavailable},
		{group.ErrTooLarge, engine.ErrInvalid},
		{group.ErrUnknown, private.ErrOutcomeUnknown},
		{wire.Errorf(wire.Failed, "a peer's error"), private.ErrOutcomeUnknown},
		{refusal(engine.ErrTopicChanged), engine.ErrTopicChanged},
		{refusal(engine.ErrDiskFull), engine.ErrUnavailable},
	} {
		require.ErrorIs(t, fromGroup(c.outcome), c.want)
	}
	require.ErrorIs(t, fromGroup(group.ErrUnknown), engine.ErrProduceFailed)
	require.ErrorIs(t, refusal(routing.ErrNotReady), group.ErrRetry)
	notReady := machine{Replica: refusingReplica{err: routing.ErrNotReady}}
	require.ErrorIs(t, notReady.Sync(), group.ErrRetry)
}
