package remote

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// M1: an administrator may skip a rejected record, so a 400 counts only if it names one.
func TestBadRequestBlamesOnlyANamedRecord(t *testing.T) {
	for body, want := range map[string]Class{
		`{"error":"message 0: no"}`: RejectedRecord, `{"error":"no"}`: Unknown, "<html>": Edge,
	} {
		require.Equal(t, want, (&Response{Status: 400, Body: []byte(body)}).failure().Class, body)
	}
}

func TestMalformedIDsProveNoTracking(t *testing.T) {
	require.False(t, (&Response{Status: 202, Body: []byte(`{"ids":[1]}`)}).hasIDs())
}
