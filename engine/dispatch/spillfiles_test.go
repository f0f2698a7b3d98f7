package dispatch

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// RTY-12: however many partitions are down, their messages leave the WAL, need only a few open
// files, and are delivered once and in order when the partitions return.
func TestMorePartitionsAreDownThanLogsMayBeOpen(t *testing.T) {
	const down, files = 40, 32
	for _, hashed := range []bool{false, true} {
		withRig(t, func(r *rig) {
			r.files = files
			r.restart()
			healthy, send := r.target(to(down)), r.send
			if hashed { // a sibling would take other messages
				r.partitions, send = down+1, r.sendHashed
			}
			for i := range int32(down) {
				d := r.target(to(i))
				d.reach, d.failing = Dead, ErrNotStored
			}
			peak, watching := 0, true
			r.env.Go("watch", func() {
				for ; watching; r.env.Sleep(time.Millisecond) {
					peak = max(peak, r.machine.Disk().Held(""))
				}
			})
			idle := r.machine.Disk().Held("")
			var want []string
			for round := range 4 {
				want = append(want, strconv.Itoa(round))
				for i := range int32(down) {
					send(to(i), want[round])
				}
				r.send(healthy.at, want[round])
				require.True(t, r.d.Flush(r.env.Now().Add(20*time.Second)), "the checkpoint is stuck")
				if round == 1 {
					r.restart()
				}
			}
			require.Equal(t, want, healthy.payloads())
			require.EqualValues(t, down*len(want), r.d.Backlog(nil))

			for i := range int32(down) {
				r.targets[to(i)].reach, r.targets[to(i)].failing = Remote, nil
			}
			r.env.Sleep(10 * time.Second)
			watching = false
			for i := range int32(down) {
				require.Equal(t, want, r.targets[to(i)].payloads())
			}
			require.Zero(t, r.d.Backlog(nil))
			require.LessOrEqual(t, peak-idle, files)
			require.Zero(t, r.d.permits.keep.Held())
		})
	}
}

// A log that is open only for a drain is not closed under it by a write or by SpillFloors. A drain
// that fails takes no second permit.
func TestSpillLogStaysOpenForItsDrain(t *testing.T) {
	for _, fails := range []bool{false, true} {
		withRig(t, func(r *rig) {
			r.steadyDisk()
			r.files = minOpenSpills * spillHandles // one log may stay open
			if fails {
				r.files = 0
			}
			both := []*target{r.target(to(0)), r.target(to(1))}
			for _, d := range both {
				d.failing = errBroken
				r.sendMany(d.at, "a", 2)
			}
			require.True(t, r.d.Flush(r.env.Now().Add(time.Minute)))
			r.restart()
			for _, d := range both {
				d.failing, d.takes = nil, time.Second
			}
			if fails {
				r.d.SpillFloors() // the logs are opened, and kept
			}
			r.env.Sleep(1500 * time.Millisecond) // they have been probed, and have the first record
			r.d.SpillFloors()
			for _, d := range both {
				d.mute = fails
				r.send(d.at, "b")
			}
			r.env.Sleep(2 * time.Second)
			require.Equal(t, fails, r.d.Backlog(nil) > 0)
			both[0].mute, both[1].mute = false, false
			r.env.Sleep(time.Minute)
			require.Zero(t, r.d.permits.keep.Held())
		})
	}
}

func TestFrozenOwnerLeavesSlotsToOthers(t *testing.T) {
	const frozen = 200
	withRig(t, func(r *rig) {
		for i := range int32(frozen) {
			d := r.target(to(i))
			d.reach, d.owner, d.takes = Remote, "frozen", 30*time.Second
			r.send(d.at, "x")
		}
		healthy := r.target(to(frozen))
		healthy.reach, healthy.owner = Remote, "other"
		r.send(healthy.at, "x")
		r.env.Sleep(commitHung + 100*time.Millisecond)
		require.Len(t, healthy.got, 1)
		require.True(t, r.d.Flush(r.env.Now().Add(time.Minute)))
		require.Empty(t, r.d.hungAt)
		require.Zero(t, r.d.pacing.troubled)
	})
}
