package engine_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/inflight"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
	"narad/sim/disk"
)

// image is a disk state that a crash could leave, with the guarantees that recovery must meet.
type image struct {
	disk    *disk.Disk
	promise promise
	lossy   bool   // unsynced data was dropped, as in a power loss
	origin  string // how the image was produced
}

// imageRecorder captures crash images at every operation of a run. Install its hook in that run.
type imageRecorder struct {
	disk    *disk.Disk
	promise func() promise
	version func() int // returns the promise's version
	power   int        // maximum power-loss images per crash point
	origin  string
	stale   bool // the disk has changed since the last images
	seen    map[uint64]int
	last    int
	images  []image
}

func newImageRecorder(d *disk.Disk, power int, script string, version func() int, p func() promise) *imageRecorder {
	return &imageRecorder{disk: d, promise: p, version: version, power: power, origin: script, stale: true, seen: map[uint64]int{}, last: -1}
}

// hook runs before each operation, and thus after the previous one.
func (c *imageRecorder) hook(op disk.Op) error {
	c.capture(op.String())
	c.stale = c.stale || op.Kind.Changes()
	return nil
}

// capture captures the current crash images, unless nothing has changed since the last call.
func (c *imageRecorder) capture(at string) {
	version := c.version()
	if !c.stale && version == c.last {
		return
	}
	c.stale, c.last = false, version
	p := c.promise()
	dead := c.disk.Clone()
	dead.ProcessCrash()
	c.keep(image{dead, p, false, c.origin + ", process crash before " + at}, dead.Hash()^dead.DurableHash()*3)
	for d := range c.disk.Crashes(c.power) {
		c.keep(image{d, p.afterPowerLoss(), true, c.origin + ", power loss before " + at}, d.Hash()+1)
	}
}

func (c *imageRecorder) keep(i image, hash uint64) {
	if was, seen := c.seen[hash]; seen && was == c.last {
		return
	}
	c.seen[hash] = c.last
	c.images = append(c.images, i)
}

// state is the part of a recovery's result that a second recovery must reproduce.
type state struct {
	topics []metastore.Topic
	ends   map[engine.Key]int64
	seeded map[engine.Key]inflight.State
	copies map[place]string
}

func (f *found) state(p promise) state {
	s := state{f.topics, f.ends, f.seeded, maps.Clone(f.delivered)}
	for at := range p.acked { // order-free: into a map
		if seeded, ok := f.seeded[at.Key]; ok && isSettled(seeded, at.Offset) {
			s.copies[at] = p.holds[at]
		}
	}
	return s
}

// messages returns the stored messages without their positions, because a crash between a commit
// and its checkpoint commits them again (WAL-16).
func (s state) messages() []string {
	set := map[string]bool{}
	for _, id := range s.copies { // order-free: into a set
		set[id] = true
	}
	return slices.Sorted(maps.Keys(set))
}

// prover recovers and counts images, and recursively crashes those recoveries.
type prover struct {
	t        *testing.T
	deepest  int
	sample   []int // by depth: one in this many images has its recovery crashed
	power    []int // by depth: power-loss images per crash point
	images   []int // by depth
	nested   int   // recoveries that were crashed at every operation
	repeats  int   // recoveries that were repeated and compared
	failures int
}

func (p *prover) fail(i image, err error) {
	p.failures++
	if p.failures <= 5 {
		p.t.Errorf("%s:\n%v", i.origin, err)
	}
}

// prove recovers an image, checks every guarantee, and checks that a second recovery finds the same
// state. It returns what was found, or nil on failure.
func (p *prover) prove(i image, depth int) *found {
	p.images[depth]++
	n := p.images[depth]
	deeper := depth < p.deepest && n%p.sample[depth] == 0
	var rec *imageRecorder
	var hook disk.Hook
	if deeper {
		rec = newImageRecorder(i.disk, p.power[depth+1], i.origin, func() int { return 0 }, func() promise { return i.promise })
		hook = rec.hook
	}
	f, err := reopen(uint64(7+depth), i.disk, hook)
	if err == nil {
		err = f.check(i.promise)
	}
	if err != nil {
		p.fail(i, err)
		return nil
	}
	if n%4 == 0 || deeper {
		p.repeat(i, f)
	}
	if !deeper {
		return f
	}
	p.nested++
	rec.capture("its end")
	for _, next := range rec.images {
		g := p.prove(next, depth+1)
		if g == nil {
			continue
		}
		if err := converges(f.state(i.promise), g.state(i.promise), i.lossy || !next.lossy); err != nil {
			p.fail(next, err)
		}
	}
	return f
}

// repeat requires that recover(recover(x)) = recover(x) for a run without acks.
func (p *prover) repeat(i image, f *found) {
	p.repeats++
	again, err := reopen(9, i.disk.Clone(), nil)
	if err == nil && again.err != nil {
		err = again.err
	}
	if err == nil {
		err = differ(f.state(i.promise), again.state(i.promise))
	}
	if err != nil {
		p.fail(i, fmt.Errorf("a second recovery finds something else: %w", err))
	}
}

// converges requires an interrupted recovery to store and settle the same messages as an
// uninterrupted one. If durable is false, the interruption lost unsynced data, so messages that
// were never acknowledged may be missing.
func converges(whole, got state, durable bool) error {
	if !durable {
		for _, id := range got.messages() {
			if !slices.Contains(whole.messages(), id) {
				return fmt.Errorf("interrupted recovery found %s, but uninterrupted recovery did not", id)
			}
		}
		return nil
	}
	if !slices.Equal(got.messages(), whole.messages()) {
		return fmt.Errorf("interrupted recovery found %v, uninterrupted recovery %v", got.messages(), whole.messages())
	}
	return sameSettled(whole, got)
}

func differ(a, b state) error {
	switch {
	case !slices.Equal(a.topics, b.topics):
		return fmt.Errorf("topics %v, then %v", a.topics, b.topics)
	case !maps.Equal(a.ends, b.ends):
		return fmt.Errorf("high watermarks %v, then %v", a.ends, b.ends)
	case !maps.Equal(a.copies, b.copies):
		return fmt.Errorf("copies %v, then %v", a.copies, b.copies)
	}
	return sameSettled(a, b)
}

func sameSettled(a, b state) error {
	for k, s := range a.seeded { // order-free: each on its own
		if t := b.seeded[k]; s.Committed != t.Committed || !slices.Equal(s.Ahead, t.Ahead) {
			return fmt.Errorf("%v: settled %+v, then %+v", k, s, t)
		}
	}
	return nil
}

// INV-02, INV-04, INV-08, INV-09, INV-11, FAIL-10, FAIL-12, FAIL-13, AVL-17: after a crash at any
// operation of the script, and further crashes at any operation of recovery, every accepted
// message is delivered or was acked, nothing else is settled, no ack outside its window is lost, no
// high watermark decreases, and recovery is idempotent.
func TestProofCrashImages(t *testing.T) {
	for _, personality := range []disk.Personality{disk.Adversarial, disk.Ordered} {
		t.Run(personality.String(), func(t *testing.T) {
			p := &prover{t: t, deepest: testsize.Pick(0, 1, 2), sample: []int{12, 40}, power: []int{testsize.Pick(2, 4, 12), testsize.Pick(1, 1, 3), 2}, images: make([]int, 3)}
			if testsize.AtLeast(testsize.Soak) {
				p.sample, p.power = []int{1, 10}, []int{40, 8, 2}
			}
			d, l, next := disk.New(personality), newOracle(), 0
			version := func() int { return l.version }
			for i := range scriptRuns {
				rec := newImageRecorder(d, p.power[0], fmt.Sprintf("run %d", i), version, l.promise)
				require.NoError(t, executeRun(i, d, rec.hook, l, &next))
				rec.capture("its end")
				for n, i := range rec.images {
					if sampled(n, 47, 17) {
						p.prove(i, 0)
					}
				}
				require.Zero(t, p.failures)
			}
			t.Logf("%d images of crashes, %d of crashes in %d recoveries, %d of crashes in recoveries from those; %d recoveries repeated",
				p.images[0], p.images[1], p.nested, p.images[2], p.repeats)
		})
	}
}

// The recovery checker detects each kind of violation.
func TestProofCrashCheckerDetectsViolations(t *testing.T) {
	d, l, next := disk.New(disk.Adversarial), newOracle(), 0
	require.NoError(t, executeRun(0, d, nil, l, &next))
	p := l.promise()
	check := func(change func(p *promise, f *found), want string) {
		t.Helper()
		f, err := reopen(1, d.Clone(), nil)
		require.NoError(t, err)
		require.NoError(t, f.check(p))
		q := p
		q.acked, q.hw, q.accepted = maps.Clone(p.acked), maps.Clone(p.hw), slices.Clone(p.accepted)
		change(&q, f)
		require.ErrorContains(t, f.check(q), want)
	}
	check(func(p *promise, _ *found) { p.tried = map[string]bool{} }, "never produced")
	check(func(p *promise, _ *found) { p.accepted = append(p.accepted, "m99") }, "lost [m99]")
	check(func(p *promise, _ *found) { clear(p.acked) }, "never acked")
	check(func(p *promise, _ *found) { p.hw[engine.Key{Topic: "t", Partition: 0}] = 99 }, "high watermark was 99")
	check(func(p *promise, f *found) { p.cached = map[place]bool{sortedPlaces(f.delivered)[0]: true} }, "redelivered")
	check(func(p *promise, f *found) { f.err = errors.New("broken") }, "does not open")
	check(func(p *promise, f *found) { f.skipped[place{}] = errors.New("broken") }, "unreadable")
	check(func(p *promise, f *found) { f.loud = append(f.loud, dispatch.RecordHeld{}) }, "RecordHeld")
}
