package partition

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"time"

	"narad/engine/event"
	"narad/engine/internal/entry"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/segment"
)

// A copy that cannot read some of its records is mended: it gets just those from any replica that
// can read them, and keeps all else. Unlike a fill, that needs no source that is intact or up to
// date, because an offset has the same record on all replicas (R1). It also gives up nothing that
// this copy can read, so two damaged copies can mend each other.

const (
	// maxMendBytes bounds the records that a mend holds in memory. More is left to a fill.
	maxMendBytes = 64 << 20
	// giveUpAfter is how long a mend waits for a silent replica, which may have the records of
	// finished messages that the others have lost.
	giveUpAfter = 5 * time.Second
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

// mend returns nil if the partition is not damaged, or no longer.
func (r *replica) mend(sources []routing.Fetch) error {
	damage := r.locked(r.closeIfDamaged)
	found, isDamage := errors.AsType[*routing.DamageError](damage)
	if !isDamage || found.Diverged {
		return damage
	}
	if r.mendingSince == 0 {
		r.mendingSince = r.p.shared.env.Now()
	}

	// The scan and the requests run without openMu, which a peer that is mending from this copy
	// needs. A damaged copy changes only in the group's task, which this is.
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
	return r.locked(func() error { return m.finish(damage, len(sources)) })
}

// closeIfDamaged returns the partition's damage, if any is known. The applied state stays in memory,
// since the group will not apply its entries again. It requires openMu.
func (r *replica) closeIfDamaged() error {
	if r.state == nil && r.damage.Load() == nil {
		return nil
	}
	_, _, err := r.open()
	if errors.Is(r.check(err), routing.ErrReplicaDamaged) {
		_ = r.p.shut(event.Elsewhere) // the buffer keeps whatever that cannot write
	}
	return err
}

// mending is one attempt to mend a partition.
type mending struct {
	*replica
	gaps []gap
	end  int64 // of the log

	records map[int64]segment.Record // those that the sources have supplied
	bytes   int
	// removedBelow is the oldest offset of a source. The group needs no earlier record.
	removedBelow int64
	answers      int // sources that have supplied all that they can
}

// gap is a run of offsets that a copy cannot read.
type gap struct {
	segment.Range
	before *segment.Record // the record at From-1, if there is one
	// stampMs is the commit time for a stand-in: that of the record before, or else after.
	stampMs int64
}

// findLost reads all the records of a closed log.
func (r *replica) findLost() (*mending, error) {
	m := &mending{replica: r, records: map[int64]segment.Record{}}
	var last *segment.Record
	err := r.scan(0, func(offset int64, rec segment.Record) error {
		if last == nil && len(m.gaps) > 0 {
			m.gaps[0].stampMs = rec.CommittedMs
		}
		last, m.end = &rec, offset+1
		return nil
	}, func(from, to int64) {
		if n := len(m.gaps); n > 0 && m.gaps[n-1].To == from { // it continues in the next file
			m.gaps[n-1].To = to
		} else if m.gaps = append(m.gaps, gap{Range: segment.Range{From: from, To: to}}); last != nil {
			m.gaps[n].before, m.gaps[n].stampMs = last, last.CommittedMs
		}
		m.end = to
	})
	return m, err
}

// scan reads the partition's files from about an offset on, even if its log cannot be opened. It
// fails after any I/O error, since the offsets that were reported as lost may not be.
func (r *replica) scan(
	from int64, record func(int64, segment.Record) error, lost func(from, to int64),
) error {
	p, sh := r.p, r.p.shared
	dir, err := sh.root.OpenDir(p.path())
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := sh.dirs.Belongs(dir, p.key, p.info.ID); err != nil {
		return err
	}
	var failed error
	err = segment.Scan(dir, segment.ReadBounds(dir), segment.Visitor{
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
	return cmp.Or(err, failed)
}

// firstLacking returns the first offset of a gap that no source has accounted for, or its end.
func (m *mending) firstLacking(g gap) int64 {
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

func (m *mending) askOne(source fillSource) error {
	kind := entry.AskRecords
	for _, g := range m.gaps {
		if m.firstLacking(g) == g.To {
			continue
		}
		next := g.From
		if g.before != nil {
			next--
		}
		for next < g.To {
			request := m.entry(kind, next)
			request.ID = uint64(g.To - next)
			reply, err := source(request)
			if kind == entry.AskRecords && errors.Is(err, routing.ErrSourceDamaged) {
				kind = entry.AskReadable
				continue
			}
			if err != nil {
				return err
			}
			if next, err = m.take(g, request, reply[0]); err != nil {
				return err
			}
		}
	}
	return nil
}

// take notes a reply's records, and returns the offset to ask for next.
func (m *mending) take(g gap, request, reply entry.Entry) (next int64, _ error) {
	if reply.Kind != entry.Records || reply.Offset < request.Offset {
		return 0, entry.ErrMalformed
	}
	records, err := reply.AppendRecords(nil)
	if err != nil {
		return 0, err
	}
	if request.Kind == entry.AskRecords && reply.Offset > request.Offset {
		m.removedBelow = max(m.removedBelow, reply.Offset)
	}
	for i, rec := range records {
		offset := reply.Offset + int64(i)
		// The file of another log looks like one with gaps, and closing them would hide that (R8).
		if offset < g.From && !sameRecord(g.before, &rec) {
			return 0, errNotMendable
		}
		if _, supplied := m.records[offset]; !supplied && g.From <= offset && offset < g.To {
			m.records[offset] = rec
		}
	}
	if m.bytes += len(reply.Body); m.bytes > maxMendBytes {
		return 0, errNotMendable
	}
	if len(records) == 0 {
		return g.To, nil
	}
	return reply.Offset + int64(len(records)), nil
}

// finish closes the gaps that it can, and returns the damage that remains. It requires openMu.
func (m *mending) finish(damage error, sources int) error {
	waited := m.p.shared.env.Now() >= m.mendingSince.Add(giveUpAfter)
	var have []segment.Range
	var unmended error
	for _, g := range m.gaps {
		lack := fmt.Errorf("no copy that responds can read all of offsets %d to %d", g.From, g.To-1)
		switch {
		case m.firstLacking(g) == g.To:
			have = append(have, g.Range)
		case m.answers == 0 || !m.lacksOnlyFinished(g):
			unmended = m.damageError(lack)
		case m.answers == sources || waited:
			have = append(have, g.Range)
		case unmended == nil:
			unmended = fmt.Errorf("%w: %s: %w", routing.ErrNotReady, m.p.key, lack)
		}
	}

	mended, err := m.rewrite(have)
	for _, r := range mended {
		m.p.shared.emit(event.ReplicaMended{Key: m.p.key, From: r.From, To: r.To, GivenUp: m.givenUp(r)})
	}
	switch {
	case err != nil:
		return err
	case unmended != nil:
		return unmended
	case len(mended) == 0 || m.partial:
		return damage
	}
	m.damage.Store(nil)
	m.mendingSince = 0
	_, _, err = m.open()
	return err
}

// givenUp counts the offsets in r that no source has supplied or removed.
func (m *mending) givenUp(r segment.Range) (count int64) {
	for offset := max(r.From, m.removedBelow); offset < r.To; offset++ {
		if _, supplied := m.records[offset]; !supplied {
			count++
		}
	}
	return count
}

// lacksOnlyFinished reports whether no consumer and no child needs any record that a gap still
// lacks. It reports false if the consumer state cannot be read. It requires openMu.
func (m *mending) lacksOnlyFinished(g gap) bool {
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
			rec = segment.StandIn(max(stampMs, gaps[0].stampMs))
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

// serveReadable returns the first run of records in [from, to) that the files have, whatever else
// is wrong with the copy.
func (r *replica) serveReadable(from, to int64) ([]byte, error) {
	var records []segment.Record
	size := 0
	err := r.scan(from, func(offset int64, rec segment.Record) error {
		switch {
		case offset < from:
			return nil
		case offset >= to || size >= r.limit(entry.TargetBytes):
			return errEnough
		case len(records) == 0:
			from = offset
		case offset != from+int64(len(records)):
			return errEnough
		}
		records, size = append(records, rec), size+rec.Size()+entry.MinRecordBytes
		return nil
	}, func(_, _ int64) {})
	if err != nil && err != errEnough && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return r.encodeRecords(from, records), nil
}
