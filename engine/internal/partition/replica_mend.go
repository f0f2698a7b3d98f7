package partition

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"narad/engine/event"
	"narad/engine/internal/entry"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/segment"
)

// A mend repairs a copy that cannot read some of its records. It fetches just those records from
// any replica that can read them, and keeps everything else. Unlike the source of a fill, that
// replica need be neither intact nor up to date, because an offset has the same record on all
// replicas (R1). A mend also discards nothing that this copy can read, so two damaged copies can
// mend each other.
//
// If no replica has a record and no consumer or child needs it any more, the mend writes a
// stand-in: a tombstone that only occupies the offset.
//
// Serving a mend's request never marks the source as damaged. If all copies have lost the same
// record, one replica's discovery of that would otherwise stop the whole group, although it is
// still serving.

const (
	// maxMendBytes bounds the records that a mend holds in memory. A larger loss needs a fill.
	maxMendBytes = 16 << 20
	// giveUpAfter is how long a mend waits before it replaces lost records of settled messages with
	// stand-ins. A replica that is unreachable or behind may still have them.
	giveUpAfter = 3 * time.Second
)

var errNotMendable = errors.New("only a fill can repair it")

// Mend implements [routing.Replica].
func (g *replicaGroup) Mend(sources []routing.Fetch) error {
	if !g.shared.gate.Enter() {
		return topicdir.ErrClosed
	}
	defer g.shared.gate.Leave()
	var failed error
	for _, r := range g.held() {
		if err := r.mend(sources); err != ErrRetired {
			failed = errors.Join(failed, err)
		}
		g.steps.Add(1)
	}
	return failed
}

// mend tries to repair the partition from the sources. It returns nil if the partition was not
// damaged, or has been repaired.
func (r *replica) mend(sources []routing.Fetch) error {
	damage := r.locked(r.closeIfDamaged)
	found, isDamage := errors.AsType[*routing.DamageError](damage)
	if !isDamage || found.Diverged {
		return damage
	}
	if r.mendingSince == 0 {
		r.mendingSince = r.p.shared.env.Now()
	}

	// The scan and the requests run without openMu, because a peer that is mending from this copy
	// needs that lock. That is safe: only the group's task changes a damaged copy, and this code
	// runs in it.
	m, err := r.findLost()
	if err == nil && len(m.gaps) == 0 {
		err = errNotMendable
	}
	if err == nil {
		err = m.ask(sources)
	}
	switch {
	case errors.Is(err, errNotMendable) || isDataLoss(err):
		return damage
	case err != nil:
		return err
	}
	return r.locked(func() error { return m.finish(damage) })
}

// closeIfDamaged closes the log and returns the damage, if the partition is known to be damaged.
// The applied state stays in memory, because the group will not apply those entries again. It
// requires openMu.
func (r *replica) closeIfDamaged() error {
	if r.state == nil && r.damage.Load() == nil {
		return nil
	}
	_, _, err := r.open()
	if errors.Is(r.check(err), routing.ErrReplicaDamaged) {
		_ = r.p.shut(event.Elsewhere) // r.buffer keeps any record that this fails to write
	}
	return err
}

// mending is one attempt to mend a partition.
type mending struct {
	*replica
	gaps []*gap
	end  int64 // of the log

	records map[int64]segment.Record // those that the sources have supplied
	bytes   int
	// removedBelow is the highest oldest offset that a source has reported. That source has removed
	// all earlier records, so the group no longer needs them.
	removedBelow int64
	answers      int // sources that have supplied all that they can
}

// gap is a range of offsets that a copy cannot read.
type gap struct {
	segment.Range
	before, after *segment.Record // the records at From-1 and To, if there are any
	lostElsewhere bool            // a source cannot read all of it either
}

// stampMs returns a commit time for a stand-in in the gap, chosen so that the log's commit times
// stay in order.
func (g *gap) stampMs() int64 {
	return cmp.Or(g.before, g.after, &segment.Record{}).CommittedMs
}

// findLost reads all the records of a closed log, and returns a mending with the gaps that it has
// found.
func (r *replica) findLost() (*mending, error) {
	m := &mending{replica: r, records: map[int64]segment.Record{}}
	var last *segment.Record
	_, err := r.scan(0, func(offset int64, rec segment.Record) error {
		if n := len(m.gaps); n > 0 && m.gaps[n-1].To == offset {
			m.gaps[n-1].after = &rec
		}
		last, m.end = &rec, offset+1
		return nil
	}, func(from, to int64) {
		if n := len(m.gaps); n > 0 && m.gaps[n-1].To == from { // it continues in the next file
			m.gaps[n-1].To = to
		} else {
			m.gaps = append(m.gaps, &gap{Range: segment.Range{From: from, To: to}, before: last})
		}
		m.end = to
	})
	return m, err
}

// scan reads the partition's files directly, so it works even if the log cannot be opened. It
// starts at or before the offset from, and returns the log's oldest offset. It fails after any I/O
// error, because the offsets that it has then reported as lost may in fact be readable.
func (r *replica) scan(
	from int64, record func(int64, segment.Record) error, lost func(from, to int64),
) (oldest int64, _ error) {
	p, sh := r.p, r.p.shared
	dir, err := sh.root.OpenDir(p.path())
	if err != nil {
		return 0, err
	}
	defer dir.Close()
	if err := sh.dirs.Belongs(dir, p.key, p.info.ID); err != nil {
		return 0, err
	}
	var failed error
	bounds := segment.ReadBounds(dir)
	err = segment.Scan(dir, bounds, segment.Visitor{
		From: from,
		Lost: lost,
		Record: func(offset int64, rec segment.Record) error {
			if sh.gate.IsClosed() {
				return topicdir.ErrClosed
			}
			return record(offset, rec)
		},
		Segment: func(_ int64, err error) { failed = cmp.Or(failed, err) },
	})
	return bounds.Oldest, cmp.Or(err, failed)
}

// firstLacking returns the first offset of a gap that no source has supplied or removed, or the end
// of the gap if there is none.
func (m *mending) firstLacking(g *gap) int64 {
	for offset := max(g.From, m.removedBelow); offset < g.To; offset++ {
		if _, supplied := m.records[offset]; !supplied {
			return offset
		}
	}
	return g.To
}

// ask turns to one source after another, until nothing is lacking.
func (m *mending) ask(sources []routing.Fetch) error {
	var failed error
	for _, fetch := range sources {
		if !slices.ContainsFunc(m.gaps, m.lacksAny) {
			break
		}
		err := m.askOne(m.p.shared.fillSource(fetch))
		switch {
		case err == ErrRetired || errors.Is(err, errNotMendable):
			return err
		case err == nil:
			m.answers++
		}
		failed = cmp.Or(failed, err)
	}
	if m.answers == 0 && failed != nil {
		return fmt.Errorf("mending %s: %w", m.p.key, failed)
	}
	return nil
}

func (m *mending) lacksAny(g *gap) bool { return m.firstLacking(g) < g.To }

// askOne asks a source for the records of each gap that still lacks some. It also asks for the
// record on each side of the gap; see fits.
func (m *mending) askOne(source fillSource) error {
	if _, err := source(entry.Entry{Kind: entry.AskVersion}); err != ErrRetired {
		return cmp.Or(err, entry.ErrMalformed)
	}
	for _, g := range m.gaps {
		if !m.lacksAny(g) {
			continue
		}
		for next := max(g.From-1, 0); next <= g.To; {
			request := m.entry(entry.AskReadable, next)
			request.ID = uint64(g.To + 1 - next)
			reply, err := source(request)
			if err != nil {
				return err
			}
			if next, err = m.take(g, request, reply); err != nil {
				return err
			}
		}
	}
	return nil
}

// take stores the records of a reply, and returns the offset to ask for next.
func (m *mending) take(g *gap, request entry.Entry, reply []entry.Entry) (next int64, _ error) {
	run := reply[0]
	if run.Kind != entry.Records || run.Offset < request.Offset {
		return 0, entry.ErrMalformed
	}
	records, err := run.AppendRecords(nil)
	if err != nil {
		return 0, err
	}
	for _, x := range reply[1:] {
		if x.Kind == entry.Oldest {
			m.removedBelow = max(m.removedBelow, x.Offset)
		}
		g.lostElsewhere = g.lostElsewhere || x.Kind == entry.ReplyLost
	}
	for i, rec := range records {
		offset := run.Offset + int64(i)
		if !g.fits(offset, &rec) {
			return 0, errNotMendable
		}
		if _, supplied := m.records[offset]; !supplied && g.From <= offset && offset < g.To {
			m.records[offset] = rec
		}
	}
	if m.bytes += len(run.Body); m.bytes > maxMendBytes && m.lacksAny(g) {
		return 0, errNotMendable
	}
	if len(records) == 0 {
		return g.To + 1, nil
	}
	return run.Offset + int64(len(records)), nil
}

// fits reports whether a source's record agrees with the local record just before or after the gap.
// If a file has been replaced by one from another log, its valid frames look like records with gaps
// between them. Closing those gaps would hide that the records are the wrong ones (R8).
func (g *gap) fits(offset int64, rec *segment.Record) bool {
	switch {
	case offset == g.From-1 && g.before != nil:
		return sameRecord(g.before, rec)
	case offset == g.To && g.after != nil:
		return sameRecord(g.after, rec)
	}
	return true
}

// finish closes the gaps that it can, and returns the damage that remains. It requires openMu.
func (m *mending) finish(damage error) error {
	waited := m.p.shared.env.Now() >= m.mendingSince.Add(giveUpAfter)
	var have []segment.Range
	var unmended error
	for _, g := range m.gaps {
		finished := m.lacksAny(g) && m.answers > 0 && m.lacksOnlyFinished(g)
		switch {
		case !m.lacksAny(g) || finished && waited:
			have = append(have, g.Range)
		case finished || g.lostElsewhere:
			// Do not report this as damage, which would lead to a fill. The fill would set this
			// copy aside, and then make its source find the same lost record and stop too.
			unmended = fmt.Errorf("%s is damaged, and no copy that responds can read all of offsets %d to %d",
				m.p.key, g.From, g.To-1)
		}
	}

	m.borrowed = m.records
	mended, err := m.rewrite(have)
	for _, r := range mended {
		v := event.ReplicaMended{Key: m.p.key, From: r.From, To: r.To}
		for _, lost := range m.givenUp(r) {
			v.GivenUp += lost.To - lost.From
		}
		m.p.shared.emit(v)
	}
	switch {
	case err != nil:
		return err
	case unmended != nil:
		return unmended
	case len(have) < len(m.gaps) || len(mended) == 0 || m.partial:
		return damage
	}
	m.damage.Store(nil)
	m.mendingSince, m.borrowed = 0, nil
	_, _, err = m.open()
	return err
}

// givenUp returns the offsets in r that no source has supplied or removed.
func (m *mending) givenUp(r segment.Range) (all []segment.Range) {
	for offset := max(r.From, m.removedBelow); offset < r.To; offset++ {
		if _, supplied := m.records[offset]; supplied {
			continue
		}
		if n := len(all); n > 0 && all[n-1].To == offset {
			all[n-1].To++
		} else {
			all = append(all, segment.Range{From: offset, To: offset + 1})
		}
	}
	return all
}

// lacksOnlyFinished reports whether no consumer and no child needs any record that a gap still
// lacks. It reports false if the consumer state cannot be read. It requires openMu.
func (m *mending) lacksOnlyFinished(g *gap) bool {
	if m.state == nil {
		if err := m.inDir(func(dir vfs.Dir) error { return m.load(dir, m.end) }); err != nil {
			return false
		}
	}
	s, err := m.settledBy(m.state)
	if err != nil {
		return false
	}
	open, err := s.readOpen(m.p)
	if err != nil {
		return false
	}
	copied := s.copied(m.p, m.p.shared.meta.State())
	for offset := m.firstLacking(g); offset < g.To; offset++ {
		if _, supplied := m.records[offset]; !supplied && (open.has(offset) || offset >= copied) {
			return false
		}
	}
	return true
}

// rewrite closes the given gaps, with stand-ins for the records that no source has supplied. It
// requires openMu.
func (m *mending) rewrite(have []segment.Range) (mended []segment.Range, err error) {
	if len(have) == 0 {
		return nil, nil
	}
	gaps, stampMs := m.gaps, int64(math.MinInt64)
	supply := func(offset int64) segment.Record { // the offsets never fall
		for offset >= gaps[0].To {
			gaps = gaps[1:]
		}
		rec, supplied := m.records[offset]
		if !supplied {
			rec = segment.StandIn(max(stampMs, gaps[0].stampMs()))
		}
		stampMs = rec.CommittedMs
		return rec
	}
	err = m.inDir(func(dir vfs.Dir) (err error) {
		mended, err = segment.Mend(dir, have, supply)
		return err
	})
	return mended, err
}

var errEnough = errors.New("the reply is complete")

// serveReadable answers an [entry.AskReadable] from the files, whatever else is wrong with the
// copy.
func (r *replica) serveReadable(request entry.Entry) ([]byte, error) {
	err := r.locked(func() error {
		r.p.queue.mu.Lock()
		log := r.p.log
		r.p.queue.mu.Unlock()
		if log != nil {
			_ = log.Flush() // the next sync reports a failure
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	from, to := request.Offset, request.Offset+int64(min(request.ID, entry.MaxOffset))
	var records []segment.Record
	first, size, hasLost := from, 0, false
	oldest, err := r.scan(from, func(offset int64, rec segment.Record) error {
		switch {
		case offset < from:
			return nil
		case offset >= to || size >= r.limit(entry.TargetBytes):
			return errEnough
		case len(records) == 0:
			first = offset
		case offset != first+int64(len(records)):
			return errEnough
		}
		records, size = append(records, rec), size+rec.Size()+entry.MinRecordBytes
		return nil
	}, func(lostFrom, lostTo int64) { hasLost = hasLost || from < lostTo && lostFrom < to })
	switch {
	case r.p.absent() == ErrRetired: // the files may have been those of its successor
		return nil, ErrRetired
	case err != nil && err != errEnough && !isDataLoss(err):
		return nil, err
	}
	reply := append(r.encodeRecords(first, records), encodeReply(r.entry(entry.Oldest, oldest))...)
	if hasLost {
		reply = append(reply, encodeReply(r.entry(entry.ReplyLost, 0))...)
	}
	return reply, nil
}
