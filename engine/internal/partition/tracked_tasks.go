package partition

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"narad/engine/event"
	"narad/engine/internal/task"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/openfiles"
)

// trackers runs the background work of all open ledgers. It starts with the first tracked
// partition, so an engine with only plain topics has no task for it (RTY-01).
//
// Two loops find the work, and do no I/O themselves. The timer expires leases, notices due messages
// and wakes the pump. The ticker notices changes that must be written to the journals. Each kind of
// I/O has its own pool of workers, and a partition has at most one job in each pool. So neither a
// slow partition nor a slow kind of work holds up the others.
//
// A ledger without open messages is put to rest: the loops skip it until its partition is used
// again. While all ledgers rest, the loops sleep.
type trackers struct {
	shared        *Shared
	timer, ticker *env.Loop
	dedupLimit    atomic.Int64 // for each deduplication table; set by the timer
	dedupResized  atomic.Bool  // dedupLimit may be out of date
	lateReportAt  env.Instant  // the earliest time for the next LedgersLate; owned by the ticker
	letterBytes   atomic.Int64 // of the dead letters in direct produces
	stalls        task.StallDetector

	opens, refills, spills, forwards, appends, syncs, checkpoints, commits *task.Pool

	mu      sync.Mutex // guards the fields below; ordered after queueState.mu
	open    []*tracker // copied on write, because callers keep the slice
	awake   []*tracker // those that the loops visit; only appended to or replaced
	ready   bool       // the engine has recovered and is not closing
	started bool
	asleep  bool // the timer has found no ledger awake, and waits for one
}

// wantedLedger is a closed partition whose ledger should be opened.
type wantedLedger struct {
	p      *Partition
	ifBusy bool // only if its journal shows work that needs no consumer
}

const (
	// timerInterval bounds how late a waiting consumer gets a message that has become due.
	timerInterval = 100 * time.Millisecond
	// ledgerBackoff is the wait after a failed spill or forward, and the limit of journalBackoff.
	ledgerBackoff = time.Second
	// A journal is late if a write takes lateTicks ticks, or a sync lateIntervals intervals. That
	// is reported once per lateReportInterval.
	lateTicks          = 4
	lateIntervals      = 2
	lateReportInterval = time.Minute
)

func (s *trackers) init(sh *Shared) {
	s.shared = sh
	s.shareDedup()
	s.timer, s.ticker = sh.env.NewLoop(), sh.env.NewLoop()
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
	s.stalls.Beat(s.shared.env.Now())
	s.timer.Start("ledger timer", s.tick)
	s.ticker.Start("ledger ticker", s.requestWrites)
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
	s.timer.Stop()
	s.stalls.Stop()
	for _, p := range s.pools() { // the journals' pools last, since the others may take a while
		p.Stop()
	}
	s.ticker.Stop()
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
		s.ticker.Wake()
	}
	if s.asleep {
		s.asleep = false
		s.stalls.Beat(s.shared.env.Now())
		s.timer.Wake()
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
		s.stalls.Stop() // there is no lease that could expire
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

// shareEntries divides [Options.LedgerEntries] among the ledgers by their demand.
func (s *trackers) shareEntries(all []*tracker) []ledger.Share {
	demands := make([]ledger.Demand, len(all))
	for i, t := range all {
		t.p.queue.mu.Lock()
		demands[i] = t.ledger.Demand()
		t.p.queue.mu.Unlock()
		demands[i].SpillFails = t.spillRetry.failing.Load()
	}
	return ledger.Divide(demands, s.shared.opts.LedgerEntries)
}

// want opens p's ledger in the background, if p is tracked and its ledger is closed. It does not
// block.
func (s *trackers) want(p *Partition) {
	if !p.hasClosedLedger() {
		return
	}
	if alreadyWanted := p.wanted.Swap(true); alreadyWanted {
		return
	}
	s.opens.NewJob(wantedLedger{p: p}.open).Request()
}

// wantIfBusy is like want, but leaves the ledger closed unless [Partition.ledgerIsBusy].
func (s *trackers) wantIfBusy(p *Partition) {
	if !p.tracked() {
		p.noteNoLeases(p.arrival()) // in case it becomes tracked while it is closed
	} else if p.hasClosedLedger() {
		s.opens.NewJob(wantedLedger{p: p, ifBusy: true}.open).Request()
	}
}

func (p *Partition) hasClosedLedger() bool { return p.tracked() && p.tracker() == nil }

// tick is one round of the timer.
func (s *trackers) tick() env.Instant {
	s.stalls.Beat(s.shared.env.Now())
	if s.dedupResized.Swap(false) {
		s.shareDedup()
	}
	awake, sleep := s.nextRound()
	if sleep {
		return env.Forever
	}
	shares := s.shareEntries(awake)
	for i, t := range awake {
		t.tick(shares[i])
	}
	return s.shared.env.Now().Add(timerInterval)
}

// tick gives a ledger its share of the memory and requests the work that is due. onLedger expires
// its leases along the way.
func (t *tracker) tick(share ledger.Share) {
	p := t.p
	var jumpTo int64 // the log's oldest offset, if retention has removed open messages
	var wake, refill, spill, forward, cleanup bool
	t.onLedger(func(l *ledger.Ledger) {
		l.SetShare(share)
		cleanup = t.cleanupDue()
		hw := p.highWatermark()
		if p.log != nil {
			if oldest := p.log.Oldest(); oldest > l.Frontier()+1 {
				jumpTo = oldest
			}
		}
		if !p.halted() {
			_, wake = l.NextRefill(hw, false)
			_, refill = l.NextRefill(hw, true)
			spill = l.NeedsSpill()
			forward = len(l.Dying(1)) > 0
		}
	})

	if jumpTo > 0 {
		p.jump(jumpTo)
	}
	if wake && p.RefusedNow() == nil {
		p.wake()
	}
	if refill {
		t.refillJob.Request()
	}
	if cleanup {
		t.checkpointJob.Request()
	}
	// Also request a job that has been failing, even without work for it. Only a run of the job
	// clears its failing state.
	if spill || t.spillRetry.failing.Load() {
		t.spillJob.Request()
	}
	if forward || t.forwardRetry.failing.Load() {
		t.forwardJob.Request()
	}

	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	t.restIfDone()
}

// refillInBackground is one turn of refilling ahead of the consumers.
func (t *tracker) refillInBackground() {
	if t.p.tracker() != t || t.p.RefusedNow() != nil {
		return
	}
	_, err := t.p.Open() // a failed commit may have closed the log
	more := false
	if err == nil {
		more, err = t.refillAhead(false)
	}
	if err != nil {
		_ = t.p.NoteOutcome(err) // records a refusal
	} else if more {
		t.refillJob.Request()
	}
	if t.needsSpill() {
		t.spillJob.Request()
	}
}

// open is the job that want requests.
func (w wantedLedger) open() {
	p := w.p
	p.wanted.Store(false)
	arrival := p.arrival()
	if w.ifBusy && !p.ledgerIsBusy() && p.leaveClosed() {
		p.noteNoLeases(arrival)
		return
	}
	if err := p.OpenFilled(false); err != nil {
		_ = p.NoteOutcome(err) // records a refusal, which schedules a retry
	} else if t := p.tracker(); t != nil {
		t.refillJob.Request()
	}
}

// leaveClosed is for a partition whose ledger need not be opened. It syncs a journal that a crash
// has left behind, and reports whether that succeeded.
func (p *Partition) leaveClosed() bool {
	p.queue.openMu.Lock()
	defer p.queue.openMu.Unlock()
	return !p.Phase().HasFiles() || p.syncInheritedJournal() == nil
}

// ledgerIsBusy reports whether a closed partition has leased, delayed or dying messages, was in use
// at a crash, or has a loss to report. It does not open the log.
func (p *Partition) ledgerIsBusy() bool {
	dir, err := p.shared.root.OpenDir(p.path())
	if err != nil {
		return true // opening the partition reports the cause
	}
	defer dir.Close()
	stored, err := p.readLedger(dir)
	if err != nil || stored.Torn > 0 || stored.Mark < stored.End.Mark || p.lacksJournal(stored) {
		return true
	}
	inUseAtCrash := p.shared.unclean && stored.Batches > 0
	if inUseAtCrash || len(stored.Runs) > 0 || len(stored.Leases) > 0 {
		return true
	}
	return slices.ContainsFunc(stored.Entries, func(e ledger.Entry) bool {
		return e.Dying != 0 || e.DueMs > stored.ClockMs
	})
}

// forwardInBackground is one turn of forwarding dying messages.
func (t *tracker) forwardInBackground() {
	if !t.forwardRetry.due(t) {
		return
	}
	t.forwardBegan.Store(new(t.p.shared.env.Now()))
	defer t.forwardBegan.Store(nil)
	more, err := t.forward()
	t.forwardRetry.note(t, event.OpForward, err)
	if t.forwardRetry.failing.Load() {
		t.forwardRetry.postpone(t, ledgerBackoff)
	}
	if more {
		t.forwardJob.Request()
	}
}

// requestWrites is one round of the ticker.
func (s *trackers) requestWrites() env.Instant {
	sh := s.shared
	now := sh.env.Now()
	tick := min(sh.opts.TickInterval, sh.opts.CommitInterval)
	awake := s.inRounds()
	if len(awake) == 0 {
		return env.Forever
	}
	var late event.LedgersLate
	for _, t := range awake {
		unwritten, unsynced, dirty := t.lag(now)
		if dirty && t.journalRetry.due(t) {
			t.p.durability.ledgerChanged(t)
		}
		isLate := unwritten >= lateTicks*tick || unsynced >= lateIntervals*sh.opts.CommitInterval
		if isLate && !t.journalRetry.failing.Load() { // LedgerFailed has reported the others
			late.Partitions++
			late.Unwritten = max(late.Unwritten, unwritten)
			late.Unsynced = max(late.Unsynced, unsynced)
		}
	}
	if late.Partitions > 0 && now >= s.lateReportAt {
		s.lateReportAt = now.Add(lateReportInterval)
		sh.emit(late)
	}
	return now.Add(tick)
}

// retryState paces the retries of one kind of background work. Only failing and due may be used
// concurrently.
type retryState struct {
	failing atomic.Bool
	since   env.Instant // when failing was last set
	// at is the env.Instant of the next attempt, or 0 if there is no backoff. due tests for 0
	// explicitly, because an Instant can be negative.
	at atomic.Int64
}

// due reports whether the work may be attempted now.
func (r *retryState) due(t *tracker) bool {
	at := env.Instant(r.at.Load())
	return at == 0 || t.p.shared.env.Now() >= at
}

// postpone sets the time of the next attempt.
func (r *retryState) postpone(t *tracker, d time.Duration) {
	r.at.Store(int64(t.p.shared.env.Now().Add(d)))
}

// note records the outcome of an attempt, and reports the first of a run of failures.
func (r *retryState) note(t *tracker, op event.LedgerOp, err error) {
	sh := t.p.shared
	if err == nil {
		r.at.Store(0) // a flush ignores the backoff, so an attempt can succeed during it
	}
	if vfs.IsNoSpace(err) {
		sh.space.RequestRoom()
	}

	// Errors from a partition that is closing or a topic that is changing are not failures.
	topicChanged := errors.Is(err, private.ErrTopicChanged) || errors.Is(err, private.ErrTopicNotFound)
	failed := IsRefusal(err) && t.p.Phase().HasFiles() && !topicChanged
	wasFailing := r.failing.Swap(failed)
	if failed && !wasFailing {
		r.since = sh.env.Now()
		sh.emit(event.LedgerFailed{Key: t.p.key, Op: op, Err: err})
	}
}
