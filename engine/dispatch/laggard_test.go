package dispatch

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/segment"
)

const firstWALSegment = "00000000000000000001.wal"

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
				r.d.Stop()
				require.Equal(t, 1, r.machine.Disk().Held(firstWALSegment), "a reader is still open")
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
	withRig(t, func(r *rig) { // its spill log has yet to find the destination
		r.send(to(1), "a")
		r.env.Sleep(20 * time.Second)
		r.target(to(1)).failing = errBroken
		require.Empty(t, r.fallBehind())
	})
}

// Only a remote partition whose backlog keeps an idle one waiting for some time is spilled.
func TestNotALaggard(t *testing.T) {
	const slow = commitHung / 2
	type durations = [3]time.Duration
	for name, c := range map[string]struct {
		takes durations
		sends [][2]int // partition and count; the look-ahead is 128
	}{
		"a short burst":      {durations{10 * time.Millisecond}, [][2]int{{0, 150}, {1, 1}}},
		"nothing is waiting": {durations{slow}, [][2]int{{1, 1}, {0, 300}}},
		"the other is busy": {
			durations{slow, time.Minute}, [][2]int{{0, 99}, {1, 1}, {0, 200}, {1, 1}},
		},
		"another pins the WAL":    {durations{slow, 0, time.Minute}, [][2]int{{2, 1}, {0, 300}, {1, 1}}},
		"only one commit is slow": {durations{4 * slow}, [][2]int{{0, 1}, {1, 300}}},
	} {
		withRig(t, func(r *rig) {
			r.steadyDisk()
			r.env.Sleep(time.Minute)
			r.d.opts.Window = 8
			spills := collect[SpillBegan](r)
			for i, takes := range c.takes {
				r.target(to(int32(i))).takes = takes
			}
			r.targets[to(0)].reach = Remote
			for _, s := range c.sends {
				r.sendMany(to(int32(s[0])), "x", s[1])
			}
			r.env.Sleep(10 * time.Second)
			require.Empty(t, *spills, name)
		})
	}
}

// A laggard is spilled at the end of its next commit, however far back the bystander is, unless
// that commit fails or is its last. Neither a failed commit nor an earlier spill spares it later.
func TestLaggardIsSpilledAfterItsCommit(t *testing.T) {
	const takes = 900 * time.Millisecond
	for _, rival := range []string{"none", "Stop", "Retire", "failure"} {
		withRig(t, func(r *rig) {
			r.steadyDisk()
			r.d.opts.Window, r.d.opts.Authority = 64, noneEnded{}
			spills, d := collect[SpillBegan](r), r.target(to(0))
			lag := func(records int) {
				d.reach, d.takes = Remote, takes
				r.sendMany(to(0), "x", records)
				r.send(to(1), "y")
			}
			r.target(to(1))
			lag(readChunk * (2 + 6*count(rival == "none")))
			r.env.Sleep(takes / 2)
			switch rival {
			case "Stop":
				r.d.Stop()
			case "Retire":
				r.d.Retire([]Destination{d})
			case "failure":
				d.failing = errBroken
			}
			r.env.Sleep(takes)
			require.Len(t, *spills, count(rival == "none"), rival)
			if rival == "failure" {
				d.failing = nil
				r.env.Sleep(3 * takes)
				require.Len(t, *spills, 1)
				d.takes = 0
				r.env.Sleep(10 * time.Second)
				lag(2 * readChunk)
				r.env.Sleep(2 * takes)
				require.Len(t, *spills, 2)
			}
		})
	}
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

// A spill helps only while the look-ahead is full, and only a destination with nothing to reread.
func TestWhoIsHeldBack(t *testing.T) {
	d, now := &Dispatcher{opts: Options{Window: 1}}, env.Instant(heldBackFor)
	laggard := &sendQueue{dest: &target{reach: Remote}, inFlight: 1, skipped: []uint64{1}}
	laggard.push(pending{})
	other := &sendQueue{lag: lag{unreadBelow: lookAhead + 1}}
	d.all = []*sendQueue{laggard, other}
	for seq := range uint64(lookAhead) {
		require.False(t, d.holdsBackOthers(laggard, now))
		d.window.add(seq)
	}
	require.True(t, d.holdsBackOthers(laggard, now))
	other.skip(2)
	require.False(t, d.holdsBackOthers(laggard, now))
}
