package remote

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// M1: an administrator may skip a rejected record, so a 400 counts only if it names one.
func TestBadRequestBlamesOnlyANamedRecord(t *testing.T) {
	for body, want := range map[string]Class{
		`{"error":"no","message_index":0}`: RejectedRecord, `{"error":"no"}`: Unknown, "<html>": Edge,
	} {
		require.Equal(t, want, (&Response{Status: 400, Body: []byte(body)}).failure().Class, body)
	}
}

func TestIndexOfARejectedMessage(t *testing.T) {
	for body, want := range map[string]int{
		`{"error":"no","message_index":0}`:            1,
		`{"error":"message 2: no","message_index":6}`: 7,
		`{"error":"no"}`:                              0,
	} {
		require.Equal(t, want, (&Response{Status: 400, Body: []byte(body)}).failure().message, body)
	}
}

func TestMalformedIDsProveNoTracking(t *testing.T) {
	require.False(t, (&Response{Status: 202, Body: []byte(`{"ids":[1]}`)}).hasIDs())
}

func TestLinkStateAfterAResponse(t *testing.T) {
	for status, want := range map[int]Class{
		403: Forbidden, 404: TargetMissing, 408: Unavailable, 409: Forbidden, 421: Unavailable,
	} {
		r := Response{Status: status, Body: []byte(`{"error":"message 0: no"}`)}
		require.Equal(t, want, r.failure().Class.state(), status)
	}
	require.Equal(t, Unavailable, Edge.state())
	require.Equal(t, Forbidden, TargetIsDelayChild.state())
}

// M1
func TestOnlyAWellFormed202Accepts(t *testing.T) {
	require.False(t, (&Response{Status: 200, Body: []byte(`{"accepted":1}`)}).accepts(1))
	require.False(t, (&Response{Status: 202, Body: []byte(`{"accepted":1,"accepted":""}`)}).accepts(1))
}
