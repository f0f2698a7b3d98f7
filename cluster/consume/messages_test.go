package consume

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/internal/transport/wire"
)

// CON-18
func TestRefusalIsFinalOnlyFromTheOnlyOwner(t *testing.T) {
	require.True(t, (&route{owners: []string{"a"}}).final(engine.ErrRefused))
	require.False(t, (&route{owners: []string{"a", "b"}}).final(engine.ErrRefused))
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
