package partition_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/env/vfs"
	"narad/segment"
	"narad/sim"
)

// RTY-03: a record that cannot be read now may be delayed, but a corrupt one is lost anyway.
func TestSearchOfTheLogForDelays(t *testing.T) {
	inWorld(t, func(l *lab) {
		o := engine.Options{SegmentBytes: 4096}
		require.NoError(t, l.boot(o))
		l.trackedHourly()
		for _, m := range []engine.Message{{Payload: []byte("rotten")}, {}, {Delay: time.Minute}} {
			m.Payload = append(m.Payload, make([]byte, 4096)...)
			l.send(m)
			l.sleep(time.Second)
		}
		l.close()
		rotFile(t, l, "topics/t/p00000/"+segment.File{}.Name(), "rotten")
		require.NoError(t, l.boot(o))
		l.call(func(*core) {
			p := l.partition()
			log, err := p.OpenLog()
			require.NoError(t, err)
			l.failReads(".log")
			_, err = p.LogAwaits(log, 1, 2, 0)
			require.Error(t, err)
			l.m.ClearFaults()
			for _, end := range []int64{3, 2} {
				found, err := p.LogAwaits(log, 0, end, 0)
				require.NoError(t, err)
				require.Equal(t, end == 3, found)
			}
			for from, cutoff := range map[int64]int64{0: allExpired, 3: 0} {
				found, err := p.LogAwaits(log, from, 3, cutoff)
				require.NoError(t, err)
				require.False(t, found, "it fell due before the cutoff, or is the ledger's concern")
			}
		})
	})
}

// RTY-03: whichever call fails, retention waits for a backoff, in an open ledger or a closed one.
func TestRetentionWaitsDespiteAFailedCall(t *testing.T) {
	for _, closed := range []bool{false, true} {
		eachPartitionCall(t, sim.FailRetryable, func(l *lab, arm func()) {
			l.mustBoot()
			l.trackedHourly()
			l.produce("t", "a")
			d := l.mustConsume("t")
			l.sleep(time.Second)
			l.apply(d, private.Action{Op: private.OpNackAfter, For: 10 * time.Minute})
			if closed {
				l.close()
				l.bootWithClosedLedger(engine.Options{})
			}
			arm()
			l.call(func(e *core) {
				for range 2 {
					l.first().Retain(envOf(e).Wall().UnixMilli()+time.Minute.Milliseconds(), true)
				}
			})
			require.Empty(t, l.reported(isRemoval))
			if noneFailed := l.m.Armed() > 0; noneFailed {
				require.Equal(t, 1, count[event.RetentionHeld](l))
			}
		})
	}
}

// Retention reports a missing run, unless a merge has removed it during the search.
func TestSearchOfTheLedgerMissesARun(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.trackedHourly()
		l.send(append(delayed(1, 30*time.Minute), delayed(40, time.Minute)...)...)
		l.sleep(5 * time.Second)
		for _, name := range l.partitionFiles() {
			if _, isRun := ledger.ParseRunName(name); isRun {
				l.editPartition(func(dir vfs.Dir) error { return dir.Remove(name) })
			}
		}
		l.call(func(*core) {
			p := l.partition()
			_, _, err := p.LedgerAwaits(1, 0)
			require.ErrorContains(t, err, "narad repair")
			require.True(t, p.HasDropped([]ledger.Run{{ID: 1 << 40}}))
		})
	})
}
