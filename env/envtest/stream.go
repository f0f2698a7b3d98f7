package envtest

import (
	"github.com/stretchr/testify/assert"

	"narad/env"
)

var streams = []test{
	{"Stream/two with the same name differ", func(t *T) {
		seen := map[uint64]bool{}
		for range 20 {
			seen[t.Stream("nonce").Uint64()] = true
			seen[t.Stream("other").Uint64()] = true
		}
		assert.Len(t, seen, 40)
	}},
	{"Seed/never repeats", func(t *T) {
		seen := map[[32]byte]bool{{}: true}
		for range 20 {
			seen[t.Seed("a")] = true
			seen[t.Seed("b")] = true
			seen[t.Seed("")] = true
		}
		assert.Len(t, seen, 61)
	}},
	{"Seed/differs between tasks", func(t *T) {
		g := t.NewGroup()
		seeds := make([][32]byte, 10)
		for i := range seeds {
			g.Go("seed", func() { seeds[i] = t.Seed("same") })
		}
		g.Wait()
		seen := map[[32]byte]bool{}
		for _, seed := range seeds {
			seen[seed] = true
		}
		assert.Len(t, seen, len(seeds))
	}},
	{"Stream/is reproducible from its seed", func(t *T) {
		seed := t.Seed("s")
		a, b := env.NewStream(seed), env.NewStream(seed)
		for i := range 200 {
			if i%3 == 0 {
				assert.Equal(t, a.IntN(1+i), b.IntN(1+i))
			}
			assert.Equal(t, a.Uint64(), b.Uint64())
		}
		seed[31]++
		assert.NotEqual(t, env.NewStream(seed).Uint64(), env.NewStream(t.Seed("s")).Uint64())
	}},
	{"Stream/golden values", func(t *T) {
		s := env.NewStream([32]byte([]byte("narad: a seed of thirty-two byte")))
		got := []uint64{s.Uint64(), s.Uint64(), uint64(s.IntN(1000)), s.Uint64(), uint64(s.IntN(7))}
		assert.Equal(t, golden, got)
	}},
	{"Stream/IntN stays in its range and reaches all of it", func(t *T) {
		s := t.Stream("dice")
		seen := map[int]bool{}
		for range 1000 {
			seen[s.IntN(6)] = true
		}
		assert.Equal(t, map[int]bool{0: true, 1: true, 2: true, 3: true, 4: true, 5: true}, seen)
		assert.Zero(t, s.IntN(1))
		assert.Panics(t, func() { s.IntN(0) })
	}},
}

// golden pins the stream's output, because changing it would invalidate every recorded seed.
var golden = []uint64{0x1a7a61e5cff80053, 0x88e8e17bb6b36cd0, 909, 0x5ce746d291290511, 6}
