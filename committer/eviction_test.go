package committer

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
)

// unusedFile is a placeholder for an open file. Its methods are never called.
type unusedFile struct{ vfs.File }

// COM-34: the victim is always the least recently written of the evictable partitions, and there is
// one if and only if any is evictable. Memory for all other entries is bounded.
func TestVictims(t *testing.T) {
	took, swept := 0, false
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 1))
		r := newSchedule(Options{Interval: 1e9, Tick: 1e8, MaxOpen: 1 << 20})
		parts := make([]*consumerFile, 1+rng.IntN(60))
		for i := range parts {
			parts[i] = &consumerFile{key: part0(i)}
			r.files[part0(i)] = parts[i]
		}
		often := 1 + rng.IntN(300) // higher values make evictions rarer
		for range 5000 {
			p, before := parts[rng.IntN(len(parts))], len(r.evictions.entries)
			switch what := rng.IntN(10); {
			case what == 0 && rng.IntN(20) == 0: // forgotten and replaced by a successor
				r.forget(p.key)
				fresh := &consumerFile{key: p.key}
				parts[p.key.Partition], r.files[p.key] = fresh, fresh
			case what == 0:
				r.takeHandle(p)
			case what == 1 && rng.IntN(often) == 0:
				victim := r.evictions.take()
				require.Same(t, longestAgo(parts), victim)
				if victim != nil {
					took++
					r.takeHandle(victim)
				}
			case what == 2 && rng.IntN(often) == 0: // chosen as a victim, but then kept
				victim := r.evictions.take()
				require.Same(t, longestAgo(parts), victim)
				if victim != nil {
					r.relist(victim)
				}
			case what < 5:
				if p.handle == nil {
					r.keepOpen(p, unusedFile{})
				}
				r.relist(p)
			case what < 8:
				r.stamp(p)
				p.unsynced = p.handle != nil
				r.relist(p)
			default:
				p.unsynced = false
				r.relist(p)
				swept = swept || len(r.evictions.entries) < before
			}
			require.LessOrEqual(t, len(r.evictions.entries), 2*len(parts)+minEvictions+1)
		}
	}
	require.Greater(t, took, 100)
	require.True(t, swept)
}

// longestAgo finds the eviction victim by linear search.
func longestAgo(parts []*consumerFile) (victim *consumerFile) {
	for _, p := range parts {
		if p.evictable() && p.lastWrite > 0 && (victim == nil || p.lastWrite < victim.lastWrite) {
			victim = p
		}
	}
	return victim
}

// COM-39, COM-45: the committer does not touch a partition that is being forgotten, was forgotten,
// or is abandoned.
func TestWithFile(t *testing.T) {
	r := newRig(t, 1, nil)
	k := part0(0)
	r.ack(k, 0)
	r.tick()
	p := r.c.schedule.files[k]
	done := func() (yes bool) {
		r.c.withFile(p, func(*consumerFile) {
			yes = true
			require.True(t, r.c.current.on && r.c.current.writing && r.c.current.key == k, "a forget waits")
		})
		require.False(t, r.c.current.on)
		return yes
	}
	require.True(t, done())
	r.c.forgetting[k]++
	require.False(t, done())
	delete(r.c.forgetting, k)
	p.abandoned = true
	require.False(t, done())
	p.abandoned = false
	require.True(t, done())
	r.c.Forget(k)
	require.False(t, done())
}

// COM-34: a primed partition can be evicted even if its lease table was dropped before any window
// write.
func TestPrimedOnlyMakesRoom(t *testing.T) {
	r := newRig(t, 2, func(o *Options) { o.MaxOpen = 1 })
	r.ack(part0(0), 0)
	r.c.beginTick()
	for _, d := range r.c.schedule.takeDirty(nil) {
		r.c.primeStep(d)
	}
	require.Equal(t, 1, r.c.schedule.open)
	r.ack(part0(1), 0)
	r.tick()
	require.Equal(t, []Evicted{{Key: part0(0)}}, all[Evicted](r))
}
