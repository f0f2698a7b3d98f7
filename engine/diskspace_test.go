package engine_test

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/engine/space"
	"narad/env/vfs"
	"narad/internal/testutil/testsize"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
	"narad/wal"
)

// walFailures returns how many times the WAL has failed.
func walFailures(l *enginetest.Lab) (n int) {
	for _, v := range l.Events {
		if w, ok := v.(event.WAL); ok {
			if _, failed := w.Event.(wal.Failed); failed {
				n++
			}
		}
	}
	return n
}

// When producers fill the disk, they get ErrDiskFull before the WAL fails. Everything else keeps
// working, and produces resume once a topic is deleted.
func TestProducersStopAboveTheFloor(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.Machine.Disk().SetCapacity(64 * enginetest.MiB)
		require.NoError(t, l.Boot(engine.Options{MinFreeBytes: 8 * enginetest.MiB, SegmentBytes: enginetest.MiB, WALSegmentBytes: enginetest.MiB}))
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		l.CreateTopic(engine.TopicSpec{Name: "old", Partitions: 1})
		produce := func(topic string) (n int, err error) {
			l.Call(func(e *engine.Core) {
				for ; err == nil && n < 200; n++ {
					err = e.Produce(engine.Message{Topic: topic, Payload: make([]byte, enginetest.MiB/2)})
				}
			})
			return n, err
		}
		l.Produce("t", "a", "b")
		n, err := produce("old")
		require.ErrorIs(t, err, engine.ErrDiskFull)
		require.NotErrorIs(t, err, engine.ErrOutcomeUnknown, "it was refused before the write")
		require.Greater(t, n, 50)
		l.Call(func(e *engine.Core) {
			require.True(t, e.Ingress().Full)
			require.ErrorIs(t, e.ProduceBatch("t", []engine.Message{{Payload: []byte("x")}}), engine.ErrDiskFull)
			room, err := vfs.SpaceOf(e.Root())
			require.NoError(t, err)
			require.Greater(t, room.Free, int64(4*enginetest.MiB), "something is left for everything else")
		})
		require.NoError(t, l.Ack(l.MustConsume("t")))
		l.Call(func(e *engine.Core) { require.NoError(t, e.DeleteTopic("old")) })
		l.Sleep(5 * time.Second)
		_, err = produce("t")
		require.True(t, err == nil || errors.Is(err, engine.ErrDiskFull))
		require.Equal(t, 1, enginetest.Count[event.DiskHasRoom](l))
		require.Zero(t, walFailures(l))
		require.NoError(t, l.Ack(l.MustConsume("t")))
	})
}

// Another process takes the last free byte. Changes that free space still succeed, acks survive a
// shutdown, the node starts on the full disk, and produces resume without a restart once there is
// room.
func TestFullDiskAllowsFreeingSpace(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		o := engine.Options{SegmentBytes: enginetest.MiB, WALSegmentBytes: enginetest.MiB}
		l.Machine.Disk().SetCapacity(64 * enginetest.MiB)
		require.NoError(t, l.Boot(o))
		l.CreateTopic(engine.TopicSpec{Name: "old", Partitions: 3})
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		l.Produce("t", "a", "b", "c")
		l.Sleep(5 * time.Second) // the reserve is allocated
		empty := l.FillDisk()
		l.Call(func(e *engine.Core) {
			room, err := vfs.SpaceOf(e.Root())
			require.NoError(t, err)
			require.Zero(t, room.Free)
			require.ErrorIs(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: make([]byte, enginetest.MiB/2)}), engine.ErrDiskFull)
		})
		require.NoError(t, l.Ack(l.MustConsume("t")))
		l.Call(func(e *engine.Core) {
			hour := time.Hour.Milliseconds()
			_, err := e.AlterTopic("old", engine.TopicPatch{Retention: new(time.Duration(hour) * time.Millisecond)})
			require.NoError(t, err)
			require.NoError(t, e.DeleteTopic("old"))
		})
		require.NotZero(t, enginetest.Count[event.ReserveRemoved](l))
		l.Close()
		require.NoError(t, l.Boot(o))
		d := l.MustConsume("t")
		require.Equal(t, "b", string(d.Payload), "messages acked on the full disk are not redelivered")
		require.NoError(t, l.Ack(d))
		empty()
		l.Sleep(3 * time.Second)
		l.Produce("t", "d")
		require.Zero(t, walFailures(l))
		l.Close()
	})
}

// For a while, any operation may randomly hit a full disk. No failure is permanent: once there is
// room everything resumes without a restart, and no ack is lost.
func TestNoSpaceIsNeverPermanent(t *testing.T) {
	for _, rate := range []int{30_000, 300_000, 1_000_000} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(engine.Options{SegmentBytes: 8192, WALSegmentBytes: 8192}))
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3, Visibility: time.Second})
			stored := 0
			for range 10 {
				l.Machine.SetFaults(sim.FaultPlan{NoSpace: rate})
				for range 20 {
					l.Call(func(e *engine.Core) {
						err := e.Produce(engine.Message{Topic: "t", Payload: make([]byte, 700)})
						if err == nil {
							stored++
						} else {
							require.ErrorIs(t, err, engine.ErrDiskFull)
							require.ErrorIs(t, err, engine.ErrOutcomeUnknown)
						}
						if d, err := e.Consume(&private.ConsumeRequest{Topic: "t"}); err == nil {
							require.NoError(t, e.Ack("t", d.Handle))
							stored--
						}
						e.Env().Sleep(20 * time.Millisecond)
					})
				}
				l.Machine.ClearFaults()
				l.Sleep(2 * time.Second)
				l.Produce("t", "there is room")
				stored++
			}
			require.Zero(t, walFailures(l))
			for ; stored > 0; stored-- {
				require.NoError(t, l.Ack(l.MustConsume("t")))
			}
			l.Close()
			require.NoError(t, l.Boot(engine.Options{}))
			_, err := l.Consume("t", 3*time.Second)
			require.ErrorIs(t, err, engine.ErrEmpty, "acked messages are not redelivered")
		})
	}
}

// Another process takes every byte that becomes free. Acks still reach the disk.
func TestReserveIsReleasedInSteps(t *testing.T) {
	testsize.Require(t, testsize.Long) // refills the disk many times
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.Machine.Disk().SetCapacity(64 * enginetest.MiB)
		require.NoError(t, l.Boot(engine.Options{SegmentBytes: enginetest.MiB, WALSegmentBytes: enginetest.MiB}))
		l.CreateTopic(engine.TopicSpec{Name: "old", Partitions: 1})
		l.CreateTopic(enginetest.PlainSpec(time.Minute))
		l.Produce("t", "a")
		l.Sleep(5 * time.Second)
		empty := l.FillDisk()
		l.Call(func(e *engine.Core) { require.NoError(t, e.DeleteTopic("old")) })
		l.Sleep(5 * time.Second)
		empty()
		l.FillDisk()
		require.NoError(t, l.Ack(l.MustConsume("t")))
		l.Sleep(5 * time.Second)
		require.Equal(t, 2, enginetest.Count[event.ReserveRemoved](l))
		for range 40 {
			empty()
			empty = l.FillDisk()
			l.Call(func(e *engine.Core) { e.MakeRoom() })
		}
		l.Close()
		empty()
		l.FillDisk()
		require.NoError(t, l.Boot(engine.Options{}))
	})
}

// Every message accepted on a filling disk can be consumed without freeing space first.
func TestAcceptedMessagesFitTheirPartition(t *testing.T) {
	for size := 3; size < 9; size++ {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.Machine.Disk().SetCapacity(16 * enginetest.MiB)
			require.NoError(t, l.Boot(engine.Options{}))
			l.CreateTopic(enginetest.PlainSpec(time.Minute))
			accepted := 0
			l.Call(func(e *engine.Core) {
				for e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: make([]byte, size*100_000)}) == nil {
					accepted++
				}
			})
			require.Greater(t, accepted, 5)
			for range accepted {
				require.NoError(t, l.Ack(l.MustConsume("t")))
			}
		})
	}
}

// ProduceBatches stores exactly the messages for which it reports success, also when some are rejected
// and when the disk fills up between the WAL segments that one call spans.
func TestProduceBatchesReportsWhatItStored(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{WALSegmentBytes: 8192}))
		topics := []string{"a", "b", "absent"}
		l.CreateTopic(engine.TopicSpec{Name: "a", Partitions: 1})
		l.CreateTopic(engine.TopicSpec{Name: "b", Partitions: 1})
		stored, split := map[string][]string{}, 0
		unknown := map[string]bool{}
		l.Machine.SetFaults(sim.FaultPlan{NoSpace: 200_000})
		for call := range 40 {
			batches := make([][]engine.Message, 9)
			for i := range batches {
				for k := range 1 + i%2*2 {
					payload := fmt.Appendf(nil, "%d.%d.%-900d", call, i, k)
					batches[i] = append(batches[i], engine.Message{Topic: topics[i%3], Payload: payload})
				}
			}
			const invalid = 3
			batches[invalid][2].Payload = nil
			errs := make([]error, len(batches))
			l.Call(func(e *engine.Core) { e.ProduceBatches(batches, errs) })
			for i, batch := range batches {
				topic := batch[0].Topic
				switch {
				case topic == "absent":
					require.ErrorIs(t, errs[i], engine.ErrTopicNotFound)
				case i == invalid:
					require.ErrorContains(t, errs[i], "message 2: ")
				case errs[i] == nil:
					for _, m := range batch {
						stored[topic] = append(stored[topic], string(m.Payload))
					}
				default:
					require.ErrorIs(t, errs[i], engine.ErrDiskFull)
					for _, m := range batch[:len(batch)-1] {
						unknown[string(m.Payload)] = true // a prefix may be stored
					}
				}
			}
			if errs[0] == nil && errs[7] != nil {
				split++
			}
		}
		require.Positive(t, split)
		l.Machine.ClearFaults()
		l.Sleep(time.Minute)
		for _, topic := range topics[:2] {
			var got []string
			d, err := l.Consume(topic, time.Second)
			for ; err == nil; d, err = l.Consume(topic, time.Second) {
				if !unknown[string(d.Payload)] {
					got = append(got, string(d.Payload))
				}
				require.NoError(t, l.Ack(d))
			}
			require.ErrorIs(t, err, engine.ErrEmpty)
			require.Equal(t, stored[topic], got)
		}
		require.Equal(t, len(stored["a"])+len(stored["b"]), enginetest.Count[event.Accepted](l))
		l.Close()
	})
}

// A batch that meets a full disk between two WAL segments is stored in part. Its error says that
// the outcome is unknown, and its prefix is stored exactly once. (WAL-14)
func TestBatchStoredInPart(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{WALSegmentBytes: 8192}))
		l.CreateTopic(enginetest.PlainSpec(time.Minute))

		const batches, batchSize = 40, 15 // each batch spans two or three segments
		errs := make([]error, batches)
		l.Machine.SetFaults(sim.FaultPlan{NoSpace: 200_000})
		for batch := range batches {
			messages := make([]engine.Message, batchSize)
			for i := range messages {
				messages[i].Payload = fmt.Appendf(nil, "%d %-900d", batch, i)
			}
			l.Call(func(e *engine.Core) { errs[batch] = e.ProduceBatch("t", messages) })
		}
		l.Machine.ClearFaults()
		l.Sleep(time.Minute)

		stored := make([]int, batches)
		for {
			d, err := l.Consume("t", time.Second)
			if errors.Is(err, engine.ErrEmpty) {
				break
			}
			require.NoError(t, err)
			var batch, index int
			_, err = fmt.Sscan(string(d.Payload), &batch, &index)
			require.NoError(t, err)
			require.Equal(t, stored[batch], index, "batch %d is not stored as one prefix", batch)
			stored[batch]++
			require.NoError(t, l.Ack(d))
		}

		inPart := 0
		for batch, err := range errs {
			if err == nil {
				require.Equal(t, batchSize, stored[batch])
				continue
			}
			// Even if nothing was stored: until the rollback is synced, a power loss can undo it.
			require.ErrorIs(t, err, engine.ErrOutcomeUnknown)
			require.ErrorIs(t, err, engine.ErrDiskFull)
			if stored[batch] > 0 {
				inPart++
			}
		}
		require.Positive(t, inPart)
		l.Close()
	})
}

// Acks and metadata changes each get only their share of the reserve.
func TestReserveKeepsSteps(t *testing.T) {
	const reserve, reserveSteps, keptFromAcks, keptFromChanges = enginetest.MiB / 16, 16, 12, 6
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.Machine.Disk().SetCapacity(enginetest.MiB)
		require.NoError(t, l.Boot(engine.Options{MinFreeBytes: enginetest.MiB / 8}))
		l.Sleep(2 * space.Interval)
		empty := l.FillDisk()
		stepsLeft := func(release func()) int64 {
			for range reserveSteps {
				l.Call(func(*engine.Core) { release() })
				l.Sleep(space.Interval)
				empty()
				empty = l.FillDisk()
			}
			info, _, err := l.Machine.Disk().Lookup(l.Machine.Disk().Root(), "data/"+space.ReserveFile)
			require.NoError(t, err)
			return info.Size * reserveSteps / reserve
		}
		require.EqualValues(t, keptFromAcks, stepsLeft(l.Engine.Space().RequestRoom))
		require.EqualValues(t, keptFromChanges, stepsLeft(l.Engine.Space().MakeRoom))
	})
}

func TestFailedReserveIsRemoved(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.Machine.Disk().SetCapacity(4 * enginetest.MiB)
		l.Machine.SetFaults(sim.FaultPlan{NoSpace: 1e6, Op: sim.OpResize, Only: enginetest.HasSuffix(space.ReserveFile)})
		l.MustBoot()
		l.Sleep(space.Interval / 2)
		_, _, err := l.Machine.Disk().Lookup(l.Machine.Disk().Root(), "data/"+space.ReserveFile)
		require.ErrorIs(t, err, fs.ErrNotExist)
	})
}

// gaugedDir is a directory whose free space a test dictates. A negative one cannot be measured.
type gaugedDir struct {
	vfs.Dir
	free int64
}

func (d *gaugedDir) Space() (vfs.Space, error) {
	if d.free < 0 {
		return vfs.Space{}, syscall.EIO
	}
	return vfs.Space{Free: d.free, Total: enginetest.MiB}, nil
}

func TestSpaceMonitorOutlastsAFailedFirstMeasurement(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{MinFreeBytes: -1}))
		l.Call(func(e *engine.Core) {
			dir := &gaugedDir{e.Root(), -1}
			w := space.NewMonitor(e.Env(), dir, 64<<10, e.Emit)
			w.Start(func() bool { return true }, nil, false)
			defer w.Stop()
			e.Env().Sleep(2 * space.Interval)
			_, err := dir.Stat(space.ReserveFile)
			require.ErrorIs(t, err, fs.ErrNotExist, "its size is not known yet")
			for _, free := range []int64{0, enginetest.MiB} {
				dir.free = free
				e.Env().Sleep(2 * space.Interval)
				require.Equal(t, free == 0, w.Full())
			}
		})
	})
}

func TestSpaceMonitorThresholds(t *testing.T) {
	const floor, reserve, plenty = 64 << 10, 32 << 10, enginetest.MiB
	const step, resumeAt = reserve / 16, floor + floor/8
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{MinFreeBytes: -1}))
		l.Call(func(e *engine.Core) {
			dir, dispatched := &gaugedDir{e.Root(), 0}, false
			w := space.NewMonitor(e.Env(), dir, floor, e.Emit)
			w.Start(func() bool { return dispatched }, nil, false)
			defer w.Stop()
			measure := func(free int64) {
				dir.free = free
				e.Env().Sleep(2 * space.Interval)
			}
			admits := func(size int64, accepted bool) bool {
				err := w.Acquire(size, accepted)
				if err == nil {
					w.Release(size)
				}
				return err == nil
			}
			requireReserve := func(want int64) {
				t.Helper()
				info, err := dir.Stat(space.ReserveFile)
				require.NoError(t, err)
				require.Equal(t, want, info.Size)
			}

			l.Machine.ArmFault(sim.FailEIO, sim.OpCreate, "data/"+space.ReserveFile, 1)
			measure(plenty)
			requireReserve(reserve)
			measure(-1)
			require.True(t, admits(1, false), "a failed measurement changes nothing")
			measure(floor - 1)
			require.False(t, admits(1, false))
			require.True(t, admits(floor-1-reserve, true), "an accepted message may pass the floor")
			require.False(t, admits(floor-reserve, true), "but not take the headroom")
			w.MakeRoom()
			w.ReleaseReserve()
			requireReserve(reserve) // there is room without it
			measure(floor)
			require.False(t, admits(1, false))
			require.Equal(t, 2, enginetest.Count[event.DiskFull](l), "once at the start, and once now")

			measure(0)
			w.ReleaseReserve()
			requireReserve(0)
			dir.free = reserve / 2
			w.Reclaim()
			requireReserve(reserve/2 - step)
			measure(resumeAt)
			w.Reclaim() // it would take the disk below the floor again
			requireReserve(reserve/2 - step)
			measure(plenty)
			requireReserve(reserve)
			l.Machine.AimFault(sim.FailEIO, sim.OpCreate, enginetest.HasSuffix(space.ReserveFile))
			l.Machine.AimFault(sim.FailEIO, sim.OpResize, enginetest.HasSuffix(space.ReserveFile))
			measure(plenty)
			require.Equal(t, 2, l.Machine.Armed(), "a whole reserve is left alone")
			l.Machine.ClearFaults()

			// Space is set aside for accepted messages until the WAL has no backlog and no append.
			w.ReserveForDispatch(-plenty) // for the messages of an earlier run
			w.ReserveForDispatch(plenty)
			measure(plenty)
			require.False(t, admits(1, false))
			require.NoError(t, w.Acquire(1, true))
			dispatched = true
			measure(plenty)
			require.False(t, admits(1, false))
			w.Release(1)
			measure(plenty)
			require.True(t, admits(1, false))
		})
	})
}

// A full disk takes no records from peers or from the WAL, but still answers what it has.
func TestFullDiskStoresNoCommit(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.Machine.Disk().SetCapacity(4 * enginetest.MiB)
		require.NoError(t, l.Boot(engine.Options{SegmentBytes: 8192, WALSegmentBytes: 8192}))
		l.CreateTopic(enginetest.PlainSpec(0))
		l.ProduceInto(0, []byte("x"))
		p, records := l.Engine.TopicsByName()["t"].Destinations()[0], []segment.Record{{Payload: []byte("y")}}
		l.Call(func(e *engine.Core) {
			_, err := e.CommitHere(routing.Commit{At: p.Address(), Epoch: 7, Records: records})
			require.ErrorIs(t, err, private.ErrElsewhere)
		})
		l.FillDisk()
		l.Call(func(e *engine.Core) {
			require.ErrorIs(t, e.CheckHeadroom(), engine.ErrDiskFull)
			require.ErrorIs(t, e.Produce(engine.Message{Topic: "t", Payload: []byte("y")}), engine.ErrDiskFull)
			require.Zero(t, e.Space().Owed(), "neither message needs space any more")
			_, err := e.CommitHere(routing.Commit{At: p.Address(), Records: records})
			require.ErrorIs(t, err, engine.ErrDiskFull)
			_, err = p.Commit(records)
			require.ErrorIs(t, err, engine.ErrDiskFull)
			require.ErrorIs(t, err, dispatch.ErrNotStored)
			_, err = p.Find(records)
			require.NoError(t, err)
		})
	})
}

// ErrDiskFull promises that produces resume once there is room, which a failed WAL cannot keep.
func TestFailedWALIsNoFullDisk(t *testing.T) {
	err := engine.ProduceError(&wal.FailedError{Cause: syscall.ENOSPC})
	require.ErrorIs(t, err, engine.ErrProduceFailed)
	require.NotErrorIs(t, err, engine.ErrDiskFull)
	require.NotErrorIs(t, engine.ProduceError(syscall.EIO), engine.ErrDiskFull)
}

func TestReleaseReserveOfANewDirectory(t *testing.T) {
	dir := t.TempDir() + "/new"
	space.ReleaseReserve(dir, 0)
	require.NoDirExists(t, dir)
}
