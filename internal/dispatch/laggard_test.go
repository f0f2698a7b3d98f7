package dispatch

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A slow destination is spilled if it keeps an idle one from its records, and not in ordinary
// overload. Either way it receives its own once and in order.
func TestLaggard(t *testing.T) {
	const window, backlog = 64, 4 * lookAhead * 64
	for _, c := range []struct {
		name      string
		reach     Reach
		slow      int32 // destinations that share the backlog
		bystander bool
		spills    bool
	}{
		{"holds back another", Remote, 1, true, true},
		{"two hold back another", Remote, 2, true, true},
		{"enough to fill the window hold back another", Remote, 6, true, true},
		{"alone", Remote, 1, false, false},
		{"equally behind", Remote, 2, false, false},
		{"local", Here, 1, true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			withRig(t, func(r *rig) {
				r.d.opts.Window = window
				spilled := false
				r.d.opts.Event = func(v Event) {
					_, began := v.(SpillBegan)
					spilled = spilled || began
				}
				for i := range c.slow {
					d := r.target(to(i))
					d.reach, d.takes = c.reach, commitHung/2
				}
				sent := make([][]string, c.slow)
				for i := range int32(backlog) {
					p, payload := i%c.slow, strconv.Itoa(int(i))
					sent[p] = append(sent[p], payload)
					r.send(to(p), payload)
				}
				ahead := 0 // what the first laggard had received when the bystander was served
				if c.bystander {
					other := r.target(to(c.slow))
					other.responded = func() { ahead = len(r.targets[to(0)].got) }
					r.send(other.at, "x")
				}
				for r.d.Backlog(nil) > 0 {
					r.env.Sleep(time.Second)
				}
				if c.spills {
					unaided := (backlog - lookAhead*window) / int(c.slow)
					require.Less(t, ahead, unaided, "the bystander waited for the laggard")
					require.Equal(t, []string{"x"}, r.targets[to(c.slow)].payloads())
				}
				require.Equal(t, c.spills, spilled)
				for i := range c.slow {
					require.Equal(t, sent[i], r.targets[to(i)].payloads())
				}
			})
		})
	}
}
