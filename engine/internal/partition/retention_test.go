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
	for _, stop := range []sim.CrashKind{sim.ProcessCrash, sim.PowerFailure} {
		inHours(t, func(l *lab) {
			l.mustBoot()
			l.topic(hourly(time.Minute))
			start := l.w.Now()
			l.produce("t", "a", "b", "c")
			d := l.mustConsume("t") // a stays leased until it is removed
			l.sleep(time.Hour - l.since(start) - time.Second)
			require.Empty(t, l.reported(isRemoval))
			l.call(func(e *core) {
				_, err := e.Replay("t", 0, 0)
				require.NoError(t, err)
			})
			// Wait until the last record is an hour old and a round has passed.
			l.sleep(62*time.Minute - l.since(start) + time.Hour/2)
			require.Equal(t, []engine.Event{event.RetentionRemoved{
				Key: engine.Key{Topic: "t", Partition: 0}, Incarnation: l.reported(isRemoval)[0].(event.RetentionRemoved).Incarnation, Segments: 1, Records: 3,
				Bytes: l.reported(isRemoval)[0].(event.RetentionRemoved).Bytes, Oldest: 3,
			}}, l.reported(isRemoval))
			l.produce("t", "d", "e")
			l.sleep(time.Second) // until they are committed
			l.call(func(e *core) {
				for offset := range int64(3) {
					_, err := e.Replay("t", 0, offset)
					require.ErrorIs(t, err, engine.ErrOffsetGone)
				}
				_, err := e.Replay("t", 0, 3)
				require.NoError(t, err)
			})
			require.Empty(t, l.reported(isJump))
			next := l.mustConsume("t")
			require.Equal(t, "d", string(next.Payload))
			require.Equal(t, int64(3), next.Offset)
			require.Equal(t, []engine.Event{event.FrontierJumped{Key: engine.Key{Topic: "t", Partition: 0}, From: -1, Oldest: 3}}, l.reported(isJump))
			require.ErrorIs(t, l.ack(d), engine.ErrLeaseGone)

			l.sleep(3 * time.Second) // the committer writes the jump like an ack
			if stop == sim.PowerFailure {
				l.m.PowerLoss()
			} else {
				l.m.CrashProcess()
			}
			l.mustBoot()
			l.events = nil
			again := l.mustConsume("t")
			require.Equal(t, int64(3), again.Offset)
			require.Empty(t, l.reported(isJump), "the jump was persisted")
			require.NoError(t, l.ack(again))
			require.NoError(t, l.ack(l.mustConsume("t")))
			l.sleep(2 * time.Hour)
			_, err := l.consume("t", 0)
			require.ErrorIs(t, err, engine.ErrEmpty)
			require.Equal(t, int64(5), l.oldest(), "acked messages go as well")
			l.produce("t", "f")
			require.Equal(t, int64(5), l.mustConsume("t").Offset, "offsets never restart")
		})
	}
}

// RET-03, RET-04, RET-05: under steady traffic, nothing is removed within an hour and nothing
// remains after two.
func TestRetentionUnderTraffic(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	inHours(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{SegmentBytes: 4096}))
		l.topic(hourly(time.Minute))
		var written []env.Instant
		for range 200 {
			l.produce("t", string(make([]byte, 500)))
			written = append(written, l.w.Now())
			l.sleep(90 * time.Second)
			oldest := l.oldest()
			now := l.w.Now()
			if oldest > 0 {
				require.GreaterOrEqual(t, now.Sub(written[oldest-1]), time.Hour)
			}
			if int(oldest) < len(written) {
				require.LessOrEqual(t, now.Sub(written[oldest]), 2*time.Hour+2*time.Minute)
			}
		}
		require.Greater(t, len(l.reported(isRemoval)), 10)
	})
}

// RET-10: without a retention, nothing is removed.
func TestRetentionZeroKeepsEverything(t *testing.T) {
	testsize.Require(t, testsize.Medium) // simulates many hours
	inHours(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(time.Minute))
		l.produce("t", "a")
		l.sleep(8 * time.Hour)
		require.Zero(t, l.oldest())
		require.Equal(t, "a", string(l.mustConsume("t").Payload))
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
		inHours(t, func(l *lab) {
			o := engine.Options{IdleAfter: 10 * time.Second}
			require.NoError(t, l.boot(o))
			spec := hourly(time.Second)
			spec.Partitions = 3
			l.topic(spec)
			l.produce("t", "a", "b") // in two of three partitions
			l.sleep(time.Minute)
			require.Len(t, l.reported(isClosing), 2)
			if restart {
				l.close()
				require.NoError(t, l.boot(o))
			}
			l.events = nil
			l.sleep(58 * time.Minute)
			require.Empty(t, l.reported(isOpening))
			l.sleep(7 * time.Minute)
			require.Len(t, l.reported(isOpening), 2)
			require.Len(t, l.reported(isClosing), 2)
			require.Len(t, l.reported(isRemoval), 2)
			l.sleep(4 * time.Hour)
			require.Len(t, l.reported(isOpening), 2, "an empty log is left alone")
			l.produce("t", "c")
			l.sleep(time.Minute)
			require.Len(t, l.reported(isClosing), 3)
			l.sleep(time.Hour + 6*time.Minute)
			require.Len(t, l.reported(isRemoval), 3)
		})
	}
}

// closedLog gives the topic t a closed log with one message, which a cutoff of allExpired removes.
func (l *lab) closedLog() *partition.Partition {
	l.mustBoot()
	l.topic(hourly(time.Hour))
	l.produce("t", "a")
	l.sleep(time.Second) // or the next process would open the log to dispatch it
	l.close()
	l.mustBoot()
	l.sleep(time.Second)
	return l.partition()
}

const allExpired = math.MaxInt64 / 2

// Whichever call fails, even one that poisons the log, the next round completes the removal.
func TestRetentionRecoversFromEveryFault(t *testing.T) {
	for call, injected := 1, true; injected; call++ {
		for _, open := range []bool{false, true} {
			inWorld(t, func(l *lab) {
				p := l.closedLog()
				if open {
					l.oldest()
				}
				l.m.ArmFault(sim.FailRetryable, sim.OpAny, "", call)
				l.call(func(*core) { p.Retain(allExpired, true) })
				if !open { // which takes more calls
					injected = l.m.Armed() == 0
				}
				l.m.ClearFaults()
				l.call(func(*core) { p.Retain(allExpired, true) })
				require.EqualValues(t, 1, l.oldest(), "call %d", call)
			})
		}
	}
}

// Other tasks may use, close or retire a partition between the steps of a round.
func TestRetentionYieldsToOtherTasks(t *testing.T) {
	inWorld(t, func(l *lab) {
		p := l.closedLog()
		released := l.start(func(*core) { l.holdOpenMu(time.Second) })
		l.sleep(time.Millisecond)
		l.call(func(*core) { require.False(t, p.Retain(allExpired, true), "it is in use") })
		released()
		l.call(func(e *core) {
			require.False(t, p.Retain(allExpired, false), "it waits for a cold round")
			p.Stamp(envOf(e).Now().Add(time.Second))
			require.True(t, p.RetainClosed(allExpired))
			require.EqualValues(t, partition.UnknownExpiry, p.Expiry().Load(), "the open log may get records")
			require.False(t, p.RetainClosed(allExpired))
			require.EqualValues(t, partition.UnknownExpiry, p.Expiry().Load())
		})
		l.produce("t", "b")
		l.mustConsume("t")
		l.sleep(2 * time.Second)
		l.call(func(e *core) {
			log := p.Log()
			require.False(t, p.CloseUnused(log, envOf(e).Now()), "it has a lease")
			require.NoError(t, e.DeleteTopic("t"))
			_, err := p.RetainLog(log, allExpired)
			require.ErrorIs(t, err, segment.ErrClosed)
			require.False(t, p.RetainClosed(allExpired))
		})
		require.Zero(t, count[event.RetentionFailed](l))
	})
}

// RET-03, Q-53: clock jumps never cause early removal.
func TestRetentionWithClockJumps(t *testing.T) {
	testsize.Require(t, testsize.Medium) // simulates many hours
	for _, jump := range []time.Duration{time.Hour, 10 * time.Hour, -time.Hour} {
		for _, cold := range []bool{false, true} {
			inHours(t, func(l *lab) {
				o := engine.Options{}
				if cold {
					o.IdleAfter = 10 * time.Second
				}
				require.NoError(t, l.boot(o))
				l.topic(hourly(time.Second))
				start := l.w.Now()
				l.produce("t", "a")
				l.sleep(10 * time.Minute)
				l.m.JumpWall(jump)
				l.sleep(10 * time.Second)
				l.produce("t", "b") // stamped after the jump
				l.sleep(time.Hour - l.since(start) - time.Second)
				require.Empty(t, l.reported(isRemoval))
				l.sleep(2*time.Hour + 15*time.Minute + max(0, -jump) - l.since(start))
				require.NotEmpty(t, l.reported(isRemoval))
				require.Equal(t, int64(2), l.oldest())
			})
		}
	}
}

// A changed retention takes effect in the next round.
func TestRetentionAltered(t *testing.T) {
	testsize.Require(t, testsize.Medium) // simulates many hours
	inHours(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(time.Minute))
		l.produce("t", "a")
		l.sleep(10 * time.Hour)
		require.Zero(t, l.oldest())
		alter := func(hours int64) error {
			var err error
			l.call(func(e *core) {
				ms := hours * 3_600_000
				_, err = e.AlterTopic("t", engine.TopicPatch{Retention: new(time.Duration(ms) * time.Millisecond)})
			})
			return err
		}
		require.NoError(t, alter(20))
		l.sleep(time.Hour)
		require.Zero(t, l.oldest())
		require.NoError(t, alter(2))
		l.sleep(2 * time.Minute)
		require.Equal(t, int64(1), l.oldest())
	})
}

// INF-34: a consumer racing with retention gets either the record or the next remaining one.
func TestRetentionUnderConsumers(t *testing.T) {
	inHours(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{SegmentBytes: 4096}))
		l.topic(hourly(time.Hour))
		for range 30 {
			l.produce("t", string(make([]byte, 1000)))
			l.sleep(time.Minute)
		}
		l.sleep(31*time.Minute + 30*time.Second)
		got := map[int64]bool{}
		for range 60 { // two consumers, while segments are removed one by one
			waits := []func(){}
			for range 2 {
				waits = append(waits, l.start(func(e *core) {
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
			l.sleep(20 * time.Second)
		}
		require.NotEmpty(t, got)
	})
}

// New frames use the configured codec, and frames in other codecs stay readable.
func TestCodecOption(t *testing.T) {
	inWorld(t, func(l *lab) {
		text := fmt.Sprintf("%2000d", 1)
		for i, codec := range []record.Codec{record.CodecNone, record.CodecZstd, record.CodecNone} {
			require.NoError(t, l.boot(engine.Options{Codec: codec}))
			if i == 0 {
				l.topic(one(time.Minute))
			}
			l.events = nil
			l.produce("t", text)
			l.sleep(time.Second)
			size := int64(0)
			for _, v := range l.events {
				if log, ok := v.(event.Log); ok {
					if c, ok := log.Event.(segment.Committed); ok {
						size += c.Bytes
					}
				}
			}
			require.Equal(t, codec == record.CodecZstd, size < 200, "%d bytes", size)
			l.close()
		}
		l.mustBoot()
		for range 3 {
			require.Equal(t, text, string(l.mustConsume("t").Payload))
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
	stops := map[string]func(l *lab){
		"graceful": func(l *lab) { l.close() },
		"kill":     func(l *lab) { l.m.CrashProcess() },
		"power":    func(l *lab) { l.m.PowerLoss() },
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
				inHours(t, func(l *lab) {
					require.NoError(t, l.boot(engine.Options{}))
					l.topic(hourly(time.Second))
					l.produce("t", "a")
					start := l.w.Now()
					l.sleep(time.Minute)
					l.m.JumpWall(c.up)
					l.sleep(5*time.Minute + 10*time.Second)
					stop(l)
					l.m.JumpWall(c.down)
					require.NoError(t, l.boot(engine.Options{}))
					d, err := l.consume("t", time.Second)
					require.NoError(t, err)
					require.NotNil(t, d)
					l.sleep(5 * time.Minute)
					l.m.JumpWall(c.later)
					l.produce("t", "b")
					l.sleep(time.Hour - l.since(start) - 2*time.Second)
					require.Empty(t, l.reported(isRemoval))
					l.sleep(20 * time.Hour) // covers the largest backward jump
					require.NotEmpty(t, l.reported(isRemoval))
				})
			})
		}
	}
}

// A corrupt clock file makes no message look old, and is rewritten.
func TestDamagedClockFile(t *testing.T) {
	inHours(t, func(l *lab) {
		require.NoError(t, l.boot(engine.Options{}))
		l.topic(hourly(time.Second))
		l.produce("t", "a")
		l.sleep(10 * time.Minute)
		l.close()
		path := fmt.Sprint("data/", age.MarkName)
		_, ino, err := l.m.Disk().Lookup(l.m.Disk().Root(), path)
		require.NoError(t, err)
		err = l.m.Disk().WriteAt(ino, []byte("x"), 20)
		require.NoError(t, err)
		l.m.JumpWall(10 * time.Hour)
		require.NoError(t, l.boot(engine.Options{}))
		require.Equal(t, 1, count[event.ClockMarkIgnored](l))
		require.NotNil(t, l.mustConsume("t"))
		l.sleep(45 * time.Minute)
		require.Empty(t, l.reported(isRemoval))
		l.sleep(2 * time.Hour)
		require.NotEmpty(t, l.reported(isRemoval))
	})
}

// A commit that was admitted before a cold round may pick up the log that the round has opened.
func TestColdRoundClosesNoLogUnderACommit(t *testing.T) {
	for _, committing := range []bool{false, true} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(one(0))
			l.into(0, []byte("old"))
			stops["graceful"](l)
			l.sleep(time.Second)
			l.call(func(e *core) {
				p := l.first()
				if committing {
					require.NoError(t, p.BeginCommit(0))
					defer p.EndCommit()
				}
				require.True(t, p.Retain(envOf(e).Wall().UnixMilli(), true))
				log, _, _ := p.Opened()
				require.Equal(t, committing, log != nil)
			})
		})
	}
}

// A cold round counts the logs that it opens, and has a closed ledger count what it has lost.
func TestColdRoundReportsWhatItRemoved(t *testing.T) {
	inHours(t, func(l *lab) {
		l.mustBoot()
		l.topic(engine.TopicSpec{Name: "t", Partitions: 1, Retention: time.Hour, Expire: true})
		l.produce("t", "a")
		l.sleep(time.Second)
		stops["graceful"](l)
		l.sleep(70 * time.Minute)
		require.Len(t, l.reported(func(v engine.Event) bool {
			run, ok := v.(event.RetentionRun)
			return ok && run.Cold && run.Opened == 1
		}), 1)
		require.Contains(t, l.events, event.OpenExpired{Key: engine.Key{Topic: "t"}, Count: 1})
	})
}

// LOG-25: a failed log waits for retention before it closes. Until then nothing else may use its
// directory: a second log would list segments that the first is removing.
func TestFailedLogIsClosedBeforeTheNextUse(t *testing.T) {
	for name, use := range map[string]func(*partition.Partition) error{
		"open":  func(p *partition.Partition) error { _, err := p.Open(); return err },
		"close": (*partition.Partition).Close,
	} {
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.topic(one(0))
			l.into(0, []byte("a"))
			l.call(func(e *core) {
				p, closing := l.first(), envOf(e).NewEvent()
				failed, err := p.Open()
				require.NoError(t, err)
				l.m.Hold = func(point string) time.Duration {
					if closing.IsSet() || point != "segment: closed, files still open" {
						return 0
					}
					closing.Set()
					return 2 * time.Second
				}
				envOf(e).NewGroup().Go("commit", func() { p.DropLog(failed) })
				closing.Wait()
				began := envOf(e).Now()
				require.NoError(t, use(p), name)
				require.Greater(t, envOf(e).Now().Sub(began), time.Second, name)
			})
		})
	}
}

func isJump(v engine.Event) bool { _, ok := v.(event.FrontierJumped); return ok }
