package committer

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/sim/disk"
)

// COM-02, COM-04, COM-10, Q-11: T is the smaller of D and 100 ms, and an interval has floor(D/T)
// turns.
func TestCadence(t *testing.T) {
	for _, c := range []struct {
		interval, tick time.Duration
		turns          int
	}{
		{10 * time.Millisecond, 10 * time.Millisecond, 1},
		{100 * time.Millisecond, 100 * time.Millisecond, 1},
		{150 * time.Millisecond, 100 * time.Millisecond, 1},
		{250 * time.Millisecond, 100 * time.Millisecond, 2},
		{time.Second, 100 * time.Millisecond, 10},
		{time.Minute, 100 * time.Millisecond, 600},
	} {
		got := newCadence(c.interval, maxTick)
		require.Equal(t, cadence{interval: c.interval, tick: c.tick, turns: c.turns}, got)
	}
	require.Equal(t, cadence{interval: time.Second, tick: 20 * time.Millisecond, turns: 50}, newCadence(time.Second, 20*time.Millisecond))
	require.Equal(t, cadence{interval: 10 * time.Millisecond, tick: 10 * time.Millisecond, turns: 1}, newCadence(10*time.Millisecond, 20*time.Millisecond))
}

// COM-04, COM-33: option bounds and defaults.
func TestOptions(t *testing.T) {
	good := Options{Root: newRig(t, 0, nil).root, Path: func(Key) string { return "x" }, MaxOpen: 1,
		State: func(Key, []int64) (s State, id uint64, ok bool) { return }}
	require.NoError(t, good.withDefaults().validate())
	require.Equal(t, time.Second, good.withDefaults().Interval)
	require.Equal(t, DefaultMaxOpen, Options{}.withDefaults().MaxOpen)
	require.NotNil(t, good.withDefaults().Event)
	for _, corrupt := range []func(o *Options){
		func(o *Options) { o.Interval = 9 * time.Millisecond },
		func(o *Options) { o.Interval = time.Minute + 1 },
		func(o *Options) { o.Interval = -1 },
		func(o *Options) { o.Tick = 9 * time.Millisecond },
		func(o *Options) { o.Tick = maxTick + 1 },
		func(o *Options) { o.MaxOpen = -1 },
		func(o *Options) { o.Root = nil },
		func(o *Options) { o.Path = nil },
		func(o *Options) { o.State = nil },
	} {
		bad := good
		corrupt(&bad)
		_, err := Start(env.OS(), bad)
		require.Error(t, err)
	}
	// CFG-08
	require.Equal(t, []any{100 * time.Millisecond, 30 * time.Second, 2, 4096, 8}, []any{maxTick, OffsetFileEvery, slotCount, slotSize, len(encodeOffset(0))})
}

// COM-06: the hash spreads one topic's partitions, and single-partition topics, over all ticks.
func TestTurnsSpread(t *testing.T) {
	c := newCadence(time.Second, maxTick)
	for name, key := range map[string]func(i int) Key{
		"partitions": part0,
		"topics":     func(i int) Key { return Key{Topic: fmt.Sprintf("topic-%d", i)} },
	} {
		counts := make([]int, c.turns)
		for i := range 1000 {
			counts[c.turnOf(key(i))]++
		}
		for turn, n := range counts {
			require.InDelta(t, 100, n, 50, "%s, turn %d: %v", name, turn, counts)
		}
	}
}

// COM-03, COM-20..COM-23, COM-42: the first tick creates and primes the file, and syncs its
// directory entry, before writing the window. Later ticks write the window without syncing.
func TestFirstAndLaterTicks(t *testing.T) {
	r := newRig(t, 1, nil)
	r.c.schedule.turn = r.c.schedule.turnOf(part0(0)) + 2 // its turn is far away
	r.ack(part0(0), 0)
	r.ops = nil
	r.tick()
	require.Equal(t, []string{
		"create p0/consumer.ahead",
		"write p0/consumer.ahead 0+8192",
		"sync p0/consumer.ahead",
		"syncdir p0",
		"write p0/consumer.ahead 0+512",
	}, r.log())
	r.tick()
	require.Empty(t, r.log(), "nothing acked, nothing written")
	r.ack(part0(0), 1, 5)
	r.tick()
	require.Equal(t, []string{"write p0/consumer.ahead 0+512"}, r.log())
	w, _ := last[WindowWritten](r)
	require.Equal(t, WindowWritten{Key: part0(0), Slot: 0, Sequence: 2, Committed: 1, Ahead: 1, Stored: 1, SnapshotAt: w.SnapshotAt, End: w.End}, w)
	require.Equal(t, State{Committed: 1, Ahead: []int64{5}}, r.recovered(part0(0)), "COM-57: readable without any sync")
}

// COM-05, COM-06, COM-08, COM-09, COM-13..COM-15: a partition written since its last writeout is
// written out once per interval, on its turn, and its slots swap roles. An idle one is not synced.
func TestWriteoutTakesTurns(t *testing.T) {
	r := newRig(t, 30, nil)
	for range 20 { // prime them all
		for i := range 30 {
			r.ack(part0(i), r.shards[part0(i)].Committed+1)
		}
		r.tick()
	}
	r.events = nil
	start := r.c.schedule.turn
	for n := range 20 {
		for i := range 30 {
			r.ack(part0(i), r.shards[part0(i)].Committed+1)
		}
		before := len(all[WrittenOut](r))
		r.tick()
		for _, w := range all[WrittenOut](r)[before:] {
			require.NoError(t, w.Err)
			require.Equal(t, (start+n)%10, r.c.schedule.turnOf(w.Key))
		}
	}
	slots := map[Key][]int{}
	for _, w := range all[WrittenOut](r) {
		slots[w.Key] = append(slots[w.Key], w.Slot)
	}
	for i := range 30 {
		require.Len(t, slots[part0(i)], 2, "once an interval")
		require.Equal(t, 1-slots[part0(i)][0], slots[part0(i)][1], "the slots take turns")
	}
	r.flush()
	r.events, r.ops = nil, nil
	r.ticks(50)
	require.Empty(t, r.log(), "COM-08: no idle syncs")
}

// COM-10: with an interval of 100 ms every change is durable at the end of its tick.
func TestSingleCadence(t *testing.T) {
	r := newRig(t, 5, func(o *Options) { o.Interval = 100 * time.Millisecond })
	for round := range int64(4) {
		for i := range 5 {
			r.ack(part0(i), round, round+10)
		}
		r.tick()
		for i := range 5 {
			want := r.shards[part0(i)].State
			r.durable(part0(i), want.Committed, want.Ahead...)
		}
	}
}

// COM-07, Q-10: a write that has waited a full interval is written out on the next tick, regardless
// of its turn, and no sooner.
func TestOverdue(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.ack(k, 0)
	r.flush()
	r.ack(k, 1)
	notItsTurn := func() { r.c.schedule.turn = (r.c.schedule.turnOf(k) + 3) % 10 }
	notItsTurn()
	r.tick()
	wrote := r.c.schedule.files[k].oldest
	r.events = nil
	for r.still.now.Sub(wrote) < time.Second {
		notItsTurn()
		r.ack(k, r.shards[k].Committed+1) // newer writes do not reset the age of the oldest
		r.tick()
		require.Empty(t, all[WrittenOut](r))
	}
	notItsTurn()
	r.tick()
	out, ok := last[WrittenOut](r)
	require.True(t, ok)
	require.NoError(t, out.Err)
	require.Less(t, out.Start.Sub(wrote), 1100*time.Millisecond, "D + T")
}

// COM-19: the record survives a process crash once the tick at 0.3 s has written it, and a power
// loss once it is written out at 0.7 s.
func TestWorkedExample(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.ack(k, 0)
	r.flush()
	base := r.still.now
	at := func(d time.Duration) {
		for r.still.now < base.Add(d) {
			r.tick()
		}
	}
	r.c.schedule.turn = (r.c.schedule.turnOf(k) - 7 + 10) % 10 // its turn is the tick at 0.7 s
	at(300 * time.Millisecond)
	r.ack(k, 2)
	require.Equal(t, State{Committed: 0}, r.recovered(k), "not before the tick")
	r.tick() // 0.3 s
	require.Equal(t, State{Committed: 0, Ahead: []int64{2}}, r.recovered(k))
	old, kept := 0, 0
	count := func(s State) {
		if s.Ahead == nil {
			old++
		} else {
			kept++
		}
	}
	r.images(k, count)
	require.Positive(t, old, "a power loss may still take it")
	at(700 * time.Millisecond)
	r.images(k, count)
	require.Positive(t, old)
	old = 0
	r.tick() // 0.7 s
	r.images(k, count)
	require.Zero(t, old)
	require.Positive(t, kept)
}

// COM-16: a failed writeout leaves the anchor unchanged. The next tick rewrites the whole
// window even without an ack, and only then is a sync trusted.
func TestFailedWriteout(t *testing.T) {
	for _, visible := range []bool{true, false} {
		r := newRig(t, 1, nil)
		k := part0(0)
		r.ack(k, 0)
		r.flush()
		anchor := r.c.schedule.files[k].anchor
		r.ack(k, 1, 3)
		r.c.schedule.turn = (r.c.schedule.turnOf(k) + 1) % 10
		r.tick()
		r.hook = func(op disk.Op) error {
			if op.Kind == disk.OpSync {
				r.disk.SyncFails(op.Ino, visible)
				return errIO
			}
			return nil
		}
		r.events = nil
		r.writeout(k)
		out, _ := last[WrittenOut](r)
		require.ErrorIs(t, out.Err, errIO)
		require.Equal(t, anchor, r.c.schedule.files[k].anchor)
		r.durable(k, 0)

		r.hook = nil
		r.ops = nil
		r.tick()
		w, ok := last[WindowWritten](r)
		require.True(t, ok, "the window is written even without acks")
		require.Equal(t, 1-anchor, w.Slot)
		require.Equal(t, int64(1), w.Committed)
		require.Equal(t, 1-anchor, r.c.schedule.files[k].anchor, "and written out at once, whatever the turn")
		r.durable(k, 1, 3)
	}
}

// If the simulator could crash a process between a failed sync and its report, the checkers would
// not know why acks were lost.
func TestNoCrashPointAfterAFailedSync(t *testing.T) {
	r := newRig(t, 1, nil)
	f, err := r.root.Create("window")
	require.NoError(t, err)
	r.hook = func(disk.Op) error { return errIO }
	_, err = r.c.syncWindow(f)
	require.ErrorIs(t, err, errIO)
	require.Equal(t, "committer: window written, not synced", r.still.lastPoint)
}

// COM-21, COM-22, COM-61, MOV-06: a file copied by a move has only slot 0. The prime extends the
// file, anchors on that slot, and continues from its sequence number.
func TestPrimeMovedCopy(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	rec := encode(record{identity: 1, seq: 40, state: State{Committed: 6, Ahead: []int64{9}}})
	r.place(k, AheadFile, append(rec, make([]byte, slotSize-len(rec))...))
	r.seed(k)
	require.Equal(t, State{Committed: 6, Ahead: []int64{9}}, r.recovered(k))
	r.ack(k, 7)
	r.ops = nil
	r.tick()
	ops := r.log()
	require.Equal(t, []string{
		"write p0/consumer.ahead 4096+4096",
		"write p0/consumer.ahead 0+512", // rewrites the newest record, so that the sync is not a no-op
		"sync p0/consumer.ahead",
		"syncdir p0",
		"write p0/consumer.ahead 4096+512",
	}, ops[:min(5, len(ops))])
	w, _ := last[WindowWritten](r)
	require.Equal(t, uint64(41), w.Sequence)
	p, _ := last[Primed](r)
	require.Equal(t, 0, p.Anchor)
	require.False(t, p.Created)
}

// COM-22, S-13: if both slots are valid and slot 1 is newer, slot 0 becomes the window. Foreign
// slots and older formats are invalid.
func TestPrimeChoosesTheNewest(t *testing.T) {
	for _, c := range []struct {
		name   string
		slots  [2][]byte
		anchor int
	}{
		{"newest in 1", [2][]byte{slotBytes(1, 5, 3), slotBytes(1, 6, 4)}, 1},
		{"newest in 0", [2][]byte{slotBytes(1, 7, 4), slotBytes(1, 6, 3)}, 0},
		{"foreign", [2][]byte{slotBytes(2, 9, 4), slotBytes(1, 6, 3)}, 1},
		{"none", [2][]byte{slotBytes(2, 9, 4), []byte("garbage")}, noSlot},
	} {
		r := newRig(t, 1, nil)
		k := part0(0)
		file := make([]byte, aheadSize)
		copy(file, c.slots[0])
		copy(file[slotSize:], c.slots[1])
		r.place(k, AheadFile, file)
		r.seed(k).ack(20)
		r.ack(k)
		r.tick()
		p, _ := last[Primed](r)
		require.Equal(t, c.anchor, p.Anchor, c.name)
		w, _ := last[WindowWritten](r)
		require.NotEqual(t, c.anchor, w.Slot, c.name)
	}
}

func slotBytes(identity, seq uint64, committed int64) []byte {
	return encode(record{identity: identity, seq: seq, state: State{Committed: committed}})
}

// place writes a durable file in a partition's directory.
func (r *rig) place(k Key, name string, data []byte) {
	dir, err := r.root.OpenDir(r.path(k))
	require.NoError(r.t, err)
	defer dir.Close()
	require.NoError(r.t, vfs.ReplaceFile(dir, name, data))
}

// COM-24, S-11: a crashed process left the newest slot only in the page cache. A power
// loss at any operation of the prime or the following window write leaves a record at least as new
// as the durable one.
func TestPrimeAfterAProcessCrash(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.ack(k, 0)
	r.flush()
	r.ack(k, 1)
	r.tick()
	if r.c.schedule.files[k].unsynced {
		r.crash() // 1 is in the page cache only
	} else {
		t.Fatal("the writeout came too early")
	}
	require.Equal(t, int64(1), r.seed(k).Committed)
	r.ack(k, 3)
	looked := 0
	r.hook = func(op disk.Op) error {
		if op.Kind.Changes() {
			looked += r.images(k, func(s State) { require.GreaterOrEqual(t, s.Committed, int64(0)) })
		}
		return nil
	}
	r.tick()
	require.Greater(t, looked, 5)
	r.images(k, func(s State) { require.Equal(t, int64(1), s.Committed, "the prime made it durable") })
}

// COM-25, Q-57: a failed prime writes no window in that tick and is retried. A tick that
// attempted a prime logs no warning, however long it took.
func TestFailedPrime(t *testing.T) {
	for _, kind := range []disk.OpKind{disk.OpCreate, disk.OpWrite, disk.OpSync, disk.OpSyncDir, disk.OpOpenDir, disk.OpStat} {
		r := newRig(t, 1, nil)
		k := part0(0)
		r.ack(k, 0)
		r.delay = map[disk.OpKind]time.Duration{disk.OpOpenDir: time.Second}
		r.hook = func(op disk.Op) error {
			if op.Kind == kind {
				if kind == disk.OpSync {
					r.disk.SyncFails(op.Ino, true)
				}
				return errIO
			}
			return nil
		}
		for range 3 {
			done := r.tick()
			require.ErrorIs(t, done.Err, errIO, "%v", kind)
			require.Equal(t, 1, done.Primed)
		}
		require.Empty(t, all[WindowWritten](r), "%v", kind)
		require.Empty(t, all[TickLate](r), "%v", kind)
		require.Empty(t, all[Abandoned](r), "COM-47: an ordinary error, %v", kind)
		require.Len(t, all[Primed](r), 3)
		r.hook = nil
		r.flush()
		r.durable(k, 0)
	}
}

// D4: after a prime's sync fails, the retry does not trust another sync of the same pages. It
// writes the newest record to a new file instead.
func TestPrimeAfterItsSyncFailed(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.ack(k, 0)
	r.flush()
	r.ack(k, 1)
	r.tick()
	r.crash()
	r.seed(k)
	r.ack(k, 2)
	r.hook = func(op disk.Op) error {
		if op.Kind == disk.OpSync {
			r.disk.SyncFails(op.Ino, true)
			return errIO
		}
		return nil
	}
	r.tick()
	r.durable(k, 0)
	r.hook, r.ops = nil, nil
	r.tick()
	require.Contains(t, r.log(), "rename p0/consumer.ahead.tmp")
	r.images(k, func(s State) { require.GreaterOrEqual(t, s.Committed, int64(1)) })
}

// COM-26: even in-order acks create consumer.ahead, including in a directory that had only
// consumer.offset.
func TestUpgrade(t *testing.T) {
	r := newRig(t, 3, nil)
	for i := range 3 {
		r.place(part0(i), OffsetFile, encodeOffset(100))
		r.seed(part0(i))
		r.ack(part0(i), 101)
	}
	done := r.tick()
	require.Equal(t, 3, done.Primed, "COM-27: all at the first tick")
	for i := range 3 {
		require.Equal(t, State{Committed: 101}, r.recovered(part0(i)))
	}
}

// COM-28..COM-30, INV-14, Q-13: consumer.offset is updated after a writeout, or on a quiet
// partition's turn, at most every 30 s, and is never ahead.
func TestOffsetFile(t *testing.T) {
	r := newRig(t, 2, nil)
	busy, quiet := part0(0), part0(1)
	r.ack(quiet, 0)
	r.place(busy, OffsetFile, encodeOffset(-1))
	start := r.still.now
	for next := int64(0); r.still.now < start.Add(95*time.Second); next++ {
		r.ack(busy, next)
		r.tick()
	}
	at := map[Key][]env.Instant{}
	for _, l := range all[OffsetFileWritten](r) {
		require.NoError(t, l.Err)
		require.Equal(t, l.Key == quiet, l.Created, "an existing file is written in place")
		at[l.Key] = append(at[l.Key], l.End)
	}
	require.Len(t, at[busy], 3)
	require.Len(t, at[quiet], 1)
	for i, l := range at[busy] {
		since := start
		if i > 0 {
			since = at[busy][i-1]
			require.GreaterOrEqual(t, l.Sub(since), 30*time.Second)
		}
		require.LessOrEqual(t, l.Sub(since), 31200*time.Millisecond, "30 s + D + a tick")
	}
	require.Equal(t, int64(0), r.offset(quiet))
	require.Greater(t, r.shards[busy].Committed-r.offset(busy), int64(10), "it trails meanwhile")
}

// offset reads consumer.offset.
func (r *rig) offset(k Key) int64 {
	dir, err := r.root.OpenDir(r.path(k))
	require.NoError(r.t, err)
	defer dir.Close()
	v, absent, err := readOffset(dir)
	require.NoError(r.t, err)
	require.NoError(r.t, absent)
	return v
}

// a consumer.offset of the wrong size is replaced atomically, so that a crash never
// exposes a frontier that was not reached.
func TestOffsetFileWrongSizeIsReplaced(t *testing.T) {
	for _, old := range [][]byte{nil, {}, {1}, {0, 0, 0, 0, 0, 0, 0, 9, 9}, make([]byte, 40)} {
		r := newRig(t, 1, nil)
		k := part0(0)
		if old != nil {
			r.place(k, OffsetFile, old)
		}
		r.ack(k, 1) // the frontier is -1, so reading 0 would lose a message
		r.flush()
		r.hook = func(op disk.Op) error {
			r.images(k, func(s State) { require.Equal(t, State{Committed: -1, Ahead: []int64{1}}, s) })
			return nil
		}
		r.ticks(320)
		l, ok := last[OffsetFileWritten](r)
		require.True(t, ok)
		require.True(t, l.Created)
		r.hook = nil
		require.Equal(t, int64(-1), r.offset(k))
	}
}

// The frontier in consumer.offset is not overwritten if it is the only one.
func TestOffsetFileNeverRegresses(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.place(k, AheadFile, make([]byte, aheadSize))
	r.place(k, OffsetFile, encodeOffset(50))
	require.Equal(t, int64(50), r.seed(k).Committed)
	r.c.Resync(k)
	r.hook = func(op disk.Op) error {
		r.images(k, func(s State) { require.Equal(t, int64(50), s.Committed) })
		return nil
	}
	r.ticks(330)
	require.NotEmpty(t, all[OffsetFileWritten](r))
	require.Equal(t, int64(50), r.offset(k))
}

// A higher consumer.offset is also preserved if no window write follows the prime, because the
// lease table is gone or the writes fail.
func TestOffsetFileWaitsForWindow(t *testing.T) {
	for _, gone := range []bool{true, false} {
		r := newRig(t, 1, nil)
		k := part0(0)
		r.place(k, AheadFile, make([]byte, aheadSize))
		r.place(k, OffsetFile, encodeOffset(50))
		r.seed(k)
		r.ack(k, 51)
		r.hook = func(op disk.Op) error {
			if op.Kind == disk.OpSyncDir { // the prime's last step
				r.hook = nil
				if gone {
					delete(r.shards, k)
				} else {
					r.failOn(disk.OpWrite, "p0/consumer.ahead", -1, errIO)
				}
			}
			return nil
		}
		r.ticks(400)
		require.Len(t, all[Primed](r), 1)
		require.Equal(t, int64(50), r.offset(k))
	}
}

// COM-31, INV-10: after Close both files are exact and survive an immediate power loss. This
// includes partitions that were just acked, have had no ack since an unclean start, or failed once.
func TestClose(t *testing.T) {
	r := newRig(t, 6, func(o *Options) { o.MaxOpen = 2 })
	for i := range 4 {
		r.ack(part0(i), 0, 1, 5)
	}
	r.ticks(4)
	r.ack(part0(1), 2)
	r.place(part0(4), AheadFile, append(slotBytes(1, 3, 7), make([]byte, aheadSize-512)...))
	r.seed(part0(4))
	r.c.Resync(part0(4))
	r.failOn(disk.OpSync, "p2/consumer.ahead", 1, errIO)
	require.NoError(t, r.c.finish())
	r.hook = nil
	for i := range 5 {
		k := part0(i)
		want := r.shards[k].State
		r.durable(k, want.Committed, want.Ahead...)
		require.Equal(t, want.Committed, r.offset(k), "consumer.offset is exact")
		for img := range r.disk.Crashes(0) {
			root, err := disk.FS(img).OpenRoot(r.path(k), false)
			require.NoError(t, err)
			v, _, err := readOffset(root)
			require.NoError(t, err)
			require.Equal(t, want.Committed, v, "and durable")
			slots, err := ReadSlots(root, 1)
			require.NoError(t, err)
			require.Equal(t, want.Committed, slots.Slot[slots.Newest].State.Committed)
		}
	}
	require.Zero(t, r.c.schedule.open)
	r.c.Dirty(part0(0))
	require.Empty(t, r.c.schedule.dirty, "nothing is taken after the end")
}

// C7, D4, COM-31: whichever file call fails, the failure is reported and a retry makes up for it.
func TestEachCallFails(t *testing.T) {
	for _, cached := range []bool{false, true} {
		for n := 1; failCall(t, cached, n); n++ {
		}
	}
}

// failCall fails the nth file call between an unclean start and Close, and reports whether there
// were that many. If cached is set, a sync takes two steps.
func failCall(t *testing.T, cached bool, n int) bool {
	oneOpen := func(o *Options) { o.MaxOpen = 1 }
	r, d := newRig(t, 4, oneOpen), &drives{}
	if cached {
		r, d = onDrives(t, 4, oneOpen)
	}
	old, tableless, fresh, blank := part0(0), part0(1), part0(2), part0(3)
	for _, k := range []Key{old, tableless} { // the newer record is only in the page cache
		r.place(k, AheadFile, slotBytes(1, 1, 0))
		f, err := r.root.Open(r.path(k) + "/" + AheadFile)
		require.NoError(t, err)
		_, err = f.WriteAt(slotBytes(1, 2, 1), slotSize)
		require.NoError(t, errors.Join(err, f.Close()))
	}
	r.place(old, OffsetFile, encodeOffset(0))
	r.place(blank, AheadFile, nil)
	r.seed(old).Dir = vfs.ID{}
	delete(r.shards, tableless)
	delete(r.shards, blank)

	calls, faults, firstSync := 0, 0, true
	fails := func(isSync bool) bool { // the first sync fails too, which leads to a rebuild
		calls++
		if calls != n && !(isSync && firstSync) {
			return false
		}
		firstSync = firstSync && !isSync
		faults++
		return true
	}
	d.before = func(device uint64) { d.broken[device] = fails(true) }
	r.hook = func(op disk.Op) error {
		if !fails(op.Kind == disk.OpSync) {
			return nil
		}
		if op.Kind == disk.OpSync {
			r.disk.SyncFails(op.Ino, true)
		}
		return errIO
	}
	r.ops = nil
	for _, k := range []Key{tableless, blank} {
		r.c.Resync(k)
		r.ticks(3 * seconds)
	}
	r.ack(old, 2)
	r.ack(fresh, 0, 2)
	r.tick()
	require.NoError(t, r.c.finish(), "call %d", n)

	reported := 0
	for _, done := range all[TickDone](r) {
		reported += done.Failed
	}
	for _, v := range all[Reopened](r) {
		if v.Err != nil {
			reported++
		}
	}
	require.GreaterOrEqual(t, reported, faults, "call %d", n)
	require.Contains(t, r.log(), "rename p1/consumer.ahead.tmp", "call %d", n)
	r.durable(old, 2)
	r.lasting(old, 2)
	r.durable(tableless, 1)
	r.durable(fresh, 0, 2)
	r.lasting(fresh, 0)
	return calls >= n
}

// COM-31: Close's error names the partitions that are not durable.
func TestCloseFailure(t *testing.T) {
	r := newRig(t, 3, nil)
	for i := range 3 {
		r.ack(part0(i), 0)
	}
	r.failOn(disk.OpSync, "p1/consumer.ahead", -1, errIO)
	err := r.c.finish()
	require.ErrorIs(t, err, errIO)
	require.ErrorContains(t, err, "[t/1]")

	r = newRig(t, 2, nil)
	for _, k := range []Key{part0(0), {Topic: "s", Partition: 1}} {
		r.seed(k)
		r.ack(k, 0)
	}
	r.hook = func(disk.Op) error { return errIO }
	require.ErrorContains(t, r.c.finish(), "[s/1 t/0]")

	r = newRig(t, 2, nil)
	r.ack(part0(0), 0)
	r.flush()
	r.removeDir(part0(0))
	r.ack(part0(0), 1)
	r.writeout(part0(0))
	require.ErrorIs(t, r.c.finish(), ErrAbandoned)

	r = newRig(t, 2, nil)
	r.ack(part0(0), 0)
	r.flush()
	r.ack(part0(0), 1)
	r.removeDir(part0(0))
	r.flush()
	delete(r.shards, part0(0))
	require.NoError(t, r.c.finish(), "a stranded partition without a shard has nothing to persist")

	// Without its lease table, a window whose sync failed cannot be written again.
	r = newRig(t, 1, nil)
	r.ack(part0(0), 0)
	r.c.writeWindows()
	delete(r.shards, part0(0))
	r.failOn(disk.OpSync, "p0/consumer.ahead", 1, errIO)
	require.ErrorIs(t, r.c.finish(), errIO)
}

// removeDir durably unlinks a partition's directory from its path.
func (r *rig) removeDir(k Key) {
	require.NoError(r.t, r.root.Rename(r.path(k), "gone-"+r.path(k)))
	require.NoError(r.t, r.root.Sync())
}

// replaceDir puts an empty directory at a partition's path.
func (r *rig) replaceDir(k Key) {
	r.removeDir(k)
	require.NoError(r.t, r.root.Mkdir(r.path(k)))
	require.NoError(r.t, r.root.Sync())
}

func (r *rig) list(path string) (names []string) {
	dir, err := r.root.OpenDir(path)
	require.NoError(r.t, err)
	defer dir.Close()
	entries, err := dir.List()
	require.NoError(r.t, err)
	for _, e := range entries {
		names = append(names, e.Name)
	}
	return names
}

// COM-33..COM-35, INV-32, S-15, S-16: open descriptors stay within the limit. The least
// recently written durable partition is evicted first. If none is durable, writes and writeouts use
// temporary descriptors.
func TestDescriptors(t *testing.T) {
	r := newRig(t, 5, func(o *Options) { o.MaxOpen = 2 })
	held := func() (out []int) {
		for i := range 5 {
			if p := r.c.schedule.files[part0(i)]; p != nil && p.handle != nil {
				out = append(out, i)
			}
		}
		require.Len(t, out, r.c.schedule.open)
		require.LessOrEqual(t, len(out), 2)
		return out
	}
	oneOff := func() (n int) {
		for _, e := range all[Reopened](r) {
			if e.OneOff {
				n++
			}
		}
		return n
	}
	for i := range 2 {
		r.ack(part0(i), 0)
	}
	r.flush()
	require.Equal(t, []int{0, 1}, held())

	r.ack(part0(1), 1) // 0 is now durable and least recently written
	r.c.beginTick()
	r.c.writeWindows()
	r.ack(part0(2), 0)
	r.c.writeWindows()
	require.Equal(t, []int{1, 2}, held())
	evicted, _ := last[Evicted](r)
	require.Equal(t, part0(0), evicted.Key)

	r.ack(part0(0), 1) // 1 and 2 are not durable, so neither may be evicted
	r.ack(part0(3), 0)
	r.c.writeWindows()
	require.Equal(t, []int{1, 2}, held())
	require.Equal(t, 2, oneOff(), "partition 0 again, and 3 after its prime")
	require.Equal(t, State{Committed: 1}, r.recovered(part0(0)))

	r.flush()
	for i := range 4 {
		want := r.shards[part0(i)].State
		r.durable(part0(i), want.Committed)
	}
	held()
}

// COM-34: only durable partitions are evicted, whatever the order of writes.
func TestEvictionAtRandom(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	r := newRig(t, 12, func(o *Options) { o.MaxOpen = 3 })
	emit := r.c.o.Event
	r.c.o.Event = func(v Event) {
		emit(v)
		if e, ok := v.(Evicted); ok {
			p := r.c.schedule.files[e.Key]
			require.True(t, p.idle(), "evicted although not durable")
			for _, q := range r.c.schedule.files {
				if q.handle != nil && q.idle() && r.c.stepOnLocked(q.key) == nil {
					require.Greater(t, q.lastWrite, p.lastWrite, "another partition has waited longer")
				}
			}
		}
	}
	for range 3000 {
		k := part0(rng.IntN(12))
		r.ack(k, r.shards[k].Committed+1+int64(rng.IntN(3)))
		switch rng.IntN(6) {
		case 0:
			r.c.Forget(k)
		case 1, 2:
			r.tick()
		}
		require.LessOrEqual(t, r.c.schedule.open, 3)
		require.LessOrEqual(t, len(r.c.schedule.evictions.entries), 2*3+minEvictions+1, "stale entries are swept")
		n := 0
		for _, p := range r.c.schedule.files {
			if p.handle != nil {
				n++
			}
		}
		require.Equal(t, n, r.c.schedule.open)
	}
	require.NoError(t, r.c.finish())
	for i := range 12 {
		want := r.shards[part0(i)].State
		require.True(t, slices.Equal(want.Ahead, r.recovered(part0(i)).Ahead))
	}
}

// COM-43, COM-44: an evicted file is reopened only if its path still resolves to
// the same file in the same directory. Nothing is created.
func TestReopenIsRefused(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(r *rig, k Key)
	}{
		{"directory gone", func(r *rig, k Key) { r.removeDir(k) }},
		{"directory replaced", func(r *rig, k Key) { r.replaceDir(k) }},
		{"replaced by a copy", func(r *rig, k Key) {
			r.replaceDir(k)
			r.place(k, AheadFile, append(slotBytes(1, 9, 5), make([]byte, aheadSize-512)...))
		}},
		{"same file in another directory", func(r *rig, k Key) {
			r.replaceDir(k)
			require.NoError(t, r.root.Rename("gone-"+r.path(k)+"/"+AheadFile, r.path(k)+"/"+AheadFile))
		}},
		{"another file in the same directory", func(r *rig, k Key) {
			r.place(k, AheadFile, append(slotBytes(1, 9, 5), make([]byte, aheadSize-512)...))
		}},
		{"file gone", func(r *rig, k Key) { require.NoError(t, r.root.Remove(r.path(k)+"/"+AheadFile)) }},
	} {
		r := newRig(t, 2, func(o *Options) { o.MaxOpen = 1 })
		k := part0(0)
		r.ack(k, 0)
		r.flush()
		r.ack(part0(1), 0)
		r.flush()
		require.Nil(t, r.c.schedule.files[k].handle)
		c.change(r, k)
		r.ack(k, 1)
		r.ops = nil
		r.flush()
		require.Empty(t, r.log(), c.name)
		require.Len(t, all[Abandoned](r), 1, c.name)
		r.ack(k, 2)
		r.ticks(400)
		for _, op := range r.log() {
			require.NotContains(t, op, "p0", "%s: no level either", c.name)
		}
		require.Len(t, all[Abandoned](r), 1, "%s: reported once", c.name)
	}
}

// COM-43, COM-45: reopening verifies a descriptor, so the next writeout skips the check and later
// ones do not.
func TestReopenedIsConfirmedOnce(t *testing.T) {
	r := newRig(t, 2, func(o *Options) { o.MaxOpen = 1 })
	k := part0(0)
	looks := func() (n int) {
		for _, op := range r.ops {
			if op.Kind == disk.OpStat {
				n++
			}
		}
		r.ops = nil
		return n
	}
	for _, p := range []int{0, 1} {
		r.ack(part0(p), 0)
		r.flush()
	}
	require.Nil(t, r.c.schedule.files[k].handle)
	r.ack(k, 1)
	r.ops = nil
	r.c.beginTick()
	r.c.writeWindows()
	require.Equal(t, 1, looks(), "the directory, after the file was opened")
	r.writeout(k)
	require.Zero(t, looks())

	r.ack(k, 2)
	r.c.writeWindows()
	require.Zero(t, looks())
	r.writeout(k)
	require.Equal(t, 2, looks(), "directory and file")
	r.replaceDir(k)
	r.ack(k, 3)
	r.flush()
	require.Equal(t, []Abandoned{{Key: k}}, all[Abandoned](r))
}

// COM-48: an ordinary error forces another identity check, even right after a reopen.
func TestFailedReopenIsRechecked(t *testing.T) {
	r := newRig(t, 2, func(o *Options) { o.MaxOpen = 1 })
	k := part0(0)
	for _, p := range []int{0, 1} {
		r.ack(part0(p), 0)
		r.flush()
	}
	r.ack(k, 1)
	r.failOn(disk.OpWrite, "p0/"+AheadFile, 1, errIO)
	r.c.beginTick()
	r.c.writeWindows()
	require.ErrorIs(t, r.c.stats.Err, errIO)
	r.replaceDir(k)
	r.ops = nil
	r.c.beginTick()
	r.c.writeWindows()
	require.Equal(t, []Abandoned{{Key: k}}, all[Abandoned](r))
	require.Empty(t, r.log())
}

// COM-45, COM-49, S-17: if a directory is replaced under an open descriptor, the writeout
// abandons the partition. Forget brings it back, in the new directory.
func TestAbandonedUntilForget(t *testing.T) {
	r := newRig(t, 2, nil)
	k := part0(0)
	r.ack(k, 0)
	r.flush()
	r.replaceDir(k)
	r.ack(k, 1)
	r.ack(part0(1), 0)
	r.flush()
	require.Equal(t, []Abandoned{{Key: k}}, all[Abandoned](r))
	require.Empty(t, r.list("p0"), "INV-25: nothing reaches the new directory")
	r.durable(part0(1), 0) // COM-62
	for _, v := range all[WrittenOut](r) {
		require.NoError(t, v.Err, "it is not a failure to retry")
	}
	r.ack(k, 2)
	r.ops = nil
	r.flush()
	require.Empty(t, r.ops, "its path is not tried again")

	r.c.Forget(k)
	r.seed(k)
	r.ack(k, 0)
	r.flush()
	require.Contains(t, r.list("p0"), AheadFile)
	r.durable(k, 0)
}

// COM-45: the committer abandons a partition whose directory is gone before the first
// prime. A directory that later appears at that path does not get the old lease table's acks.
func TestGoneBeforePrime(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.removeDir(k)
	r.ack(k, 0)
	r.ticks(3)
	require.Len(t, all[Abandoned](r), 1)
	require.NoError(t, r.root.Mkdir("p0"))
	r.ack(k, 1)
	r.flush()
	require.Empty(t, r.list("p0"))
}

// INV-25: a lease table that identifies its directory never has its state written to
// another one, even if the directory is swapped before the first prime.
func TestStateNamesItsDirectory(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	require.NotZero(t, r.shards[k].Dir)
	r.replaceDir(k)
	r.ack(k, 0)
	r.flush()
	require.Empty(t, r.list("p0"))
	require.Len(t, all[Abandoned](r), 1)
	require.False(t, r.c.Exact(k))

	// The directory also distinguishes a successor created before Forget.
	r.seed(k)
	r.ack(k, 3)
	r.flush()
	r.durable(k, -1, 3)
	r.c.Forget(k)
	r.ack(k, 0)
	r.flush()
	r.durable(k, 0, 3)
}

// COM-38: a lease table with a different identity supersedes the old state, even before
// Forget.
func TestSuccessorBeforeForget(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.ack(k, 0, 1, 2)
	r.flush()
	r.replaceDir(k)
	r.seed(k).identity = 7
	r.shards[k].Dir = vfs.ID{} // only the identity tells them apart
	old := r.c.schedule.files[k].handle
	r.ack(k, 5)
	r.flush()
	require.ErrorIs(t, old.Close(), fs.ErrClosed)
	require.Empty(t, all[Abandoned](r))
	r.c.Forget(k)
	dir, err := r.root.OpenDir("p0")
	require.NoError(t, err)
	s, _, err := Recover(dir, 7, 100)
	require.NoError(t, err)
	require.Equal(t, []int64{5}, s.Ahead)
	require.Equal(t, int64(-1), s.Committed)
}

// COM-41: if the directory is replaced between pinning and opening, the file is closed unused.
func TestReplacedWhilePinned(t *testing.T) {
	for _, at := range []disk.OpKind{disk.OpOpen, disk.OpCreate} {
		r := newRig(t, 1, nil)
		r.shards[part0(0)].Dir = vfs.ID{} // the shard does not identify its directory
		r.ack(part0(0), 0)
		r.hook = func(op disk.Op) error {
			if op.Kind == at {
				r.hook = nil
				r.replaceDir(part0(0))
			}
			return nil
		}
		r.flush()
		require.Empty(t, all[WindowWritten](r))
		require.Len(t, all[Abandoned](r), 1)
		require.Empty(t, r.list("p0"))
	}
	// Likewise while updating consumer.offset.
	r := newRig(t, 1, nil)
	r.ack(part0(0), 0)
	r.flush()
	r.hook = func(op disk.Op) error {
		if op.Kind == disk.OpOpen && strings.HasSuffix(op.Path, OffsetFile) {
			r.hook = nil
			r.replaceDir(part0(0))
		}
		return nil
	}
	r.ticks(320)
	require.Len(t, all[Abandoned](r), 1)
	require.Empty(t, r.list("p0"))
	require.NotContains(t, r.list("gone-p0"), OffsetFile)
}

// COM-47, COM-48, S-18: EIO from stat is an ordinary error. It is reported and retried,
// and identities are rechecked before the next write.
func TestStatErrorDoesNotAbandon(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.ack(k, 0)
	r.flush()
	r.ack(k, 1)
	r.failOn(disk.OpStat, "p0", 1, errIO)
	r.flush()
	require.Empty(t, all[Abandoned](r))
	r.durable(k, 1)

	r.ack(k, 2)
	r.c.beginTick()
	r.c.writeWindows()
	r.failOn(disk.OpStat, "p0", -1, errIO)
	r.writeout(k)
	require.True(t, r.c.schedule.files[k].recheck)
	r.ops = nil
	r.ticks(5)
	require.Empty(t, r.log(), "no write while the identities cannot be checked")
	require.ErrorIs(t, all[TickDone](r)[len(all[TickDone](r))-1].Err, errIO)
	r.hook = nil
	r.replaceDir(k)
	r.ops = nil
	r.tick()
	require.Empty(t, r.log(), "the check comes before the write")
	require.Len(t, all[Abandoned](r), 1)
}

// COM-36, INV-13, S-23: if the offsets do not all fit, the highest are dropped and
// redelivered after a crash.
func TestOverflow(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	for i := range int64(3000) {
		r.shards[k].ack(10 + 1000*i)
	}
	r.ack(k)
	r.flush()
	got := r.recovered(k)
	w, _ := last[WindowWritten](r)
	require.Equal(t, 3000, w.Ahead)
	require.Len(t, got.Ahead, w.Stored)
	require.True(t, slices.Equal(r.shards[k].Ahead[:w.Stored], got.Ahead))
	require.Less(t, w.Stored, 3000)
}

// COM-37: a partition without a lease table causes no write and no error, and its dirty mark is
// cleared.
func TestNoLeaseTableNoWrite(t *testing.T) {
	r := newRig(t, 2, nil)
	r.ack(part0(0), 0)
	r.flush()
	delete(r.shards, part0(0))
	delete(r.shards, part0(1))
	r.c.Dirty(part0(0))
	r.c.Dirty(part0(1))
	r.ops = nil
	done := r.tick()
	require.NoError(t, done.Err)
	require.Empty(t, r.log())
	require.Empty(t, r.c.schedule.dirty)

	// That includes a partition whose window is in doubt.
	r.seed(part0(0))
	r.ack(part0(0), 1)
	r.failOn(disk.OpWrite, "p0/"+AheadFile, 1, errIO)
	require.ErrorIs(t, r.tick().Err, errIO)
	delete(r.shards, part0(0))
	r.seed(part0(1))
	r.ack(part0(1), 0)
	require.NoError(t, r.tick().Err)
	require.Empty(t, r.c.schedule.dirty)
}

// An ack that misses the snapshot, because it arrives while the snapshot is being taken or
// written, is written by the next tick.
func TestAckDuringTick(t *testing.T) {
	for _, where := range []string{"snapshot", "write", "sync"} {
		r := newRig(t, 1, nil)
		k := part0(0)
		r.ack(k, 0)
		r.flush()
		r.ack(k, 1)
		state := r.c.o.State
		r.c.o.State = func(k Key, dst []int64) (State, uint64, bool) {
			s, id, ok := state(k, dst)
			r.c.o.State = state
			if where == "snapshot" {
				r.ack(k, 2)
			}
			return s, id, ok
		}
		r.hook = func(op disk.Op) error {
			if op.Kind.String() == where {
				r.hook = nil
				r.ack(k, 2)
			}
			return nil
		}
		r.c.schedule.turn = r.c.schedule.turnOf(k)
		r.tick()
		require.Equal(t, int64(1), r.recovered(k).Committed, where)
		r.tick()
		require.Equal(t, int64(2), r.recovered(k).Committed, where)
	}
}

// COM-39, COM-38: a Forget during a snapshot discards the snapshot, but not an earlier ack
// on the successor.
func TestForgetDuringSnapshot(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.ack(k, 0)
	r.flush()
	r.ack(k, 1)
	state := r.c.o.State
	r.c.o.State = func(k Key, dst []int64) (State, uint64, bool) {
		s, id, ok := state(k, dst)
		r.c.o.State = state
		r.replaceDir(k)
		r.c.Forget(k) // must not deadlock: no lock is held here
		r.seed(k)
		return s, id, ok
	}
	r.ops = nil
	r.tick()
	require.Empty(t, all[Abandoned](r))
	for _, op := range r.log() {
		require.NotContains(t, op, "write", "the old shard's acks were written")
	}
	r.ack(k, 2)
	r.flush()
	r.durable(k, -1, 2)
}

// A Forget during a prime's snapshot creates no file for the dropped lease table.
func TestForgetDuringPrime(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.ack(k, 1)
	state := r.c.o.State
	r.c.o.State = func(k Key, dst []int64) (State, uint64, bool) {
		s, id, ok := state(k, dst)
		r.c.o.State = state
		r.c.Forget(k)
		delete(r.shards, k)
		return s, id, ok
	}
	r.ops = nil
	r.tick()
	require.Empty(t, r.log())
	require.Empty(t, r.c.schedule.files)
}

// Forget waits for no write to another partition. In this rig, waiting panics.
func TestForgetDuringAnotherWrite(t *testing.T) {
	r := newRig(t, 2, nil)
	r.hook = func(disk.Op) error {
		r.c.Forget(part0(1))
		return nil
	}
	r.ack(part0(0), 0)
	r.flush()
	r.durable(part0(0), 0)
}

// COM-61: a new prime after Forget continues from the file's sequence number.
func TestSequenceContinuesAfterForget(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	lastSeq := uint64(0)
	for round := range int64(6) {
		r.ack(k, round)
		r.tick()
		w, _ := last[WindowWritten](r)
		require.Greater(t, w.Sequence, lastSeq)
		lastSeq = w.Sequence
		switch round % 3 {
		case 0:
			r.c.Forget(k)
		case 1:
			r.crash()
			r.seed(k)
		}
	}
}

// COM-62: one partition's error does not block the others, and that partition stays dirty.
func TestErrorsAreIsolated(t *testing.T) {
	r := newRig(t, 3, nil)
	for i := range 3 {
		r.ack(part0(i), 0)
	}
	r.flush()
	for i := range 3 {
		r.ack(part0(i), 1)
	}
	r.failOn(disk.OpWrite, "p1/consumer.ahead", 1, errIO)
	done := r.tick()
	require.ErrorIs(t, done.Err, errIO)
	require.Equal(t, 1, done.Failed)
	require.Equal(t, int64(1), r.recovered(part0(0)).Committed)
	require.Equal(t, int64(1), r.recovered(part0(2)).Committed)
	r.tick()
	require.Equal(t, int64(1), r.recovered(part0(1)).Committed)
}

// A window torn in the page cache must be rewritten before it is synced and becomes the anchor.
func TestTornWriteNeverFlips(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.ack(k, 0)
	r.flush()
	for i := range int64(600) { // long enough for several sectors
		r.shards[k].ack(3 + 50*i)
	}
	r.ack(k)
	r.failOn(disk.OpWrite, "p0/consumer.ahead", 1, &disk.Short{N: 512, Err: errIO})
	r.tick()
	anchor := r.c.schedule.files[k].anchor
	r.delay = nil
	r.writeoutDue(k, false)
	require.Equal(t, anchor, r.c.schedule.files[k].anchor)
	r.images(k, func(s State) { require.GreaterOrEqual(t, s.Committed, int64(0)) })
	r.flush()
	r.durable(k, 0, r.shards[k].Ahead...)
}

// writeoutDue checks whether k would be due for a writeout long after the interval.
func (r *rig) writeoutDue(k Key, want bool) {
	p := r.c.schedule.files[k]
	require.Equal(r.t, want, p.due(r.still.now.Add(time.Hour), time.Second, true))
}

// COM-46, COM-52, COM-55: warning texts and rate limits. COM-53: ticks that primed are exempt.
// COM-54: after a long tick the next starts immediately. COM-56: the two warnings do not suppress
// each other.
func TestWarnings(t *testing.T) {
	require.Equal(t, "consumer offset commits cannot keep to their interval: persisted offsets lag acks by about the flush time", TickLateText)
	require.Equal(t, "consumer offsets wait longer than their durability interval for a device flush: a power loss would redeliver more acks than it promises", WriteoutLateText)
	require.Equal(t, "consumer offsets: partition directory removed or replaced under its persisted state; its acks are not persisted until the partition is dropped", AbandonedText)

	r := newRig(t, 2, nil)
	r.still.now = 0 // the clock's first minute has its warning too
	r.ack(part0(0), 0)
	r.delay = map[disk.OpKind]time.Duration{disk.OpWrite: 150 * time.Millisecond}
	r.tick()
	require.Empty(t, all[TickLate](r), "it primed")
	next := int64(1)
	started := r.still.now
	for r.still.now < started.Add(150*time.Second) {
		r.ack(part0(0), next)
		next++
		before := r.still.now
		r.tick()
		require.Equal(t, r.still.now, r.c.schedule.next(before, r.still.now))
	}
	late := all[TickLate](r)
	require.Len(t, late, 3, "at most once a minute")
	require.Equal(t, 100*time.Millisecond, late[0].Interval)
	require.GreaterOrEqual(t, late[0].Took, 150*time.Millisecond)
	require.Equal(t, 1, late[0].Partitions)
	require.Empty(t, all[WriteoutLate](r))

	r.delay = nil
	r.failOn(disk.OpSync, "p0/consumer.ahead", -1, errIO)
	started = r.still.now
	r.ack(part0(0), next)
	for r.still.now < started.Add(150*time.Second) {
		r.tick()
	}
	waits := all[WriteoutLate](r)
	require.Len(t, waits, 3)
	require.Equal(t, time.Second, waits[0].Interval)
	require.InDelta(t, 2*time.Second, waits[0].Oldest, float64(150*time.Millisecond))
	require.Greater(t, waits[2].Oldest, 2*time.Minute)
	require.Equal(t, 1, waits[0].Partitions)

	// Partitions that a late tick writes out or abandons are no longer waiting.
	r = newRig(t, 2, nil)
	r.ack(part0(0), 0)
	r.ack(part0(1), 0)
	r.tick()
	r.replaceDir(part0(1))
	r.still.now = r.still.now.Add(5 * time.Second)
	r.tick()
	require.Len(t, all[Abandoned](r), 1)
	require.Len(t, all[WrittenOut](r), 1)
	require.Empty(t, all[WriteoutLate](r))
}

// COM-54: the next tick starts T after the previous one started, or immediately if that has passed.
func TestNextTick(t *testing.T) {
	c := newCadence(time.Second, maxTick)
	at := func(ms int64) env.Instant { return env.Instant(ms * int64(time.Millisecond)) }
	require.Equal(t, at(100), c.next(at(0), at(30)))
	require.Equal(t, at(100), c.next(at(0), at(100)))
	require.Equal(t, at(170), c.next(at(0), at(170)))
}

// after an unclean start, a resync makes each partition's state files durable within an
// interval, whether or not it has a lease table. Resyncs are spread over the turns.
func TestResync(t *testing.T) {
	for _, alive := range []bool{true, false} {
		r := newRig(t, 20, nil)
		for i := range 20 {
			r.ack(part0(i), 0, 2)
		}
		r.c.beginTick()
		r.c.writeWindows()
		r.crash()
		for i := range 20 {
			if alive {
				r.seed(part0(i))
			}
			r.c.Resync(part0(i))
		}
		peak := 0
		for range 10 {
			peak = max(peak, r.tick().Primed)
		}
		require.Less(t, peak, 8, "they are not issued in one burst")
		for i := range 20 {
			require.Equal(t, State{Committed: 0, Ahead: []int64{2}}, r.recovered(part0(i)))
			r.durable(part0(i), 0, 2)
		}
		require.Equal(t, alive, len(r.c.schedule.files) > 0, "without a shard nothing is held")
	}
}

// a resync does not wait for its turn if ticks are late. It is dropped if an ack has primed
// the partition, or if Options.State names no identity.
func TestResyncIsDueOrDropped(t *testing.T) {
	r := newRig(t, 5, nil)
	for i := range 5 {
		r.c.Resync(part0(i))
	}
	r.still.now = r.still.now.Add(time.Second)
	require.Equal(t, 5, r.tick().Primed)
	r.flush()

	r.events = nil
	r.c.Resync(part0(0))
	r.flush()
	require.Empty(t, all[WindowWritten](r))

	r.crash()
	r.c.o.State = func(Key, []int64) (State, uint64, bool) { return State{}, 0, false }
	r.c.Resync(part0(0))
	r.ops = nil
	r.flush()
	require.Empty(t, r.log())
}

// a resync creates nothing, and fails like a prime.
func TestResyncWithoutAFile(t *testing.T) {
	r := newRig(t, 2, nil)
	r.shards = map[Key]*shard{}
	r.c.Resync(part0(0))
	r.removeDir(part0(1))
	r.c.Resync(part0(1))
	r.ops = nil
	r.ticks(20)
	require.Empty(t, r.log())
	require.Empty(t, r.c.schedule.resyncs)

	r.place(part0(0), AheadFile, slotBytes(1, 3, 7))
	r.c.Resync(part0(0))
	r.failOn(disk.OpSync, "p0/consumer.ahead", 1, errIO)
	r.ticks(30)
	require.Len(t, all[Primed](r), 2)
	r.durable(part0(0), 7)
}

// INV-37: under an older metastore, the file that is resynced may be that of a later incarnation.
// Its acks must still be there when the right metastore is back.
func TestFailedResyncKeepsForeignRecords(t *testing.T) {
	r := newRig(t, 1, nil)
	r.shards = map[Key]*shard{}
	r.place(part0(0), AheadFile, slotBytes(2, 3, 1))
	r.c.Resync(part0(0))
	r.failOn(disk.OpSync, "p0/consumer.ahead", 1, errIO)
	r.ticks(30)
	require.Len(t, all[Primed](r), 2)
	dir, err := r.root.OpenDir(r.path(part0(0)))
	require.NoError(t, err)
	defer dir.Close()
	s, _, err := Recover(dir, 2, 100)
	require.NoError(t, err)
	require.Equal(t, int64(1), s.Committed)
}

// REC-03, REC-10, REC-11, COM-32: recovery takes the newest slot, or else consumer.offset, and
// clamps the result to the log.
func TestRecover(t *testing.T) {
	type want struct {
		committed int64
		ahead     []int64
		clamped   bool
	}
	slot := func(committed int64, ahead ...int64) []byte {
		return encode(record{identity: 1, seq: 1, state: State{Committed: committed, Ahead: ahead}})
	}
	for _, c := range []struct {
		name          string
		ahead, offset []byte
		hw            int64
		want          want
	}{
		{"no file", nil, nil, 100, want{-1, nil, false}},
		{"empty log", nil, nil, 0, want{-1, nil, false}},
		{"slot alone", slot(4, 6, 9), nil, 100, want{4, []int64{6, 9}, false}},
		{"offset alone", nil, encodeOffset(7), 100, want{7, nil, false}},
		{"offset lags", slot(4, 6), encodeOffset(2), 100, want{4, []int64{6}, false}},
		{"offset leads", slot(4, 6, 9), encodeOffset(6), 100, want{4, []int64{6, 9}, false}},
		{"clamped offset", nil, encodeOffset(50), 8, want{7, nil, true}},
		{"flipped bit in offset", slot(4, 6), encodeOffset(4 | 1<<24), 8, want{4, []int64{6}, false}},
		{"clamped slot", slot(20, 22), nil, 10, want{9, nil, true}},
		{"offsets beyond the log", slot(4, 6, 9, 12), nil, 10, want{4, []int64{6, 9}, true}},
		{"nothing left of the log", slot(4, 6), encodeOffset(3), 0, want{-1, nil, true}},
		{"just below the log", slot(9), nil, 10, want{9, nil, false}},
		{"offset too long", slot(4), append(encodeOffset(50), 0), 100, want{4, nil, false}},
		{"offset too short", slot(4), []byte{0x7f}, 100, want{4, nil, false}},
		{"offset below -1", slot(4), encodeOffset(-7), 100, want{4, nil, false}},
		{"offset empty", slot(4), []byte{}, 100, want{4, nil, false}},
		{"both broken", []byte("no slot"), []byte{1}, 100, want{-1, nil, false}},
	} {
		r := newRig(t, 1, nil)
		if c.ahead != nil {
			r.place(part0(0), AheadFile, c.ahead)
		}
		if c.offset != nil {
			r.place(part0(0), OffsetFile, c.offset)
		}
		dir, err := r.root.OpenDir("p0")
		require.NoError(t, err)
		r.ops = nil
		s, report, err := Recover(dir, 1, c.hw)
		require.NoError(t, err, c.name)
		require.Empty(t, r.log(), "%s: it only reads", c.name)
		require.Equal(t, c.want, want{s.Committed, s.Ahead, report.Clamped}, c.name)
		require.Equal(t, dir.ID(), s.Dir)
		require.Equal(t, len(c.offset) != offsetSize && len(c.offset) > 0 || c.name == "offset below -1", report.OffsetErr != nil, c.name)
	}
}

// A consumer.offset that leads is wrong, unless the remains of a newer slot agree with it.
func TestRecoverWithLeadingOffsetFile(t *testing.T) {
	corrupt := slotBytes(1, 3, 6)
	corrupt[0] ^= 1
	for name, c := range map[string]struct {
		other        []byte
		offset, want int64
	}{
		"equal":                  {nil, 4, 4},
		"other slot blank":       {nil, 6, 4},
		"other slot older":       {slotBytes(1, 1, 2), 6, 4},
		"other slot foreign":     {slotBytes(2, 3, 6), 6, 4},
		"other slot garbage":     {[]byte("no slot"), 6, 4},
		"corrupt slot agrees":    {corrupt, 6, 6},
		"corrupt slot disagrees": {corrupt, 7, 4},
	} {
		r := newRig(t, 1, nil)
		slots := make([]byte, aheadSize)
		copy(slots, slotBytes(1, 2, 4))
		copy(slots[slotSize:], c.other)
		r.place(part0(0), AheadFile, slots)
		r.place(part0(0), OffsetFile, encodeOffset(c.offset))
		dir, err := r.root.OpenDir("p0")
		require.NoError(t, err)
		s, report, err := Recover(dir, 1, 100)
		require.NoError(t, err, name)
		require.Equal(t, c.want, s.Committed, name)
		require.Equal(t, c.want != c.offset, report.OffsetIgnored, name)
	}
}

// An I/O error must not be reported as an empty state, which would redeliver everything.
func TestRecoverReportsErrors(t *testing.T) {
	for _, kind := range []disk.OpKind{disk.OpOpen, disk.OpRead, disk.OpSize} {
		for _, name := range []string{AheadFile, OffsetFile} {
			if kind == disk.OpSize && name == OffsetFile {
				continue // it reads no size
			}
			r := newRig(t, 1, nil)
			r.place(part0(0), AheadFile, slotBytes(1, 1, 4))
			r.place(part0(0), OffsetFile, encodeOffset(4))
			dir, err := r.root.OpenDir("p0")
			require.NoError(t, err)
			r.failOn(kind, "p0/"+name, -1, errIO)
			_, _, err = Recover(dir, 1, 100)
			require.ErrorIs(t, err, errIO, "%v %s", kind, name)
		}
	}
}

// after a clamp, Reseed leaves nothing that a later recovery could mistake for
// settled.
func TestReseed(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.ack(k, 0, 1, 2, 3, 4, 5, 6, 7, 9)
	require.NoError(t, r.c.finish())
	dir, err := r.root.OpenDir("p0")
	require.NoError(t, err)
	s, report, err := Recover(dir, 1, 4)
	require.NoError(t, err)
	require.True(t, report.Clamped)
	require.Equal(t, 1, report.Discarded)
	require.Equal(t, int64(7), report.Frontier)
	r.hook = func(disk.Op) error { // a crash midway clamps again, never lower and without loss
		r.images(k, func(s State) { require.GreaterOrEqual(t, s.Committed, int64(3)) })
		return nil
	}
	require.NoError(t, Reseed(dir, 1, s))
	r.hook = nil
	r.durable(k, 3)
	require.Equal(t, int64(3), r.offset(k))
	slots, err := ReadSlots(dir, 1)
	require.NoError(t, err)
	require.Greater(t, slots.Slot[0].Sequence, report.Slots.Slot[0].Sequence, "COM-61")
}

// Whichever file call fails, Reseed says so: the log must not accept records yet.
func TestReseedReportsErrors(t *testing.T) {
	for n := 1; ; n++ {
		r := newRig(t, 1, nil)
		r.place(part0(0), AheadFile, nil)
		dir, err := r.root.OpenDir("p0")
		require.NoError(t, err)
		calls := 0
		r.hook = func(disk.Op) error {
			if calls++; calls == n {
				return errIO
			}
			return nil
		}
		err = Reseed(dir, 1, State{Committed: 3})
		if calls < n {
			require.NoError(t, err)
			return
		}
		require.ErrorIs(t, err, errIO, "call %d", n)
	}
}

// ReadSlots shows an operator each slot's contents, which slot wins, and why the other lost.
func TestReadSlots(t *testing.T) {
	r := newRig(t, 1, nil)
	dir, err := r.root.OpenDir("p0")
	require.NoError(t, err)
	s, err := ReadSlots(dir, 0)
	require.NoError(t, err)
	require.False(t, s.Exists)
	require.Equal(t, -1, s.Newest)

	r.ack(part0(0), 0)
	r.flush()
	r.ack(part0(0), 1, 4)
	r.flush()
	s, err = ReadSlots(dir, 0)
	require.NoError(t, err)
	require.True(t, s.Exists)
	require.Equal(t, int64(aheadSize), s.Size)
	require.Equal(t, 1, s.Newest)
	require.Equal(t, State{Committed: 1, Ahead: []int64{4}}, s.Slot[1].State)
	require.Equal(t, "sequence 1 is below 2", s.Slot[0].Lost)
	require.Equal(t, uint64(1), s.Slot[1].Identity)

	f, err := dir.Open(AheadFile)
	require.NoError(t, err)
	require.NoError(t, f.Truncate(slotSize))
	_, err = readSlots(shrunkFile{f}, 0)
	require.ErrorIs(t, err, io.EOF, "a short read is not a blank slot")
}

// shrunkFile is a consumer.ahead that was cut just after its size was read.
type shrunkFile struct{ vfs.File }

func (shrunkFile) Size() (int64, error) { return aheadSize, nil }

// Close persists a few late acks, but does not wait for them to stop.
func TestAcksDuringClose(t *testing.T) {
	for _, late := range []int64{finishRounds - 1, finishRounds} {
		r := newRig(t, 1, nil)
		k := part0(0)
		r.c.o.Event = func(v Event) {
			if _, done := v.(TickDone); done && r.shards[k].Committed < late {
				r.ack(k, r.shards[k].Committed+1)
			}
		}
		r.ack(k, 0)
		if err := r.c.finish(); late < finishRounds {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, "acks continued")
		}
		r.durable(k, finishRounds-1)
	}
}

// C5: a resync or a prime waits for a Forget that is running, and is not lost.
func TestResyncDuringForget(t *testing.T) {
	for _, alive := range []bool{false, true} {
		r := newRig(t, 1, nil)
		k := part0(0)
		r.ack(k, 0)
		r.c.writeWindows()
		r.crash()
		r.c.Resync(k)
		if alive {
			r.seed(k)
			r.c.Dirty(k)
		}
		r.c.forgetting[k]++
		r.ops = nil
		r.flush()
		require.Empty(t, r.log())
		clear(r.c.forgetting)
		r.flush()
		r.durable(k, 0)
	}
}

// C5: a Forget during a resync's snapshot discards the snapshot, but not the resync.
func TestForgetDuringResync(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.ack(k, 0)
	r.c.writeWindows()
	r.crash()
	r.c.Resync(k)
	state := r.c.o.State
	r.c.o.State = func(k Key, dst []int64) (State, uint64, bool) {
		r.c.Forget(k)
		return state(k, dst)
	}
	r.ops = nil
	r.flush()
	require.Empty(t, r.log())
	r.c.o.State = state
	r.flush()
	r.durable(k, 0)
}

// A step ends with a deferred call that takes the mutex, so a panic must not leave it locked.
func TestPanicInAnEvictionReleasesTheMutex(t *testing.T) {
	r := newRig(t, 1, func(*Options) {})
	require.Panics(t, func() { r.c.keepOpen(nil, nil) })
	require.True(t, r.c.mu.TryLock())
	r.c.mu.Unlock()
}
