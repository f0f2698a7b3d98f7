package record

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTombstoneKeepsTheIDThatARepeatIsTold(t *testing.T) {
	for partition, want := range map[int64]string{HashOnly: "m1", -1: ""} {
		a := Attributes{ID: "m1", Hash: HashID("", "d"), Dedup: Dedup{1, 1, partition}}
		r := Record{Payload: []byte("x"), Fields: a.Append(nil)}
		require.Equal(t, want, r.Tombstone(nil, false).Fields.Attributes().ID)
	}
}
