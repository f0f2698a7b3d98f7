package crash

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"narad/sim/disk"
)

// search checks the crash states of the recorded traces.
type search struct {
	config  *Config
	scratch string
	cursors []*cursor
	// Held shared by every check, and exclusively to confirm a failure.
	running sync.RWMutex
	// Serializes the confirmation and saving of failures. Taken before running.
	reporting sync.Mutex

	mu         sync.Mutex // guards the fields below
	result     Result
	outcomes   map[stateKey]*pendingOutcome
	signatures map[string]*Failure
	unstable   int // failures that did not recur
	stop       context.CancelFunc
}

// pendingOutcome is the outcome of a state that is being checked, or was.
type pendingOutcome struct {
	done chan struct{}
	Outcome
	err error
}

// cursor is the progress of the search at one point.
type cursor struct {
	trace *trace
	point int
	// The next operation is a sync or an ack, or there is none. The states of any other point are
	// also states of the following one, so it gets only the simple losses.
	key  bool
	next int // index of the next loss
}

func newSearch(c *Config, scratch string) *search {
	return &search{
		config: c, scratch: scratch,
		result: Result{
			Workload: c.Workload,
			Check:    c.Check,
			Model:    c.Model,
			Failures: []*Failure{},
			Notes:    []string{},
		},
		outcomes: map[stateKey]*pendingOutcome{}, signatures: map[string]*Failure{},
	}
}

func (s *search) note(text string) { s.result.Notes = append(s.result.Notes, text) }

// add adds a cursor for each point of a trace at which the power may fail.
func (s *search) add(t *trace) {
	t.index(s.config.Model)
	for p := t.start; p <= len(t.ops); p++ {
		key := p == len(t.ops) || t.ops[p].isSync() || t.ops[p].kind == opAck
		s.cursors = append(s.cursors, &cursor{trace: t, point: p, key: key})
	}
}

// diagnosisGrace is how long a diagnosis may continue after the search has stopped.
const diagnosisGrace = 8 * time.Second

// run checks states until there are no more or a limit is reached.
func (s *search) run(ctx context.Context) error {
	began := time.Now()
	group, ctx := errgroup.WithContext(ctx)
	searching, stop := context.WithTimeout(ctx, s.config.Budget)
	defer stop()
	s.stop = stop

	states := make(chan *state)
	sent := map[stateKey]bool{}
	for key := range s.outcomes { // those that validated the check
		sent[key] = true
	}
	var end Stop
	group.Go(func() error {
		defer close(states)
		end = s.generate(searching, sent, states)
		return nil
	})
	for job := range s.config.Jobs {
		group.Go(func() error {
			for st := range states {
				// A check that has begun runs to its end, so that a hang is never missed.
				o, err := s.outcome(ctx, st, job)
				if err == nil && o.failed() {
					err = s.investigate(ctx, searching, st, job)
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
	}

	done := make(chan error)
	go func() { done <- group.Wait() }()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			s.mu.Lock()
			s.result.Seconds = time.Since(began).Seconds()
			s.config.Progress(&s.result)
			s.mu.Unlock()
		case err := <-done:
			s.result.Seconds = time.Since(began).Seconds()
			s.result.Stopped = end
			if len(s.result.Failures) >= s.config.MaxFailures {
				s.result.Stopped = EnoughFound
			}
			if s.unstable > 0 {
				s.note(fmt.Sprintf("the check failed on %d states but passed when repeated alone; "+
					"it may be flaky, or conflict with itself (try --jobs 1)", s.unstable))
			}
			return err
		}
	}
}

// generate sends each distinct state once. It visits all points in every round and takes a few more
// losses from each, so that a short search covers the whole workload with the simplest losses.
func (s *search) generate(ctx context.Context, sent map[stateKey]bool, states chan<- *state) Stop {
	rng := rand.New(rand.NewPCG(s.config.Seed, 0))
	var key, other []*cursor
	for _, i := range rng.Perm(len(s.cursors)) {
		if c := s.cursors[i]; c.key {
			key = append(key, c)
		} else {
			other = append(other, c)
		}
	}
	end := Exhausted
	const maxBatch = 128
	// A torn-write bug usually shows at most points, so a sample of points gets torn writes in the
	// first round, which may be the only one if the check is slow.
	const sampleEvery, sampleBatch = 16, 16
	for cursors, batch := append(key, other...), 2; len(cursors) > 0; batch = min(2*batch, maxBatch) {
		var unfinished []*cursor
		for i, c := range cursors {
			d := c.trace.at(c.point)
			l := newLosses(c.trace, d.Unsynced(), c.key)
			first := c.next
			fresh := 0 // states of this round that are new
			count := batch
			if first == 0 && i%sampleEvery == 0 {
				count = sampleBatch
			}
			for ; c.next < first+count && !l.over(c.next); c.next++ {
				if ctx.Err() != nil {
					return OutOfTime
				}
				st := c.trace.state(d, c.point, l.get(c.next, rng))
				if sent[st.key] {
					continue
				}
				if s.config.MaxStates > 0 && max(len(sent), s.checked()) >= s.config.MaxStates {
					return EnoughStates
				}
				sent[st.key] = true
				fresh++
				select {
				case states <- st:
				case <-ctx.Done():
					return OutOfTime
				}
			}
			switch {
			case l.over(c.next):
				// This point is exhausted.
			case l.random(first) && fresh == 0 && batch == maxBatch: // random losses only repeat
				end = Saturated
			default:
				unfinished = append(unfinished, c)
			}
		}
		cursors = unfinished
	}
	return end
}

// losses is the sequence of sets of changes to lose at one point: the simple ones, then every
// subset if there are few changes, or else random subsets without end.
type losses struct {
	changes []disk.Change
	ops     [][]disk.Change // the changes, grouped
	simple  []func(disk.Change) bool
	deep    bool // continue after the simple ones
}

// maxEnumerated is the largest number of changes whose subsets are all generated.
const maxEnumerated = 12

// newLosses returns the losses for a point's unsynced changes. Each simple loss is a predicate that
// selects the changes to lose, and those that expose most bugs come first.
func newLosses(t *trace, changes []disk.Change, deep bool) *losses {
	l := &losses{changes: changes, ops: t.byOp(changes), deep: deep && len(changes) > 0}
	add := func(lost ...func(disk.Change) bool) { l.simple = append(l.simple, lost...) }
	add(func(disk.Change) bool { return true })
	if len(changes) == 0 {
		return l
	}
	add(func(c disk.Change) bool { return c.Part != disk.PartName }, // the names without the data
		func(disk.Change) bool { return false },
		func(c disk.Change) bool { return c.Part == disk.PartName },
		func(c disk.Change) bool { return c.Part >= 0 }) // the sizes without the data
	files := map[disk.Ino]bool{}
	for i, group := range slices.Backward(l.ops) {
		first, last := group[0], group[len(group)-1]
		in := func(c disk.Change) bool { return c.Stamp >= first.Stamp && c.Stamp <= last.Stamp }
		add(in)
		if newest := i == len(l.ops)-1; !newest && !deep {
			continue
		}
		add(func(c disk.Change) bool { return !in(c) })
		if file := t.ops[t.opOf(first)].file; first.Part != disk.PartName && !files[file] {
			files[file] = true
			add(func(c disk.Change) bool {
				return c.Part != disk.PartName && t.ops[t.opOf(c)].file == file
			})
		}
		if len(group) > 1 && last.Part >= 0 { // torn writes
			head := group[slices.IndexFunc(group, func(c disk.Change) bool { return c.Part >= 0 })]
			middle := (head.Part + last.Part) / 2
			add(func(c disk.Change) bool { return in(c) && c.Part > middle },
				func(c disk.Change) bool { return c == head },
				func(c disk.Change) bool { return c == last },
				func(c disk.Change) bool { return in(c) && c.Stamp > first.Stamp },
				func(c disk.Change) bool { return in(c) && c.Part >= 0 })
		}
	}
	return l
}

// random reports whether loss i is a random one.
func (l *losses) random(i int) bool {
	return i >= len(l.simple) && l.deep && len(l.changes) > maxEnumerated
}

// over reports whether the sequence ends before loss i.
func (l *losses) over(i int) bool {
	switch {
	case i < len(l.simple), l.random(i):
		return false
	case !l.deep:
		return true
	}
	subsets := 1 << len(l.changes)
	return i >= len(l.simple)+subsets
}

// get returns the changes that loss i loses.
func (l *losses) get(i int, rng *rand.Rand) (lost []disk.Change) {
	if l.random(i) {
		return l.draw(rng)
	}
	for k, c := range l.changes {
		var isLost bool
		if i < len(l.simple) {
			isLost = l.simple[i](c)
		} else {
			subset := i - len(l.simple) // a bit mask
			isLost = subset>>k&1 == 1
		}
		if isLost {
			lost = append(lost, c)
		}
	}
	return lost
}

// draw returns a random loss. Each operation is lost or kept whole, or else torn.
func (l *losses) draw(rng *rand.Rand) (lost []disk.Change) {
	// Vary the probability, so that losing almost nothing and almost everything are both likely.
	few := 1.5 / float64(len(l.ops)+2)
	p := [...]float64{few, 0.25, 0.5, 1 - few}[rng.IntN(4)]
	tear := [...]float64{0, few, 0.5, 1}[rng.IntN(4)]
	for _, group := range l.ops {
		lostWhole := rng.Float64() < p
		torn := rng.Float64() < tear
		for _, c := range group {
			isLost := lostWhole
			if torn {
				isLost = rng.Float64() < p
			}
			if isLost {
				lost = append(lost, c)
			}
		}
	}
	return lost
}

// outcome checks a state, unless an equal one has been checked.
func (s *search) outcome(ctx context.Context, st *state, job int) (Outcome, error) {
	s.mu.Lock()
	p, known := s.outcomes[st.key]
	if !known {
		p = &pendingOutcome{done: make(chan struct{})}
		s.outcomes[st.key] = p
	}
	s.mu.Unlock()
	if known {
		<-p.done
		return p.Outcome, p.err
	}
	defer close(p.done)
	s.running.RLock()
	p.Outcome, p.err = s.check(ctx, st, job)
	s.running.RUnlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.err == nil {
		s.result.States++
	}
	if p.failed() {
		s.result.FailingStates++
	}
	return p.Outcome, p.err
}

// check runs the check on a fresh copy of the state.
func (s *search) check(ctx context.Context, st *state, job int) (Outcome, error) {
	dir := filepath.Join(s.scratch, fmt.Sprint("job-", job))
	// A process of the last check may still be dying and creating files, so retry.
	err := removeAll(dir)
	for retry := 0; err != nil && retry < 20; retry++ {
		time.Sleep(50 * time.Millisecond)
		err = removeAll(dir)
	}
	if err == nil {
		err = st.write(dir)
	}
	if err != nil {
		return Outcome{}, fmt.Errorf("write a crash state: %w", err)
	}
	return s.config.check(ctx, filepath.Join(dir, stateDir), filepath.Join(dir, acksFile), job)
}

// investigate minimizes a failing state and reports it, unless its cause is already known.
func (s *search) investigate(ctx, searching context.Context, st *state, job int) error {
	var stopped time.Time
	m := minimizer{
		state: st,
		check: func(st *state) (Outcome, error) { return s.outcome(ctx, st, job) },
	}
	m.expired = func() bool {
		if searching.Err() != nil && stopped.IsZero() {
			stopped = time.Now()
		}
		return !stopped.IsZero() && (time.Since(stopped) > diagnosisGrace || s.found() > 0)
	}
	m.minimize()
	f := diagnose(m.state, m.faultMatters())
	if m.err != nil {
		return m.err
	}
	f.Minimal = !m.incomplete

	s.reporting.Lock()
	defer s.reporting.Unlock()
	if known := s.signatures[f.signature]; known != nil {
		known.Count++
		return nil
	}
	if n := s.found(); n >= s.config.MaxFailures || (n > 0 && !f.Minimal) {
		return nil
	}
	if err := s.confirm(ctx, f, m.state, job); err != nil {
		return err
	}
	if !f.failed() && m.state != st {
		// An unreliable result may have misled the minimizer.
		m.state = st
		f = diagnose(st, false)
		if err := s.confirm(ctx, f, st, job); err != nil {
			return err
		}
	}
	if !f.failed() {
		s.unstable++
		return nil
	}
	if err := s.config.save(f, m.state); err != nil {
		return fmt.Errorf("save a failing state: %w", err)
	}
	s.signatures[f.signature] = f
	s.mu.Lock()
	defer s.mu.Unlock()
	s.result.Failures = append(s.result.Failures, f)
	if len(s.result.Failures) == s.config.MaxFailures {
		s.stop()
	}
	return nil
}

// checked returns the number of states so far, including those of minimizations.
func (s *search) checked() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.result.States
}

func (s *search) found() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.result.Failures)
}

// confirm repeats the check while no other one runs, to rule out overload and conflicts over ports,
// and stores the outcome in f. It also tests whether the same losses fail under [Ext4].
func (s *search) confirm(ctx context.Context, f *Failure, st *state, job int) (err error) {
	s.running.Lock()
	defer s.running.Unlock()
	f.Outcome, err = s.check(ctx, st, job)
	if err != nil || !f.failed() {
		return err
	}
	f.Ext4 = s.config.Model == Ext4
	if f.Ext4 {
		return nil
	}
	ext4 := st.trace.state(st.trace.replay(newDisk(Ext4), 0, st.point), st.point, st.lost)
	f.Ext4 = ext4.key == st.key
	if f.Ext4 {
		return nil
	}
	o, err := s.check(ctx, ext4, job)
	f.Ext4 = o.failed()
	return err
}
