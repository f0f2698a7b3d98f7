package partition

import (
	"slices"
	"sync"
	"sync/atomic"

	"narad/engine/internal/task"
	"narad/engine/ledger"
	"narad/env"
	"narad/internal/openfiles"
)

// trackers runs the background work of all open ledgers. It starts with the first tracked
// partition, so an engine with only plain topics has no task for it (RTY-01).
//
// Two loops find the work, and do no I/O themselves: the ledgerTimer and the ledgerTicker. Each
// kind of I/O has its own pool of workers, and a partition has at most one job in each pool. So
// neither a slow partition nor a slow kind of work holds up the others.
//
// A ledger without open messages is put to rest: the loops skip it until its partition is used
// again. While all ledgers rest, the loops sleep.
type trackers struct {
	shared       *Shared
	timer        ledgerTimer
	ticker       ledgerTicker
	dedupLimit   atomic.Int64 // for each deduplication table; set by the timer
	dedupResized atomic.Bool  // dedupLimit may be out of date
	letterBytes  atomic.Int64 // of the dead letters in direct produces
	regrouping   atomic.Bool  // a ledger is regrouping its runs

	opens, refills, spills, forwards, appends, syncs, checkpoints, commits *task.Pool

	mu      sync.Mutex // guards the fields below; ordered after queueState.mu
	open    []*tracker // copied on write, because callers keep the slice
	awake   []*tracker // those that the loops visit; only appended to or replaced
	ready   bool       // the engine has recovered and is not closing
	started bool
	asleep  bool // the timer has found no ledger awake, and waits for one
}

func (s *trackers) init(sh *Shared) {
	s.shared = sh
	s.shareDedup()
	s.timer = ledgerTimer{trackers: s, loop: sh.env.NewLoop()}
	s.ticker = ledgerTicker{trackers: s, loop: sh.env.NewLoop()}
	// The pool sizes bound threads, open files and buffers. Jobs that mostly wait for a sync get
	// the largest pools, because concurrent syncs share the disk's flushes.
	most := openfiles.Divide(sh.opts.OpenFiles).LedgerJobs
	s.syncs = task.NewPool(sh.env, "ledger syncer", most)
	s.checkpoints = task.NewPool(sh.env, "ledger checkpointer", most)
	s.commits = task.NewPool(sh.env, "ledger proposer", most)
	s.refills = task.NewPool(sh.env, "ledger refiller", most/4)
	s.spills = task.NewPool(sh.env, "ledger spiller", most/4)
	s.appends = task.NewPool(sh.env, "ledger writer", most/4)
	s.opens = task.NewPool(sh.env, "ledger opener", most/8)
	s.forwards = task.NewPool(sh.env, "dead-letter forwarder", min(most/8, 8))
}

func (s *trackers) pools() []*task.Pool {
	return []*task.Pool{
		s.opens, s.refills, s.spills, s.forwards, s.commits, s.appends, s.syncs, s.checkpoints,
	}
}

// update runs change under s.mu, and starts the loops if they have work for the first time.
func (s *trackers) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	if s.started || !s.ready || len(s.open) == 0 {
		return
	}
	s.started = true
	s.timer.stalls.Beat(s.shared.env.Now())
	s.timer.loop.Start("ledger timer", s.timer.round)
	s.ticker.loop.Start("ledger ticker", s.ticker.round)
}

func (s *trackers) start() {
	s.update(func() { s.ready = true })
	for _, p := range s.pools() {
		p.Start()
	}
}

// stop stops the tasks. Closing a partition then flushes its ledger.
func (s *trackers) stop() {
	s.update(func() { s.ready = false })
	s.timer.loop.Stop()
	s.timer.stalls.Stop()
	for _, p := range s.pools() { // the journals' pools last, since the others may take a while
		p.Stop()
	}
	s.ticker.loop.Stop()
}

// add gives a new tracker its jobs and includes it in the loops' rounds.
func (s *trackers) add(t *tracker) {
	t.refillJob = s.refills.NewJob(t.refillInBackground)
	t.spillJob = s.spills.NewJob(t.spill)
	t.forwardJob = s.forwards.NewJob(t.forwardInBackground)
	t.appendJob = s.appends.NewJob(t.append)
	t.syncJob = s.syncs.NewJob(t.sync)
	t.checkpointJob = s.checkpoints.NewJob(t.checkpoint)
	t.saveJob = t.p.durability.savePool().NewJob(t.saveLeases)
	s.update(func() {
		s.open = append(slices.Clip(s.open), t)
		s.enlist(t)
	})
	s.dedupResized.Store(true) // the log may already have a deduplication table
}

// enlist includes t in the loops' rounds. It requires s.mu.
func (s *trackers) enlist(t *tracker) {
	if t.enlisted {
		return
	}
	t.enlisted = true
	s.awake = append(s.awake, t)
	if !s.started || !s.ready {
		return
	}
	if len(s.awake) == 1 {
		s.ticker.loop.Wake()
	}
	if s.asleep {
		s.asleep = false
		s.timer.stalls.Beat(s.shared.env.Now())
		s.timer.loop.Wake()
	}
}

// rouse makes the loops visit q's ledger again, if it is resting. Any code that may give a ledger
// work must call it. It does not block, and may be called with or without q.mu.
func (q *queueState) rouse() {
	t := q.resting.Load()
	if t == nil {
		return
	}
	s := &t.p.shared.trackers
	s.mu.Lock()
	defer s.mu.Unlock()
	if q.resting.CompareAndSwap(t, nil) {
		s.enlist(t)
	}
}

// restIfDone lets the ledger rest if neither loop can find work in it. It requires p.queue.mu.
func (t *tracker) restIfDone() {
	p, q := t.p, t.p.queue
	failing := t.journalRetry.failing.Load() || t.spillRetry.failing.Load() ||
		t.forwardRetry.failing.Load()
	hw := p.highWatermark()
	unfinished := failing || t.unsynced || t.needsWrite() || t.cleanupAt != env.Forever
	if q.tracker != t || unfinished || !t.ledger.IsDrained(hw) {
		return
	}
	// A resting ledger is left out when memory is divided, so give it the share of a new ledger to
	// resume with.
	t.ledger.SetShare(p.shared.trackers.firstShare())
	q.resting.Store(t)
	// Commits do not take q.mu. One may have advanced the log and called rouse just before resting
	// was set, and the ledger would then rest with work to do.
	if p.highWatermark() != hw {
		q.rouse()
	}
}

func (t *tracker) isResting() bool { return t.p.queue.resting.Load() == t }

// nextRound drops the resting ledgers from the rounds, and returns the others. If the last round
// was already empty, it reports that the timer may sleep.
func (s *trackers) nextRound() (awake []*tracker, sleep bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.awake) == 0 {
		s.asleep = true
		s.timer.stalls.Stop() // there is no lease that could expire
		return nil, true
	}
	if slices.ContainsFunc(s.awake, (*tracker).isResting) {
		s.awake = slices.DeleteFunc(slices.Clone(s.awake), func(t *tracker) bool {
			t.enlisted = !t.isResting()
			return !t.enlisted
		})
	}
	return s.awake, false
}

// inRounds returns the trackers that are awake. The caller must not modify the slice.
func (s *trackers) inRounds() []*tracker {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.awake
}

func (s *trackers) remove(t *tracker) {
	s.update(func() {
		isT := func(other *tracker) bool { return other == t }
		s.open = slices.DeleteFunc(slices.Clone(s.open), isT)
		s.awake = slices.DeleteFunc(slices.Clone(s.awake), isT)
	})
	s.dedupResized.Store(true)
}

// all returns the open trackers. The caller must not modify the slice.
func (s *trackers) all() []*tracker {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open
}

// firstShare returns the share of [Options.LedgerEntries] that a ledger starts with.
func (s *trackers) firstShare() ledger.Share {
	return ledger.FirstShare(s.shared.opts.LedgerEntries, len(s.all()))
}
