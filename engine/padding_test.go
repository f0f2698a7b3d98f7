package engine_test

import (
	"bytes"
	"path"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/internal/testutil/testsize"
	"narad/sim/enginetest"
)

// padding returns how many bytes of zeros follow the frames of all partitions.
func padding(l *enginetest.Lab) (total int64) {
	enginetest.Walk(l.Machine.Disk(), func(name string, _ int64) {
		if path.Ext(name) == ".log" {
			b, _ := l.Machine.Disk().DurableFile(name)
			total += int64(len(b) - len(bytes.TrimRight(b, "\x00")))
		}
	})
	return total
}

// Many partitions share a small disk with another program, which now and then takes all the space
// that the messages do not need. The rest may be padding, which must not cost a produce or an ack.
func TestPaddingIsSpareSpace(t *testing.T) {
	const floor, needed = 1 * enginetest.MiB, 2 * enginetest.MiB // the latter is enough for a round of messages
	squeezed := 0
	for i := range uint64(testsize.Pick(1, 8, 200)) {
		seed := testsize.Seed() + i
		enginetest.RunWith(t, enginetest.Config{Seed: seed}, func(l *enginetest.Lab) {
			d, o := l.Machine.Disk(), engine.Options{MinFreeBytes: floor}
			d.SetCapacity(int64(6+l.World.Choose(12)) * enginetest.MiB)
			require.NoError(t, l.Boot(o))
			spec := engine.TopicSpec{Name: "t", Partitions: 40 + l.World.Choose(24), DurableLeases: l.World.Chance(1, 2)}
			l.CreateTopic(spec)
			batch := make([]engine.Message, spec.Partitions)
			for p := range batch {
				batch[p] = engine.Message{Partition: engine.Pin(int32(p)), Payload: bytes.Repeat([]byte("x"), 2000)}
			}

			for round := range 5 {
				l.Call(func(e *engine.Core) {
					require.NoError(t, e.ProduceBatch("t", batch), "seed %d, round %d", seed, round)
				})
				l.Sleep(l.World.Duration(time.Second, 3*time.Second))
				if l.World.Chance(1, 5) {
					l.Machine.CrashProcess()
					require.NoError(t, l.Boot(o))
				}
				leased := l.MustConsume("t")
				free := max(floor+needed-padding(l), 0)
				if free < floor && l.World.Chance(2, 3) {
					squeezed++
					d.SetCapacity(d.Used() + free)
					l.Sleep(l.World.Duration(20*time.Millisecond, 1500*time.Millisecond))
				}
				require.NoError(t, l.Ack(leased), "seed %d, round %d", seed, round)
			}
			require.Zero(t, enginetest.Count[event.DiskFull](l), "seed %d", seed)
		})
	}
	require.Positive(t, squeezed, "padding never had the space that messages needed")
}
