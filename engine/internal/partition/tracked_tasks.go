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
// The loops skip the ledgers that only wait; see tracked_rest.go.
type trackers struct {
	shared       *Shared
	timer        ledgerTimer
	ticker       ledgerTicker
	dedupLimit   atomic.Int64 // for each deduplication table; set by the timer
	dedupResized atomic.Bool  // dedupLimit may be out of date
	letterBytes  atomic.Int64 // of the dead letters in direct produces
	regrouping   atomic.Bool  // a ledger is regrouping its runs

	opens, refills, spills, forwards, appends, syncs, checkpoints, commits *task.Pool

	mu       sync.Mutex // guards the fields below; ordered after queueState.mu
	open     []*tracker // copied on write, because callers keep the slice
	awake    []*tracker // those that the loops visit; only appended to or replaced
	sleepers sleepers
	ready    bool // the engine has recovered and is not closing
	started  bool
	asleep   bool // the timer has found no ledger awake, and waits for one or for an alarm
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
	s.timer.stalls.Suspend(env.Forever)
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

// nextRound rouses the ledgers whose alarms have rung, drops the resting ones from the rounds, and
// returns the others. next is when the timer is needed again: if the last round was already empty,
// not before the next alarm.
func (s *trackers) nextRound(now env.Instant) (awake []*tracker, next env.Instant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asleep = false
	for s.sleepers.nextAlarm() <= now {
		s.rouse(s.sleepers[0])
	}
	if len(s.awake) == 0 {
		s.asleep, next = true, s.sleepers.nextAlarm()
		s.timer.stalls.Suspend(next) // no lease can expire before
		return nil, next
	}
	if slices.ContainsFunc(s.awake, (*tracker).isResting) {
		s.awake = slices.DeleteFunc(slices.Clone(s.awake), func(t *tracker) bool {
			t.enlisted = !t.isResting()
			return !t.enlisted
		})
	}
	return s.awake, now.Add(timerInterval)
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
		s.sleepers.remove(t)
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
