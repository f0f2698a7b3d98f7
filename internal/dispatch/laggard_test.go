package dispatch

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/segment"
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

// fallBehind gives partition 0 a backlog of several minutes, followed by a record for partition 1.
// It returns when each spill of partition 0 began during the next 90 s.
func (r *rig) fallBehind() (spills []env.Instant) {
	r.d.opts.Window = 8
	r.d.opts.Event = func(v Event) {
		if v, began := v.(SpillBegan); began && v.Key == to(0).key() {
			spills = append(spills, r.env.Now())
		}
	}
	d := r.target(to(0))
	d.reach, d.takes = Remote, commitHung/2
	for range 5 * lookAhead * 8 {
		r.send(to(0), "x")
	}
	r.send(to(1), "y")
	r.env.Sleep(90 * time.Second)
	return spills
}

// A spill would not help a bystander that has no destination, or is spilling itself.
func TestLaggardIsNotSpilledInVain(t *testing.T) {
	withRig(t, func(r *rig) { require.Empty(t, r.fallBehind()) })
	withRig(t, func(r *rig) {
		r.target(to(1)).failing = errBroken
		r.send(to(1), "a")
		r.env.Sleep(10 * time.Second)
		require.Empty(t, r.fallBehind())
	})
}

func TestLaggardIsSparedAfterAFailedSpill(t *testing.T) {
	withRig(t, func(r *rig) {
		r.d.opts.WithSpace = func([]segment.Record, func() error) error { return errBroken }
		r.target(to(1))
		spills := r.fallBehind()
		require.Len(t, spills, 2)
		require.GreaterOrEqual(t, spills[1].Sub(spills[0]), lagSpillRetry)
	})
}
