package consume

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
	"narad/inflight"
	"narad/internal/base"
)

// CON-18
func TestRefusalIsFinalOnlyFromTheOnlyOwner(t *testing.T) {
	require.True(t, (&route{owners: []string{"a"}}).final(engine.ErrRefused))
	require.False(t, (&route{owners: []string{"a", "b"}}).final(engine.ErrRefused))
	require.False(t, (&route{owners: []string{"a"}, local: true}).final(engine.ErrRefused))
}

// CON-11: what the owner does not know is put down to a lagging replica, and so is retried.
func TestOwnersErrorAtTheCaller(t *testing.T) {
	for there, here := range map[error]error{
		engine.ErrTopicNotFound: private.ErrElsewhere, engine.ErrInvalid: private.ErrElsewhere,
		engine.ErrNotTracked: private.ErrElsewhere, engine.ErrOffsetGone: engine.ErrOffsetGone,
		engine.ErrRefused: engine.ErrRefused, engine.ErrClosed: engine.ErrUnavailable,
	} {
		_, err := toWire(nil, there)
		require.ErrorIs(t, fromOwner(err), here)
	}
}

func TestPlainActionsKeepTheirOperations(t *testing.T) {
	for action, op := range map[private.AckOp]wire.Op{
		private.OpAck: wire.OpAck, private.OpPlainNack: wire.OpNack, private.OpExtend: wire.OpExtend,
	} {
		require.Equal(t, op, NewAck("t", inflight.Handle{}, private.Action{Op: action}).Op)
	}
}

// TOK-31
func TestRegistrationsAreSplitIntoFrames(t *testing.T) {
	var out frames
	for range wire.MaxTokens + 1 {
		out.add("owner", wire.Token{})
	}
	require.Len(t, out, 2)
	require.Len(t, out[1].body.Tokens, 1)
}

func TestTrackedMessageWithoutAnIDKeepsItsAttributes(t *testing.T) {
	sent := &engine.Delivery{DeliveryCount: 1, Headers: map[string]string{"k": "v"}}
	reply, err := toWire([]*engine.Delivery{sent}, nil)
	require.NoError(t, err)
	require.Equal(t, sent.Headers, fromWire("t", "owner", reply.(*wire.Deliveries).Items)[0].Headers)
}

// CON-06 is about the topic that a consumer has found ownerless, not about its successor.
func TestOnlyItsOwnTopicEndsAnOwnerlessWait(t *testing.T) {
	for incarnation, waiting := range map[base.Incarnation]int{"old": 0, "new": 1} {
		l := topicWaiters{route: &route{incarnation: "old"}}
		l.add(&waiter{local: new(private.ConsumeRequest)}, 0)
		l.setRoute(&route{incarnation: incarnation, local: true})
		require.Equal(t, waiting, l.waiters.Len())
	}
}
