package committer

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/sim/disk"
)

// seconds is the number of ticks per second.
const seconds = 10

// offsetWrites returns the frontiers written to k's consumer.offset, and whether each was synced.
func (r *rig) offsetWrites(k Key) (frontiers []int64, durable []bool) {
	for _, l := range all[OffsetFileWritten](r) {
		if l.Key == k {
			require.NoError(r.t, l.Err)
			frontiers, durable = append(frontiers, l.Frontier), append(durable, l.Durable)
		}
	}
	return frontiers, durable
}

// lasting requires consumer.offset to hold v after any power loss.
func (r *rig) lasting(k Key, v int64) {
	r.t.Helper()
	for img := range r.disk.Crashes(0) {
		root, err := disk.FS(img).OpenRoot(r.path(k), false)
		require.NoError(r.t, err)
		has, _, err := readOffset(root)
		require.NoError(r.t, err)
		require.Equal(r.t, v, has)
	}
}

// COM-29, COM-31, Q-12: consumer.offset is not synced while its partition is busy. It is synced
// once, 30 s after its last write, when the partition goes quiet.
func TestOffsetFileSyncedWhenQuiet(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.place(k, OffsetFile, encodeOffset(-1))
	syncs := 0
	r.hook = func(op disk.Op) error {
		if op.Kind == disk.OpSync && op.Path == r.path(k)+"/"+OffsetFile {
			syncs++
		}
		return nil
	}
	next := int64(0)
	use := func(d int) {
		for range d {
			r.ack(k, next)
			next++
			r.tick()
		}
	}
	use(100 * seconds)
	_, durable := r.offsetWrites(k)
	require.Equal(t, []bool{false, false, false}, durable)
	require.Zero(t, syncs)

	r.ticks(32 * seconds) // it was lagging, and catches up
	frontiers, durable := r.offsetWrites(k)
	require.Equal(t, next-1, frontiers[3])
	require.False(t, durable[3])
	require.False(t, r.c.Exact(k))
	r.ticks(32 * seconds)
	frontiers, durable = r.offsetWrites(k)
	require.Equal(t, []int64{next - 1, next - 1}, frontiers[3:])
	require.True(t, durable[4])
	require.Equal(t, 1, syncs)
	require.True(t, r.c.Exact(k))
	r.lasting(k, next-1)
	r.ticks(100 * seconds)
	require.Len(t, all[OffsetFileWritten](r), 5)

	use(40 * seconds) // busy again
	_, durable = r.offsetWrites(k)
	require.False(t, durable[len(durable)-1])
	require.NoError(t, r.c.finish())
	r.lasting(k, next-1)
}

// COM-31, INV-10: Close syncs consumer.offset even if it was already up to date.
func TestCloseSyncsCurrentOffsetFile(t *testing.T) {
	r := newRig(t, 3, nil)
	for i := range 3 {
		r.place(part0(i), OffsetFile, encodeOffset(-1))
		r.ack(part0(i), 0)
	}
	r.ticks(32 * seconds)
	for i := range 3 {
		frontiers, durable := r.offsetWrites(part0(i))
		require.Equal(t, []int64{0}, frontiers)
		require.Equal(t, []bool{false}, durable)
	}
	require.NoError(t, r.c.finish())
	for i := range 3 {
		r.lasting(part0(i), 0)
	}
}

// After a failed sync the content of consumer.offset is unknown. If Close cannot sync it, it
// returns an error.
func TestOffsetFileSyncFails(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.place(k, OffsetFile, encodeOffset(-1))
	r.ack(k, 0)
	r.ticks(32 * seconds)
	r.failOn(disk.OpSync, r.path(k)+"/"+OffsetFile, 1, errIO)
	r.ticks(32 * seconds)
	failed, _ := last[OffsetFileWritten](r)
	require.ErrorIs(t, failed.Err, errIO)
	require.True(t, failed.Durable, "it has the intended value")
	require.False(t, r.c.Exact(k))
	r.ticks(32 * seconds)
	again, _ := last[OffsetFileWritten](r)
	require.NoError(t, again.Err)
	require.False(t, again.Durable, "its previous value is unknown")
	r.ticks(32 * seconds)
	again, _ = last[OffsetFileWritten](r)
	require.NoError(t, again.Err)
	require.True(t, again.Durable)
	require.GreaterOrEqual(t, again.End.Sub(failed.End), 2*OffsetFileEvery, "never more often")
	r.lasting(k, 0)

	r.ack(k, 1)
	r.ticks(32 * seconds)
	r.failOn(disk.OpSync, r.path(k)+"/"+OffsetFile, -1, errIO)
	require.ErrorIs(t, r.c.finish(), errIO)
}

// D4: a failed sync of consumer.offset loses the written bytes and leaves the page clean. A later
// sync alone would do nothing.
func TestOffsetFileRewrittenAfterFailedSync(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.place(k, OffsetFile, encodeOffset(-1))
	r.ack(k, 0)
	r.ticks(32 * seconds)
	lost := 0
	r.hook = func(op disk.Op) error {
		if op.Kind != disk.OpSync || op.Path != r.path(k)+"/"+OffsetFile || lost > 0 {
			return nil
		}
		lost++
		_, ino, err := r.disk.Lookup(r.disk.Root(), op.Path)
		require.NoError(t, err)
		r.disk.SyncFails(ino, true)
		return errIO
	}
	r.ticks(96 * seconds)
	require.Equal(t, 1, lost)
	require.True(t, r.c.Exact(k))
	r.lasting(k, 0)
}

// A partition marked dirty during its prime is treated like one marked afterwards.
func TestMarkDuringThePrime(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	marked := false
	r.hook = func(op disk.Op) error {
		if op.Kind == disk.OpSync && !marked {
			marked = true
			r.c.Dirty(k)
		}
		return nil
	}
	r.ack(k, 0)
	r.tick()
	require.True(t, marked)
	r.c.Dirty(k)
	require.Len(t, r.c.schedule.dirty, 1)
	require.False(t, r.c.Exact(k))
}

// Exact is false from a mark until all resulting writes are durable, whether or not the partition
// was already primed.
func TestExact(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	require.True(t, r.c.Exact(k), "nothing is known of it")
	r.hook = func(op disk.Op) error {
		require.False(t, r.c.Exact(k), "during %v", op)
		return nil
	}
	for next := range int64(2) {
		r.ack(k, next)
		require.False(t, r.c.Exact(k), "marked")
		r.tick()
		for begin := r.still.now; !r.c.Exact(k); r.tick() {
			require.Less(t, r.still.now.Sub(begin), 70*time.Second)
		}
		r.lasting(k, next)
		r.durable(k, next)
	}
	r.c.Dirty(k)
	require.False(t, r.c.Exact(k), "marked")
	r.c.Forget(k)
	require.False(t, r.c.Exact(k), "the mark is for a successor too")
	r.tick()
	r.c.Dirty(k)
	r.c.Dirty(k)
	require.Len(t, r.c.schedule.dirty, 1)
	r.c.Forget(k)
	r.c.Dirty(k)
	require.Len(t, r.c.schedule.dirty, 1, "marked once")
}

// COM-28: a partition whose writeouts fail is not quiet, so its consumer.offset waits.
func TestOffsetFileWaitsForAWriteout(t *testing.T) {
	r, k := newRig(t, 1, nil), part0(0)
	r.ack(k, 0)
	r.flush()
	r.failOn(disk.OpSync, "p0/consumer.ahead", -1, errIO)
	r.ack(k, 1)
	r.ticks(40 * seconds)
	require.Empty(t, all[OffsetFileWritten](r))
}

// INV-09: on a network volume, creating the files of hundreds of busy partitions takes several
// intervals. Their acks must not wait for that.
func TestOffsetFilesYieldToWriteouts(t *testing.T) {
	const partitions = 300
	r := newRig(t, partitions, func(o *Options) { o.MaxOpen = partitions })
	var next int64
	round := func() {
		for i := range partitions {
			r.ack(part0(i), next)
		}
		next++
		start := r.still.now
		r.c.tick()
		r.still.now = r.c.schedule.next(start, r.still.now)
	}
	round()
	r.ticks(10)
	earlier := len(all[WrittenOut](r))
	r.still.now = r.still.now.Add(OffsetFileEvery)
	r.delay = map[disk.OpKind]time.Duration{disk.OpSync: time.Millisecond, disk.OpSyncDir: 6 * time.Millisecond}
	for range 150 {
		round()
	}
	require.Len(t, all[OffsetFileWritten](r), partitions)
	synced := map[Key]env.Instant{}
	for _, w := range all[WrittenOut](r)[earlier:] {
		if last, ok := synced[w.Key]; ok {
			require.LessOrEqual(t, w.End.Sub(last), 1100*time.Millisecond)
		}
		synced[w.Key] = w.End
	}
}
