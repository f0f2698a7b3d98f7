package shrink

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Input determines a run. The zero value is the run in which every choice is 0.
type Input struct {
	Choices []uint32
	// seeds the choices past the end of Choices; 0 makes them all zero
	Tail uint64
	// limits on the run, such as the number of operations; see Options.Least
	Bounds  []int64
	Without []int    // numbers of the calls to omit, ascending
	Dropped []string // names of the parts to omit
}

// Outcome is the result of a run.
type Outcome struct {
	Fingerprint string   // identifies the failure; "" if the run passed
	Choices     []uint32 // all choices that the run made
	// the bounds the run actually reached; using them as limits yields the same run
	Bounds  []int64
	Weight  int64    // how hard the run is to read (operations, faults); minimized first
	Plan    int      // number of leading choices that determined the run's plan
	Without []int    // calls that were omitted
	Calls   []Call   // calls that can be omitted, in order
	Dropped []string // parts that were omitted
	Parts   []Part   // parts that can be omitted, in the order in which the run reached them
}

// Part is a large share of a run, such as a kind of fault or all clients of a node.
type Part struct {
	Kind int // lower kinds are dropped first
	Name string
}

// Call is a single operation that can be omitted.
type Call struct {
	Number int
	Groups []string // groups it belongs to; whole groups are omitted first
}

// Options configure [Shrink]. Only Run is required.
type Options struct {
	// Run executes an input. It must be deterministic and safe for concurrent use, and must not
	// modify the input's slices. See [Guard] for runs that may hang or panic.
	Run   func(Input) Outcome
	Label func(Input) []string // returns the Site of each choice; optional
	Least []int64              // minimum of each bound; default 0
	// Small returns bounds for much smaller runs, smallest first. Many fresh runs are tried within
	// each before fine-grained shrinking begins. It is optional.
	Small func(bounds []int64) [][]int64
	// the weight at or below which the search does not restart with another pass order
	Enough   int64
	Workers  int            // concurrent runs; default GOMAXPROCS
	Runs     int            // run budget; default 20,000
	Time     time.Duration  // real-time budget; default unlimited
	Progress func(Progress) // called on Shrink's goroutine at each pass and improvement; optional
}

// Progress is a snapshot of a search.
type Progress struct {
	Pass     string // name of the current pass
	Runs     int    // runs so far
	Accepted int    // improvements so far
	Choices  int    // length of the best input
	NonZero  int    // non-zero choices in the best input
	Weight   int64  // weight of the best outcome
	Elapsed  time.Duration
}

// Result is the smallest failing input that the search found.
type Result struct {
	Input    Input
	Outcome  Outcome
	Runs     int
	Accepted int
	Elapsed  time.Duration
	Done     bool // true if no pass could shrink it further; false if cut short
}

// ErrPasses is returned when the input does not fail.
var ErrPasses = errors.New("shrink: the run does not fail")

// errBudget ends a search.
var errBudget = errors.New("shrink: budget exhausted")

// search is the state of one Shrink call.
type search struct {
	Options
	ctx   context.Context
	start time.Time

	// The smallest failing run so far. These three change together.
	best    Input
	outcome Outcome
	size    size

	pass     string // name of the current pass
	runs     int    // runs charged to the budget
	accepted int    // improvements
	tails    uint64 // number of tails handed out
}

// Shrink searches for a smaller input that fails with the same fingerprint. It returns [ErrPasses]
// if in does not fail, and ctx.Err() if ctx is done before the first run. Later cancellation or an
// exhausted budget is not an error: Shrink returns the best result so far, with Done false.
func Shrink(ctx context.Context, in Input, o Options) (Result, error) {
	if err := ctx.Err(); err != nil {
		return Result{}, err
	}
	if o.Workers < 1 {
		o.Workers = runtime.GOMAXPROCS(0)
	}
	if o.Runs < 1 {
		o.Runs = 20_000
	}
	s := &search{Options: o, ctx: ctx, start: time.Now(), runs: 1, pass: "first run"}
	first := o.Run(in)
	if first.Fingerprint == "" {
		return Result{}, ErrPasses
	}
	s.adopt(first)
	s.pass = "drop parts"
	s.report()
	err := s.dropParts()
	if err == nil {
		err = s.twice()
	}
	if s.accepted == 0 {
		s.best = in // what adopt made of it has not been run (S1)
	}
	return Result{
		Input: s.best, Outcome: s.outcome, Runs: s.runs, Accepted: s.accepted,
		Elapsed: time.Since(s.start), Done: err == nil,
	}, nil
}

// twice spends half the budget on one pass order. Unless the result is small enough, it then
// restarts with the other order, because an early small run can be a dead end. The smaller result
// wins.
func (s *search) twice() error {
	if s.Small == nil {
		return s.all(s.passes(false))
	}

	original := *s
	runs, limit := s.Runs, s.Time
	s.Runs, s.Time = runs/2, limit/2
	err := s.all(s.passes(true))
	s.Runs, s.Time = runs, limit
	if s.outcome.Weight <= s.Enough {
		if errors.Is(err, errBudget) {
			err = s.all(s.passes(true)) // continue with the other half
		}
		return err
	}

	found := *s
	s.restore(&original)
	err = s.all(s.passes(false))
	if found.size.less(s.size) {
		s.restore(&found)
	}
	return err
}

// restore returns to the best run of an earlier state of the search. The budget stays spent.
func (s *search) restore(earlier *search) {
	s.best = earlier.best
	s.outcome = earlier.outcome
	s.size = earlier.size
}

// used returns what the run actually used: its choices without trailing zeros, and the bounds it
// reached.
func (o Outcome) used() Input {
	return Input{
		Choices: trim(o.Choices), Bounds: slices.Clone(o.Bounds),
		Without: slices.Clone(o.Without), Dropped: slices.Clone(o.Dropped),
	}
}

// replays reports whether the input that adopt would keep fails as o did (S1). It does not if Run
// has understated a bound.
func (s *search) replays(o Outcome) bool { return s.Run(o.used()).Fingerprint == o.Fingerprint }

// adopt makes o the best run so far.
func (s *search) adopt(o Outcome) {
	s.best = o.used()
	s.outcome = o
	s.outcome.Choices = s.best.Choices
	s.size = sizeOf(s.outcome)
}

// trim returns a copy of c without trailing zeros, which a replay supplies anyway.
func trim(c []uint32) []uint32 {
	n := len(c)
	for n > 0 && c[n-1] == 0 {
		n--
	}
	return slices.Clone(c[:n])
}

// size orders outcomes by weight, number of non-zero choices, number of choices, sum of bounds and
// sum of choices.
type size [5]int64

func sizeOf(o Outcome) size {
	var bounds, nonzero, sum int64
	for _, b := range o.Bounds {
		bounds += b
	}
	for _, c := range o.Choices {
		if c != 0 {
			nonzero++
		}
		sum += int64(c)
	}
	return size{o.Weight, nonzero, int64(len(o.Choices)), bounds, sum}
}

func (a size) less(b size) bool { return slices.Compare(a[:], b[:]) < 0 }

// try runs candidates and adopts the first that is smaller and has the same failure. It returns
// that candidate's index, or -1. Later runs are discarded, so that the result does not depend on
// the number of workers.
func (s *search) try(candidates []Input) (int, error) {
	for from := 0; from < len(candidates); from += s.Workers {
		batch := candidates[from:min(from+s.Workers, len(candidates))]
		if i, err := s.first(batch); i >= 0 || err != nil {
			return from + i, err
		}
	}
	return -1, nil
}

// first is try for one batch of concurrent runs. Only the runs up to the adopted one are charged to
// the budget, as if there were a single worker (S2).
func (s *search) first(batch []Input) (int, error) {
	outcomes, err := s.runAll(batch)
	if err != nil {
		return -1, err
	}
	for i, o := range outcomes {
		s.runs++
		if s.smaller(o) && s.replays(o) {
			s.accept(o)
			return i, nil
		}
	}
	return -1, nil
}

// tryBest runs all candidates and adopts the smallest with the same failure.
func (s *search) tryBest(candidates []Input) (bool, error) {
	outcomes, err := s.runAll(candidates)
	s.runs += len(outcomes)
	if err != nil {
		return false, err
	}
	found := false
	for _, o := range outcomes {
		if s.smaller(o) && s.replays(o) {
			s.accept(o)
			found = true
		}
	}
	return found, nil
}

// smaller reports whether o has the original failure and is smaller than the best run (S1).
func (s *search) smaller(o Outcome) bool {
	if o.Fingerprint != s.outcome.Fingerprint {
		return false
	}
	o.Choices = trim(o.Choices)
	return sizeOf(o).less(s.size)
}

func (s *search) accept(o Outcome) {
	s.adopt(o)
	s.accepted++
	s.report()
}

// runAll runs the candidates on several workers.
func (s *search) runAll(candidates []Input) ([]Outcome, error) {
	if s.interrupted() || s.runs >= s.Runs {
		return nil, errBudget
	}
	outcomes := make([]Outcome, len(candidates))
	forEach(len(candidates), s.Workers, func(i int) {
		if !s.interrupted() { // a batch of cluster runs can take a minute
			outcomes[i] = s.Run(candidates[i])
		}
	})
	return outcomes, nil
}

func (s *search) interrupted() bool {
	outOfTime := s.Time > 0 && time.Since(s.start) > s.Time
	return outOfTime || s.ctx.Err() != nil
}

// forEach calls fn(0) through fn(n-1) on up to the given number of goroutines, and waits for them.
func forEach(n, workers int, fn func(i int)) {
	var next atomic.Int64
	var group sync.WaitGroup
	for range min(workers, n) {
		group.Go(func() {
			for {
				i := int(next.Add(1)) - 1
				if i >= n {
					return
				}
				fn(i)
			}
		})
	}
	group.Wait()
}

func (s *search) report() {
	if s.Progress != nil {
		s.Progress(Progress{
			Pass: s.pass, Runs: s.runs, Accepted: s.accepted,
			Choices: len(s.best.Choices), NonZero: int(s.size[1]), Weight: s.outcome.Weight,
			Elapsed: time.Since(s.start),
		})
	}
}

// tail returns the seed of a new tail, never 0. It scrambles a counter, so that the search is
// repeatable (S2).
func (s *search) tail() uint64 {
	s.tails++
	z := s.tails * 0x9e3779b97f4a7c15
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	return (z ^ z>>27) | 1
}
