package engine

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/ledger"
)

// trackers runs the background tasks for all open ledgers. They start with the first tracked
// partition, so an engine with only plain topics has none of them (RTY-01). There are four, because
// none may wait for another's disk operations:
//
//	timer      no I/O: expires leases, notices due messages, and wakes the pump and the next two
//	refiller   opens ledgers, refills them ahead of consumers, and spills
//	forwarder  forwards dying messages
//	writer     writes the journals
type trackers struct {
	engine                             *Engine
	timer, refiller, forwarder, writer *env.Loop
	dedupLimit                         atomic.Int64 // for each deduplication table; set by the timer

	mu      sync.Mutex // guards the fields below; ordered after queueState.mu
	open    []*tracker // replaced, never modified
	wanted  []wantedLedger
	ready   bool // the engine has recovered and is not closing
	started bool
}

// wantedLedger is a closed partition that the refiller should open.
type wantedLedger struct {
	p      *partition
	ifBusy bool // only if its journal shows work that needs no consumer
}

const (
	// timerInterval bounds how late a waiting consumer gets a message that has become due.
	timerInterval = 100 * time.Millisecond
	// ledgerBackoff is the pause after a failed spill or forward.
	ledgerBackoff = time.Second
)

func (s *trackers) init(e *Engine) {
	s.engine = e
	s.shareDedup()
	s.timer, s.refiller = e.env.NewLoop(), e.env.NewLoop()
	s.forwarder, s.writer = e.env.NewLoop(), e.env.NewLoop()
}

// update runs change under s.mu, and starts the tasks if they have work for the first time.
func (s *trackers) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	if s.started || !s.ready || len(s.open)+len(s.wanted) == 0 {
		return
	}
	s.started = true
	s.timer.Every("ledger timer", timerInterval, s.tick)
	s.refiller.Start("ledger refiller", s.refill)
	s.forwarder.Start("dead-letter forwarder", s.forward)
	s.writer.Start("ledger writer", s.writeRounds())
}

func (s *trackers) start() { s.update(func() { s.ready = true }) }

// stop stops the tasks. Closing a partition then flushes its ledger.
func (s *trackers) stop() {
	s.update(func() { s.ready = false })
	for _, l := range []*env.Loop{s.timer, s.refiller, s.forwarder, s.writer} {
		l.Stop()
	}
}

func (s *trackers) add(t *tracker) { s.update(func() { s.open = append(slices.Clip(s.open), t) }) }

func (s *trackers) remove(t *tracker) {
	s.update(func() {
		s.open = slices.DeleteFunc(slices.Clone(s.open), func(other *tracker) bool { return other == t })
	})
}

func (s *trackers) all() []*tracker {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open
}

// capacity returns each ledger's share of [Options.LedgerEntries].
func (s *trackers) capacity() int { return s.engine.opts.LedgerEntries / max(len(s.all()), 1) }

// shareDedup divides [Options.DedupEntries] among the deduplication tables, and shrinks those that
// are too large. One that is in use shrinks with its next refill.
func (s *trackers) shareDedup() {
	var sizes []int
	for _, t := range s.all() {
		if size := t.dedupSize.Load(); size > 0 {
			sizes = append(sizes, int(size))
		}
	}
	limit := int64(ledger.DedupLimit(sizes, s.engine.opts.DedupEntries))
	s.dedupLimit.Store(limit)
	for _, t := range s.all() {
		if t.dedupSize.Load() > limit && t.refilling.TryLock() {
			t.limitDedup()
			t.refilling.Unlock()
		}
	}
}

// want asks the refiller to open p's ledger, if it is tracked and closed. It does not block.
func (s *trackers) want(p *partition, ifBusy bool) {
	if !p.tracked() || p.tracker() != nil || !ifBusy && p.wanted.Swap(true) {
		return
	}
	s.update(func() { s.wanted = append(s.wanted, wantedLedger{p, ifBusy}) })
	s.refiller.Wake()
}

// tick is one round of the timer.
func (s *trackers) tick() {
	s.shareDedup()
	capacity := s.capacity()
	for _, t := range s.all() {
		p := t.p
		var oldest int64
		var wake, refill, forward bool
		t.onLedger(func(l *ledger.Ledger) {
			l.SetCapacity(capacity)
			hw := p.highWatermark()
			if p.log != nil {
				if oldest = p.log.Oldest(); oldest <= l.Frontier()+1 {
					oldest = 0
				}
			}
			if !p.halted() {
				_, wake = l.NextRefill(hw, false)
				_, refill = l.NextRefill(hw, true)
				refill, forward = refill || l.NeedsSpill(), len(l.Dying(1)) > 0
			}
		})
		if oldest > 0 {
			p.jump(oldest)
		}
		if wake && p.refusedNow() == nil {
			p.wake()
		}
		if refill {
			s.refiller.Wake()
		}
		if forward {
			s.forwarder.Wake()
		}
	}
}

// refill is one round of the refiller.
func (s *trackers) refill() env.Instant {
	next := env.Forever
	var w wantedLedger
	s.update(func() {
		if len(s.wanted) > 0 { // one per round, because opening a log can take long
			w, s.wanted, next = s.wanted[0], s.wanted[1:], env.Again
		}
	})
	if w.p != nil {
		w.open()
	}
	for _, t := range s.all() {
		if s.refiller.Stopped() {
			break
		}
		t.spillRetry.try(t, event.OpSpill, ledgerBackoff, t.spill)
		if t.p.refusedNow() != nil {
			continue
		}
		_, err := t.p.open() // a failed commit may have closed the log
		more := false
		if err == nil {
			more, err = t.refillAhead(false)
		}
		if err != nil {
			_ = t.p.noteOutcome(err) // records a refusal
		} else if more {
			next = env.Again
		}
	}
	return next
}

func (w wantedLedger) open() {
	p := w.p
	p.wanted.Store(false)
	if w.ifBusy && !p.ledgerIsBusy() && p.leaveClosed() {
		return
	}
	if err := p.openFilled(false); err != nil {
		_ = p.noteOutcome(err) // records a refusal; the next commit or consume tries again
	}
}

// leaveClosed makes the journal of a partition that needs no ledger durable, and reports whether
// that worked.
func (p *partition) leaveClosed() bool {
	p.queue.fence.Lock()
	defer p.queue.fence.Unlock()
	return !p.phase().HasFiles() || p.syncInheritedJournal() == nil
}

// ledgerIsBusy reports whether a closed partition has delayed or dying messages, or was in use at a
// crash. It does not open the log.
func (p *partition) ledgerIsBusy() bool {
	dir, err := p.topic.engine.root.OpenDir(p.path())
	if err != nil {
		return true // opening the partition reports the cause
	}
	defer dir.Close()
	stored, err := p.readLedger(dir)
	return err != nil || p.topic.engine.unclean && stored.Batches > 0 || len(stored.Runs) > 0 ||
		slices.ContainsFunc(stored.Entries, func(e ledger.Entry) bool { return e.Dying != 0 || e.DueMs > stored.ClockMs })
}

// forward is one round of the forwarder.
func (s *trackers) forward() env.Instant {
	next := env.Forever
	for _, t := range s.all() {
		t.forwardRetry.try(t, event.OpForward, ledgerBackoff, func() error {
			more, err := t.forward()
			if more {
				next = env.Again
			}
			return err
		})
	}
	return next
}

// writeRounds returns the writer's round function. Rounds start one tick apart, however long each
// takes.
func (s *trackers) writeRounds() func() env.Instant {
	e := s.engine
	return func() env.Instant {
		next := e.env.Now().Add(min(e.opts.WriteoutInterval, e.opts.CommitInterval))
		for _, t := range s.all() {
			t.journalRetry.try(t, event.OpJournal, 0, t.write)
		}
		return next
	}
}

// retryState paces the retries of one kind of background work. It is owned by that work's task.
type retryState struct {
	failing atomic.Bool // Describe reads it
	at      env.Instant
}

// try runs do unless it has failed within the backoff, and reports the first of a run of failures.
func (r *retryState) try(t *tracker, op event.LedgerOp, backoff time.Duration, do func() error) {
	e := t.p.topic.engine
	if r.failing.Load() && e.env.Now() < r.at {
		return
	}
	err := do()
	if vfs.IsNoSpace(err) {
		e.space.requestRoom()
	}
	// The other errors are those of a partition that is closing or a topic that is changing.
	report := isRefusal(err) && t.p.phase().HasFiles() && !errors.Is(err, ErrTopicChanged) && !errors.Is(err, ErrTopicNotFound)
	if was := r.failing.Swap(report); report && !was {
		e.emit(event.LedgerFailed{Key: t.p.key, Op: op, Err: err})
	}
	r.at = e.env.Now().Add(backoff)
}
