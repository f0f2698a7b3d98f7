package engine

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/env"
	"narad/internal/private"
	"narad/sim"
)

// RCL-02: the log no longer has the segment, and neither traffic nor retention comes back to it.
func TestFailedReclaimIsCompleted(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
		l.produce("t", "a")
		require.NoError(t, l.ack(l.mustConsume("t")))
		first := l.logs(l.partitionDir())[0]
		for range 2 {
			l.m.AimFault(sim.FailEIO, sim.OpRemove, contains("p00000/"+first))
		}
		l.sleep(10 * time.Second)
		require.Equal(t, 1, count[event.ReclaimFailed](l))
		require.Contains(t, l.partitionFiles(), first)

		l.sleep(2*reclaimBackoff + 2*sweepInterval)
		require.NotContains(t, l.partitionFiles(), first)
	})
}

// RCL-03: nor are its files removed while a move may be copying them.
func TestFailedReclaimWaitsForAMove(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
		l.produce("t", "a")
		require.NoError(t, l.ack(l.mustConsume("t")))
		first := l.logs(l.partitionDir())[0]
		l.m.AimFault(sim.FailEIO, sim.OpRemove, contains("p00000/"+first))
		l.sleep(10 * time.Second)
		l.first().permit = env.Forever - 1
		l.sleep(2 * reclaimBackoff)
		require.Contains(t, l.partitionFiles(), first)
		l.first().permit = env.Forever
		l.sleep(2 * sweepInterval)
		require.NotContains(t, l.partitionFiles(), first)
	})
}

// RCL-06: a large segment is sealed once consumers are within it, without waiting for a lull.
func TestLargeSegmentIsSealedEarly(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true})
		for range sealBytes / mib {
			l.send(Message{Payload: make([]byte, mib)})
		}
		require.NoError(t, l.ack(l.mustConsume("t")))
		l.sleep(sealAfter / 2)
		require.Equal(t, 2, l.first().view().Segments)
	})
}

// RCL-02: a segment that cannot be read may hold an original that a repeat needs.
func TestUnreadableSegmentIsNotReclaimed(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(Options{SegmentBytes: 4 << 10, CacheBytes: 1}))
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true, DeleteAcked: true})
		var ds []*Delivery
		for _, id := range []string{"a", "b", "c"} {
			l.send(withID(id, strings.Repeat("x", 5<<10)))
			ds = append(ds, l.mustConsume("t"))
		}
		l.m.SetFaults(sim.FaultPlan{ReadEIO: 1e6, Only: named("00.log")})
		for _, d := range ds {
			require.NoError(t, l.ack(d))
		}
		l.sleep(5 * time.Second)
		require.Equal(t, 1, count[event.ReclaimFailed](l))
		l.m.ClearFaults()
		l.send(withID("a", "repeat"))
		require.Empty(t, l.delivered())
	})
}

// RCL-03: the survey has the last word on a partition that a round has chosen.
func TestTopicChangesDuringAReclaim(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0)) // as if DeleteAcked had just been turned off
		l.produce("t", "a")
		require.NoError(t, l.ack(l.mustConsume("t")))
		p := l.first()
		var settled int64
		for settled == 0 {
			l.sleep(sweepInterval)
			l.call(func(*core) { settled, _, _ = p.prepareReclaim() })
		}
		finishRound := func(e *core) {
			s, _ := e.survey()
			_, err := p.reclaim(s, settled)
			require.NoError(t, err)
			require.Zero(t, count[event.Reclaimed](l))
		}
		l.call(finishRound)
		l.purge("t")
		l.alter("t", TopicPatch{DeleteAcked: new(true)})
		l.call(finishRound)
		l.call(func(*core) { p.noteReclaim(private.DiskPin{}, syscall.EIO) })
		require.Zero(t, count[event.ReclaimFailed](l), "its files are gone anyway")
	})
}

// RCL-02: a repeat may be in any partition of the parent, even one that no node has reported on.
func TestFlushWaitsForTheWholeParent(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "parent", Partitions: 1})
		l.topic(one(0))
		l.attach("parent", "t", 0)
		l.requireEmpty("t", 0)
		s := survey{state: l.engine.meta.State()}
		r := reclaimState{log: l.first().log}
		r.noteLimits(s.state, "t")
		r.flush = &flush{stage: flushParent}
		r.advanceFlush("t", s, 0)
		require.Equal(t, flushParent, r.flush.stage)
	})
}
