package partition_test

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/age"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/private"
	"narad/env"
	"narad/internal/record"
	"narad/internal/testutil/testsize"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
)

func isOpening(v engine.Event) bool {
	log, ok := v.(event.Log)
	_, opened := log.Event.(segment.Recovered)
	return ok && opened
}

// RET-03, RET-05, RET-06, INF-32, INF-33, COM-60, FAIL-32, Q-02: on a quiet topic a message is
// removed soon after its retention. Lagging consumers skip to the oldest remaining message in one
// step, which is reported once and survives a crash.
func TestRetentionOnAQuietTopic(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it simulates many hours
	for _, stop := range []sim.CrashKind{sim.ProcessCrash, sim.PowerFailure} {
		enginetest.RunForHours(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.HourlySpec(time.Minute))
			start := l.World.Now()
			l.Produce("t", "a", "b", "c")
			d := l.MustConsume("t") // a stays leased until it is removed
			l.Sleep(time.Hour - l.Since(start) - time.Second)
			require.Empty(t, l.Reported(isRemoval))
			l.Call(func(e *engine.Core) {
				_, err := e.Replay("t", 0, 0)
				require.NoError(t, err)
			})
			// Wait until the last record is an hour old and a round has passed.
			l.Sleep(62*time.Minute - l.Since(start) + time.Hour/2)
			require.Equal(t, []engine.Event{event.RetentionRemoved{
				Key: engine.Key{Topic: "t", Partition: 0}, Incarnation: l.Reported(isRemoval)[0].(event.RetentionRemoved).Incarnation, Segments: 1, Records: 3,
				Bytes: l.Reported(isRemoval)[0].(event.RetentionRemoved).Bytes, Oldest: 3,
			}}, l.Reported(isRemoval))
			l.Produce("t", "d", "e")
			l.Sleep(time.Second) // until they are committed
			l.Call(func(e *engine.Core) {
				for offset := range int64(3) {
					_, err := e.Replay("t", 0, offset)
					require.ErrorIs(t, err, engine.ErrOffsetGone)
				}
				_, err := e.Replay("t", 0, 3)
				require.NoError(t, err)
			})
			require.Empty(t, l.Reported(isJump))
			next := l.MustConsume("t")
			require.Equal(t, "d", string(next.Payload))
			require.Equal(t, int64(3), next.Offset)
			require.Equal(t, []engine.Event{event.FrontierJumped{Key: engine.Key{Topic: "t", Partition: 0}, From: -1, Oldest: 3}}, l.Reported(isJump))
			require.ErrorIs(t, l.Ack(d), engine.ErrLeaseGone)

			l.Sleep(3 * time.Second) // the committer writes the jump like an ack
			if stop == sim.PowerFailure {
				l.Machine.PowerLoss()
			} else {
				l.Machine.CrashProcess()
			}
			l.MustBoot()
			l.Events = nil
			again := l.MustConsume("t")
			require.Equal(t, int64(3), again.Offset)
			require.Empty(t, l.Reported(isJump), "the jump was persisted")
			require.NoError(t, l.Ack(again))
			require.NoError(t, l.Ack(l.MustConsume("t")))
			l.Sleep(2 * time.Hour)
			_, err := l.Consume("t", 0)
			require.ErrorIs(t, err, engine.ErrEmpty)
			require.Equal(t, int64(5), l.Oldest(), "acked messages go as well")
			l.Produce("t", "f")
			require.Equal(t, int64(5), l.MustConsume("t").Offset, "offsets never restart")
		})
	}
}

// RET-03, RET-04, RET-05: under steady traffic, nothing is removed within an hour and nothing
// remains after two.
func TestRetentionUnderTraffic(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{SegmentBytes: 4096}))
		l.CreateTopic(enginetest.HourlySpec(time.Minute))
		var written []env.Instant
		for range 200 {
			l.Produce("t", string(make([]byte, 500)))
			written = append(written, l.World.Now())
			l.Sleep(90 * time.Second)
			oldest := l.Oldest()
			now := l.World.Now()
			if oldest > 0 {
				require.GreaterOrEqual(t, now.Sub(written[oldest-1]), time.Hour)
			}
			if int(oldest) < len(written) {
				require.LessOrEqual(t, now.Sub(written[oldest]), 2*time.Hour+2*time.Minute)
			}
		}
		require.Greater(t, len(l.Reported(isRemoval)), 10)
	})
}

// RET-10: without a retention, nothing is removed.
func TestRetentionZeroKeepsEverything(t *testing.T) {
	testsize.Require(t, testsize.Medium) // simulates many hours
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		l.Produce("t", "a")
		l.Sleep(8 * time.Hour)
		require.Zero(t, l.Oldest())
		require.Equal(t, "a", string(l.MustConsume("t").Payload))
	})
}

// Closed partitions are checked without being opened, opened only when something has expired, and
// closed again. This also works after a restart and for partitions that are never used.
func TestRetentionOfClosedPartitions(t *testing.T) {
	testsize.Require(t, testsize.Medium) // simulates many hours
	isClosing := func(v engine.Event) bool {
		log, ok := v.(event.Log)
		_, closed := log.Event.(segment.Closed)
		return ok && closed
	}
	for _, restart := range []bool{false, true} {
		enginetest.RunForHours(t, func(l *enginetest.Lab) {
			o := engine.Options{IdleAfter: 10 * time.Second}
			require.NoError(t, l.Boot(o))
			spec := enginetest.HourlySpec(time.Second)
			spec.Partitions = 3
			l.CreateTopic(spec)
			l.Produce("t", "a", "b") // in two of three partitions
			l.Sleep(time.Minute)
			require.Len(t, l.Reported(isClosing), 2)
			if restart {
				l.Close()
				require.NoError(t, l.Boot(o))
			}
			l.Events = nil
			l.Sleep(58 * time.Minute)
			require.Empty(t, l.Reported(isOpening))
			l.Sleep(7 * time.Minute)
			require.Len(t, l.Reported(isOpening), 2)
			require.Len(t, l.Reported(isClosing), 2)
			require.Len(t, l.Reported(isRemoval), 2)
			l.Sleep(4 * time.Hour)
			require.Len(t, l.Reported(isOpening), 2, "an empty log is left alone")
			l.Produce("t", "c")
			l.Sleep(time.Minute)
			require.Len(t, l.Reported(isClosing), 3)
			l.Sleep(time.Hour + 6*time.Minute)
			require.Len(t, l.Reported(isRemoval), 3)
		})
	}
}

// closedLog gives the topic t a closed log with one message, which a cutoff of allExpired removes.
func closedLog(l *enginetest.Lab) *partition.Partition {
	l.MustBoot()
	l.CreateTopic(enginetest.HourlySpec(time.Hour))
	l.Produce("t", "a")
	l.Sleep(time.Second) // or the next process would open the log to dispatch it
	l.Close()
	l.MustBoot()
	l.Sleep(time.Second)
	return firstPartition(l)
}

const allExpired = math.MaxInt64 / 2

// Whichever call fails, even one that poisons the log, the next round completes the removal.
func TestRetentionRecoversFromEveryFault(t *testing.T) {
	for call, injected := 1, true; injected; call++ {
		for _, open := range []bool{false, true} {
			enginetest.Run(t, func(l *enginetest.Lab) {
				p := closedLog(l)
				if open {
					l.Oldest()
				}
				l.Machine.ArmFault(sim.FailRetryable, sim.OpAny, "", call)
				l.Call(func(*engine.Core) { p.Retain(allExpired, true) })
				if !open { // which takes more calls
					injected = l.Machine.Armed() == 0
				}
				l.Machine.ClearFaults()
				l.Call(func(*engine.Core) { p.Retain(allExpired, true) })
				require.EqualValues(t, 1, l.Oldest(), "call %d", call)
			})
		}
	}
}

// Other tasks may use, close or retire a partition between the steps of a round.
func TestRetentionYieldsToOtherTasks(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		p := closedLog(l)
		released := l.Start(func(*engine.Core) { holdOpenMu(l, time.Second) })
		l.Sleep(time.Millisecond)
		l.Call(func(*engine.Core) { require.False(t, p.Retain(allExpired, true), "it is in use") })
		released()
		l.Call(func(e *engine.Core) {
			require.False(t, p.Retain(allExpired, false), "it waits for a cold round")
			p.Stamp(e.Env().Now().Add(time.Second))
			require.True(t, p.RetainClosed(allExpired))
			require.EqualValues(t, partition.UnknownExpiry, p.Expiry().Load(), "the open log may get records")
			require.False(t, p.RetainClosed(allExpired))
			require.EqualValues(t, partition.UnknownExpiry, p.Expiry().Load())
		})
		l.Produce("t", "b")
		l.MustConsume("t")
		l.Sleep(2 * time.Second)
		l.Call(func(e *engine.Core) {
			log := p.Log()
			require.False(t, p.CloseUnused(log, e.Env().Now()), "it has a lease")
			require.NoError(t, e.DeleteTopic("t"))
			_, err := p.RetainLog(log, allExpired)
			require.ErrorIs(t, err, segment.ErrClosed)
			require.False(t, p.RetainClosed(allExpired))
		})
		require.Zero(t, enginetest.Count[event.RetentionFailed](l))
	})
}

// RET-03, Q-53: clock jumps never cause early removal.
func TestRetentionWithClockJumps(t *testing.T) {
	testsize.Require(t, testsize.Medium) // simulates many hours
	for _, jump := range []time.Duration{time.Hour, 10 * time.Hour, -time.Hour} {
		for _, cold := range []bool{false, true} {
			enginetest.RunForHours(t, func(l *enginetest.Lab) {
				o := engine.Options{}
				if cold {
					o.IdleAfter = 10 * time.Second
				}
				require.NoError(t, l.Boot(o))
				l.CreateTopic(enginetest.HourlySpec(time.Second))
				start := l.World.Now()
				l.Produce("t", "a")
				l.Sleep(10 * time.Minute)
				l.Machine.JumpWall(jump)
				l.Sleep(10 * time.Second)
				l.Produce("t", "b") // stamped after the jump
				l.Sleep(time.Hour - l.Since(start) - time.Second)
				require.Empty(t, l.Reported(isRemoval))
				l.Sleep(2*time.Hour + 15*time.Minute + max(0, -jump) - l.Since(start))
				require.NotEmpty(t, l.Reported(isRemoval))
				require.Equal(t, int64(2), l.Oldest())
			})
		}
	}
}

// A changed retention takes effect in the next round.
func TestRetentionAltered(t *testing.T) {
	testsize.Require(t, testsize.Medium) // simulates many hours
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		l.Produce("t", "a")
		l.Sleep(10 * time.Hour)
		require.Zero(t, l.Oldest())
		alter := func(hours int64) error {
			var err error
			l.Call(func(e *engine.Core) {
				ms := hours * 3_600_000
				_, err = e.AlterTopic("t", engine.TopicPatch{Retention: new(time.Duration(ms) * time.Millisecond)})
			})
			return err
		}
		require.NoError(t, alter(20))
		l.Sleep(time.Hour)
		require.Zero(t, l.Oldest())
		require.NoError(t, alter(2))
		l.Sleep(2 * time.Minute)
		require.Equal(t, int64(1), l.Oldest())
	})
}

// INF-34: a consumer racing with retention gets either the record or the next remaining one.
func TestRetentionUnderConsumers(t *testing.T) {
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{SegmentBytes: 4096}))
		l.CreateTopic(enginetest.HourlySpec(time.Hour))
		for range 30 {
			l.Produce("t", string(make([]byte, 1000)))
			l.Sleep(time.Minute)
		}
		l.Sleep(31*time.Minute + 30*time.Second)
		got := map[int64]bool{}
		for range 60 { // two consumers, while segments are removed one by one
			waits := []func(){}
			for range 2 {
				waits = append(waits, l.Start(func(e *engine.Core) {
					d, err := e.Consume(&private.ConsumeRequest{Topic: "t"})
					if err != nil {
						require.ErrorIs(t, err, engine.ErrEmpty)
						return
					}
					require.False(t, got[d.Offset], "leased twice")
					got[d.Offset] = true
				}))
			}
			for _, wait := range waits {
				wait()
			}
			l.Sleep(20 * time.Second)
		}
		require.NotEmpty(t, got)
	})
}

// New frames use the configured codec, and frames in other codecs stay readable.
func TestCodecOption(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		text := fmt.Sprintf("%2000d", 1)
		for i, codec := range []record.Codec{record.CodecNone, record.CodecZstd, record.CodecNone} {
			require.NoError(t, l.Boot(engine.Options{Codec: codec}))
			if i == 0 {
				l.CreateTopic(enginetest.PlainSpec(time.Minute))
			}
			l.Events = nil
			l.Produce("t", text)
			l.Sleep(time.Second)
			size := int64(0)
			for _, v := range l.Events {
				if log, ok := v.(event.Log); ok {
					if c, ok := log.Event.(segment.Committed); ok {
						size += c.Bytes
					}
				}
			}
			require.Equal(t, codec == record.CodecZstd, size < 200, "%d bytes", size)
			l.Close()
		}
		l.MustBoot()
		for range 3 {
			require.Equal(t, text, string(l.MustConsume("t").Payload))
		}
	})
	require.ErrorIs(t, engine.Options{Codec: 2}.Validate(), engine.ErrInvalid)
	require.ErrorIs(t, engine.Options{RetentionInterval: time.Millisecond}.Validate(), engine.ErrInvalid)
	require.ErrorIs(t, engine.Options{ColdRetentionInterval: time.Second}.Validate(), engine.ErrInvalid)
}

// RET-03: regardless of wall clock jumps, downtime or how the node stops, a message is removed when
// it has been stored for its retention and not before (RET-05).
func TestRetentionClocksAndRestarts(t *testing.T) {
	testsize.Require(t, testsize.Medium) // simulates many hours
	years := 56 * 365 * 24 * time.Hour
	stops := map[string]func(l *enginetest.Lab){
		"graceful": func(l *enginetest.Lab) { l.Close() },
		"kill":     func(l *enginetest.Lab) { l.Machine.CrashProcess() },
		"power":    func(l *enginetest.Lab) { l.Machine.PowerLoss() },
	}
	clocks := map[string]struct{ up, down, later time.Duration }{
		"set right while up":                  {up: 10 * time.Hour},
		"set while down":                      {down: 10 * time.Hour},
		"set back while up":                   {up: -10 * time.Hour},
		"set back while down":                 {down: -10 * time.Hour},
		"in 1970 at the start, right later":   {down: -years, later: years},
		"years ahead at the start, and later": {down: years, later: -years},
		"set there and back":                  {up: 10 * time.Hour, down: -10 * time.Hour, later: 10 * time.Hour},
	}
	cases := 0
	for _, how := range slices.Sorted(maps.Keys(stops)) {
		for _, name := range slices.Sorted(maps.Keys(clocks)) {
			if cases++; cases != 10 && !testsize.AtLeast(testsize.Long) {
				continue // each case simulates 21 hours
			}
			stop, c := stops[how], clocks[name]
			t.Run(how+" "+name, func(t *testing.T) {
				enginetest.RunForHours(t, func(l *enginetest.Lab) {
					require.NoError(t, l.Boot(engine.Options{}))
					l.CreateTopic(enginetest.HourlySpec(time.Second))
					l.Produce("t", "a")
					start := l.World.Now()
					l.Sleep(time.Minute)
					l.Machine.JumpWall(c.up)
					l.Sleep(5*time.Minute + 10*time.Second)
					stop(l)
					l.Machine.JumpWall(c.down)
					require.NoError(t, l.Boot(engine.Options{}))
					d, err := l.Consume("t", time.Second)
					require.NoError(t, err)
					require.NotNil(t, d)
					l.Sleep(5 * time.Minute)
					l.Machine.JumpWall(c.later)
					l.Produce("t", "b")
					l.Sleep(time.Hour - l.Since(start) - 2*time.Second)
					require.Empty(t, l.Reported(isRemoval))
					l.Sleep(20 * time.Hour) // covers the largest backward jump
					require.NotEmpty(t, l.Reported(isRemoval))
				})
			})
		}
	}
}

// A corrupt clock file makes no message look old, and is rewritten.
func TestDamagedClockFile(t *testing.T) {
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{}))
		l.CreateTopic(enginetest.HourlySpec(time.Second))
		l.Produce("t", "a")
		l.Sleep(10 * time.Minute)
		l.Close()
		path := fmt.Sprint("data/", age.MarkName)
		_, ino, err := l.Machine.Disk().Lookup(l.Machine.Disk().Root(), path)
		require.NoError(t, err)
		err = l.Machine.Disk().WriteAt(ino, []byte("x"), 20)
		require.NoError(t, err)
		l.Machine.JumpWall(10 * time.Hour)
		require.NoError(t, l.Boot(engine.Options{}))
		require.Equal(t, 1, enginetest.Count[event.ClockMarkIgnored](l))
		require.NotNil(t, l.MustConsume("t"))
		l.Sleep(45 * time.Minute)
		require.Empty(t, l.Reported(isRemoval))
		l.Sleep(2 * time.Hour)
		require.NotEmpty(t, l.Reported(isRemoval))
	})
}

// A commit that was admitted before a cold round may pick up the log that the round has opened.
func TestColdRoundClosesNoLogUnderACommit(t *testing.T) {
	for _, committing := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(0))
			l.ProduceInto(0, []byte("old"))
			enginetest.Restarts["graceful"](l)
			l.Sleep(time.Second)
			l.Call(func(e *engine.Core) {
				p := firstPartition(l)
				if committing {
					require.NoError(t, p.BeginCommit(0))
					defer p.EndCommit()
				}
				require.True(t, p.Retain(e.Env().Wall().UnixMilli(), true))
				log, _, _ := p.Opened()
				require.Equal(t, committing, log != nil)
			})
		})
	}
}

// A cold round counts the logs that it opens, and has a closed ledger count what it has lost.
func TestColdRoundReportsWhatItRemoved(t *testing.T) {
	enginetest.RunForHours(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Retention: time.Hour, Expire: true})
		l.Produce("t", "a")
		l.Sleep(time.Second)
		enginetest.Restarts["graceful"](l)
		l.Sleep(70 * time.Minute)
		require.Len(t, l.Reported(func(v engine.Event) bool {
			run, ok := v.(event.RetentionRun)
			return ok && run.Cold && run.Opened == 1
		}), 1)
		require.Contains(t, l.Events, event.OpenExpired{Key: engine.Key{Topic: "t"}, Count: 1})
	})
}

// LOG-25: a failed log waits for retention before it closes. Until then nothing else may use its
// directory: a second log would list segments that the first is removing.
func TestFailedLogIsClosedBeforeTheNextUse(t *testing.T) {
	for name, use := range map[string]func(*partition.Partition) error{
		"open":  func(p *partition.Partition) error { _, err := p.Open(); return err },
		"close": (*partition.Partition).Close,
	} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(0))
			l.ProduceInto(0, []byte("a"))
			l.Call(func(e *engine.Core) {
				p, closing := firstPartition(l), e.Env().NewEvent()
				failed, err := p.Open()
				require.NoError(t, err)
				l.Machine.Hold = func(point string) time.Duration {
					if closing.IsSet() || point != "segment: closed, files still open" {
						return 0
					}
					closing.Set()
					return 2 * time.Second
				}
				e.Env().NewGroup().Go("commit", func() { p.DropLog(failed) })
				closing.Wait()
				began := e.Env().Now()
				require.NoError(t, use(p), name)
				require.Greater(t, e.Env().Now().Sub(began), time.Second, name)
			})
		})
	}
}

func isJump(v engine.Event) bool { _, ok := v.(event.FrontierJumped); return ok }
