package dispatch

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// ORD-02: the destination is much faster than the spill log and messages keep arriving, so a commit
// to the spill log is in flight when its reader reaches the end. That commit must not be left
// behind.
func TestSpillDrainWaitsForInFlightCommit(t *testing.T) {
	withRig(t, func(r *rig) {
		d := r.target(to(0))
		d.takes = time.Microsecond
		var sent []string
		send := func() {
			sent = append(sent, strconv.Itoa(len(sent)))
			r.send(to(0), sent[len(sent)-1])
		}
		for range 8 {
			d.failing = errors.New("broken")
			for send(); len(r.d.SpillLogs()) == 0; {
				r.env.Sleep(10 * time.Millisecond)
			}
			for d.failing = nil; len(r.d.SpillLogs()) > 0; {
				send()
			}
			require.True(t, r.d.Flush(r.env.Now().Add(time.Minute))) // the disk may stall
			require.Equal(t, sent, d.payloads())
		}
	})
}

func TestAddressNames(t *testing.T) {
	for _, a := range []Address{
		{},
		{"t", "0123456789abcdef", 3},
		{"a.b.p00001", "0123456789abcdef", 107},
		{"-._", "x", 123456},
	} {
		back, ok := parseAddress(a.dirName())
		require.True(t, ok, a)
		require.Equal(t, a, back)
	}
	for _, name := range []string{
		"", "t", "t.p1", "t.0.p1", "t.0.p-0001", ".0.p00001", "lost+found", "t.p00001", "t.0.p",
		"t.0.p9999999999", "../t.0.p00001",
	} {
		_, ok := parseAddress(name)
		require.False(t, ok, name)
	}
}
