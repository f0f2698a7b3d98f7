package server

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDeleteAckedSetting(t *testing.T) {
	n := newNode(t, settings{})
	patch := func(fields string) string {
		return n.do("PATCH", "/v1/topics/jobs", []byte("{"+fields+"}"), asClient).body
	}
	const on = `"delete_acked":true`
	require.Contains(t, n.post("/v1/topics", `{"name":"jobs",`+on+`}`).body, on)
	require.Contains(t, patch(`"partitions":4`), on)
	require.NotContains(t, patch(`"delete_acked":false`), "delete_acked")
	require.NotContains(t, n.get("/v1/topics/jobs").body, "delete_acked")
	require.Contains(t, patch(on+`,"tracked":true`), on)
}
