package partition

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/private"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/statefile"
	"narad/segment"
)

// An old record is normally not read until it is needed. On a follower that is just when another
// copy has been lost, which is too late to discover damage. The scrub therefore reads all
// partitions once per interval, one after another (scrub_read.go). One such round is a pass.
//
// Damage that the scrub discovers is a finding, which changes nothing by itself. In particular the
// replica is not marked as damaged, because it would then stop applying entries, and its group may
// need it for a majority. The cluster calls [Scrubber.Repair] once that is safe.

const (
	// scrubSaveEvery is how often a pass saves its position. A crash repeats at most that much
	// work, plus the file that was being read.
	scrubSaveEvery = 5 * time.Second
	// scrubRetry is the wait before the second attempt at a partition, and between two checks of
	// whether the node has caught up with the metastore.
	scrubRetry = time.Second
	// lastScrubRetry is the longest wait between attempts. The wait doubles up to it.
	lastScrubRetry = 16 * time.Second
)

// Scrubber is the background task. Its methods are safe for concurrent use.
type Scrubber struct {
	shared *Shared
	loop   *env.Loop
	pacer  *scrubPacer
	saveAt env.Instant // only the loop uses it

	mu       sync.Mutex // guards the fields below; ordered last
	dueAt    env.Instant
	running  *private.ScrubPass
	last     *private.ScrubPass
	next     scrubCursor
	findings []*finding
	checks   []*scrubCheck
}

// scrubCursor is where a pass goes on. Topics are read in the order of their names.
type scrubCursor struct {
	At     dispatch.Address
	Offset int64 // the partition's earlier offsets are intact
}

// savedScrub is the contents of [statefile.ScrubName].
type savedScrub struct {
	Running, Last *private.ScrubPass
	Next          scrubCursor
	Findings      []private.ScrubFinding
}

// finding is damage in one copy of a partition.
type finding struct {
	private.ScrubFinding
	copy    diskCopy // zero for a finding of an earlier process, until the copy has been read again
	foundAt env.Instant
	lost    []segment.Loss // empty if the damage is of another kind

	recoveries uint32 // [replica.recoveries] when it was found
}

func (f *finding) address() dispatch.Address {
	return dispatch.Address{Topic: f.Topic, Incarnation: f.Incarnation, Partition: f.Partition}
}

// scrubCheck is a request to read one partition without waiting for a pass to reach it. It also
// holds the result.
type scrubCheck struct {
	at      dispatch.Address
	askedAt env.Instant
	own     bool // no peer has asked for it, so nobody needs the result
	done    bool
	intact  diskCopy // zero unless the copy was found intact
}

// NewScrubber does no I/O and starts no task.
func NewScrubber(sh *Shared) *Scrubber {
	pacer := newScrubPacer(sh.env, sh.opts.ScrubBytesPerSecond)
	return &Scrubber{shared: sh, loop: sh.env.NewLoop(), pacer: pacer}
}

// Start continues from what the last process has saved.
func (s *Scrubber) Start() {
	sh := s.shared
	var saved savedScrub
	err := statefile.ScrubFile.Read(sh.root, statefile.ScrubName, &saved)
	if err != nil {
		saved = savedScrub{} // the only effect is that the next pass may start early
	}
	s.running, s.last, s.next = saved.Running, saved.Last, saved.Next
	for _, stored := range saved.Findings {
		f := &finding{ScrubFinding: stored}
		s.findings = append(s.findings, f)
		s.checks = append(s.checks, &scrubCheck{at: f.address(), askedAt: sh.env.Now(), own: true})
	}
	s.dueAt = sh.env.Now().Add(sh.opts.ScrubInterval - s.unscrubbedFor())
	if errors.Is(err, statefile.ErrDamaged) {
		s.save() // overwrite it now, or a bad sector would stay in it until the next pass
	}
	s.loop.Start("scrub", s.round)
}

// unscrubbedFor returns the time since the last complete pass began or, without one, the age of the
// oldest topic. It goes by the wall clock, since a node may restart more often than the interval.
func (s *Scrubber) unscrubbedFor() time.Duration {
	sh := s.shared
	nowMs := sh.env.Wall().UnixMilli()
	sinceMs := nowMs
	for t := range sh.meta.State().AllTopics() {
		sinceMs = min(sinceMs, t.CreatedAt*1000)
	}
	if s.last != nil {
		sinceMs = s.last.StartedMs
	}
	if sinceMs > nowMs { // the clock has been set back, by an unknown amount
		return sh.opts.ScrubInterval
	}
	return time.Duration(nowMs-sinceMs) * time.Millisecond
}

// Stop ends the task, which saves its progress.
func (s *Scrubber) Stop() {
	s.pacer.stop()
	s.loop.Stop()
	if status := s.Status(); status.Running != nil || len(status.Findings) > 0 {
		s.save()
	}
}

// Begin starts a pass unless one is running, and returns the number of the pass. It does not block.
func (s *Scrubber) Begin() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running == nil {
		s.running = &private.ScrubPass{Number: 1, StartedMs: s.shared.env.Wall().UnixMilli()}
		if s.last != nil {
			s.running.Number = s.last.Number + 1
		}
		s.checks = slices.DeleteFunc(s.checks, func(c *scrubCheck) bool { return c.done && !c.intact.isCurrent() })
		s.findings = slices.DeleteFunc(s.findings, func(f *finding) bool {
			return !f.refresh() || f.State == private.ScrubRepaired
		})
		s.loop.Wake()
	}
	return s.running.Number
}

// Forget drops what the scrub knows about a topic's incarnation, which has been deleted or purged.
// That would otherwise keep its partitions in memory until the next pass. It does not block.
func (s *Scrubber) Forget(incarnation base.Incarnation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.findings = slices.DeleteFunc(s.findings, func(f *finding) bool {
		return f.Incarnation == incarnation
	})
	s.checks = slices.DeleteFunc(s.checks, func(c *scrubCheck) bool {
		return c.done && c.at.Incarnation == incarnation
	})
}

// NoteLostSectors reports that the file at path has unreadable sectors. If it is a segment of an
// unreplicated partition, that partition is scrubbed at once. Nothing will ever rewrite those
// sectors. The resulting finding is saved, and makes every later process read them again, so the
// status shows the bad disk for as long as the file exists. It does not block.
func (s *Scrubber) NoteLostSectors(path string) {
	if !strings.HasSuffix(path, ".log") {
		return
	}
	for t := range s.shared.host.Topics() {
		for _, p := range t.Partitions() {
			if p.replica == nil && strings.HasPrefix(path, p.path()+"/") {
				s.checkSoon(p.Address())
			}
		}
	}
}

// checkSoon requests a check of a partition, unless one is already pending.
func (s *Scrubber) checkSoon(at dispatch.Address) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.ContainsFunc(s.checks, func(c *scrubCheck) bool { return c.at == at && !c.done }) {
		s.checks = append(s.checks, &scrubCheck{at: at, askedAt: s.shared.env.Now(), own: true})
		s.loop.Wake()
	}
}

// Status does not block.
func (s *Scrubber) Status() (status private.ScrubStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running != nil {
		status.Running = new(*s.running)
		status.Running.Bytes += s.pacer.bytes.Load()
	}
	status.Last = s.last
	status.OverdueSeconds = int64(max(s.shared.env.Now().Sub(s.dueAt), 0) / time.Second)
	for _, f := range s.findings {
		if f.refresh() {
			status.Findings = append(status.Findings, f.ScrubFinding)
		}
	}
	return status
}

// refresh marks the finding as repaired if the damaged copy has been mended or filled. It reports
// false if the finding should be dropped, because the partition has been purged or deleted, or has
// left the node. It also does if a recovery has replaced the copy: a recovery may have given up the
// lost records instead of repairing them, and reports that itself.
func (f *finding) refresh() bool {
	p := f.copy.p
	switch {
	case p == nil || p.Phase() == event.Closed:
		return true
	case !p.isStored():
		return false
	case f.copy.isCurrent():
		return true
	case p.replica != nil && p.replica.damage.Load() == nil && f.State != private.ScrubRepaired:
		if p.replica.recoveries.Load() != f.recoveries {
			return false
		}
		f.State = private.ScrubRepaired
	}
	return p.replica != nil
}

// round does one step of the work, so that a request for a check waits for one partition at most.
func (s *Scrubber) round() env.Instant {
	sh := s.shared
	s.mu.Lock()
	pending := slices.IndexFunc(s.checks, func(c *scrubCheck) bool { return !c.done })
	var check *scrubCheck
	if pending >= 0 {
		check = s.checks[pending]
	}
	idle, dueAt := s.running == nil, s.dueAt
	s.mu.Unlock()

	switch {
	case s.pacer.stopped.IsSet():
		return env.Forever
	case check == nil && idle && sh.env.Now() < dueAt:
		return dueAt
	case !sh.host.CaughtUp(): // it does not know yet which partitions it has
		return sh.env.Now().Add(scrubRetry)
	case check != nil:
		s.runCheck(check)
	case idle:
		s.Begin()
	default:
		s.continuePass()
	}
	return env.Again
}

// continuePass reads the next partition, or ends the pass.
func (s *Scrubber) continuePass() {
	s.mu.Lock()
	next, isNew := s.next, s.running.Total == 0
	s.mu.Unlock()
	if isNew {
		s.countPartitions()
	}
	p := s.partitionFrom(next.At)
	if p == nil {
		s.endPass()
		return
	}
	if p.Address() != next.At {
		next = scrubCursor{At: p.Address()}
		s.mu.Lock()
		s.next = next // the old cursor may name a topic that has been deleted
		s.mu.Unlock()
	}
	result := s.read(p, next.Offset, func(intactBelow int64) {
		s.advance(scrubCursor{next.At, intactBelow}, func(*private.ScrubPass) {})
	})
	if errors.Is(result.err, errScrubStopped) {
		return
	}
	next.At.Partition++
	s.advance(scrubCursor{At: next.At}, func(pass *private.ScrubPass) {
		pass.Partitions++
		pass.Total = max(pass.Total, pass.Partitions)
		if result.damage != nil {
			pass.Damaged++
		} else if result.err != nil {
			pass.Unread++
			pass.Error = cmp.Or(pass.Error, p.key.String()+": "+result.err.Error())
		}
	})
}

func (s *Scrubber) countPartitions() {
	total := 0
	for t := range s.shared.host.Topics() {
		for _, p := range t.Partitions() {
			if p.isStored() {
				total++
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running.Total = total
}

// partitionFrom returns the first partition with files here that is not before at, or nil.
func (s *Scrubber) partitionFrom(at dispatch.Address) *Partition {
	for t := range s.shared.host.Topics() {
		name := t.Settings().Name
		if name < at.Topic {
			continue
		}
		for _, p := range t.Partitions() {
			if (name > at.Topic || p.index >= at.Partition) && p.isStored() {
				return p
			}
		}
	}
	return nil
}

// advance records the progress of the pass, and saves it if that is due.
func (s *Scrubber) advance(to scrubCursor, count func(*private.ScrubPass)) {
	s.mu.Lock()
	s.next = to
	s.running.Bytes += s.pacer.bytes.Swap(0)
	count(s.running)
	s.mu.Unlock()
	if s.shared.env.Now() >= s.saveAt {
		s.save()
	}
}

func (s *Scrubber) endPass() {
	sh := s.shared
	s.mu.Lock()
	pass := s.running
	pass.EndedMs = sh.env.Wall().UnixMilli()
	s.running, s.last, s.next = nil, pass, scrubCursor{}
	// A pass that takes longer than the interval is followed by the next at once.
	took := time.Duration(max(pass.EndedMs-pass.StartedMs, 0)) * time.Millisecond
	s.dueAt = sh.env.Now().Add(max(sh.opts.ScrubInterval-took, 0))
	s.mu.Unlock()
	s.save()
	sh.emit(event.ScrubEnded{
		Partitions: pass.Partitions, Bytes: pass.Bytes, Damaged: pass.Damaged,
		Unread: pass.Unread, Error: pass.Error,
	})
}

func (s *Scrubber) save() {
	status := s.Status()
	s.mu.Lock()
	saved := savedScrub{status.Running, status.Last, s.next, status.Findings}
	s.mu.Unlock()
	// After a failure, as on a full disk, the next process only repeats some work.
	_ = statefile.ScrubFile.Write(s.shared.root, statefile.ScrubName, saved)
	s.saveAt = s.shared.env.Now().Add(scrubSaveEvery)
}

// read verifies a partition from an offset on, and updates the findings.
func (s *Scrubber) read(p *Partition, from int64, progress func(intactBelow int64)) scrubResult {
	sh := s.shared
	result := s.readPatiently(p, from, progress)
	if s.pacer.stopped.IsSet() {
		return scrubResult{err: errScrubStopped}
	}
	if result.damage == nil {
		if result.err == nil && from == 0 {
			s.setFinding(p.Address(), nil)
		}
		return result
	}

	f := &finding{copy: result.copy, lost: result.lost, foundAt: sh.env.Now(), ScrubFinding: private.ScrubFinding{
		Topic: p.key.Topic, Incarnation: p.info.ID, Partition: p.index,
		State: private.ScrubLost, Detail: result.damage.Error(),
	}}
	if p.replica != nil {
		f.State, f.recoveries = private.ScrubWaiting, p.replica.recoveries.Load()
	} else if result.settled {
		f.State = private.ScrubSettled
	}
	s.setFinding(p.Address(), f)
	sh.emit(event.ScrubFound{
		Key: p.key, Incarnation: p.info.ID, Replicated: p.replica != nil, Detail: f.Detail,
	})
	return result
}

// readPatiently scrubs a partition, and retries once after any error, starting at the file that
// failed. After an I/O error it keeps retrying with a backoff, so that a [vfs.SectorWatch] has the
// time to declare a bad page lost.
func (s *Scrubber) readPatiently(p *Partition, from int64, progress func(int64)) scrubResult {
	for backoff := scrubRetry; ; backoff *= 2 {
		result := p.scrub(s.pacer, from, func(intactBelow int64) {
			from = intactBelow
			progress(intactBelow)
		})
		again := backoff == scrubRetry || vfs.IsIOError(result.err) && backoff <= lastScrubRetry
		if result.err == nil || !again || s.pacer.sleep(backoff) != nil {
			return result
		}
	}
}

// setFinding replaces the finding about a partition's current copy. f may be nil.
func (s *Scrubber) setFinding(at dispatch.Address, f *finding) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if old := s.findingAt(at); old != nil && f != nil {
		// Keep the original time. A peer's verdict counts only if it is newer than the finding, and
		// frequent passes would otherwise keep making it too old.
		f.foundAt = old.foundAt
	}
	s.findings = slices.DeleteFunc(s.findings, func(old *finding) bool {
		if !old.refresh() {
			return true
		}
		inRepair := old.State == private.ScrubRepaired || old.copy.p != nil && !old.copy.isCurrent()
		return old.address() == at && (f != nil || !inRepair)
	})
	// The topic may have been deleted since the read, and Forget have run already.
	if f != nil && len(s.findings) < private.MaxScrubFindings && !f.copy.isRetired() {
		s.findings = append(s.findings, f)
	}
}
