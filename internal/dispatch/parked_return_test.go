package dispatch

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The destination is much faster than the parked log, and messages never stop. So a commit to the
// parked log is in flight when its reader reaches the end. That commit must not stay behind.
// (ORD-02)
func TestReturnWaitsForTheCommitInFlight(t *testing.T) {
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
			for send(); len(r.d.Parked()) == 0; {
				r.env.Sleep(10 * time.Millisecond)
			}
			for d.failing = nil; len(r.d.Parked()) > 0; {
				send()
			}
			require.True(t, r.d.Flush(r.env.Now().Add(time.Minute))) // the disk may stall
			require.Equal(t, sent, d.payloads())
		}
	})
}
