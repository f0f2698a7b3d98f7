package partition

import (
	"sync"
	"sync/atomic"
	"time"

	"narad/committer"
	"narad/engine/age"
	"narad/engine/event"
	"narad/engine/internal/entry"
	"narad/engine/internal/skew"
	"narad/engine/internal/task"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/segment"
)

// This file opens the package to its external tests, which need the engine and so cannot be in it.

const (
	CleanupBackoff      = cleanupBackoff
	CommitMarginMs      = skew.CommitMarginMs
	CompactBytes        = compactBytes
	DedupReadTimeout    = dedupReadTimeout
	DedupReportInterval = dedupReportInterval
	DrainPoll           = drainPoll
	FillMark            = fillMark
	FlushLog            = flushLog
	FlushParent         = flushParent
	FlushWALs           = flushWALs
	LargeMessage        = largeMessage
	LargeReaders        = largeReaders
	LeaseSyncTimeout    = leaseSyncTimeout
	LedgerBackoff       = ledgerBackoff
	MaxCountedBytes     = maxCountedBytes
	MaxDedupBytes       = maxDedupBytes
	MaxForwardBytes     = maxForwardBytes
	MaxRefillBytes      = maxRefillBytes
	MaxRefills          = maxRefills
	ReclaimBackoff      = reclaimBackoff
	RefusalBackoff      = refusalBackoff
	SealAfter           = sealAfter
	SealBytes           = sealBytes
	SealEvery           = sealEvery
	TimerInterval       = timerInterval
	UnknownExpiry       = unknownExpiry
)

type (
	FillSource   = fillSource
	FlushStage   = flushStage
	RefillMode   = refillMode
	Replica      = replica
	StoredLedger = storedLedger
	Tracker      = tracker
)

var (
	CheckLogEnd = checkLogEnd
	ErrPartial  = errPartial
	FullBatch   = fullBatch
	IsIOError   = isIOError
	LimitOfRead = limitOfRead
)

var (
	QuickRefill = refillMode{quick: true}
	EagerRefill = refillMode{eager: true}
)

func NewReclaimState(log *segment.Log) *reclaimState { return &reclaimState{log: log} }
func NewFlush(stage flushStage) *flush               { return &flush{stage: stage} }

func NewSurvey(state *metastore.State, reports []routing.Senders) survey {
	return survey{state: state, reports: reports}
}

func (p *Partition) Absent() error                        { return p.absent() }
func (p *Partition) Ack(h inflight.Handle) private.Result { return p.ack(h) }
func (p *Partition) Act(effect inflight.Effect)           { p.act(effect) }
func (p *Partition) BeginCommit(epoch uint64) error       { return p.beginCommit(epoch) }
func (p *Partition) CloseIdle()                           { p.closeIdle() }
func (p *Partition) Dedup() *atomic.Pointer[dedupTable]   { return &p.dedup }
func (p *Partition) Detach() (*segment.Log, vfs.Dir)      { return p.detach() }
func (p *Partition) DropLog(failed *segment.Log)          { p.dropLog(failed) }
func (p *Partition) DurablySettled() int64                { return p.durablySettled() }
func (p *Partition) Emptied() *atomic.Bool                { return &p.emptied }
func (p *Partition) EndCommit()                           { p.endCommit() }
func (p *Partition) Enter(to event.Phase)                 { p.enter(to) }
func (p *Partition) Epoch() uint64                        { return p.epoch }
func (p *Partition) Expiry() *atomic.Int64                { return &p.expiry }
func (p *Partition) HadJournal() *atomic.Bool             { return &p.hadJournal }
func (p *Partition) Halted() bool                         { return p.halted() }
func (p *Partition) Identity() uint64                     { return p.identity() }
func (p *Partition) InDoubt() bool                        { return p.inDoubt() }
func (p *Partition) Jump(oldest int64)                    { p.jump(oldest) }
func (p *Partition) Key() base.Key                        { return p.key }
func (p *Partition) LeaveClosed() bool                    { return p.leaveClosed() }
func (p *Partition) Log() *segment.Log                    { return p.log }
func (p *Partition) LogOptions() segment.Options          { return p.logOptions() }
func (p *Partition) OwnsJournal() *atomic.Bool            { return &p.ownsJournal }
func (p *Partition) Path() string                         { return p.path() }
func (p *Partition) Queue() *queueState                   { return p.queue }
func (p *Partition) Replica() *replica                    { return p.replica }
func (p *Partition) ResumeLeases() error                  { return p.resumeLeases() }
func (p *Partition) SetLeasesRead(to uint8)               { p.leasesRead = to }
func (p *Partition) SetPermitInner(to env.Instant)        { p.permit = to }
func (p *Partition) Shut(to event.Phase) error            { return p.shut(to) }
func (p *Partition) Stamp(now env.Instant)                { p.stamp(now) }
func (p *Partition) State() *atomic.Uint32                { return &p.state }
func (p *Partition) Topic() Topic                         { return p.topic }
func (p *Partition) Tracked() bool                        { return p.tracked() }
func (p *Partition) Tracker() *tracker                    { return p.tracker() }
func (p *Partition) Used() *atomic.Int64                  { return &p.used }

func (p *Partition) CloseUnused(log *segment.Log, since env.Instant) bool {
	return p.closeUnused(log, since)
}

func (p *Partition) HasDropped(runs []ledger.Run) (dropped bool) {
	return p.hasDropped(runs)
}

func (p *Partition) HasUnsettledBefore(cutoff int64) (found bool, known bool) {
	return p.hasUnsettledBefore(cutoff)
}

func (p *Partition) InEpoch(epoch uint64, do func()) error {
	return p.inEpoch(epoch, do)
}

func (p *Partition) LacksJournal(stored storedLedger) bool {
	return p.lacksJournal(stored)
}

func (p *Partition) LoadHead(head int64) (ms int64, ok bool) {
	return p.loadHead(head)
}

func (p *Partition) Opened() (*segment.Log, *inflight.Table, error) {
	return p.opened()
}

func (p *Partition) ReadStats(log *segment.Log) (Stats, bool) {
	return p.readStats(log)
}

func (p *Partition) RefillFor(via event.Handout, left int) (int, error) {
	return p.refillFor(via, left)
}

func (p *Partition) ReportDedupLimit(limit event.DedupLimit, records int64) {
	p.reportDedupLimit(limit, records)
}

func (p *Partition) ReportMissingRuns(dir vfs.Dir, runs []ledger.Run, open int64) {
	p.reportMissingRuns(dir, runs, open)
}

func (p *Partition) Retain(cutoff int64, cold bool) (opened bool) {
	return p.retain(horizon{cutoff: cutoff}, cold)
}

func (p *Partition) RetainClosed(cutoff int64) (opened bool) {
	return p.retainClosed(horizon{cutoff: cutoff})
}

func (p *Partition) RetainLog(log *segment.Log, cutoff int64) (segment.Retained, error) {
	return p.retainLog(log, horizon{cutoff: cutoff})
}

func (p *Partition) SavedCursor(l metastore.Link) (savedCursor, bool) {
	return p.savedCursor(l)
}

func (p *Partition) Skip(lease inflight.Lease, cause error) {
	p.skip(lease, cause)
}

func (p *Partition) WarnIfExpiring(ages *age.Clock, retentionMs int64) {
	p.warnIfExpiring(ages, retentionMs)
}

func (rc *Reclaimer) NoteReclaim(p *Partition, pin private.DiskPin, err error) {
	rc.noteReclaim(p, pin, err)
}

func (rc *Reclaimer) PrepareReclaim(p *Partition) (settled int64, pin private.DiskPin, err error) {
	return rc.prepareReclaim(p)
}

func (rc *Reclaimer) Reclaim(p *Partition, s survey, settled int64) (pin private.DiskPin, err error) {
	return rc.reclaim(p, s, settled)
}

func (sh *Shared) Env() *env.Env                     { return sh.env }
func (sh *Shared) Gate() *task.Gate                  { return sh.gate }
func (sh *Shared) Group(number int) *replicaGroup    { return sh.group(number) }
func (sh *Shared) Host() Host                        { return sh.host }
func (sh *Shared) QueueStatesTable() *queueStates    { return &sh.queueStates }
func (sh *Shared) LargeReads() *env.Semaphore        { return sh.largeReads }
func (sh *Shared) Survey() (survey, private.DiskPin) { return sh.survey() }
func (sh *Shared) Trackers() *trackers               { return &sh.trackers }
func (sh *Shared) WrittenOut(v committer.WrittenOut) { sh.writtenOut(v) }

func (sh *Shared) ConsumerState(k base.Key, dst []int64) (committer.State, uint64, bool) {
	return sh.consumerState(k, dst)
}

func (sh *Shared) WindowWritten(v committer.WindowWritten) {
	sh.windowWritten(v)
}

func (s *appliedState) Clocks() *skew.Bounds { return &s.clocks }

func (c *checkpoint) Unsent() []ledger.Run { return c.unsent }

func (t *dedupTable) Horizon() int64 { return t.horizon }

func (f *flush) Stage() flushStage { return f.stage }

func (i *idempotentRecord) Found() bool { return i.found }

func (q *queueState) Mu() *sync.Mutex        { return &q.mu }
func (q *queueState) Naming() *env.Mutex     { return q.naming }
func (q *queueState) OpenMu() *env.Mutex     { return q.openMu }
func (q *queueState) Rouse()                 { q.rouse() }
func (q *queueState) Table() *inflight.Table { return q.table }

func (s *queueStates) Vacant() []base.Key { return s.vacant }

func (r *reclaimState) Flush() *flush      { return r.flush }
func (r *reclaimState) Records() int64     { return r.records }
func (r *reclaimState) SetFlush(to *flush) { r.flush = to }

func (r *reclaimState) AdvanceFlush(topic string, s survey, limit int64) {
	r.advanceFlush(topic, s, limit)
}

func (r *reclaimState) LastIdempotent(p *Partition, span segment.Span) (idempotentRecord, error) {
	return r.lastIdempotent(p, span)
}

func (r *reclaimState) NoteLimits(s *metastore.State, topic string) {
	r.noteLimits(s, topic)
}

func (r *replica) Check(err error) error                  { return r.check(err) }
func (r *replica) ChunkSize() int64                       { return r.chunkSize() }
func (r *replica) Damaged(cause error) error              { return r.damaged(cause) }
func (r *replica) Fill(source fillSource) error           { return r.fill(source) }
func (r *replica) Forget()                                { r.forget() }
func (r *replica) Group() *atomic.Pointer[replicaGroup]   { return &r.group }
func (r *replica) InDir(do func(vfs.Dir) error) error     { return r.inDir(do) }
func (r *replica) IsSaved() bool                          { return r.isSaved() }
func (r *replica) Locked(do func() error) error           { return r.locked(do) }
func (r *replica) OpenLog() (*segment.Log, error)         { return r.openLog() }
func (r *replica) P() *Partition                          { return r.p }
func (r *replica) Probed() *atomic.Bool                   { return &r.probed }
func (r *replica) Release()                               { r.release() }
func (r *replica) RemoveAt() *atomic.Int64                { return &r.removeAt }
func (r *replica) ReplaceExpired(oldest int64) error      { return r.replaceExpired(oldest) }
func (r *replica) RestartDelays(records []segment.Record) { r.restartDelays(records) }
func (r *replica) RetryRemoval() error                    { return r.retryRemoval() }
func (r *replica) Save() error                            { return r.save() }
func (r *replica) SetState(to *appliedState)              { r.state = to }
func (r *replica) State() *appliedState                   { return r.state }
func (r *replica) Tenure() *atomic.Pointer[tenure]        { return &r.tenure }

func (r *replica) Apply(entries []entry.Entry, from routing.Clock) error {
	return r.apply(entries, from)
}

func (r *replica) CommitOnce(c routing.Commit) (receipt segment.CommitResult, err error) {
	return r.commitOnce(c)
}

func (r *replica) Entry(kind entry.Kind, offset int64) entry.Entry {
	return r.entry(kind, offset)
}

func (r *replica) FillChunk(source fillSource, run entry.Entry, at int64) error {
	return r.fillChunk(source, run, at)
}

func (r *replica) FillRecords(source fillSource, next int64) (int64, error) {
	return r.fillRecords(source, next)
}

func (r *replica) FillRuns(source fillSource, runs []entry.Entry) error {
	return r.fillRuns(source, runs)
}

func (r *replica) Open() (*segment.Log, *appliedState, error) {
	return r.open()
}

func (r *replica) ProposeAndApply(t *tenure, b []byte) error {
	return r.proposeAndApply(t, b)
}

func (r *replica) SaveCursors(term uint64, file topicdir.Cursors, saved []savedCursor) error {
	return r.saveCursors(term, file, saved)
}

func (r *replica) Serve(x entry.Entry) (reply []byte, err error) {
	return r.serve(x)
}

func (r *replica) Ship(t *tenure, chunks int, take batchFunc) (complete bool) {
	return r.ship(t, chunks, take)
}

func (r *replica) TakeChanges(t *tenure, take batchFunc) (c stateChanges, changed bool) {
	return r.takeChanges(t, take)
}

func (g *replicaGroup) All() (all []*replica) { return g.all() }
func (g *replicaGroup) Number() int           { return g.number }

func (r *retryState) Failing() *atomic.Bool { return &r.failing }

func (r *retryState) Note(t *tracker, op event.LedgerOp, err error) {
	r.note(t, op, err)
}

func (r *retryState) Postpone(t *tracker, d time.Duration) {
	r.postpone(t, d)
}

func (s survey) Feeds(topic string) (all []sender, complete bool) {
	return s.feeds(topic)
}

func (s survey) Resender(topic string, ceilings []segment.Ceiling) private.DiskPin {
	return s.resender(topic, ceilings)
}

func (t *tenure) Names(id uint64) bool { return t.names(id) }
func (t *tenure) Next() int64          { return t.next }
func (t *tenure) Waiting() *checkpoint { return t.waiting }

func (t *tracker) Append()                         { t.append() }
func (t *tracker) Checkpoint()                     { t.checkpoint() }
func (t *tracker) Forward() (more bool, err error) { return t.forward() }
func (t *tracker) ForwardRetry() *retryState       { return &t.forwardRetry }
func (t *tracker) IsResting() bool                 { return t.isResting() }
func (t *tracker) Journal() *ledger.Journal        { return &t.journal }
func (t *tracker) Ledger() *ledger.Ledger          { return t.ledger }
func (t *tracker) NeedsSpill() (needed bool)       { return t.needsSpill() }
func (t *tracker) P() *Partition                   { return t.p }
func (t *tracker) Refilling() *env.Mutex           { return t.refilling }
func (t *tracker) Spill()                          { t.spill() }
func (t *tracker) SpillJob() *task.Job             { return t.spillJob }
func (t *tracker) SpillRetry() *retryState         { return &t.spillRetry }
func (t *tracker) Spilling() *env.Mutex            { return t.spilling }
func (t *tracker) Sync()                           { t.sync() }
func (t *tracker) SyncLocked(by env.Instant) error { return t.syncLocked(by) }
func (t *tracker) Syncing() *env.Mutex             { return t.syncing }

func (t *tracker) Load(log *segment.Log, r ledger.Refill) error {
	return t.load(log, r)
}

func (t *tracker) OnLedger(fn func(*ledger.Ledger)) (attached bool) {
	return t.onLedger(fn)
}

func (t *tracker) Recall(runs []ledger.Run, offset int64) error {
	missing, err := t.recall(runs, []int64{offset}, env.Forever)
	if len(missing) > 0 {
		return private.ErrMessageGone
	}
	return err
}

func (t *tracker) Refill(mode refillMode) (needed bool, err error) {
	return t.refill(mode)
}

func (t *tracker) RefillAhead(quick bool) (more bool, err error) {
	return t.refillAhead(quick)
}

func (t *tracker) TryReceipt(a private.ReceiptAction, checked bool) (err error) {
	return t.tryReceipt(a, checked)
}

func (s *trackers) All() []*tracker           { return s.all() }
func (s *trackers) Asleep() bool              { return s.asleep }
func (s *trackers) DedupLimit() *atomic.Int64 { return &s.dedupLimit }
func (s *trackers) InRounds() []*tracker      { return s.inRounds() }
func (s *trackers) Refills() *task.Pool       { return s.refills }
func (s *trackers) Started() bool             { return s.started }
func (s *trackers) Timer() *env.Loop          { return s.timer.loop }

// KeptFindings counts the findings in memory, including those that Status leaves out.
func (s *Scrubber) KeptFindings() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.findings)
}
