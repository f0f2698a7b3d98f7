package engine

import (
	"bytes"
	"path"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/internal/testutil/testsize"
)

// padding returns how many bytes of zeros follow the frames of all partitions.
func (l *lab) padding() (total int64) {
	walk(l.m.Disk(), func(name string, _ int64) {
		if path.Ext(name) == ".log" {
			b, _ := l.m.Disk().DurableFile(name)
			total += int64(len(b) - len(bytes.TrimRight(b, "\x00")))
		}
	})
	return total
}

// Many partitions share a small disk with another program, which now and then takes all the space
// that the messages do not need. The rest may be padding, which must not cost a produce or an ack.
func TestPaddingIsSpareSpace(t *testing.T) {
	const floor, needed = 1 * mib, 2 * mib // the latter is enough for a round of messages
	squeezed := 0
	for i := range uint64(testsize.Pick(4, 20, 200)) {
		seed := testsize.Seed() + i
		inSeed(t, seed, func(l *lab) {
			d, o := l.m.Disk(), Options{MinFreeBytes: floor}
			d.SetCapacity(int64(6+l.w.Choose(12)) * mib)
			require.NoError(t, l.boot(o))
			spec := TopicSpec{Name: "t", Partitions: 40 + l.w.Choose(24), DurableLeases: l.w.Chance(1, 2)}
			l.topic(spec)
			batch := make([]Message, spec.Partitions)
			for p := range batch {
				batch[p] = Message{Partition: Pin(int32(p)), Payload: bytes.Repeat([]byte("x"), 2000)}
			}

			for round := range 5 {
				l.call(func(e *core) {
					require.NoError(t, e.ProduceBatch("t", batch), "seed %d, round %d", seed, round)
				})
				l.sleep(l.w.Duration(time.Second, 3*time.Second))
				if l.w.Chance(1, 5) {
					l.m.CrashProcess()
					require.NoError(t, l.boot(o))
				}
				leased := l.mustConsume("t")
				free := max(floor+needed-l.padding(), 0)
				if free < floor && l.w.Chance(2, 3) {
					squeezed++
					d.SetCapacity(d.Used() + free)
					l.sleep(l.w.Duration(20*time.Millisecond, 1500*time.Millisecond))
				}
				require.NoError(t, l.ack(leased), "seed %d, round %d", seed, round)
			}
			require.Zero(t, count[event.DiskFull](l), "seed %d", seed)
		})
	}
	require.Positive(t, squeezed, "padding never had the space that messages needed")
}
