package dispatch

import (
	"bytes"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/sim"
)

// withSkipped runs a script in which a failing destination has one record in memory, and two that
// must be read again.
func withSkipped(t *testing.T, script func(r *rig, d *target)) {
	withRig(t, func(r *rig) {
		d := r.target(to(0))
		d.failing = errBroken
		for _, payload := range []string{"first", "second", "third"} {
			r.send(to(0), payload)
		}
		r.env.Sleep(time.Second)
		script(r, d)
	})
}

// damageWAL overwrites the first byte of a payload in the WAL.
func (r *rig) damageWAL(payload string) { r.damage("ingress/produce", payload) }

func (r *rig) damage(log, payload string) {
	dir, err := r.d.opts.Root.OpenDir(log)
	require.NoError(r.t, err)
	defer dir.Close()
	segments, _, err := spillFiles(dir)
	require.NoError(r.t, err)
	f, err := dir.Open(segments[0])
	require.NoError(r.t, err)
	defer f.Close()
	head := make([]byte, 4096)
	_, _ = f.ReadAt(head, 0) // the file may be shorter
	_, err = f.WriteAt([]byte("?"), int64(bytes.Index(head, []byte(payload))))
	require.NoError(r.t, err)
	require.NoError(r.t, f.Sync())
}

// A record that rots between its two reads is lost, but holds back no other.
func TestCorruptSkippedRecordIsPassed(t *testing.T) {
	withSkipped(t, func(r *rig, d *target) {
		r.damageWAL("second")
		d.failing = nil
		r.env.Sleep(time.Minute)
		require.Equal(t, []string{"first", "third"}, d.payloads())
		require.Equal(t, r.log.Next(), r.checkpoint())
	})
}

// If the WAL contradicts what was first read, the dispatcher says so and does not guess.
func TestRereadRecordMustMatch(t *testing.T) {
	withSkipped(t, func(r *rig, d *target) {
		var stalled error
		r.d.opts.Event = func(v Event) {
			if v, ok := v.(DispatchStalled); ok {
				stalled = v.Err
			}
		}
		d.at.Topic, d.failing = "another", nil
		r.env.Sleep(10 * time.Second)
		require.ErrorContains(t, stalled, "names a different topic")
		require.Equal(t, []string{"first"}, d.payloads())

		var in logReader
		in.open(r.log, r.checkpoint())
		defer in.close()
		_, err := in.reread(r.log.Next(), r.checkpoint())
		require.ErrorContains(t, err, "no longer exists")
	})
}

// A queue that is to go once it is empty also goes if its last record is dropped as corrupt.
func TestCorruptRecordEndsATransientQueue(t *testing.T) {
	withSkipped(t, func(r *rig, d *target) {
		r.damageWAL("second")
		r.damageWAL("third")
		r.d.queues[d].transient = true
		d.failing = nil
		r.env.Sleep(time.Minute)
		require.Equal(t, []string{"first"}, d.payloads())
		require.Zero(t, len(r.d.all))
	})
}

// Corruption at the end of the WAL does not count as backlog until the next produce.
func TestCorruptTailIsPassed(t *testing.T) {
	withRig(t, func(r *rig) {
		r.d.Stop()
		r.send(to(0), "first")
		r.damageWAL("first")
		r.d = New(r.d.opts)
		r.d.Start(r.log)
		require.True(t, r.d.Flush(r.env.Now().Add(time.Minute)))
	})
}

// A failed read, reread or checkpoint is reported, and retried without any further traffic.
func TestWALErrorIsRetried(t *testing.T) {
	for _, op := range []sim.Op{sim.OpRead, sim.OpWrite} {
		for call, fired := 1, true; fired; call++ {
			withRig(t, func(r *rig) {
				stalls, d := collect[DispatchStalled](r), r.target(to(0))
				d.failing = errBroken
				r.sendMany(to(0), "x", 3)
				r.machine.ArmFault(sim.FailEIO, op, "", call)
				r.env.Sleep(2 * time.Second)
				d.failing = nil
				r.env.Sleep(time.Minute)
				fired = r.machine.Armed() == 0
				r.machine.ClearFaults()
				require.Len(t, d.got, 3, "%v %d", op, call)
				require.Equal(t, r.log.Next(), r.checkpoint(), "%v %d", op, call)
				require.Len(t, *stalls, count(fired), "%v %d", op, call)
				for _, v := range *stalls {
					require.ErrorIs(t, v.Err, syscall.EIO)
				}
			})
		}
	}
}

// Skipped records are reread without waiting for a commit, and committed in bounded batches.
func TestLongRunOfSkippedRecords(t *testing.T) {
	withSkipped(t, func(r *rig, d *target) {
		r.steadyDisk()
		r.sendMany(to(0), "x", 3*readChunk)
		r.env.Sleep(maxLinger)
		d.failing, d.responded = nil, func() { d.takes = commitHung / 2 }
		for len(d.got) == 0 {
			r.env.Sleep(maxLinger)
		}
		r.env.Sleep(maxLinger)
		require.Equal(t, 2+3*readChunk, r.d.State().Queued)
		require.True(t, r.d.Flush(env.Forever))
		require.Equal(t, commitRecords, slices.Max(d.batches))
	})
}

// The oldest record is reread first, since it holds back the checkpoint. Its queue may lose its
// room during that read.
func TestRereadNeedsRoom(t *testing.T) {
	newer := &sendQueue{dest: &target{at: to(0)}, skipped: []uint64{5}}
	older := &sendQueue{dest: &target{at: to(1)}, skipped: []uint64{3}}
	d := New(Options{Env: env.OS(), Bytes: 1 << 20})
	d.all, d.behind = []*sendQueue{newer, older}, 2
	seq, _ := d.nextSkipped()
	require.EqualValues(t, 3, seq)
	older.failing = true
	require.True(t, d.readmit(seq, to(1).produce()))
	require.Zero(t, older.size())
}
