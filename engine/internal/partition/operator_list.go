package partition

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"narad/engine/age"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
	"narad/segment"
)

// A listing of open messages is paged by offset, because nothing else about a message stays the
// same. A message that stays open therefore appears on exactly one page, whatever the consumers do
// meanwhile (MSG-01).
//
// There is no index by offset. Below the ledger's mark, each page picks the lowest offsets from the
// entries in memory and in the runs that span its offsets, which tracked_regroup.go keeps few. From
// the mark on, it reads the log as the intake would, but creates no entries.

// Limits on the work for one page.
const (
	maxSearched   = 1 << 14 // records that are read
	maxRunEntries = 1 << 19 // run entries read before further runs are left to the next page
	maxListTime   = 50 * time.Millisecond
)

// listRestFactor throttles a long listing while the partition has leases. Each page other than the
// first and the last sleeps for this multiple of its own duration, which leaves most of the CPU and
// the disk to the consumers.
const listRestFactor = 4

var errUnapplied = fmt.Errorf("%w: the leader has yet to apply records that it has accepted",
	private.ErrUnavailable)

// candidate is an open message whose record has not been read.
type candidate struct {
	offset   int64
	state    private.MessageState // "" at or above the mark
	dueIn    time.Duration
	failures int32
}

// lister makes one page.
type lister struct {
	p   *Partition
	log *segment.Log
	q   private.ListQuery

	// The state of the partition at one instant.
	tracker       *tracker // nil in a plain topic
	mark          int64
	busy          bool // it has leases
	ackedAhead    []int64
	runs          []ledger.Run
	nowMs, wallMs int64
	shift         age.Shift

	candidates []candidate
	keep       int   // how many of them the page can use
	horizon    int64 // the page covers no offset from here on

	keys          map[ledger.Key]bool // of the records that were read from the mark on
	unknownErrors int
	corrupt       int
	vacant        []int64
	intact        time.Duration
}

// List returns a page of open messages. It changes no message, and may wait for the disk.
func (p *Partition) List(q private.ListQuery) (private.ListResult, error) {
	log, err := p.use()
	if err != nil {
		return private.ListResult{}, err
	}
	if p.replica != nil && q.End > log.HighWatermark() { // accepted records may not be applied yet
		applied := p.replica.awaitProposed(p.shared.env.Now().Add(FlushWait), drainPoll)
		if !applied && q.Complete {
			return private.ListResult{}, errUnapplied
		}
	}
	if needsRuns(&q) {
		p.tracker().prepareSearch(q.From)
	}
	began := p.shared.env.Now()
	s := lister{p: p, log: log, q: q, keep: q.Limit, keys: map[ledger.Key]bool{}}
	if q.Filter.IsSearch() {
		s.keep = p.shared.env.Limit(maxSearched)
	}
	if err := s.readCandidates(); err != nil {
		return private.ListResult{}, err
	}
	s.trim()
	s.intact = s.intactFrom(q.From)
	page, err := s.readLog()
	if err == nil && q.Endings && !q.Settled {
		page.Endings, err = p.endingsIn(log, q.From, q.End)
	}
	if s.busy && q.From > 0 && page.Next < page.End {
		p.shared.env.Sleep(listRestFactor * min(p.shared.env.Now().Sub(began), maxListTime))
	}
	return page, err
}

// needsRuns reports whether the messages that a query asks for can be in runs.
func needsRuns(q *private.ListQuery) bool {
	return !q.Settled && q.Filter.Allows(private.StateReady, private.StateDelayed, private.StateRetrying)
}

// readCandidates finds the open messages below the mark.
func (s *lister) readCandidates() error {
	if t := s.p.tracker(); t != nil {
		t.listing.Lock()
		defer t.listing.Unlock()
	}
	if err := s.p.onServed(s.readMemory); err != nil {
		return err
	}
	return s.readRuns()
}

// readMemory takes the snapshot. It requires p.queue.mu.
func (s *lister) readMemory(table *inflight.Table, now env.Instant) inflight.Effect {
	p, q := s.p, &s.q
	settled := table.Snapshot(nil)
	q.End = min(q.End, s.log.HighWatermark())
	if q.Settled {
		settled = inflight.State{Committed: -1}
	}
	q.From = min(max(q.From, settled.Committed+1, s.log.Oldest()), q.End)
	s.horizon, s.ackedAhead, s.busy = q.End, settled.Ahead, table.Leases() > 0
	s.wallMs, s.shift = p.shared.env.Wall().UnixMilli(), p.shift
	if q.Settled { // with a mark of 0, the page is read from the log alone
		s.tracker = p.queue.tracker
		return 0
	}
	offer := func(c candidate) {
		if lease, leased := table.Lookup(c.offset); leased {
			c.state, c.dueIn = private.StateLeased, lease.Expiry.Sub(now)
		}
		s.offer(c)
	}

	if s.tracker = p.queue.tracker; s.tracker == nil {
		s.mark = table.Next()
		for offset := q.From; offset < min(s.mark, s.horizon); offset++ {
			offer(candidate{offset: offset, state: private.StateReady})
		}
		return 0
	}
	l := s.tracker.ledger
	s.mark, s.nowMs = l.Mark(), l.NowMs()
	for e, held := range l.Entries(q.From) {
		if e.Offset < s.horizon {
			offer(s.candidateOf(e, held))
		}
	}
	// The entries came in map order, which has decided when offer trimmed. Without a last trim, the
	// horizon, and so the runs that are read, would differ between two runs of one seed.
	s.trim()
	if needsRuns(q) {
		s.runs = l.RunsOver(q.From, q.End)
	}
	return 0
}

func (s *lister) candidateOf(e ledger.Entry, held bool) candidate {
	c := candidate{offset: e.Offset, failures: e.Failures, dueIn: positiveMs(e.DueMs - s.nowMs)}
	switch {
	case e.Dying != 0:
		c.state = private.StateDying
	case held:
		c.state = private.StateBlocked
	case e.Failures > 0:
		c.state = private.StateRetrying
	case c.dueIn > 0:
		c.state = private.StateDelayed
	default:
		c.state = private.StateReady
	}
	return c
}

func positiveMs(ms int64) time.Duration { return time.Duration(max(ms, 0)) * time.Millisecond }

func (s *lister) isAckedAhead(offset int64) bool {
	_, acked := slices.BinarySearch(s.ackedAhead, offset)
	return acked
}

// offer adds a candidate, if the page can have it.
func (s *lister) offer(c candidate) {
	if c.offset >= s.horizon || !s.q.Filter.Allows(c.state) || s.isAckedAhead(c.offset) {
		return
	}
	if s.candidates = append(s.candidates, c); len(s.candidates) > 2*s.keep {
		s.trim()
	}
}

// trim sorts the candidates, and leaves all but the lowest to later pages.
func (s *lister) trim() {
	slices.SortFunc(s.candidates, func(a, b candidate) int { return cmp.Compare(a.offset, b.offset) })
	if len(s.candidates) > s.keep {
		s.horizon = min(s.horizon, s.candidates[s.keep].offset)
	}
	s.candidates = slices.DeleteFunc(s.candidates, func(c candidate) bool { return c.offset >= s.horizon })
}

// readRuns offers the entries of the runs. It returns segment.ErrClosed if one has been removed
// since the snapshot.
func (s *lister) readRuns() error {
	if len(s.runs) == 0 {
		return nil
	}
	slices.SortStableFunc(s.runs, func(a, b ledger.Run) int { return cmp.Compare(a.Low, b.Low) })
	left := int64(s.p.shared.env.Limit(maxRunEntries))
	offer := func(e ledger.Entry) { s.offer(s.candidateOf(e, false)) }
	var scanner ledger.RunScanner
	err := s.tracker.inDir(func(dir vfs.Dir) error {
		for _, r := range s.runs {
			if left <= 0 && r.Low > s.q.From {
				s.horizon = min(s.horizon, r.Low)
			}
			if r.Low >= s.horizon {
				break
			}
			left -= r.Count - r.Cursor
			if err := scanner.Scan(dir, r, s.q.From, s.horizon, offer); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil && (s.p.tracker() != s.tracker || s.p.hasDropped(s.runs)) {
		return segment.ErrClosed
	}
	return s.p.explainDamage(err)
}

// all yields the candidates, and then the offsets from the mark to the horizon.
func (s *lister) all(yield func(candidate) bool) {
	for _, c := range s.candidates {
		if !yield(c) {
			return
		}
	}
	f := &s.q.Filter
	mayMatch := f.Allows(private.StateReady) || (s.tracker != nil && f.Allows(private.StateDelayed)) ||
		(s.p.info.Ordered && f.Allows(private.StateBlocked))
	for offset := max(s.mark, s.q.From); mayMatch && offset < s.horizon; offset++ {
		if !s.isAckedAhead(offset) && !yield(candidate{offset: offset}) {
			return
		}
	}
}

// readLog reads the records, until the page is full or has taken long enough.
func (s *lister) readLog() (private.ListResult, error) {
	e := s.p.shared.env
	page := private.ListResult{From: s.q.From, Next: s.horizon, End: s.q.End}
	size, read, deadline := 0, 0, e.Now().Add(maxListTime)
	for c := range s.all {
		isFull := len(page.Messages) == s.q.Limit || size >= private.PageBytes ||
			len(s.vacant) == private.MaxNamed
		if isFull || read == e.Limit(maxSearched) || (read > 0 && e.Now() > deadline) {
			page.Next = c.offset
			break
		}
		read++
		m, matches, err := s.describe(c)
		if err != nil {
			return private.ListResult{}, err
		}
		if matches {
			page.Messages = append(page.Messages, m)
			size += m.Bytes()
		}
	}
	page.UnknownErrors, page.Vacant = s.unknownErrors, s.vacant
	if s.q.Endings && s.q.Settled {
		page.Intact = s.intact
	}
	if s.q.Complete {
		page.Corrupt = s.corrupt
	}
	return page, nil
}

// describe reads a candidate's record, and applies the filter.
func (s *lister) describe(c candidate) (m private.OpenMessage, matches bool, err error) {
	rec, err := s.log.View(c.offset)
	if _, corrupt := errors.AsType[*segment.CorruptError](err); corrupt {
		s.corrupt++
	}
	if err == nil && rec.Fields.Deleted() != nil {
		s.noteVacant(c.offset)
	} else if err == nil && rec.IsTombstone() {
		s.intact = min(s.intact, s.ageOf(rec.CommittedMs))
	} else if _, removed := errors.AsType[*segment.FloorError](err); removed {
		s.intact = min(s.intact, s.intactFrom(c.offset))
	}
	if found, err := isDeliverable(&rec, err); !found {
		return m, false, err
	}
	committedMs := s.shift.Local(rec.CommittedMs)
	if c.state == "" {
		original, _, err := OriginalOf(s.log, c.offset, &rec)
		if err != nil {
			return m, false, err
		}
		if original.Offset != c.offset {
			s.noteVacant(c.offset)
			return m, false, nil
		}
		c = s.predict(c.offset, &rec, committedMs)
	}
	m = openMessageOf(&rec)
	m.State, m.Age, m.DueIn, m.Failures = c.state, positiveMs(s.wallMs-committedMs), c.dueIn, c.failures
	if c.failures > 0 {
		s.p.queue.mu.Lock()
		m.LastError = s.tracker.ledger.LastError(c.offset)
		// It has begun dying since the snapshot, and the error may already say so.
		if s.tracker.ledger.IsDying(c.offset) {
			m.State, m.DueIn = private.StateDying, 0
		}
		s.p.queue.mu.Unlock()
	}
	if !s.q.Filter.Matches(&m) {
		if s.q.Filter.MightMatch(&m) {
			s.unknownErrors++
		}
		return m, false, nil
	}
	m.Name = private.MessageName{Partition: s.p.index, Offset: c.offset, Sum: s.p.sumOf(c.offset, &rec)}
	if s.q.Origins {
		m.Origin = rec.Origin
	}
	if !s.q.Whole {
		m.Payload = m.Payload[:min(len(m.Payload), private.PreviewBytes)]
	}
	return detached(m), true, nil
}

func (s *lister) ageOf(committedMs int64) time.Duration {
	return positiveMs(s.wallMs - s.shift.Local(committedMs))
}

// intactFrom returns the least age of the records from an offset on that have left the log's start.
func (s *lister) intactFrom(offset int64) time.Duration {
	oldest := s.log.Oldest()
	if offset >= oldest || !s.q.Endings || !s.q.Settled {
		return math.MaxInt64
	}
	if first, err := s.log.View(oldest); err == nil {
		return s.ageOf(first.CommittedMs)
	}
	if lastMs := s.log.LastMs(); lastMs > 0 {
		return s.ageOf(lastMs)
	}
	return 0
}

func (s *lister) noteVacant(offset int64) {
	if s.q.Vacancies {
		s.vacant = append(s.vacant, offset)
	}
}

// predict returns the state that the intake would give a record at or above the mark. It fails to
// see that a message is blocked if the first message of its key is also above the mark, but on an
// earlier page.
func (s *lister) predict(offset int64, rec *segment.Record, committedMs int64) candidate {
	e, held := ledger.Entry{Offset: offset}, false
	if delayMs := rec.Fields.DelayMs(); delayMs > 0 {
		e.DueMs = s.nowMs + committedMs + delayMs - s.wallMs
	}
	if key := s.p.orderKey(rec); key != 0 {
		s.p.queue.mu.Lock()
		held = s.keys[key] || s.tracker.ledger.HasKey(key)
		s.p.queue.mu.Unlock()
		s.keys[key] = true
	}
	return s.candidateOf(e, held)
}

// viewDeliverable returns the record at an offset, unless no consumer could get one from there.
func viewDeliverable(log *segment.Log, offset int64) (rec segment.Record, found bool, err error) {
	rec, err = log.View(offset)
	found, err = isDeliverable(&rec, err)
	return rec, found, err
}

// isDeliverable reports whether a read has found a record that a consumer could get. It returns
// readErr only if the error may be transient.
func isDeliverable(rec *segment.Record, readErr error) (bool, error) {
	if readErr == nil {
		return !rec.IsTombstone(), nil
	}
	if err := replayError(readErr); errors.Is(err, private.ErrEmpty) || errors.Is(err, private.ErrOffsetGone) {
		return false, nil
	}
	return false, readErr
}

func openMessageOf(rec *segment.Record) private.OpenMessage {
	return private.OpenMessage{
		CommittedMs: rec.CommittedMs, Size: len(rec.Payload),
		Key: rec.Key, Payload: rec.Payload, Fields: rec.Fields,
	}
}

// detached returns a copy of m that does not keep a block of the log in memory.
func detached(m private.OpenMessage) private.OpenMessage {
	m.Key, m.Payload, m.Fields = bytes.Clone(m.Key), bytes.Clone(m.Payload), bytes.Clone(m.Fields)
	return m
}
