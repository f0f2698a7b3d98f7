package partition_test

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/internal/record"
	"narad/internal/testutil/testsize"
	"narad/segment"
	"narad/sim"
)

// withID returns a message with an ID.
func withID(id string, payload any) engine.Message {
	return engine.Message{ID: id, Payload: fmt.Append(nil, payload)}
}

// delivered consumes and acks all of topic t, and returns the payloads other than the backlog's.
func (l *lab) delivered() string {
	l.t.Helper()
	var payloads []string
	for {
		d, err := l.consume("t", 2*time.Second)
		if err != nil {
			require.ErrorIs(l.t, err, engine.ErrEmpty)
			return strings.Join(payloads, " ")
		}
		require.NoError(l.t, l.ack(d))
		if string(d.Payload) != "backlog" {
			payloads = append(payloads, string(d.Payload))
		}
	}
}

// backlog keeps the intake of a tiny ledger from reaching the next messages.
func (l *lab) backlog() {
	for range 10 {
		l.send(engine.Message{Payload: []byte("backlog")})
	}
}

func (l *lab) setDedup(window time.Duration, records int) {
	l.call(func(e *core) {
		_, err := e.AlterTopic("t", engine.TopicPatch{DedupWindow: &window, DedupRecords: &records})
		require.NoError(l.t, err)
	})
}

func (l *lab) dedupLimits() (limits []event.DedupLimit) {
	for _, v := range l.events {
		if v, ok := v.(event.DedupLimited); ok {
			limits = append(limits, v.Limit)
		}
	}
	return limits
}

// RTY-11, RTY-12: the window counts from the original. A rebuild that begins in the middle of the
// repeats knows which of them were dropped.
func TestDuplicateDoesNotRenewTheWindow(t *testing.T) {
	for _, restart := range []bool{false, true} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DedupWindow: 25 * time.Second, DedupRecords: 4})
			for i := range 10 {
				l.send(withID("refresh", i))
				if l.sleep(10 * time.Second); restart {
					l.close()
					l.mustBoot()
				}
			}
			require.Equal(t, "0 3 6 9", l.delivered())
		})
	}
}

// RTY-11: user, ID, key and partition parameter make the identity, even within one partition.
func TestIdentityOfAMessage(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		messages := []engine.Message{{}, {User: "eve"}, {Key: []byte("a")}, {Key: []byte("b")}, {Partition: engine.Pin(0)}, {Key: []byte("a"), Partition: engine.Pin(0)}}
		for i := range messages {
			messages[i].ID, messages[i].Payload = "1", fmt.Append(nil, i)
		}
		l.send(append(messages, messages...)...)
		require.Equal(t, "0 1 2 3 4 5", l.delivered())
	})
}

// RTY-11, RTY-12: the settings at the 202 decide, whatever happens before the commit or the intake.
func TestSettingsAtAcceptanceDecide(t *testing.T) {
	for _, stage := range []string{"commit", "intake", "repair"} {
		inWorld(t, func(l *lab) {
			require.NoError(t, l.boot(tiny))
			l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DedupWindow: 100 * time.Millisecond})
			l.backlog()
			if stage == "commit" {
				l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: only("p00000")})
			}
			l.send(withID("a", "a1"))
			l.sleep(time.Second)
			l.send(withID("a", "a2")) // beyond the window
			l.setDedup(time.Minute, 1)
			l.send(withID("b", "b1"), withID("c", "c1"), withID("b", "b2")) // beyond the records
			l.setDedup(time.Minute, 100)
			l.send(withID("a", "a3"), withID("c", "c2"))
			if stage == "intake" {
				l.setDedup(time.Millisecond, 1)
			}
			l.m.ClearFaults()
			if l.sleep(time.Minute); stage == "repair" {
				l.apply(l.mustConsume("t"), private.Action{Op: private.OpNack}) // creates the journal
				l.close()
				d := l.m.Disk()
				require.NoError(t, d.Remove(d.Root(), "data/topics/t/p00000/"+ledger.JournalName))
				l.mustBoot()
			}
			require.Equal(t, "a1 a2 b1 c1 b2", l.delivered(), stage)
			require.Equal(t, []event.DedupLimit{event.LimitRecords}, l.dedupLimits())
		})
	}
}

// RTY-11: an original that is corrupt suppresses nothing, whether the repeat is committed before or
// after the damage. a and b share a frame.
func TestCorruptOriginalSuppressesNothing(t *testing.T) {
	inWorld(t, func(l *lab) {
		o := engine.Options{LedgerEntries: ledger.MinCapacity, SegmentBytes: 4 << 10}
		require.NoError(t, l.boot(o))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.backlog()
		l.sleep(time.Second)
		l.send(withID("a", "rotten"), withID("b", strings.Repeat("b", 4<<10)))
		l.sleep(time.Second)
		l.send(withID("a", "a2"))
		l.sleep(time.Second)
		l.close()
		rotFile(t, l, "topics/t/p00000/00000000000000000000.log", "rotten")
		require.NoError(t, l.boot(o))
		require.Equal(t, "a2", l.delivered())
		require.Contains(t, l.dedupLimits(), event.LimitDamage)
		l.send(withID("b", "b2"), withID("b", "b3"))
		require.Equal(t, "b2", l.delivered())
	})
}

// RTY-12, RCL-02: a corrupt record hides no earlier original, and does not keep its segment.
func TestOriginalBeforeACorruptRecord(t *testing.T) {
	inWorld(t, func(l *lab) {
		o := engine.Options{SegmentBytes: 4 << 10}
		require.NoError(t, l.boot(o))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DedupWindow: 30 * time.Second})
		for _, id := range []string{"a", "b", "c"} {
			l.send(withID(id, strings.Repeat("rotten", 1<<10)))
			require.NoError(t, l.ack(l.mustConsume("t")))
		}
		l.close()
		rotFile(t, l, "topics/t/p00000/00000000000000000001.log", "rotten")
		require.NoError(t, l.boot(o))
		l.send(withID("a", "a2"))
		require.Empty(t, l.delivered())
		l.alter("t", engine.TopicPatch{DeleteAcked: new(true)})
		l.sleep(time.Minute)
		l.requireKept(4, "")
	})
}

// RTY-12: the intake waits for an original that it cannot read for now.
func TestIntakeWaitsForAnUnreadableOriginal(t *testing.T) {
	inWorld(t, func(l *lab) {
		o := engine.Options{LedgerEntries: ledger.MinCapacity, SegmentBytes: 4 << 10}
		require.NoError(t, l.boot(o))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		for _, id := range []string{"a", "b"} {
			l.send(withID(id, strings.Repeat("x", 5<<10)))
			require.NoError(t, l.ack(l.mustConsume("t")))
		}
		l.backlog()
		l.send(withID("b", "b2"))
		l.sleep(time.Second)
		l.close()
		require.NoError(t, l.boot(o))
		l.failReads("01.log")
		for {
			d, err := l.consume("t", time.Second)
			if err != nil {
				break
			}
			require.Equal(t, "backlog", string(d.Payload))
			require.NoError(t, l.ack(d))
		}
		l.m.ClearFaults()
		l.sleep(10 * time.Second)
		require.Empty(t, l.delivered())
	})
}

// RTY-12: a rebuild reports its limit only if that may hide an original.
func TestLimitOfARebuild(t *testing.T) {
	for _, c := range []struct {
		stored int
		age    time.Duration
		want   []event.DedupLimit
	}{{2, 0, nil}, {3, 2 * time.Minute, nil}, {3, 0, []event.DedupLimit{event.LimitRecords}}} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true, Tracked: true})
			l.setDedup(time.Minute, 2)
			l.send(delayed(c.stored, 0)...)
			l.sleep(c.age + time.Second)
			l.close()
			l.mustBoot()
			l.send(withID("a", "a1"))
			l.sleep(time.Second)
			require.Equal(t, c.want, l.dedupLimits(), c)
		})
	}
}

// RTY-12: commits wait for a rebuild, so it reads only so many bytes.
func TestRebuildReadsABoundedLog(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it writes more than maxDedupBytes
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{Codec: engine.CodecZstd}))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.call(func(e *core) {
			large := segment.Record{Payload: make([]byte, engine.MaxPayload)}
			for range partition.MaxDedupBytes/engine.MaxPayload + 1 {
				_, err := l.first().Commit(routing.Commit{Records: []segment.Record{large}})
				require.NoError(t, err)
			}
		})
		l.send(withID("a", "a1"))
		l.sleep(time.Minute)
		require.Equal(t, []event.DedupLimit{event.LimitRebuild}, l.dedupLimits())
	})
}

// After a restart, the first message with an ID must not wait until a week of older ones is read.
func TestRebuildReadsOnlyTheWindow(t *testing.T) { // RTY-12
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.send(withID("old", "old1"))
		const backlogBytes = 4 << 20
		for range 64 {
			l.send(engine.Message{Payload: make([]byte, backlogBytes/64)})
		}
		l.delivered()
		l.close()
		l.sleep(30 * time.Minute)
		l.mustBoot()
		l.send(withID("recent", "recent1"))
		require.Equal(t, "recent1", l.delivered())
		l.close()
		l.sleep(9 * time.Minute)

		l.mustBoot()
		before := l.w.Stats().BytesRead
		l.send(withID("recent", "recent2"), withID("new", "new1"))
		require.Equal(t, "new1", l.delivered())
		require.Less(t, l.w.Stats().BytesRead-before, int64(backlogBytes/4))

		// A longer window makes the table read further back.
		l.setDedup(2*time.Hour, 0)
		l.send(withID("old", "old2"))
		require.Empty(t, l.delivered())
		require.Empty(t, l.dedupLimits())
	})
}

// RTY-11: an original that may expire undelivered suppresses nothing, unlike one that was acked.
func TestExpiringOriginalSuppressesNothing(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Retention: time.Hour, Expire: true, DedupWindow: 24 * time.Hour})
		l.send(withID("acked", 1))
		require.Equal(t, "1", l.delivered())
		l.send(withID("open", 2))
		l.sleep(31 * time.Minute)
		l.close()
		l.mustBoot()
		l.send(withID("acked", 3), withID("open", 4), withID("open", 5))
		l.sleep(time.Second) // they must be stored before the original is acked
		require.Equal(t, "2 4", l.delivered())
		require.Equal(t, []event.DedupLimit{event.LimitRetention}, l.dedupLimits())
	})
}

// RTY-12: a verdict drops nothing unless it names an original of the same message.
func TestCopiedVerdictsDropNothing(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		copied := func(id, key, payload string, distance int64) segment.Record {
			a := segment.Attributes{ID: id, SentMs: l.m.Wall().UnixMilli(), Hash: record.HashID("", id)}
			r := segment.Record{Key: []byte(key), Payload: []byte(payload), Fields: a.Append(nil)}
			r.Fields = r.Fields.WithVerdict(distance)
			return r
		}
		l.commitByHand(
			copied("a", "", "beyond-the-start", 5),
			copied("b", "", "original", 0),
			copied("c", "", "other-id", 1),
			copied("b", "k", "other-key", 2),
			copied("a", "", "of-a-repeat", 4),
			copied("b", "", "duplicate", 4),
		)
		require.Equal(t, "beyond-the-start original other-id other-key of-a-repeat", l.delivered())
		require.Empty(t, l.dedupLimits())
	})
}

// RTY-12: a limit is reported when it takes effect, and not again for a while.
func TestDedupLimitsAreReported(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DedupWindow: time.Minute, DedupRecords: 2})
		send := func(gap time.Duration) {
			for i := range 6 {
				l.send(withID(fmt.Sprint(i), i))
				l.sleep(gap)
			}
		}
		send(time.Minute)
		require.Empty(t, l.dedupLimits(), "the window ends first")
		send(time.Second)
		require.Len(t, l.dedupLimits(), 1)
		l.events = nil
		l.sleep(partition.DedupReportInterval)
		send(time.Second)
		l.call(func(e *core) {
			_, err := e.AlterTopic("t", engine.TopicPatch{Partitions: new(2)})
			require.NoError(t, err)
		})
		require.Equal(t, []event.DedupLimit{event.LimitRecords, event.LimitPartitions}, l.dedupLimits())
	})
}

// A bad sector among acked messages delays a new ID by seconds, not until retention removes it.
func TestBadSectorBlocksNoNewID(t *testing.T) {
	inWorld(t, func(l *lab) {
		o := engine.Options{SegmentBytes: 4 << 10}
		require.NoError(t, l.boot(o))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		for _, id := range []string{"a", "b", "c"} {
			l.send(withID(id, strings.Repeat("x", 5<<10)))
			require.NoError(t, l.ack(l.mustConsume("t")))
		}
		l.close()
		require.NoError(t, l.boot(o))
		l.m.SetFaults(sim.FaultPlan{ReadEIO: 1_000_000, Only: named("00000000000000000001.log")})
		l.call(func(e *core) {
			require.NoError(t, e.Produce(engine.Message{Topic: "t", ID: "d", Payload: []byte("new")}))
		})
		l.sleep(30 * time.Second)
		require.Equal(t, "new", l.delivered())
		require.Contains(t, l.dedupLimits(), event.LimitDamage)
	})
}

// RTY-12: read errors that come and go let no repeat through, however long they last.
func TestIntermittentReadErrorsAreNoDamage(t *testing.T) {
	inWorld(t, func(l *lab) {
		o := engine.Options{SegmentBytes: 4 << 10}
		require.NoError(t, l.boot(o))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		for id := range 60 {
			l.send(withID(fmt.Sprint(id), strings.Repeat("x", 5<<10)))
			require.NoError(t, l.ack(l.mustConsume("t")))
		}
		l.close()
		require.NoError(t, l.boot(o))
		l.m.SetFaults(sim.FaultPlan{ReadEIO: 150_000, Only: named(".log")})
		l.call(func(e *core) {
			require.NoError(t, e.Produce(engine.Message{Topic: "t", ID: "0", Payload: []byte("repeat")}))
		})
		l.sleep(time.Minute)
		l.m.SetFaults(sim.FaultPlan{})
		require.Empty(t, l.delivered())
		require.Empty(t, l.dedupLimits())
	})
}

// RTY-11, RTY-12: a message that was distinct at its 202 does not suppress an earlier one that it
// overtook, and does not hide that one's original.
func TestOvertakenMessageStaysDistinct(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.call(func(e *core) {
			topic, err := hostOf(e).Topic("t")
			require.NoError(t, err)
			log, err := topic.Partitions()[0].Open()
			require.NoError(t, err)
			_, err = log.Commit([]segment.Record{acceptedAt("second", 3500, 500), acceptedAt("first", 1000, 600_000)})
			require.NoError(t, err)
			_, err = log.Commit([]segment.Record{acceptedAt("third", 9000, 500), acceptedAt("repeat", 1100, 600_000)})
			require.NoError(t, err)
		})
		require.Equal(t, "second first third", l.delivered())
	})
}

// RTY-12: a record whose write failed is no original, whatever takes its offset.
func TestFailedCommitLeavesNoOriginal(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.send(engine.Message{Payload: []byte("backlog")})
		l.sleep(time.Second)
		l.m.AimFault(sim.FailEIO, sim.OpWrite, named("00000000000000000000.log"))
		l.call(func(e *core) {
			topic, err := hostOf(e).Topic("t")
			require.NoError(t, err)
			log, err := topic.Partitions()[0].Open()
			require.NoError(t, err)
			commit := func(r segment.Record) error {
				_, err := log.Commit([]segment.Record{r})
				return err
			}
			require.Error(t, commit(acceptedAt("first", 1000, 600_000)))
			require.NoError(t, commit(segment.Record{Payload: []byte("plain")}))
			require.NoError(t, commit(acceptedAt("first", 1000, 600_000)))
			require.NoError(t, commit(acceptedAt("repeat", 1100, 600_000)))
		})
		require.Equal(t, "plain first", l.delivered())
	})
}

// RTY-12: records whose write failed take no original's place in a full table.
func TestFailedCommitDisplacesNoOriginal(t *testing.T) {
	for _, restart := range []bool{false, true} {
		inWorld(t, func(l *lab) {
			small := engine.Options{DedupEntries: 64}
			require.NoError(t, l.boot(small))
			l.topic(oneTracked)
			commit := func(records ...segment.Record) (err error) {
				l.call(func(*core) {
					log, openErr := l.first().Open()
					require.NoError(t, openErr)
					_, err = log.Commit(records)
				})
				return err
			}
			require.NoError(t, commit(acceptedAt("first", 1000, 600_000)))
			if restart {
				l.close()
				require.NoError(t, l.boot(small))
			}
			require.NoError(t, commit(segment.Record{Payload: []byte("plain")}))

			others := make([]segment.Record, small.DedupEntries)
			for i := range others {
				others[i] = acceptedAt("other", 1000, 600_000)
				others[i].Key = fmt.Append(nil, i)
			}
			l.m.AimFault(sim.FailEIO, sim.OpWrite, named("00000000000000000000.log"))
			require.Error(t, commit(others...))
			require.NoError(t, commit(acceptedAt("repeat", 1100, 600_000)))
			require.Equal(t, "first plain", l.delivered())
		})
	}
}

// acceptedAt returns the record of a message with the ID x.
func acceptedAt(payload string, sentMs, windowMs int64) segment.Record {
	a := record.Attributes{
		ID: "x", SentMs: sentMs, Hash: record.HashID("", "x"),
		Dedup: record.Dedup{WindowMs: windowMs, Records: 100, Partition: int64(engine.AnyPartition)},
	}
	return segment.Record{Payload: []byte(payload), Fields: a.Append(nil)}
}

// A log that starts late because acked messages were deleted lacks no original.
func TestDeletingAckedMessagesIsNoDedupLimit(t *testing.T) {
	for _, retention := range []time.Duration{0, time.Hour} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(engine.TopicSpec{
				Name: "t", Partitions: 1, Tracked: true, DeleteAcked: true, Retention: retention,
			})
			l.send(engine.Message{Payload: []byte("gone")})
			require.Equal(t, "gone", l.delivered())
			l.sleep(20 * time.Second)
			require.Equal(t, 1, count[event.Reclaimed](l))

			l.send(withID("a", "a1"))
			l.sleep(time.Second)
			l.close()
			l.mustBoot()
			l.send(withID("a", "a2"))
			require.Equal(t, "a1", l.delivered())
			require.Empty(t, l.dedupLimits())
		})
	}
}

// commitByHand stores records as they are in the first partition of topic t, which must be closed.
func (l *lab) commitByHand(records ...segment.Record) {
	l.call(func(e *core) {
		topic, _ := hostOf(e).Topic("t")
		p := topic.Partitions()[0]
		dir, err := e.Root().OpenDir(p.Path())
		require.NoError(l.t, err)
		defer dir.Close()
		log, err := segment.Open(envOf(e), dir, segment.Options{Identity: identityOf(p)})
		require.NoError(l.t, err)
		_, err = log.Commit(records)
		require.NoError(l.t, err)
		require.NoError(l.t, log.Close())
	})
}

// Only an error that may pass holds up a commit.
func TestKindsOfReadErrors(t *testing.T) {
	for err, limit := range map[error]event.DedupLimit{
		&segment.FloorError{}:  event.LimitRetention,
		&segment.DamageError{}: event.LimitDamage,
		fs.ErrPermission:       event.LimitDamage,
		segment.ErrClosed:      "",
	} {
		require.Equal(t, limit, partition.LimitOfRead(err), "%T", err)
		require.False(t, partition.IsIOError(err), "%T", err)
	}
	require.True(t, partition.IsIOError(syscall.EIO))
}

// RTY-12: a repeat waits out a short run of read errors. Once they have persisted, its original
// counts as damaged, and later repeats do not wait again.
func TestUnreadableOriginal(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{SegmentBytes: 4 << 10, CacheBytes: 1}))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Retention: time.Hour})
		l.send(withID("a", strings.Repeat("x", 5<<10)))
		open := l.mustConsume("t")
		for _, id := range []string{"b", "c", "d", "e"} {
			l.send(withID(id, strings.Repeat("x", 5<<10)))
			require.NoError(t, l.ack(l.mustConsume("t")))
		}
		faults := sim.FaultPlan{ReadEIO: 1e6, Only: func(path string) bool {
			return named("00.log")(path) || named("01.log")(path) || named("02.log")(path)
		}}
		l.m.SetFaults(faults)
		l.send(withID("a", "a2"))
		l.sleep(partition.DedupReadTimeout / 2)
		l.m.ClearFaults()
		l.sleep(10 * time.Second)
		require.NoError(t, l.ack(open))
		require.Empty(t, l.delivered())

		l.m.SetFaults(faults)
		l.send(withID("b", "b2"))
		l.sleep(30 * time.Second)
		require.Equal(t, "b2", l.delivered())
		l.send(withID("c", "c2"))
		require.Equal(t, "c2", l.delivered())
	})
}

// RTY-11: an original that retention has removed suppresses nothing. Only a process that has seen
// the original can tell that this made a difference.
func TestRemovedOriginalSuppressesNothing(t *testing.T) {
	want := map[bool][]event.DedupLimit{false: {event.LimitRetention}, true: nil}
	for restart, limits := range want {
		inHours(t, func(l *lab) {
			require.NoError(t, l.boot(engine.Options{IdleAfter: 24 * time.Hour}))
			spec := hourly(0)
			spec.DedupWindow = 24 * time.Hour
			l.topic(spec)
			l.send(withID("a", "a1"))
			require.Equal(t, "a1", l.delivered())
			if l.sleep(80 * time.Minute); restart {
				l.close()
				l.mustBoot()
			}
			l.send(withID("a", "a2"))
			require.Equal(t, "a2", l.delivered())
			require.Equal(t, limits, l.dedupLimits())
		})
	}
}

// RTY-13: a full table is no limit if it holds all that the topic asks for.
func TestFullDedupTableThatSuffices(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{DedupEntries: 64}))
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, DedupRecords: 64})
		for i := range 100 {
			l.send(withID(fmt.Sprint(i), i))
		}
		l.sleep(time.Second)
		require.NotContains(t, l.dedupLimits(), event.LimitMemory)
	})
}

// A commit may reach a log that is just being closed. What it remembers is not the next log's.
func TestCommitToAClosingLogLeavesNoOriginals(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(oneTracked)
		l.call(func(e *core) {
			p, nowMs := l.first(), envOf(e).Wall().UnixMilli()
			commit := func(log *segment.Log, payload string) {
				_, err := log.Commit([]segment.Record{acceptedAt(payload, nowMs, 60_000)})
				require.NoError(t, err)
			}
			log, err := p.OpenLog()
			require.NoError(t, err)
			p.Queue().OpenMu().Lock()
			p.Queue().Mu().Lock()
			_, dir := p.Detach()
			p.Queue().Mu().Unlock()
			commit(log, "first")
			require.NoError(t, errors.Join(log.Close(), dir.Close()))
			p.Queue().OpenMu().Unlock()

			log, err = p.OpenLog()
			require.NoError(t, err)
			commit(log, "again")
		})
		require.Equal(t, "first", l.delivered())
	})
}

// RTY-12: originals that retention has removed are a limit, even if it has been lifted since.
func TestRebuildEndsAtRetention(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(oneTracked)
		l.send(withID("a", "a1"))
		require.Equal(t, "a1", l.delivered())
		l.call(func(*core) { l.first().Retain(allExpired, true) })
		l.into(0, []byte("plain"))
		stops["graceful"](l)
		l.send(withID("a", "a2"))
		l.sleep(time.Second)
		require.Equal(t, []event.DedupLimit{event.LimitRetention}, l.dedupLimits())
	})
}

// The table shrinks to a lower dedup_records only once no record within the higher one needs it,
// since such records may be interleaved. A record without an ID changes nothing.
func TestDedupHorizonShrinksLate(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, DedupRecords: 10})
		horizonAfter := func(messages ...engine.Message) int64 {
			l.send(messages...)
			l.sleep(time.Second)
			return l.first().Dedup().Load().Horizon()
		}
		require.EqualValues(t, 10, horizonAfter(withID("a", "a")))
		l.setDedup(time.Minute, 2)
		require.EqualValues(t, 10, horizonAfter(withID("b", "b")))
		require.EqualValues(t, 10, horizonAfter(delayed(10, 0)...))
		require.EqualValues(t, 10, horizonAfter(delayed(1, 0)...))
		require.EqualValues(t, 2, horizonAfter(withID("c", "c")))
	})
}

// Commits without IDs, as from other nodes, do not prolong the wait for a bad sector.
func TestPlainCommitsProveNoOriginalReadable(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{SegmentBytes: 4 << 10, CacheBytes: 1}))
		l.topic(oneTracked)
		for _, id := range []string{"a", "b", "c"} {
			l.send(withID(id, strings.Repeat("x", 5<<10)))
			require.NoError(t, l.ack(l.mustConsume("t")))
		}
		l.m.SetFaults(sim.FaultPlan{ReadEIO: 1e6, Only: named("00.log")})
		l.send(withID("a", "a2"))
		for range 3 * partition.DedupReadTimeout / time.Second {
			l.sleep(time.Second)
			l.call(func(*core) {
				_, err := l.first().Commit(routing.Commit{Records: []segment.Record{{Payload: []byte("plain")}}})
				require.NoError(t, err)
			})
		}
		require.Contains(t, l.delivered(), "a2")
	})
}
