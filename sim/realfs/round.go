package realfs

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	"narad/env/vfs"
	"narad/sim/disk"
)

// Config configures a [Round]. Zero fields take their defaults.
type Config struct {
	Dir string // parent of the round's directories; must exist
	// seeds the clients, cuts and crash outcomes, but not goroutine scheduling or real disks
	Seed        uint64
	Personality disk.Personality
	Sessions    int           // sessions per round, each starting from an image of the previous one; default 2
	Run         time.Duration // duration of a session's traffic; default 400 ms
	Cuts        int           // cuts per session, at random changes; default 5
	Draws       int           // power-loss images per cut; default 5
	// a cut with at most this many outcomes is checked exhaustively; default 16
	Enumerate int

	wrapFS func(vfs.FS) vfs.FS // for tests: injects a bug between the engine and its files
}

func (c Config) withDefaults() Config {
	c.Sessions, c.Run = cmp.Or(c.Sessions, 2), cmp.Or(c.Run, 400*time.Millisecond)
	c.Cuts, c.Draws, c.Enumerate = cmp.Or(c.Cuts, 5), cmp.Or(c.Draws, 5), cmp.Or(c.Enumerate, 16)
	return c
}

// Counts accumulates the results of rounds.
type Counts struct {
	Rounds, Sessions, Cuts, Changes int
	Messages, Accepted, Acks        int
	Images, Killed, Power, Graceful int
	Enumerated                      int // cuts checked exhaustively
	Delivered, Settled, Back        int
	// ages of the oldest acks that a kill, or a power loss, undid
	OldestKilled, OldestPower time.Duration
}

// Round runs an engine through several sessions and checks their crash images. If an image violates
// an invariant, the error is a *Failure.
func Round(c Config, counts *Counts) error {
	r := round{config: c.withDefaults(), counts: counts, rng: rand.New(rand.NewPCG(c.Seed, 17))}
	var err error
	if r.dir, err = os.MkdirTemp(c.Dir, "round-"); err != nil {
		return fmt.Errorf("realfs: %w", err)
	}
	counts.Rounds++
	r.shape = randomShape(r.rng)
	var from *Image
	for range r.config.Sessions {
		if from, err = r.runSession(from); err != nil {
			break
		}
	}
	var failure *Failure
	if errors.As(err, &failure) {
		return err
	}
	return cmp.Or(err, remove(r.dir))
}

// round is the state of one call of Round.
type round struct {
	config Config
	counts *Counts
	rng    *rand.Rand
	dir    string
	made   int // number of directories created in dir
	shape  shape
}

func (r *round) newDir() string {
	r.made++
	return filepath.Join(r.dir, fmt.Sprintf("%03d", r.made))
}

// runSession runs one session and returns the image that the next one starts from.
func (r *round) runSession(from *Image) (next *Image, err error) {
	dir := r.newDir()
	s, err := BeginThrough(dir, from, r.config.Personality, r.shape.options, r.config.wrapFS)
	if err != nil {
		return nil, r.failed(from, err)
	}
	cuts := r.takeCuts(s)
	trafficErr := r.traffic(s)
	cuts.close()
	r.counts.Sessions++
	r.counts.Changes += s.Changes()
	end, graceful := s.Cut(), r.rng.IntN(3) == 0
	if graceful {
		end, err = s.Stop()
	} else {
		err = s.Abandon()
	}
	if err = cmp.Or(trafficErr, err); err != nil {
		return nil, r.failed(from, err)
	}
	r.count(end.facts, from)
	if err := remove(dir); err != nil {
		return nil, err
	}
	return r.checkAll(cuts.taken, end, graceful)
}

// failed reports a violation found during a session, saving the image it started from.
func (r *round) failed(from *Image, cause error) error {
	if from == nil {
		return cause
	}
	dir := filepath.Join(r.dir, "failed")
	if err := from.save(dir, cause); err != nil {
		return errors.Join(cause, err)
	}
	return &Failure{dir, cause}
}

// cuts takes cuts of a session at random changes.
type cuts struct {
	mu     sync.Mutex // guards the fields below; taken during file changes
	rng    *rand.Rand
	limit  int
	at     int
	gap    int
	closed bool
	taken  []*Cut
}

func (r *round) takeCuts(s *Session) *cuts {
	c := &cuts{rng: rand.New(rand.NewPCG(r.rng.Uint64(), 3)), limit: r.config.Cuts, gap: 16}
	c.at = s.Changes() + 1 + c.rng.IntN(c.gap)
	s.OnChange(c.pick, func(cut *Cut) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.taken = append(c.taken, cut)
	})
	return c
}

// pick doubles the gap between cuts, so that a few cuts span a session of any length.
func (c *cuts) pick(n int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || n < c.at || len(c.taken) >= c.limit {
		return false
	}
	c.at, c.gap = n+1+c.rng.IntN(c.gap), c.gap*2
	return true
}

func (c *cuts) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
}

// count adds a session's messages and acks. from is the image it started from.
func (r *round) count(f *Facts, from *Image) {
	began := 0
	if from != nil {
		began = len(from.Facts.Messages)
	}
	r.counts.Messages += len(f.Messages) - began
	for _, m := range f.Messages[began:] {
		if m.Accepted {
			r.counts.Accepted++
		}
	}
	for _, p := range f.Parts {
		r.counts.Acks += len(p.Acked)
	}
}

// checkAll checks images of all cuts and picks one for the next session.
func (r *round) checkAll(taken []*Cut, end *Cut, graceful bool) (next *Image, err error) {
	seen := 0
	judge := func(i *Image) error {
		if seen++; r.rng.IntN(seen) == 0 {
			next = i
		}
		return r.judge(i)
	}
	if graceful {
		if err := errors.Join(judge(end.Stopped()), judge(end.Least())); err != nil {
			return nil, err
		}
	} else {
		taken = append(taken, end)
	}
	for _, cut := range taken {
		if err := r.checkCut(cut, judge); err != nil {
			return nil, err
		}
	}
	return next, nil
}

func (r *round) checkCut(cut *Cut, judge func(*Image) error) error {
	r.counts.Cuts++
	if err := judge(cut.Kill()); err != nil {
		return err
	}
	if cut.Outcomes() > uint64(r.config.Enumerate) {
		err := judge(cut.Least())
		for range r.config.Draws - 1 {
			err = cmp.Or(err, judge(cut.Draw(chooser{r.rng})))
		}
		return err
	}
	r.counts.Enumerated++
	var err error
	cut.Enumerate(func(i *Image) bool {
		err = judge(i)
		return err == nil
	})
	return err
}

func (r *round) judge(i *Image) error {
	dir := r.newDir()
	r.counts.Images++
	v, err := i.Judge(dir)
	if err != nil {
		keep := filepath.Join(r.dir, "failed")
		if keepErr := i.save(keep, err); keepErr != nil {
			return errors.Join(err, keepErr)
		}
		return &Failure{keep, err}
	}
	c := r.counts
	c.Delivered, c.Settled, c.Back = c.Delivered+v.Delivered, c.Settled+v.Settled, c.Back+v.Back
	switch i.Crash {
	case Killed:
		c.Killed++
		c.OldestKilled = max(c.OldestKilled, v.Oldest)
	case PowerLoss:
		c.Power++
		c.OldestPower = max(c.OldestPower, v.Oldest)
	default:
		c.Graceful++
	}
	return remove(dir)
}

type chooser struct{ *rand.Rand }

// Choose implements disk.Chooser.
func (c chooser) Choose(n int) int { return c.IntN(n) }
