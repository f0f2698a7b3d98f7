package storetest

import (
	"context"
	"slices"
	"time"

	"narad/sim/shrink"
)

// The budget for shrinking. Only a slow store reaches the time.
const shrinkRuns, shrinkTime = 3000, 10 * time.Second

// shrinker shortens one failure.
type shrinker struct {
	*search
	ctx  context.Context
	stop func()
	in   shrink.Input // the shortest so far
	best result
}

// shrink returns a shorter run that fails as r does, or else r.
func (s *search) shrink(in shrink.Input, r result) (shrink.Input, result) {
	k := &shrinker{search: s, in: in, best: r}
	k.ctx, k.stop = context.WithTimeout(context.Background(), shrinkTime)
	defer k.stop()
	k.omitParts()
	found, err := shrink.Shrink(k.ctx, k.in, shrink.Options{
		Run:   k.outcome,
		Least: []int64{boundOps: 0, boundCrashes: 1},
		Runs:  shrinkRuns,
		// The body may share state with the test, so it never runs concurrently.
		Workers: 1,
	})
	if err == nil && k.try(found.Input) {
		k.omitParts()
	}
	return k.in, k.best
}

func (k *shrinker) outcome(in shrink.Input) shrink.Outcome {
	r := k.run(in)
	return shrink.Outcome{
		Fingerprint: r.key(), Choices: r.choices, Bounds: r.bounds(), Weight: int64(len(r.story)),
	}
}

func (k *shrinker) run(in shrink.Input) result {
	r := k.execute(in)
	if r.failure != nil && r.failure.isMisuse() {
		k.stop() // it may still be running
	}
	return r
}

// try adopts in if it fails alike, and its story is no longer.
func (k *shrinker) try(in shrink.Input) bool {
	r := k.run(in)
	if r.key() != k.best.key() || len(r.story) > len(k.best.story) {
		return false
	}
	k.in, k.best = in, r
	return true
}

// omitParts deletes the choices of whole boots and operations. Package shrink cannot know where
// those begin, and a cut elsewhere garbles the rest of the run.
func (k *shrinker) omitParts() {
	k.omit(func() []int { return k.best.starts.boots })
	k.omit(func() []int { return k.best.starts.ops })
}

// omit deletes the choices between two of the best run's starts: distant ones first, then adjacent.
func (k *shrinker) omit(starts func() []int) {
	for length := len(starts()) - 1; length > 0; length /= 2 {
		for end := len(starts()) - 1; end >= length && k.ctx.Err() == nil; {
			choices := slices.Delete(slices.Clone(k.best.choices), starts()[end-length], starts()[end])
			for len(choices) > 0 && choices[len(choices)-1] == 0 {
				choices = choices[:len(choices)-1] // a replay supplies them
			}
			k.try(shrink.Input{Choices: choices, Bounds: k.best.bounds()})
			end = min(end-length, len(starts())-1)
		}
	}
}
