package inflight

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/internal/base"
)

const (
	visibility = 30 * time.Second
	start      = env.Instant(1000)
	lapse      = start + env.Instant(visibility) // when a lease taken at start expires
)

func newTable(o Options) *Table {
	o.Seed = [32]byte{1}
	return New(o)
}

func reserve(t *testing.T, s *Table, now env.Instant, hw, offset int64) Lease {
	t.Helper()
	l, outcome, _ := s.Reserve(now, hw)
	require.Equal(t, Reserved, outcome)
	require.Equal(t, offset, l.Offset)
	return l
}

func refuse(t *testing.T, s *Table, now env.Instant, hw int64, want Outcome) {
	t.Helper()
	l, outcome, _ := s.Reserve(now, hw)
	require.Equal(t, want, outcome)
	require.Zero(t, l)
}

func ack(t *testing.T, s *Table, now env.Instant, l Lease, want bool) Effect {
	t.Helper()
	ok, effect := s.Ack(now, l.Offset, l.Nonce)
	require.Equal(t, want, ok)
	return effect
}

// the frontier is -1 when nothing is settled, and the high watermark is exclusive.
func TestEmptyAndOneRecord(t *testing.T) {
	s := newTable(Options{})
	require.EqualValues(t, -1, s.Committed())
	refuse(t, s, start, 0, Empty)
	require.Zero(t, s.Available(0, 0))
	require.EqualValues(t, 1, s.Available(1, 0))
	l := reserve(t, s, start, 1, 0)
	require.Zero(t, s.Available(1, 0))
	refuse(t, s, start, 1, AllReserved)
	ack(t, s, start, l, true)
	require.EqualValues(t, 0, s.Committed())
	refuse(t, s, start, 1, Empty)
}

// INF-31, CFG-03, CFG-04, CFG-05
func TestDefaults(t *testing.T) {
	s := New(Options{})
	require.Equal(t, Options{Visibility: 30 * time.Second, MaxInFlight: 1024, MaxAckedAhead: 1024}, s.opts)
	l := reserve(t, s, start, 1, 0)
	require.Equal(t, start.Add(30*time.Second), l.Expiry)
}

// INF-06: one ack advances the frontier over the whole run. INF-02: it does not advance earlier.
func TestOutOfOrderAcks(t *testing.T) {
	s := newTable(Options{})
	var leases []Lease
	for offset := range int64(6) {
		leases = append(leases, reserve(t, s, start, 9, offset))
	}
	for _, i := range []int{3, 1, 2} {
		require.True(t, ack(t, s, start, leases[i], true).Dirties()) // INF-38
		require.EqualValues(t, -1, s.Committed())
	}
	require.Equal(t, State{Committed: -1, Ahead: []int64{1, 2, 3}}, s.Snapshot(nil))
	ack(t, s, start, leases[0], true)
	require.Equal(t, State{Committed: 3, Ahead: []int64{}}, s.Snapshot([]int64{}))
	ack(t, s, start, leases[5], true)
	require.Equal(t, State{Committed: 3, Ahead: []int64{5}}, s.Snapshot(nil))
}

// INF-12, INF-25: an ack without the live nonce changes nothing.
func TestForgedAck(t *testing.T) {
	s := newTable(Options{})
	l := reserve(t, s, start, 1, 0)
	version := s.Version()
	for _, nonce := range []base.Nonce{0, 1, -1, l.Nonce + 1, math.MaxInt64} {
		for _, offset := range []int64{0, 1, -1, math.MaxInt64, math.MinInt64} {
			ok, effect := s.Ack(start, offset, nonce)
			require.False(t, ok)
			require.Zero(t, effect)
			_, ok, _ = s.Extend(start, offset, nonce)
			require.False(t, ok)
			ok, _ = s.Nack(start, offset, nonce)
			require.False(t, ok)
			ok, _ = s.Release(offset, nonce)
			require.False(t, ok)
			ok, _ = s.SkipCorrupt(offset, nonce)
			require.False(t, ok)
		}
	}
	require.Equal(t, version, s.Version())
	got, ok := s.Lookup(0)
	require.True(t, ok)
	require.Equal(t, l, got)
	ack(t, s, start, l, true)
}

// INF-14, Q-15, Q-16: a lease ends at its expiry, whether or not another consumer has leased the
// offset.
func TestLateAck(t *testing.T) {
	s := newTable(Options{})
	l := reserve(t, s, start, 2, 0)
	other := reserve(t, s, start, 2, 1)
	ack(t, s, lapse-1, other, true)
	require.Equal(t, Freed, ack(t, s, lapse, l, false))
	_, ok, _ := s.Extend(lapse, l.Offset, l.Nonce)
	require.False(t, ok)
	ok, _ = s.Nack(lapse, l.Offset, l.Nonce)
	require.False(t, ok)
	require.EqualValues(t, -1, s.Committed())
}

// INF-13: the second holder's lease survives the first holder's ack, nack and extend.
func TestSecondHolder(t *testing.T) {
	s := newTable(Options{})
	first := reserve(t, s, start, 1, 0)
	second := reserve(t, s, lapse, 1, 0)
	require.NotEqual(t, first.Nonce, second.Nonce)
	ack(t, s, lapse, first, false)
	ok, _ := s.Nack(lapse, first.Offset, first.Nonce)
	require.False(t, ok)
	_, ok, _ = s.Extend(lapse, first.Offset, first.Nonce)
	require.False(t, ok)
	got, _ := s.Lookup(0)
	require.Equal(t, second, got)
	ack(t, s, lapse, second, true)
}

// INF-15: a second ack is rejected, whether the message is at, above or below the frontier.
func TestAckTwice(t *testing.T) {
	s := newTable(Options{})
	a, b := reserve(t, s, start, 2, 0), reserve(t, s, start, 2, 1)
	ack(t, s, start, b, true)
	ack(t, s, start, b, false)
	ack(t, s, start, a, true)
	version := s.Version()
	ack(t, s, start, a, false)
	ack(t, s, start, b, false)
	require.Equal(t, version, s.Version())
}

// INF-16, Q-17: an extension counts from now, not from the old expiry. INF-17, INF-18: the original
// deadline passes without effect.
func TestExtend(t *testing.T) {
	s := newTable(Options{})
	l := reserve(t, s, start, 1, 0)
	at := start.Add(10 * time.Second)
	expiry, ok, _ := s.Extend(at, l.Offset, l.Nonce)
	require.True(t, ok)
	require.Equal(t, at.Add(visibility), expiry)
	released, _ := s.Expire(expiry - 1)
	require.Zero(t, released)
	refuse(t, s, expiry-1, 1, AllReserved)
	released, effect := s.Expire(expiry)
	require.Equal(t, 1, released)
	require.True(t, effect.Wakes()) // INF-21
	reserve(t, s, expiry, 1, 0)
}

// INF-18: the deadline of an earlier lease of the same offset does not end the later one.
func TestDeadlineOfEarlierLease(t *testing.T) {
	s := newTable(Options{})
	first := reserve(t, s, start, 1, 0)
	ok, effect := s.Nack(start+1, first.Offset, first.Nonce)
	require.True(t, ok)
	require.Equal(t, Freed, effect) // INF-19
	second := reserve(t, s, start+5, 1, 0)
	released, _ := s.Expire(lapse)
	require.Zero(t, released)
	ack(t, s, lapse+4, second, true)
}

// Two leases of one offset can have the same expiry; their nonces distinguish the deadlines. INF-18
func TestEqualExpiry(t *testing.T) {
	s := newTable(Options{})
	first := reserve(t, s, start, 1, 0)
	_, _ = s.Release(first.Offset, first.Nonce)
	second := reserve(t, s, start, 1, 0)
	require.Equal(t, first.Expiry, second.Expiry)
	released, _ := s.Expire(lapse)
	require.Equal(t, 1, released)
	third := reserve(t, s, lapse, 1, 0)
	released, _ = s.Expire(lapse)
	require.Zero(t, released)
	ack(t, s, lapse, third, true)
}

// INF-26, Q-19, Q-20: no lease is granted beyond the in-flight cap, and every call that frees a
// slot reports it.
func TestInFlightCap(t *testing.T) {
	s := newTable(Options{MaxInFlight: 2})
	a, b := reserve(t, s, start, 9, 0), reserve(t, s, start, 9, 1)
	refuse(t, s, start, 9, InFlightCap)
	require.Zero(t, s.Available(9, 0))
	require.Equal(t, Advanced|Uncapped, ack(t, s, start, b, true))
	c := reserve(t, s, start, 9, 2)
	_, effect := s.SkipCorrupt(c.Offset, c.Nonce)
	require.Equal(t, Uncapped, effect)
	d := reserve(t, s, start, 9, 3)
	_, effect = s.Release(d.Offset, d.Nonce)
	require.Equal(t, Freed|Uncapped, effect)
	reserve(t, s, start, 9, 3)
	require.Equal(t, Uncapped, s.SetLimits(Options{MaxInFlight: 3}))
	e := reserve(t, s, start, 9, 4)
	_, effect = s.Nack(start, e.Offset, e.Nonce)
	require.Equal(t, Freed|Uncapped, effect)
	require.Zero(t, s.SetLimits(Options{MaxInFlight: 1}))
	refuse(t, s, start, 9, InFlightCap)
	ack(t, s, start, a, true) // caps never reject an ack
}

// INF-27, Q-20: at the acked-ahead cap, only the first unsettled offset can be leased. INF-28: acks
// are accepted beyond the cap.
func TestAckedAheadCap(t *testing.T) {
	s := newTable(Options{MaxAckedAhead: 2})
	var leases []Lease
	for offset := range int64(6) {
		leases = append(leases, reserve(t, s, start, 9, offset))
	}
	for _, i := range []int{2, 3, 4, 5} {
		ack(t, s, start, leases[i], true)
	}
	require.Equal(t, 4, s.AckedAhead())
	refuse(t, s, start, 9, AheadCap)
	require.Zero(t, s.Available(9, 0))
	_, effect := s.Nack(start, 0, leases[0].Nonce)
	require.Equal(t, Freed|Uncapped, effect)
	require.EqualValues(t, 1, s.Available(9, 0))
	hole := reserve(t, s, start, 9, 0)
	refuse(t, s, start, 9, AheadCap)
	require.Equal(t, Advanced, ack(t, s, start, hole, true)) // 1 is the hole now, and leased
	refuse(t, s, start, 9, AheadCap)
	require.Equal(t, Advanced|Uncapped, ack(t, s, start, leases[1], true))
	require.EqualValues(t, 5, s.Committed())
	reserve(t, s, start, 9, 6)
}

// REC-13, REC-14, REC-15, INF-30, INV-24: with an abandoned lease at the frontier and everything
// above it acked, Reserve reports all_reserved until the lease expires. One ack then clears the
// run.
func TestQuietPartition(t *testing.T) {
	for _, v := range []time.Duration{time.Second, visibility} {
		s := newTable(Options{Visibility: v})
		reserve(t, s, start, 8, 0) // its consumer dies
		for offset := int64(1); offset < 8; offset++ {
			ack(t, s, start, reserve(t, s, start, 8, offset), true)
		}
		end := start.Add(v)
		refuse(t, s, end-1, 8, AllReserved)
		require.EqualValues(t, -1, s.Committed())
		ack(t, s, end, reserve(t, s, end, 8, 0), true)
		require.EqualValues(t, 7, s.Committed())
	}
}

// INF-32, INF-33, Q-02: the frontier jumps to oldest-1 in one step. Lower offsets are dropped, and
// the oldest retained one is leased next.
func TestRetentionJump(t *testing.T) {
	s := newTable(Options{})
	a, b, c := reserve(t, s, start, 9, 0), reserve(t, s, start, 9, 1), reserve(t, s, start, 9, 2)
	d := reserve(t, s, start, 9, 3)
	ack(t, s, start, b, true)
	version := s.Version()
	ok, effect := s.JumpTo(2)
	require.True(t, ok)
	require.True(t, effect.Dirties()) // COM-60
	require.NotEqual(t, version, s.Version())
	require.Equal(t, State{Committed: 1}, s.Snapshot(nil))
	ack(t, s, start, a, false)
	got, _ := s.Lookup(2)
	require.Equal(t, c, got)
	_, _ = s.Release(c.Offset, c.Nonce)
	reserve(t, s, start, 9, 2)
	ok, effect = s.JumpTo(2) // INF-34: the loser of the race changes nothing
	require.False(t, ok)
	require.Zero(t, effect)
	ok, _ = s.Release(a.Offset, a.Nonce)
	require.False(t, ok)
	ack(t, s, start, d, true)
	ok, _ = s.JumpTo(3) // lands next to acked offsets, so the frontier passes them too
	require.True(t, ok)
	require.EqualValues(t, 3, s.Committed())
	ok, _ = s.JumpTo(1_000_000_000)
	require.True(t, ok)
	reserve(t, s, start, 2_000_000_000, 1_000_000_000)
}

// INF-35, Q-14, LOG-11: a skip is resolved, the frontier passes it, and only that advance dirties
// the state. INF-36: it is not part of the snapshot.
func TestCorruptSkip(t *testing.T) {
	s := newTable(Options{})
	a, b := reserve(t, s, start, 3, 0), reserve(t, s, start, 3, 1)
	ok, effect := s.SkipCorrupt(b.Offset, b.Nonce)
	require.True(t, ok)
	require.Zero(t, effect)
	require.Equal(t, 1, s.Skipped())
	require.Equal(t, State{Committed: -1}, s.Snapshot(nil))
	reserve(t, s, start, 3, 2)
	ack(t, s, start, b, false)
	ack(t, s, start, a, true)
	require.EqualValues(t, 1, s.Committed())
	require.Zero(t, s.Skipped())
	s = newTable(Options{})
	c := reserve(t, s, start, 1, 0)
	_, effect = s.SkipCorrupt(c.Offset, c.Nonce)
	require.Equal(t, Advanced, effect) // COM-60
	require.EqualValues(t, 0, s.Committed())
}

// LOG-17, LOG-19, INF-37: Release leaves the frontier and skips unchanged, and the offset is leased
// next.
func TestRelease(t *testing.T) {
	s := newTable(Options{})
	l := reserve(t, s, start, 5, 0)
	version := s.Version()
	ok, effect := s.Release(l.Offset, l.Nonce)
	require.True(t, ok)
	require.Equal(t, Freed, effect)
	require.Equal(t, version, s.Version())
	require.Zero(t, s.Skipped())
	reserve(t, s, start, 5, 0)
}

// INF-11, ORD-08: released offsets are leased before newer ones, lowest first.
func TestLowestFirst(t *testing.T) {
	s := newTable(Options{})
	var leases []Lease
	for offset := range int64(200) {
		leases = append(leases, reserve(t, s, start, 999, offset))
	}
	for _, i := range []int64{150, 3, 70} {
		_, _ = s.Nack(start, i, leases[i].Nonce)
	}
	for _, offset := range []int64{3, 70, 150, 200} {
		reserve(t, s, start, 999, offset)
	}
}

// REC-03, REC-11: restored offsets are settled. Those below or adjacent to the frontier are dropped
// from the set.
func TestRestore(t *testing.T) {
	s := Restore(Options{}, State{Committed: 4, Ahead: []int64{1, 4, 5, 6, 8, 9, 1 << 50}})
	require.Equal(t, State{Committed: 6, Ahead: []int64{8, 9}}, s.Snapshot(nil))
	require.Zero(t, s.Leases())
	l := reserve(t, s, start, 12, 7)
	reserve(t, s, start, 12, 10)
	ack(t, s, start, l, true)
	require.EqualValues(t, 9, s.Committed())
	require.EqualValues(t, -1, Restore(Options{}, State{Committed: -7}).Committed())
}

// INF-23: nonces neither repeat nor cluster. INF-24, INF-42: a table with a different seed rejects
// old handles, which one with the same seed would accept.
func TestNonces(t *testing.T) {
	s := newTable(Options{MaxInFlight: 5000})
	seen := map[int64]bool{}
	var last, near int64
	for range 5000 {
		l, _, _ := s.Reserve(start, 5000)
		require.Positive(t, l.Nonce)
		require.False(t, seen[int64(l.Nonce)])
		seen[int64(l.Nonce)] = true
		if d := int64(l.Nonce) - last; d < 1<<32 && d > -1<<32 {
			near++
		}
		last = int64(l.Nonce)
	}
	require.Less(t, near, int64(3))
	old := reserve(t, New(Options{Seed: [32]byte{1}}), start, 1, 0)
	restarted := New(Options{Seed: [32]byte{2}})
	ack(t, restarted, start, old, false) // before the offset is leased again
	reserve(t, restarted, start, 1, 0)
	ack(t, restarted, start, old, false)
	require.EqualValues(t, -1, restarted.Committed())
}

// I5: heavy extending and acking leaves no more stale deadlines than the table has slots.
func TestStaleDeadlinesAreBounded(t *testing.T) {
	s := newTable(Options{})
	l := reserve(t, s, start, 1<<40, 0)
	for i := range int64(20_000) {
		_, ok, _ := s.Extend(start+env.Instant(i), l.Offset, l.Nonce)
		require.True(t, ok)
		ack(t, s, start, reserve(t, s, start, 1<<40, i+1), true)
		if i == 1000 {
			ack(t, s, start, l, true)
			l = reserve(t, s, start, 1<<40, i+2)
			ack(t, s, start, l, true)
			l = reserve(t, s, start, 1<<40, i+3)
			break
		}
	}
	for i := range int64(20_000) {
		_, _, _ = s.Extend(start+env.Instant(i), l.Offset, l.Nonce)
	}
	require.LessOrEqual(t, len(s.deadlines.entries), s.leases.count+max(minStale, len(s.leases.slots))+1)
	released, _ := s.Expire(start.Add(visibility) + 20_000)
	require.Equal(t, 1, released)
}

// INF-01: an unused lease table allocates no memory for leases.
func TestMemory(t *testing.T) {
	s := newTable(Options{})
	require.Zero(t, cap(s.deadlines.entries)+cap(s.leases.slots)+cap(s.acked.words)+cap(s.returned.words))
}

// A visibility timeout that would overflow the clock saturates and never expires.
func TestForever(t *testing.T) {
	s := newTable(Options{Visibility: math.MaxInt64})
	l := reserve(t, s, start, 1, 0)
	require.Equal(t, env.Forever, l.Expiry)
	ack(t, s, env.Forever-1, l, true)
}

func TestOutcomeNames(t *testing.T) {
	for o, name := range map[Outcome]string{Reserved: "reserved", Empty: "empty", InFlightCap: "cap", AheadCap: "ahead_full", AllReserved: "all_reserved", 99: "unknown"} {
		require.Equal(t, name, o.String()) // INF-30
	}
	require.Equal(t, "freed+advanced", (Freed | Advanced).String())
	require.Equal(t, "none", Effect(0).String())
}

func TestOldestLeaseAge(t *testing.T) {
	s := newTable(Options{Visibility: time.Minute})
	at := func(seconds time.Duration) env.Instant { return start.Add(seconds * time.Second) }
	require.Zero(t, s.OldestLeaseAge(start))
	first := reserve(t, s, start, 2, 0)
	reserve(t, s, at(20), 2, 1)

	s.Extend(at(50), first.Offset, first.Nonce)
	require.Equal(t, 70*time.Second, s.OldestLeaseAge(at(70)), "an extension begins no new lease")
	s.Ack(at(70), first.Offset, first.Nonce)
	require.Equal(t, 50*time.Second, s.OldestLeaseAge(at(70)))
	require.Zero(t, s.OldestLeaseAge(at(80)), "the second lease has expired")
}

// adopter is a ledger that only records what it adopts.
type adopter struct {
	Ledger
	offsets []int64
}

func (a *adopter) Adopt(offset int64, _ time.Duration) { a.offsets = append(a.offsets, offset) }
func (a *adopter) Settle(int64)                        {}

// LOG-19: Track forgets the offsets beyond the log, whether leased, returned or skipped.
func TestTrackForgetsOffsetsBeyondTheLog(t *testing.T) {
	const hw = 3
	s := newTable(Options{})
	var leases []Lease
	for offset := range int64(2 * hw) {
		leases = append(leases, reserve(t, s, start, 2*hw, offset))
	}
	for _, first := range []int{0, hw} {
		s.Release(leases[first+1].Offset, leases[first+1].Nonce)
		s.SkipCorrupt(leases[first+2].Offset, leases[first+2].Nonce)
	}
	var l adopter
	s.Track(&l, hw)
	require.Equal(t, []int64{0, 1, 2}, l.offsets)
	require.Equal(t, 1, s.leases.count)
	require.Equal(t, 1, s.Skipped(), "the frontier would pass a future record")
}

// offering is a ledger that hands out the offsets it is told to, and whose frontier stays at -1.
type offering struct {
	Ledger
	ready []int64
	taken int
	due   bool
}

func (o *offering) Advance(env.Instant) bool { return o.due }
func (o *offering) Available() int64         { return int64(len(o.ready)) }
func (o *offering) Taken() int               { return o.taken }
func (o *offering) Frontier() int64          { return -1 }
func (o *offering) DropBelow(int64)          {}

func (o *offering) Take() (int64, bool) {
	offset := o.ready[0]
	o.ready = o.ready[1:]
	o.taken++
	return offset, true
}

// A tracked table wakes consumers when offsets become due, even if the caller takes one of them. It
// keeps a frontier that leads the ledger's, and ignores MaxAckedAhead.
func TestTrackedEffects(t *testing.T) {
	s := Restore(Options{MaxAckedAhead: 1}, State{Committed: 4, Ahead: []int64{6}})
	l := &offering{ready: []int64{5, 7}}
	s.Track(l, 8)
	_, effect := s.Expire(start)
	require.Zero(t, effect)
	require.EqualValues(t, 4, s.Committed())

	l.due = true
	_, _, effect = s.Reserve(start, 8)
	require.Equal(t, Freed, effect)
	require.EqualValues(t, 1, s.Available(8, 0))
}

// Retention ends a lease even if the frontier has already passed it.
func TestTrackedJumpBelowTheFrontier(t *testing.T) {
	s := Restore(Options{MaxInFlight: 1}, State{Committed: 4})
	s.Track(&offering{ready: []int64{2, 5}}, 8)
	s.Reserve(start, 8)
	s.JumpTo(3)
	_, outcome, _ := s.Reserve(start, 8)
	require.Equal(t, Reserved, outcome)
}
