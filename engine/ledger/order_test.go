package ledger

import (
	"maps"
	"runtime"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/inflight"
)

// reopened returns the ledger that a restart would make of a journal.
func reopened(t require.TestingT, o Options, journal []byte) *Ledger {
	s, _, err := Decode(1, journal)
	require.NoError(t, err)
	return New(o, s, inflight.State{Committed: -1})
}

// ORD-12, ORD-13: whatever happens, exactly the first open messages of the keys are leased or
// queued, not counting dying ones (L9), and the journal's batches lead to the same state.
func TestKeysAgainstDefinition(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		o := Options{Policy: Policy{MaxDeliveries: 3}}
		l := New(o, State{}, inflight.State{Committed: -1})
		var chain Chain
		journal := chain.Checkpoint(1, l.Checkpoint(0, 0))
		open, leased := map[int64]Key{}, map[int64]bool{}
		lease := func(offset int64) {
			require.False(t, leased[offset])
			leased[offset] = true
			l.Hold(inflight.Lease{Offset: offset, Nonce: 1, Expiry: 1e12}, 1)
		}
		draw := func(t *rapid.T, from []int64) int64 {
			if len(from) == 0 {
				t.Skip("no offset qualifies")
			}
			return rapid.SampledFrom(from).Draw(t, "offset")
		}
		endLease := func(t *rapid.T) int64 {
			offset := draw(t, slices.Sorted(maps.Keys(leased)))
			delete(leased, offset)
			return offset
		}

		t.Repeat(map[string]func(*rapid.T){
			"intake": func(t *rapid.T) {
				for _, key := range rapid.SliceOfN(rapid.IntRange(0, 3), 1, 6).Draw(t, "keys") {
					open[l.Mark()] = Key(key)
					l.Intake(Refill{From: l.Mark()}, []Arrival{{Key: Key(key)}})
				}
			},
			"take": func(t *rapid.T) {
				offset, ok := l.Take()
				for ; ok; offset, ok = l.TakeAfter(offset) {
					if lease(offset); rapid.Bool().Draw(t, "enough") {
						break
					}
				}
			},
			"ack": func(t *rapid.T) {
				offset := endLease(t)
				l.Settle(offset)
				delete(open, offset)
			},
			"nack":    func(t *rapid.T) { l.Fail(endLease(t), inflight.Retry{Reject: rapid.Bool().Draw(t, "reject")}) },
			"release": func(t *rapid.T) { l.Release(endLease(t)) },
			"forward": func(t *rapid.T) {
				for _, e := range l.Forwarded(slices.Sorted(slices.Values(l.dying))) {
					delete(open, e.Offset)
				}
			},
			"postpone": func(t *rapid.T) { l.Postpone([]int64{draw(t, l.dying)}) },
			"delete": func(t *rapid.T) {
				offset := draw(t, slices.Sorted(maps.Keys(open)))
				require.Equal(t, !leased[offset], l.Seize(offset))
				l.Settle(offset)
				delete(open, offset)
				delete(leased, offset)
			},
			"limit": func(t *rapid.T) {
				o.Policy.MaxDeliveries = rapid.Int32Range(0, 3).Draw(t, "limit")
				l.SetPolicy(o.Policy)
			},
			"retention": func(t *rapid.T) {
				oldest, before := draw(t, slices.Sorted(maps.Keys(open))), len(open)
				l.DropBelow(oldest)
				maps.DeleteFunc(open, func(offset int64, _ Key) bool { return offset < oldest })
				maps.DeleteFunc(leased, func(offset int64, _ bool) bool { return offset < oldest })
				require.EqualValues(t, before-len(open), l.TakeLost())
			},
			"restart": func(t *rapid.T) {
				if l.NeedsCheckpoint() {
					journal = chain.Checkpoint(1, l.Checkpoint(0, 0))
				} else {
					batch, _ := chain.Batch(l.Batch(0, 0))
					journal = append(journal, batch...)
				}
				l = reopened(t, o, journal)
			},
			"": func(t *rapid.T) {
				passed, busy := map[Key]bool{}, map[Key]bool{}
				for offset := range leased {
					busy[open[offset]] = true
				}
				var want []int64
				frontier := l.Mark() - 1
				for _, offset := range slices.Sorted(maps.Keys(open)) {
					key := open[offset]
					if !slices.Contains(l.dying, offset) {
						awaitsRevival := l.IsDying(offset) && busy[key]
						if !leased[offset] && (key == 0 || !passed[key] && !awaitsRevival) {
							want = append(want, offset)
						}
						passed[key] = true
					}
					frontier = min(frontier, offset-1)
					require.True(t, l.MayBeOpen(offset))
				}
				var queued []int64
				for _, s := range slices.Concat(l.ready, l.delayed) {
					queued = append(queued, s.offset)
				}
				require.ElementsMatch(t, want, queued)
				require.Equal(t, frontier, l.Frontier())
				require.Equal(t, len(open), l.InMemory())
				require.Equal(t, len(leased), l.Taken())
				l.verify()
			},
		})
	})
}

// ORD-15: messages in backoff fill the lookahead, although none waits behind another.
func TestKeysInBackoffReachTheLookahead(t *testing.T) {
	l := New(Options{}, State{}, inflight.State{Committed: -1})
	for key := range Key(MaxOrdered) {
		l.Intake(Refill{From: l.Mark()}, []Arrival{{Key: key + 1, DelayMs: 1000}})
	}
	require.Empty(t, l.AtLimit(MaxOrdered))
	require.Equal(t, LimitLookahead, l.AtLimit(MaxOrdered+1))
}

// The files store the hash.
func TestKeyOfIsFrozen(t *testing.T) {
	require.Equal(t, Key(0xaf63dc4c8601ec8c), KeyOf([]byte("a")))
	require.Zero(t, KeyOf(nil))
}

// BenchmarkStuckKey measures the opening of a ledger with 120,000 messages behind one, and reports
// its memory and the size of its journal.
func BenchmarkStuckKey(b *testing.B) {
	l := New(Options{}, State{}, inflight.State{Committed: -1})
	l.Intake(Refill{}, slices.Repeat([]Arrival{{Key: KeyOf([]byte("a")), AgeMs: 3_600_000}}, 120_001))
	journal := Encode(1, l.Checkpoint(0, 0))
	for b.Loop() {
		l = reopened(b, Options{}, journal)
	}

	var with, without runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&with)
	runtime.KeepAlive(l)
	l = nil
	runtime.GC()
	runtime.ReadMemStats(&without)
	b.ReportMetric(float64(with.HeapAlloc-without.HeapAlloc)/1e6, "MB-memory")
	b.ReportMetric(float64(len(journal))/1e6, "MB-journal")
	runtime.KeepAlive(journal)
}
