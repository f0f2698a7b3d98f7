package engine

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/dispatch"
	"narad/engine/datadir"
	"narad/engine/event"
	"narad/sim"
	"narad/wal"
)

// Messages that rot in the ingress log while the engine runs, before their partition could take them,
// cost themselves: they are named, and all others are delivered without a restart.
func TestIngressRecordRotsWhileServing(t *testing.T) {
	for _, window := range []int{0, 4} { // read before, or not yet
		inWorld(t, func(l *lab) {
			require.NoError(t, l.boot(Options{DispatchWindow: window}))
			l.topic(TopicSpec{Name: "t", Partitions: 2})
			l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: only("p00000")})
			l.sendNumbered("t", 0, 0, 100)
			l.sleep(time.Second)
			rot(t, l, "0005", "0050", "0099")
			l.m.ClearFaults()
			l.sendNumbered("t", 1, 0, 10)
			l.sleep(emptyRetryMax)
			l.sendNumbered("t", 0, 100, 110)
			l.sleep(time.Second)
			want := append(numbered(0, 5), numbered(6, 50)...)
			want = append(append(want, numbered(51, 99)...), numbered(100, 110)...)
			require.Equal(t, want, l.drained("t", 0))
			require.Equal(t, numbered(0, 10), l.drained("t", 1))
			lost := uint64(0)
			for _, v := range l.events {
				if w, ok := v.(event.WAL); ok {
					if d, ok := w.Event.(wal.Damaged); ok {
						lost += d.Lost
					}
				}
			}
			require.EqualValues(t, 3, lost)
			require.Zero(t, count[dispatch.DispatchStalled](l))
			done, next := l.checkpoint()
			require.Equal(t, next, done)
			l.close()
		})
	}
}

// rot alters payloads in the ingress log.
func rot(t *testing.T, l *lab, payloads ...string) {
	root := openData(l.m.Disk())
	defer root.Close()
	f, err := root.Open(datadir.Produce + "/00000000000000000001.wal")
	require.NoError(t, err)
	defer f.Close()
	size, err := f.Size()
	require.NoError(t, err)
	b := make([]byte, size)
	_, err = f.ReadAt(b, 0)
	require.NoError(t, err)
	for _, p := range payloads {
		at := bytes.Index(b, []byte(p))
		require.Positive(t, at)
		_, err = f.WriteAt([]byte{b[at] ^ 1}, int64(at))
		require.NoError(t, err)
	}
}
