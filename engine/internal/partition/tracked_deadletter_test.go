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
)

// dying rejects a message of topic t, which cannot be forwarded until resume is called.
func (l *lab) dying(payload string) (d *engine.Delivery, resume func()) {
	stalled := false
	o := engine.Options{SegmentBytes: 4 << 10, Stalled: func() bool { return stalled }}
	require.NoError(l.t, l.boot(o))
	l.retrying(5)
	l.alter("t", engine.TopicPatch{DurableLeases: new(true)})
	l.produce("t", payload, strings.Repeat("x", 5<<10), "in the next segment")
	d = l.mustConsume("t")
	l.sleep(time.Second)
	stalled = true
	l.apply(d, private.Action{Op: private.OpReject})
	l.sleep(time.Second)
	return d, func() { stalled = false }
}

// RTY-03: a dying message that has rotted is skipped, instead of blocking the dead letters.
func TestDyingMessageIsCorrupt(t *testing.T) {
	inWorld(t, func(l *lab) {
		_, resume := l.dying("rotten")
		l.close()
		resume()
		rotFile(t, l, "topics/t/p00000/00000000000000000000.log", "rotten")
		l.mustBoot()
		l.requireEmpty("dead", 5*time.Second)
		require.Zero(t, l.stats().Dying)
		require.Equal(t, 1, count[event.CorruptSkipped](l))
	})
}

// Forwarding makes no dead letter, and does not fail, if it is the first to notice a change.
func TestForwardingMeetsAChange(t *testing.T) {
	for name, change := range map[string]func(l *lab, e *core) error{
		"the record has expired": func(l *lab, _ *core) error {
			require.NoError(t, l.first().Log().Seal())
			all := func(segment.Span) (bool, error) { return true, nil }
			_, err := l.first().Log().RemoveWhile(all)
			return err
		},
		"the target is deleted": func(_ *lab, e *core) error {
			return e.Metastore().Delete("dead", mustTopic(e, "dead").Settings().ID)
		},
		"the source is purged": func(_ *lab, e *core) error {
			old, _ := e.Metastore().Get("t")
			next := old
			next.ID = topicdir.NewIncarnation(envOf(e))
			return e.Metastore().Replace(old.ID, next)
		},
		"it is sealed while a corrupt record is read": func(l *lab, e *core) error {
			p := l.first()
			p.DropLog(p.Log())
			rotFile(t, l, "topics/t/p00000/"+segment.File{}.Name(), "letter")
			envOf(e).Go("seal", func() {
				p.Queue().Mu().Lock()
				defer p.Queue().Mu().Unlock()
				p.Enter(event.Sealed)
			})
			return nil
		},
	} {
		inWorld(t, func(l *lab) {
			l.dying("letter")
			l.call(func(e *core) {
				require.NoError(t, change(l, e), name)
				forwarded := count[event.Forwarding](l)
				_, err := l.first().Tracker().Forward()
				require.NoError(t, err, name)
				require.Equal(t, forwarded, count[event.Forwarding](l), name)
			})
		})
	}
}

// RTY-09: a message that is revived while its record is being read does not become a dead letter.
func TestRevivedDuringForwarding(t *testing.T) {
	inWorld(t, func(l *lab) {
		_, resume := l.dying("a")
		l.call(func(e *core) {
			p := l.first()
			p.Queue().OpenMu().Lock() // holds up the read
			defer p.Queue().OpenMu().Unlock()
			p.DropLog(p.Log())
			envOf(e).Sleep(10 * time.Second)
			resume()
			for _, patch := range []engine.TopicPatch{
				{MaxDeliveries: new(0), DeadLetterTopic: new("")},
				{MaxDeliveries: new(5), DeadLetterTopic: new("dead")},
			} {
				_, err := e.AlterTopic("t", patch)
				require.NoError(t, err)
			}
		})
		l.requireEmpty("dead", 5*time.Second)
		require.Zero(t, l.stats().Dying)
	})
}

// MOV-04: a dead letter settles its message like an ack: while frozen, but not once sealed.
func TestDeadLetterMeetsAMove(t *testing.T) {
	for phase, dying := range map[event.Phase]int64{event.Frozen: 0, event.Sealed: 1} {
		inWorld(t, func(l *lab) {
			_, resume := l.dying("a")
			l.m.Hold = func(point string) time.Duration {
				if p := l.first(); point == "engine: dead letters durable, not settled" {
					p.Queue().Mu().Lock()
					defer p.Queue().Mu().Unlock()
					p.Enter(phase)
				}
				return 0
			}
			resume()
			l.mustConsume("dead")
			l.sleep(time.Second)
			require.Equal(t, dying, l.stats().Dying)
		})
	}
}

// SQS-11: a receipt can delete a dying message, but cannot bring it back.
func TestReceiptOfADyingMessage(t *testing.T) {
	inWorld(t, func(l *lab) {
		d, resume := l.dying("a")
		require.ErrorIs(t, l.changeVisibility(d, 0), engine.ErrMessageGone)
		require.NoError(t, l.deleteMessage(d))
		resume()
		l.requireEmpty("dead", 5*time.Second)
	})
}

// RTY-09: a dying message that cannot be read waits. The failure is reported once, and the read is
// retried at a modest pace, however idle the partition is.
func TestDyingMessageIsUnreadable(t *testing.T) {
	for _, logClosed := range []bool{false, true} {
		inWorld(t, func(l *lab) {
			o := engine.Options{CacheBytes: 1, SegmentBytes: 4 << 10, IdleAfter: time.Second}
			require.NoError(t, l.boot(o))
			l.retrying(5)
			l.produce("t", strings.Repeat("a", 5<<10))
			l.sleep(time.Second)
			l.produce("t", strings.Repeat("b", 5<<10))
			d := l.mustConsume("t")
			require.NoError(t, l.ack(l.mustConsume("t")))
			l.sleep(time.Second)
			reads := 0
			l.m.SetFaults(sim.FaultPlan{ReadEIO: 1e6, Op: sim.OpRead, Only: func(path string) bool {
				fails := strings.Contains(path, "/t/") && strings.HasSuffix(path, ".log")
				if fails {
					reads++
				}
				return fails
			}})
			if logClosed {
				l.call(func(*core) { l.first().DropLog(l.first().Log()) })
			}
			l.apply(d, private.Action{Op: private.OpReject})
			l.requireEmpty("dead", time.Minute)
			failures := l.reported(func(v engine.Event) bool { _, ok := v.(event.LedgerFailed); return ok })
			require.Len(t, failures, 1)
			require.ErrorIs(t, failures[0].(event.LedgerFailed).Err, syscall.EIO)
			require.Less(t, reads, 1000)
			l.m.ClearFaults()
			require.Equal(t, d.Payload, l.mustConsume("dead").Payload)
		})
	}
}

// RTY-09: a dead letter that a purge removes before its message is settled is made again.
func TestDeadLetterMeetsAPurge(t *testing.T) {
	inWorld(t, func(l *lab) {
		_, resume := l.dying("a")
		l.m.Hold = func(point string) time.Duration {
			if point != "engine: dead letters durable, not settled" {
				return 0
			}
			return 4 * time.Second
		}
		resume()
		l.mustConsume("dead")
		l.purge("dead")
		l.sleep(4 * time.Second)
		require.Equal(t, "a", string(l.mustConsume("dead").Payload))
	})
}

// RTY-09: a node whose membership has lapsed may not know that the dead-letter topic is gone.
func TestLapsedMemberForwardsNothing(t *testing.T) {
	inMove(t, true, func(s *moveSource) {
		s.topic(engine.TopicSpec{Name: "dead", Tracked: true})
		s.alter("t", engine.TopicPatch{MaxDeliveries: new(1), DeadLetterTopic: new("dead")})
		s.lapsed = true
		s.apply(s.mustConsume("t"), private.Action{Op: private.OpReject})
		s.sleep(2 * partition.LedgerBackoff)
		require.Zero(t, count[event.Forwarding](s.lab))
		s.lapsed = false
		s.sleep(2 * partition.LedgerBackoff)
		require.Equal(t, 1, count[event.DeadLettered](s.lab))
	})
}

// Large dead letters go in several batches, and one follows the other at once.
func TestDeadLettersGoInBatches(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.limitDivisor = partition.MaxForwardBytes // one at a time
		l.mustBoot()
		l.retrying(5)
		l.send(delayed(5, 0)...)
		for range 5 {
			l.apply(l.mustConsume("t"), private.Action{Op: private.OpReject})
		}
		l.sleep(2 * partition.TimerInterval)
		require.Equal(t, 5, count[event.Forwarding](l))
	})
}
