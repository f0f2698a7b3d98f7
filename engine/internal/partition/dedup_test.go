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
	"narad/sim/enginetest"
)

// withID returns a message with an ID.
func withID(id string, payload any) engine.Message {
	return engine.Message{ID: id, Payload: fmt.Append(nil, payload)}
}

// delivered consumes and acks all of topic t, and returns the payloads other than the backlog's.
func delivered(l *enginetest.Lab) string {
	l.T.Helper()
	var payloads []string
	for {
		d, err := l.Consume("t", 2*time.Second)
		if err != nil {
			require.ErrorIs(l.T, err, engine.ErrEmpty)
			return strings.Join(payloads, " ")
		}
		require.NoError(l.T, l.Ack(d))
		if string(d.Payload) != "backlog" {
			payloads = append(payloads, string(d.Payload))
		}
	}
}

// backlog keeps the intake of a tiny ledger from reaching the next messages.
func backlog(l *enginetest.Lab) {
	for range 10 {
		l.ProduceBatch(engine.Message{Payload: []byte("backlog")})
	}
}

func setDedup(l *enginetest.Lab, window time.Duration, records int) {
	l.Call(func(e *engine.Core) {
		_, err := e.AlterTopic("t", engine.TopicPatch{DedupWindow: &window, DedupRecords: &records})
		require.NoError(l.T, err)
	})
}

func dedupLimits(l *enginetest.Lab) (limits []event.DedupLimit) {
	for _, v := range l.Events {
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
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DedupWindow: 25 * time.Second, DedupRecords: 4})
			for i := range 10 {
				l.ProduceBatch(withID("refresh", i))
				if l.Sleep(10 * time.Second); restart {
					l.Close()
					l.MustBoot()
				}
			}
			require.Equal(t, "0 3 6 9", delivered(l))
		})
	}
}

// RTY-11: user, ID, key and partition parameter make the identity, even within one partition.
func TestIdentityOfAMessage(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		messages := []engine.Message{{}, {User: "eve"}, {Key: []byte("a")}, {Key: []byte("b")}, {Partition: engine.Pin(0)}, {Key: []byte("a"), Partition: engine.Pin(0)}}
		for i := range messages {
			messages[i].ID, messages[i].Payload = "1", fmt.Append(nil, i)
		}
		l.ProduceBatch(append(messages, messages...)...)
		require.Equal(t, "0 1 2 3 4 5", delivered(l))
	})
}

// RTY-11, RTY-12: the settings at the 202 decide, whatever happens before the commit or the intake.
func TestSettingsAtAcceptanceDecide(t *testing.T) {
	for _, stage := range []string{"commit", "intake", "repair"} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(enginetest.TinyLedger))
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DedupWindow: 100 * time.Millisecond})
			backlog(l)
			if stage == "commit" {
				l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: enginetest.SegmentsOf("p00000")})
			}
			l.ProduceBatch(withID("a", "a1"))
			l.Sleep(time.Second)
			l.ProduceBatch(withID("a", "a2")) // beyond the window
			setDedup(l, time.Minute, 1)
			l.ProduceBatch(withID("b", "b1"), withID("c", "c1"), withID("b", "b2")) // beyond the records
			setDedup(l, time.Minute, 100)
			l.ProduceBatch(withID("a", "a3"), withID("c", "c2"))
			if stage == "intake" {
				setDedup(l, time.Millisecond, 1)
			}
			l.Machine.ClearFaults()
			if l.Sleep(time.Minute); stage == "repair" {
				l.Apply(l.MustConsume("t"), private.Action{Op: private.OpNack}) // creates the journal
				l.Close()
				d := l.Machine.Disk()
				require.NoError(t, d.Remove(d.Root(), "data/topics/t/p00000/"+ledger.JournalName))
				l.MustBoot()
			}
			require.Equal(t, "a1 a2 b1 c1 b2", delivered(l), stage)
			require.Equal(t, []event.DedupLimit{event.LimitRecords}, dedupLimits(l))
		})
	}
}

// RTY-11: an original that is corrupt suppresses nothing, whether the repeat is committed before or
// after the damage. a and b share a frame.
func TestCorruptOriginalSuppressesNothing(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		o := engine.Options{LedgerEntries: ledger.MinCapacity, SegmentBytes: 4 << 10}
		require.NoError(t, l.Boot(o))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		backlog(l)
		l.Sleep(time.Second)
		l.ProduceBatch(withID("a", "rotten"), withID("b", strings.Repeat("b", 4<<10)))
		l.Sleep(time.Second)
		l.ProduceBatch(withID("a", "a2"))
		l.Sleep(time.Second)
		l.Close()
		enginetest.RotFile(t, l, "topics/t/p00000/00000000000000000000.log", "rotten")
		require.NoError(t, l.Boot(o))
		require.Equal(t, "a2", delivered(l))
		require.Contains(t, dedupLimits(l), event.LimitDamage)
		l.ProduceBatch(withID("b", "b2"), withID("b", "b3"))
		require.Equal(t, "b2", delivered(l))
	})
}

// RTY-12, RCL-02: a corrupt record hides no earlier original, and does not keep its segment.
func TestOriginalBeforeACorruptRecord(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		o := engine.Options{SegmentBytes: 4 << 10}
		require.NoError(t, l.Boot(o))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DedupWindow: 30 * time.Second})
		for _, id := range []string{"a", "b", "c"} {
			l.ProduceBatch(withID(id, strings.Repeat("rotten", 1<<10)))
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
		l.Close()
		enginetest.RotFile(t, l, "topics/t/p00000/00000000000000000001.log", "rotten")
		require.NoError(t, l.Boot(o))
		l.ProduceBatch(withID("a", "a2"))
		require.Empty(t, delivered(l))
		l.AlterTopic("t", engine.TopicPatch{DeleteAcked: new(true)})
		l.Sleep(time.Minute)
		requireKept(l, 4, "")
	})
}

// RTY-12: the intake waits for an original that it cannot read for now.
func TestIntakeWaitsForAnUnreadableOriginal(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		o := engine.Options{LedgerEntries: ledger.MinCapacity, SegmentBytes: 4 << 10}
		require.NoError(t, l.Boot(o))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		for _, id := range []string{"a", "b"} {
			l.ProduceBatch(withID(id, strings.Repeat("x", 5<<10)))
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
		backlog(l)
		l.ProduceBatch(withID("b", "b2"))
		l.Sleep(time.Second)
		l.Close()
		require.NoError(t, l.Boot(o))
		l.FailReads("01.log")
		for {
			d, err := l.Consume("t", time.Second)
			if err != nil {
				break
			}
			require.Equal(t, "backlog", string(d.Payload))
			require.NoError(t, l.Ack(d))
		}
		l.Machine.ClearFaults()
		l.Sleep(10 * time.Second)
		require.Empty(t, delivered(l))
	})
}

// RTY-12: a rebuild reports its limit only if that may hide an original.
func TestLimitOfARebuild(t *testing.T) {
	for _, c := range []struct {
		stored int
		age    time.Duration
		want   []event.DedupLimit
	}{{2, 0, nil}, {3, 2 * time.Minute, nil}, {3, 0, []event.DedupLimit{event.LimitRecords}}} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DeleteAcked: true, Tracked: true})
			setDedup(l, time.Minute, 2)
			l.ProduceBatch(enginetest.Delayed(c.stored, 0)...)
			l.Sleep(c.age + time.Second)
			l.Close()
			l.MustBoot()
			l.ProduceBatch(withID("a", "a1"))
			l.Sleep(time.Second)
			require.Equal(t, c.want, dedupLimits(l), c)
		})
	}
}

// RTY-12: commits wait for a rebuild, so it reads only so many bytes.
func TestRebuildReadsABoundedLog(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it writes more than maxDedupBytes
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{Codec: engine.CodecZstd}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.Call(func(e *engine.Core) {
			large := segment.Record{Payload: make([]byte, engine.MaxPayload)}
			for range partition.MaxDedupBytes/engine.MaxPayload + 1 {
				_, err := firstPartition(l).Commit(routing.Commit{Records: []segment.Record{large}})
				require.NoError(t, err)
			}
		})
		l.ProduceBatch(withID("a", "a1"))
		l.Sleep(time.Minute)
		require.Equal(t, []event.DedupLimit{event.LimitRebuild}, dedupLimits(l))
	})
}

// After a restart, the first message with an ID must not wait until a week of older ones is read.
func TestRebuildReadsOnlyTheWindow(t *testing.T) { // RTY-12
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.ProduceBatch(withID("old", "old1"))
		const backlogBytes = 4 << 20
		for range 64 {
			l.ProduceBatch(engine.Message{Payload: make([]byte, backlogBytes/64)})
		}
		delivered(l)
		l.Close()
		l.Sleep(30 * time.Minute)
		l.MustBoot()
		l.ProduceBatch(withID("recent", "recent1"))
		require.Equal(t, "recent1", delivered(l))
		l.Close()
		l.Sleep(9 * time.Minute)

		l.MustBoot()
		before := l.World.Stats().BytesRead
		l.ProduceBatch(withID("recent", "recent2"), withID("new", "new1"))
		require.Equal(t, "new1", delivered(l))
		require.Less(t, l.World.Stats().BytesRead-before, int64(backlogBytes/4))

		// A longer window makes the table read further back.
		setDedup(l, 2*time.Hour, 0)
		l.ProduceBatch(withID("old", "old2"))
		require.Empty(t, delivered(l))
		require.Empty(t, dedupLimits(l))
	})
}

// RTY-11: an original that may expire undelivered suppresses nothing, unlike one that was acked.
func TestExpiringOriginalSuppressesNothing(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Retention: time.Hour, Expire: true, DedupWindow: 24 * time.Hour})
		l.ProduceBatch(withID("acked", 1))
		require.Equal(t, "1", delivered(l))
		l.ProduceBatch(withID("open", 2))
		l.Sleep(31 * time.Minute)
		l.Close()
		l.MustBoot()
		l.ProduceBatch(withID("acked", 3), withID("open", 4), withID("open", 5))
		l.Sleep(time.Second) // they must be stored before the original is acked
		require.Equal(t, "2 4", delivered(l))
		require.Equal(t, []event.DedupLimit{event.LimitRetention}, dedupLimits(l))
	})
}

// RTY-12: a verdict drops nothing unless it names an original of the same message.
func TestCopiedVerdictsDropNothing(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		copied := func(id, key, payload string, distance int64) segment.Record {
			a := segment.Attributes{ID: id, SentMs: l.Machine.Wall().UnixMilli(), Hash: record.HashID("", id)}
			r := segment.Record{Key: []byte(key), Payload: []byte(payload), Fields: a.Append(nil)}
			r.Fields = r.Fields.WithVerdict(distance)
			return r
		}
		commitByHand(l,
			copied("a", "", "beyond-the-start", 5),
			copied("b", "", "original", 0),
			copied("c", "", "other-id", 1),
			copied("b", "k", "other-key", 2),
			copied("a", "", "of-a-repeat", 4),
			copied("b", "", "duplicate", 4),
		)
		require.Equal(t, "beyond-the-start original other-id other-key of-a-repeat", delivered(l))
		require.Empty(t, dedupLimits(l))
	})
}

// RTY-12: a limit is reported when it takes effect, and not again for a while.
func TestDedupLimitsAreReported(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DedupWindow: time.Minute, DedupRecords: 2})
		send := func(gap time.Duration) {
			for i := range 6 {
				l.ProduceBatch(withID(fmt.Sprint(i), i))
				l.Sleep(gap)
			}
		}
		send(time.Minute)
		require.Empty(t, dedupLimits(l), "the window ends first")
		send(time.Second)
		require.Len(t, dedupLimits(l), 1)
		l.Events = nil
		l.Sleep(partition.DedupReportInterval)
		send(time.Second)
		l.Call(func(e *engine.Core) {
			_, err := e.AlterTopic("t", engine.TopicPatch{Partitions: new(2)})
			require.NoError(t, err)
		})
		require.Equal(t, []event.DedupLimit{event.LimitRecords, event.LimitPartitions}, dedupLimits(l))
	})
}

// A bad sector among acked messages delays a new ID by seconds, not until retention removes it.
func TestBadSectorBlocksNoNewID(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		o := engine.Options{SegmentBytes: 4 << 10}
		require.NoError(t, l.Boot(o))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		for _, id := range []string{"a", "b", "c"} {
			l.ProduceBatch(withID(id, strings.Repeat("x", 5<<10)))
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
		l.Close()
		require.NoError(t, l.Boot(o))
		l.Machine.SetFaults(sim.FaultPlan{ReadEIO: 1_000_000, Only: enginetest.HasSuffix("00000000000000000001.log")})
		l.Call(func(e *engine.Core) {
			require.NoError(t, e.Produce(engine.Message{Topic: "t", ID: "d", Payload: []byte("new")}))
		})
		l.Sleep(30 * time.Second)
		require.Equal(t, "new", delivered(l))
		require.Contains(t, dedupLimits(l), event.LimitDamage)
	})
}

// RTY-12: read errors that come and go let no repeat through, however long they last.
func TestIntermittentReadErrorsAreNoDamage(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		o := engine.Options{SegmentBytes: 4 << 10}
		require.NoError(t, l.Boot(o))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		for id := range 60 {
			l.ProduceBatch(withID(fmt.Sprint(id), strings.Repeat("x", 5<<10)))
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
		l.Close()
		require.NoError(t, l.Boot(o))
		l.Machine.SetFaults(sim.FaultPlan{ReadEIO: 150_000, Only: enginetest.HasSuffix(".log")})
		l.Call(func(e *engine.Core) {
			require.NoError(t, e.Produce(engine.Message{Topic: "t", ID: "0", Payload: []byte("repeat")}))
		})
		l.Sleep(time.Minute)
		l.Machine.SetFaults(sim.FaultPlan{})
		require.Empty(t, delivered(l))
		require.Empty(t, dedupLimits(l))
	})
}

// RTY-11, RTY-12: a message that was distinct at its 202 does not suppress an earlier one that it
// overtook, and does not hide that one's original.
func TestOvertakenMessageStaysDistinct(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.Call(func(e *engine.Core) {
			topic, err := e.Shared().Host().Topic("t")
			require.NoError(t, err)
			log, err := topic.Partitions()[0].Open()
			require.NoError(t, err)
			_, err = log.Commit([]segment.Record{acceptedAt("second", 3500, 500), acceptedAt("first", 1000, 600_000)})
			require.NoError(t, err)
			_, err = log.Commit([]segment.Record{acceptedAt("third", 9000, 500), acceptedAt("repeat", 1100, 600_000)})
			require.NoError(t, err)
		})
		require.Equal(t, "second first third", delivered(l))
	})
}

// RTY-12: a record whose write failed is no original, whatever takes its offset.
func TestFailedCommitLeavesNoOriginal(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.ProduceBatch(engine.Message{Payload: []byte("backlog")})
		l.Sleep(time.Second)
		l.Machine.AimFault(sim.FailEIO, sim.OpWrite, enginetest.HasSuffix("00000000000000000000.log"))
		l.Call(func(e *engine.Core) {
			topic, err := e.Shared().Host().Topic("t")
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
		require.Equal(t, "plain first", delivered(l))
	})
}

// RTY-12: records whose write failed take no original's place in a full table.
func TestFailedCommitDisplacesNoOriginal(t *testing.T) {
	for _, restart := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			small := engine.Options{DedupEntries: 64}
			require.NoError(t, l.Boot(small))
			l.CreateTopic(enginetest.TrackedSpec)
			commit := func(records ...segment.Record) (err error) {
				l.Call(func(*engine.Core) {
					log, openErr := firstPartition(l).Open()
					require.NoError(t, openErr)
					_, err = log.Commit(records)
				})
				return err
			}
			require.NoError(t, commit(acceptedAt("first", 1000, 600_000)))
			if restart {
				l.Close()
				require.NoError(t, l.Boot(small))
			}
			require.NoError(t, commit(segment.Record{Payload: []byte("plain")}))

			others := make([]segment.Record, small.DedupEntries)
			for i := range others {
				others[i] = acceptedAt("other", 1000, 600_000)
				others[i].Key = fmt.Append(nil, i)
			}
			l.Machine.AimFault(sim.FailEIO, sim.OpWrite, enginetest.HasSuffix("00000000000000000000.log"))
			require.Error(t, commit(others...))
			require.NoError(t, commit(acceptedAt("repeat", 1100, 600_000)))
			require.Equal(t, "first plain", delivered(l))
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
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(engine.TopicSpec{
				Name: "t", Partitions: 1, Tracked: true, DeleteAcked: true, Retention: retention,
			})
			l.ProduceBatch(engine.Message{Payload: []byte("gone")})
			require.Equal(t, "gone", delivered(l))
			l.Sleep(20 * time.Second)
			require.Equal(t, 1, enginetest.Count[event.Reclaimed](l))

			l.ProduceBatch(withID("a", "a1"))
			l.Sleep(time.Second)
			l.Close()
			l.MustBoot()
			l.ProduceBatch(withID("a", "a2"))
			require.Equal(t, "a1", delivered(l))
			require.Empty(t, dedupLimits(l))
		})
	}
}

// commitByHand stores records as they are in the first partition of topic t, which must be closed.
func commitByHand(l *enginetest.Lab, records ...segment.Record) {
	l.Call(func(e *engine.Core) {
		topic, _ := e.Shared().Host().Topic("t")
		p := topic.Partitions()[0]
		dir, err := e.Root().OpenDir(p.Path())
		require.NoError(l.T, err)
		defer dir.Close()
		log, err := segment.Open(e.Env(), dir, segment.Options{Identity: p.Identity()})
		require.NoError(l.T, err)
		_, err = log.Commit(records)
		require.NoError(l.T, err)
		require.NoError(l.T, log.Close())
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
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{SegmentBytes: 4 << 10, CacheBytes: 1}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, Retention: time.Hour})
		l.ProduceBatch(withID("a", strings.Repeat("x", 5<<10)))
		open := l.MustConsume("t")
		for _, id := range []string{"b", "c", "d", "e"} {
			l.ProduceBatch(withID(id, strings.Repeat("x", 5<<10)))
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
		faults := sim.FaultPlan{ReadEIO: 1e6, Only: func(path string) bool {
			return enginetest.HasSuffix("00.log")(path) || enginetest.HasSuffix("01.log")(path) || enginetest.HasSuffix("02.log")(path)
		}}
		l.Machine.SetFaults(faults)
		l.ProduceBatch(withID("a", "a2"))
		l.Sleep(partition.DedupReadTimeout / 2)
		l.Machine.ClearFaults()
		l.Sleep(10 * time.Second)
		require.NoError(t, l.Ack(open))
		require.Empty(t, delivered(l))

		l.Machine.SetFaults(faults)
		l.ProduceBatch(withID("b", "b2"))
		l.Sleep(30 * time.Second)
		require.Equal(t, "b2", delivered(l))
		l.ProduceBatch(withID("c", "c2"))
		require.Equal(t, "c2", delivered(l))
	})
}

// RTY-11: an original that retention has removed suppresses nothing. Only a process that has seen
// the original can tell that this made a difference.
func TestRemovedOriginalSuppressesNothing(t *testing.T) {
	want := map[bool][]event.DedupLimit{false: {event.LimitRetention}, true: nil}
	for restart, limits := range want {
		enginetest.RunForHours(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(engine.Options{IdleAfter: 24 * time.Hour}))
			spec := enginetest.HourlySpec(0)
			spec.DedupWindow = 24 * time.Hour
			l.CreateTopic(spec)
			l.ProduceBatch(withID("a", "a1"))
			require.Equal(t, "a1", delivered(l))
			if l.Sleep(80 * time.Minute); restart {
				l.Close()
				l.MustBoot()
			}
			l.ProduceBatch(withID("a", "a2"))
			require.Equal(t, "a2", delivered(l))
			require.Equal(t, limits, dedupLimits(l))
		})
	}
}

// RTY-13: a full table is no limit if it holds all that the topic asks for.
func TestFullDedupTableThatSuffices(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{DedupEntries: 64}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true, DedupRecords: 64})
		for i := range 100 {
			l.ProduceBatch(withID(fmt.Sprint(i), i))
		}
		l.Sleep(time.Second)
		require.NotContains(t, dedupLimits(l), event.LimitMemory)
	})
}

// A commit may reach a log that is just being closed. What it remembers is not the next log's.
func TestCommitToAClosingLogLeavesNoOriginals(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.TrackedSpec)
		l.Call(func(e *engine.Core) {
			p, nowMs := firstPartition(l), e.Env().Wall().UnixMilli()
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
		require.Equal(t, "first", delivered(l))
	})
}

// RTY-12: originals that retention has removed are a limit, even if it has been lifted since.
func TestRebuildEndsAtRetention(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.TrackedSpec)
		l.ProduceBatch(withID("a", "a1"))
		require.Equal(t, "a1", delivered(l))
		l.Call(func(*engine.Core) { firstPartition(l).Retain(allExpired, true) })
		l.ProduceInto(0, []byte("plain"))
		enginetest.Restarts["graceful"](l)
		l.ProduceBatch(withID("a", "a2"))
		l.Sleep(time.Second)
		require.Equal(t, []event.DedupLimit{event.LimitRetention}, dedupLimits(l))
	})
}

// The table shrinks to a lower dedup_records only once no record within the higher one needs it,
// since such records may be interleaved. A record without an ID changes nothing.
func TestDedupHorizonShrinksLate(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, DedupRecords: 10})
		horizonAfter := func(messages ...engine.Message) int64 {
			l.ProduceBatch(messages...)
			l.Sleep(time.Second)
			return firstPartition(l).Dedup().Load().Horizon()
		}
		require.EqualValues(t, 10, horizonAfter(withID("a", "a")))
		setDedup(l, time.Minute, 2)
		require.EqualValues(t, 10, horizonAfter(withID("b", "b")))
		require.EqualValues(t, 10, horizonAfter(enginetest.Delayed(10, 0)...))
		require.EqualValues(t, 10, horizonAfter(enginetest.Delayed(1, 0)...))
		require.EqualValues(t, 2, horizonAfter(withID("c", "c")))
	})
}

// Commits without IDs, as from other nodes, do not prolong the wait for a bad sector.
func TestPlainCommitsProveNoOriginalReadable(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{SegmentBytes: 4 << 10, CacheBytes: 1}))
		l.CreateTopic(enginetest.TrackedSpec)
		for _, id := range []string{"a", "b", "c"} {
			l.ProduceBatch(withID(id, strings.Repeat("x", 5<<10)))
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
		l.Machine.SetFaults(sim.FaultPlan{ReadEIO: 1e6, Only: enginetest.HasSuffix("00.log")})
		l.ProduceBatch(withID("a", "a2"))
		for range 3 * partition.DedupReadTimeout / time.Second {
			l.Sleep(time.Second)
			l.Call(func(*engine.Core) {
				_, err := firstPartition(l).Commit(routing.Commit{Records: []segment.Record{{Payload: []byte("plain")}}})
				require.NoError(t, err)
			})
		}
		require.Contains(t, delivered(l), "a2")
	})
}
