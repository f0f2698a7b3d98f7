package partition_test

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/private"
	"narad/engine/topicdir"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
)

// startDying rejects a message of topic t, which cannot be forwarded until resume is called.
func startDying(l *enginetest.Lab, payload string) (d *engine.Delivery, resume func()) {
	stalled := false
	o := engine.Options{SegmentBytes: 4 << 10, Stalled: func() bool { return stalled }}
	require.NoError(l.T, l.Boot(o))
	l.CreateRetrying(5)
	l.AlterTopic("t", engine.TopicPatch{DurableLeases: new(true)})
	l.Produce("t", payload, strings.Repeat("x", 5<<10), "in the next segment")
	d = l.MustConsume("t")
	l.Sleep(time.Second)
	stalled = true
	l.Apply(d, private.Action{Op: private.OpReject})
	l.Sleep(time.Second)
	return d, func() { stalled = false }
}

// RTY-03: a dying message that has rotted is skipped, instead of blocking the dead letters.
func TestDyingMessageIsCorrupt(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		_, resume := startDying(l, "rotten")
		l.Close()
		resume()
		enginetest.RotFile(t, l, "topics/t/p00000/00000000000000000000.log", "rotten")
		l.MustBoot()
		l.RequireEmpty("dead", 5*time.Second)
		require.Zero(t, l.Stats().Dying)
		require.Equal(t, 1, enginetest.Count[event.CorruptSkipped](l))
	})
}

// Forwarding makes no dead letter, and does not fail, if it is the first to notice a change.
func TestForwardingMeetsAChange(t *testing.T) {
	for name, change := range map[string]func(l *enginetest.Lab, e *engine.Core) error{
		"the record has expired": func(l *enginetest.Lab, _ *engine.Core) error {
			require.NoError(t, firstPartition(l).Log().Seal())
			all := func(segment.Span) (bool, error) { return true, nil }
			_, err := firstPartition(l).Log().RemoveWhile(all)
			return err
		},
		"the target is deleted": func(_ *enginetest.Lab, e *engine.Core) error {
			return e.Metastore().Delete("dead", mustTopic(e, "dead").Settings().ID)
		},
		"the source is purged": func(_ *enginetest.Lab, e *engine.Core) error {
			old, _ := e.Metastore().Get("t")
			next := old
			next.ID = topicdir.NewIncarnation(e.Env())
			return e.Metastore().Replace(old.ID, next)
		},
		"it is sealed while a corrupt record is read": func(l *enginetest.Lab, e *engine.Core) error {
			p := firstPartition(l)
			p.DropLog(p.Log())
			enginetest.RotFile(t, l, "topics/t/p00000/"+segment.File{}.Name(), "letter")
			e.Env().Go("seal", func() {
				p.Queue().Mu().Lock()
				defer p.Queue().Mu().Unlock()
				p.Enter(event.Sealed)
			})
			return nil
		},
	} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			startDying(l, "letter")
			l.Call(func(e *engine.Core) {
				require.NoError(t, change(l, e), name)
				forwarded := enginetest.Count[event.Forwarding](l)
				_, err := firstPartition(l).Tracker().Forward()
				require.NoError(t, err, name)
				require.Equal(t, forwarded, enginetest.Count[event.Forwarding](l), name)
			})
		})
	}
}

// RTY-09: a message that is revived while its record is being read does not become a dead letter.
func TestRevivedDuringForwarding(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		_, resume := startDying(l, "a")
		l.Call(func(e *engine.Core) {
			p := firstPartition(l)
			p.Queue().OpenMu().Lock() // holds up the read
			defer p.Queue().OpenMu().Unlock()
			p.DropLog(p.Log())
			e.Env().Sleep(10 * time.Second)
			resume()
			for _, patch := range []engine.TopicPatch{
				{MaxDeliveries: new(0), DeadLetterTopic: new("")},
				{MaxDeliveries: new(5), DeadLetterTopic: new("dead")},
			} {
				_, err := e.AlterTopic("t", patch)
				require.NoError(t, err)
			}
		})
		l.RequireEmpty("dead", 5*time.Second)
		require.Zero(t, l.Stats().Dying)
	})
}

// MOV-04: a dead letter settles its message like an ack: while frozen, but not once sealed.
func TestDeadLetterMeetsAMove(t *testing.T) {
	for phase, dying := range map[event.Phase]int64{event.Frozen: 0, event.Sealed: 1} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			_, resume := startDying(l, "a")
			l.Machine.Hold = func(point string) time.Duration {
				if p := firstPartition(l); point == "engine: dead letters durable, not settled" {
					p.Queue().Mu().Lock()
					defer p.Queue().Mu().Unlock()
					p.Enter(phase)
				}
				return 0
			}
			resume()
			l.MustConsume("dead")
			l.Sleep(time.Second)
			require.Equal(t, dying, l.Stats().Dying)
		})
	}
}

// SQS-11: a receipt can delete a dying message, but cannot bring it back.
func TestReceiptOfADyingMessage(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		d, resume := startDying(l, "a")
		require.ErrorIs(t, changeVisibility(l, d, 0), engine.ErrMessageGone)
		require.NoError(t, l.DeleteMessage(d))
		resume()
		l.RequireEmpty("dead", 5*time.Second)
	})
}

// RTY-09: a dying message that cannot be read waits. The failure is reported once, and the read is
// retried at a modest pace, however idle the partition is.
func TestDyingMessageIsUnreadable(t *testing.T) {
	for _, logClosed := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			o := engine.Options{CacheBytes: 1, SegmentBytes: 4 << 10, IdleAfter: time.Second}
			require.NoError(t, l.Boot(o))
			l.CreateRetrying(5)
			l.Produce("t", strings.Repeat("a", 5<<10))
			l.Sleep(time.Second)
			l.Produce("t", strings.Repeat("b", 5<<10))
			d := l.MustConsume("t")
			require.NoError(t, l.Ack(l.MustConsume("t")))
			l.Sleep(time.Second)
			reads := 0
			l.Machine.SetFaults(sim.FaultPlan{ReadEIO: 1e6, Op: sim.OpRead, Only: func(path string) bool {
				fails := strings.Contains(path, "/t/") && strings.HasSuffix(path, ".log")
				if fails {
					reads++
				}
				return fails
			}})
			if logClosed {
				l.Call(func(*engine.Core) { firstPartition(l).DropLog(firstPartition(l).Log()) })
			}
			l.Apply(d, private.Action{Op: private.OpReject})
			l.RequireEmpty("dead", time.Minute)
			failures := l.Reported(func(v engine.Event) bool { _, ok := v.(event.LedgerFailed); return ok })
			require.Len(t, failures, 1)
			require.ErrorIs(t, failures[0].(event.LedgerFailed).Err, syscall.EIO)
			require.Less(t, reads, 1000)
			l.Machine.ClearFaults()
			require.Equal(t, d.Payload, l.MustConsume("dead").Payload)
		})
	}
}

// RTY-09: a dead letter that a purge removes before its message is settled is made again.
func TestDeadLetterMeetsAPurge(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		_, resume := startDying(l, "a")
		l.Machine.Hold = func(point string) time.Duration {
			if point != "engine: dead letters durable, not settled" {
				return 0
			}
			return 4 * time.Second
		}
		resume()
		l.MustConsume("dead")
		l.PurgeTopic("dead")
		l.Sleep(4 * time.Second)
		require.Equal(t, "a", string(l.MustConsume("dead").Payload))
	})
}

// RTY-09: a node whose membership has lapsed may not know that the dead-letter topic is gone.
func TestLapsedMemberForwardsNothing(t *testing.T) {
	enginetest.RunMove(t, true, func(s *enginetest.MoveSource) {
		s.CreateTopic(engine.TopicSpec{Name: "dead", Tracked: true})
		s.AlterTopic("t", engine.TopicPatch{MaxDeliveries: new(1), DeadLetterTopic: new("dead")})
		s.Lapsed = true
		s.Apply(s.MustConsume("t"), private.Action{Op: private.OpReject})
		s.Sleep(2 * partition.LedgerBackoff)
		require.Zero(t, enginetest.Count[event.Forwarding](s.Lab))
		s.Lapsed = false
		s.Sleep(2 * partition.LedgerBackoff)
		require.Equal(t, 1, enginetest.Count[event.DeadLettered](s.Lab))
	})
}

// Large dead letters go in several batches, and one follows the other at once.
func TestDeadLettersGoInBatches(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.LimitDivisor = partition.MaxForwardBytes // one at a time
		l.MustBoot()
		l.CreateRetrying(5)
		l.ProduceBatch(enginetest.Delayed(5, 0)...)
		for range 5 {
			l.Apply(l.MustConsume("t"), private.Action{Op: private.OpReject})
		}
		l.Sleep(2 * partition.TimerInterval)
		require.Equal(t, 5, enginetest.Count[event.Forwarding](l))
	})
}
