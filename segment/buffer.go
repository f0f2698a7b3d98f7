package segment

// A replica's records are durable in its Raft log before they get here. Small commits therefore
// only go to a buffer, where they are visible at once, and are written together later. The files
// change by ordinary commits alone, so recovery knows nothing of this: after a crash the log is
// shorter, and its owner commits the rest again (G14).

// maxBuffered is the most that a Buffer holds, in bytes.
const maxBuffered = 64 << 10

// Buffer holds the newest records of a log, which are visible but not yet in its files. It outlasts
// the [Log], so that reopening one after a failed write loses nothing. The zero value is empty. It
// must not be used while a Log that has it is open.
type Buffer struct {
	base    int64 // the offset of records[0]
	records []Record
	bytes   int
}

// Len returns the number of records.
func (b *Buffer) Len() int { return len(b.records) }

// Flush writes and syncs the records in [Options.Buffer]. Errors are as for [Log.Commit], except
// that the records stay visible and buffered.
func (l *Log) Flush() error { return l.betweenCommits(l.flush) }

// flush is Flush for the leader.
func (l *Log) flush() error {
	if l.buffer.Len() == 0 {
		return nil
	}
	return l.write(nil)
}

// tryBuffer makes a batch visible without writing it, if it may. A segment's first records are
// always written, so that retention can go by the files. Only the leader calls it.
func (l *Log) tryBuffer(batch []*request) bool {
	if l.opt.Buffer == nil {
		return false
	}
	b, active := l.buffer, l.active()
	bytes := b.bytes
	for _, r := range batch {
		bytes += r.bytes
	}
	hasRoom := active != nil && active.size > 0 && active.size+int64(bytes) < l.opt.SegmentBytes
	if !hasRoom || bytes > l.env.Limit(maxBuffered) {
		return false
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	b.base, b.bytes = active.end, bytes
	for _, r := range batch {
		for _, rec := range r.recs {
			b.records = append(b.records, cloneRecord(rec))
		}
	}
	l.showBufferLocked()
	return true
}

// showBufferLocked makes the buffer visible. It must have records.
func (l *Log) showBufferLocked() {
	b := l.buffer
	l.floor = b.records[b.Len()-1].CommittedMs
	l.hw.Store(b.base + int64(b.Len()))
}

// resumeBuffer continues a recovered log with the records that its predecessor had buffered. A
// flush that failed may have stored some of them.
func (l *Log) resumeBuffer() {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.buffer
	stored := l.hw.Load() - b.base
	if stored < 0 || stored >= int64(b.Len()) { // the caller notices a log that has shrunk
		*b = Buffer{}
		return
	}
	b.base, b.records = b.base+stored, b.records[stored:]
	l.showBufferLocked()
}

// storedEnd returns the offset after the last record in the files. The caller must be the leader,
// or hold l.mu in an open log.
func (l *Log) storedEnd() int64 { return l.hw.Load() - int64(l.buffer.Len()) }

// buffered returns the record at offset if it is in the buffer.
func (l *Log) buffered(offset int64) (_ Record, found bool, _ error) {
	if l.opt.Buffer == nil {
		return Record{}, false, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.refuseReadLocked(offset); err != nil || offset < l.storedEnd() {
		return Record{}, false, err
	}
	return l.buffer.records[offset-l.buffer.base], true, nil
}

// stored is [Log.Stored] for the buffer, unsorted.
func (b *Buffer) stored(from Origin) (all []Stored) {
	for i, r := range b.records {
		if o := r.Origin; !o.IsZero() && o.Source() == from.Source() && o.Seq >= from.Seq {
			all = append(all, Stored{o, b.base + int64(i)})
		}
	}
	return all
}
