package check

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/env"
)

// REP-04
func TestRemoteChildGetsRepeatOnlyAfterLostResponse(t *testing.T) {
	c := &Replicas{
		Now:             func() env.Instant { return 0 },
		Children:        []*ReplicaChild{{Parent: "t", Name: "far", Remote: true}},
		NoLostResponses: true, NoFailover: true,
	}
	payload := []byte("job")
	c.New(0, engine.Message{Topic: "t", Payload: payload})
	c.Sending(0)

	const lost, answered = true, false
	require.NoError(t, c.Shipped("far", 0, payload, lost))
	require.NoError(t, c.Shipped("far", 0, payload, answered))
	require.ErrorContains(t, c.Shipped("far", 0, payload, answered), "REP-04")
}
