package segment

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/env"
	"narad/internal/record"
	"narad/sim"
)

func placed(source, seq uint64) Record {
	origin := record.Origin{Log: source << 32, Seq: seq}
	return Record{Origin: origin, Payload: fmt.Append(nil, origin)}
}

func withSimulatedLog(t *testing.T, seed uint64, script func(e *env.Env, l *Log)) {
	w := sim.New(sim.Options{Seed: seed})
	m := w.Machine("n1", sim.MachineConfig{Latency: sim.DefaultLatency()})
	m.Boot(func(e *env.Env) {
		dir, err := e.FS().OpenRoot("log", true)
		require.NoError(t, err)
		l, err := Open(e, dir, Options{})
		require.NoError(t, err)
		script(e, l)
		w.Stop()
	})
	require.NoError(t, w.Run(time.Hour))
}

// concurrent commits with overlapping records store each origin once, and every receipt
// reports the same offset for it.
func TestCommitOnceInAnyOrder(t *testing.T) {
	for seed := range uint64(20) {
		withSimulatedLog(t, seed, func(e *env.Env, l *Log) {
			rng, offsets := rand.New(rand.NewPCG(seed, 0)), map[record.Origin]int64{}
			senders := e.NewGroup()
			for sender := range uint64(6) {
				senders.Go("sender", func() {
					for seq := rng.Uint64N(40); seq < 80; {
						var recs []Record
						for range 1 + rng.IntN(4) {
							seq += 1 + rng.Uint64N(3)
							recs = append(recs, placed(1+sender%2, seq))
						}
						commitAndCompare(t, l, recs, offsets)
					}
				})
			}
			senders.Wait()
			require.EqualValues(t, len(offsets), l.HighWatermark())
		})
	}
}

func commitAndCompare(t *testing.T, l *Log, recs []Record, offsets map[record.Origin]int64) {
	receipt, err := l.CommitOnce(recs, nil)
	require.NoError(t, err)
	for _, r := range receipt.Had {
		require.Equal(t, offsets[r.Origin], r.Offset)
	}
	for i, r := range Without(recs, receipt.Had) {
		require.NotContains(t, offsets, r.Origin)
		offsets[r.Origin] = receipt.Base + int64(i)
	}
}

func TestCommitOnceStoresNothing(t *testing.T) {
	withSimulatedLog(t, 1, func(_ *env.Env, l *Log) {
		_, err := l.CommitOnce([]Record{placed(1, 1), placed(2, 2)}, nil)
		require.ErrorIs(t, err, ErrSources)
		_, err = l.CommitOnce([]Record{placed(1, 1)}, func() bool { return true })
		require.ErrorIs(t, err, ErrAbandoned)
		had, err := l.Find([]Record{placed(1, 1)})
		require.NoError(t, err)
		require.Empty(t, had)
		_, err = l.CommitOnce(nil, func() bool { return false })
		require.NoError(t, err)
		require.Zero(t, l.HighWatermark())
		require.NoError(t, l.Close())
		_, err = l.Find([]Record{placed(1, 1)})
		require.ErrorIs(t, err, ErrClosed)
	})
}

// After a crash, a log gets its own records again, and is asked about those of other partitions,
// whose replays are ahead or behind. That takes a few searches of the log, not one for each call.
func TestReplayIsNotSearchedAgainAndAgain(t *testing.T) {
	const records = 100
	for _, lead := range []int{-40, 40} {
		dir, h := memDir(t)
		o := Options{SegmentBytes: 1, Cache: NewCacheShare(1)}
		l := open(t, dir, o)
		for i := range records {
			commit(t, l, int64(i), placed(1, uint64(100+2*i)))
		}
		l = reopen(t, l, dir, o)
		h.reset()
		for i := range records {
			had, err := l.Find([]Record{placed(1, uint64(101+2*i+lead))})
			require.NoError(t, err)
			require.Empty(t, had)
			r, err := l.CommitOnce([]Record{placed(1, uint64(100+2*i))}, nil)
			require.NoError(t, err)
			require.Len(t, r.Had, 1)
		}
		require.Less(t, h.count("open"), 10*records)
	}
}

// a search and a commit, in any order, see exactly what was committed before.
func TestFindAndCommitInAnyOrder(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		dir, _ := memDir(t)
		l := open(t, dir, Options{})
		stored := map[uint64]bool{}
		for range 40 {
			var recs []Record
			want := 0
			seqs := rapid.SliceOfNDistinct(rapid.Uint64Range(1, 30), 1, 3, rapid.ID).Draw(rt, "seqs")
			for _, seq := range seqs {
				if recs = append(recs, placed(1, seq)); stored[seq] {
					want++
				}
			}
			had, err := l.Find(recs)
			require.NoError(rt, err)
			require.Len(rt, had, want)
			if rapid.Bool().Draw(rt, "commit") {
				r, err := l.CommitOnce(recs, nil)
				require.NoError(rt, err)
				require.Len(rt, r.Had, want)
				for _, seq := range seqs {
					stored[seq] = true
				}
			}
		}
	})
}
