package segment

import "fmt"

// Span describes a sealed segment, which holds the offsets [Base, End).
type Span struct {
	Base, End int64
	// Sources covers the origins of the records below End. The caller must not modify it.
	Sources []Ceiling
}

// Seal starts a new segment, so that [Log.RemoveWhile] can remove the active one. It does nothing
// to a segment without records. It returns [ErrClosed], a *[PoisonedError] or an I/O error.
func (l *Log) Seal() error {
	if l.Extent().Bytes == 0 {
		return nil
	}
	if err := l.roll(NeverMs); err != nil {
		return fmt.Errorf("segment: seal: %w", err)
	}
	return nil
}

// RemoveWhile removes sealed segments of any age, oldest first, until unneeded returns false or
// fails. unneeded may read the log, but must not close it. [Options.MayResend] is not consulted.
// Durability and errors are as for [Log.Retain], and [Retained.Next] is not set.
func (l *Log) RemoveWhile(unneeded func(Span) (bool, error)) (Retained, error) {
	return l.remove(func(r *Retained) error {
		if err := l.unlink(); err != nil { // an earlier call may have left files behind
			return err
		}
		n, newest, err := l.countUnneeded(unneeded)
		if n == 0 || err != nil {
			return err
		}
		v := l.detach(n, newest)
		v.Early = true
		return l.finishRemoval(v, r)
	})
}

// countUnneeded returns how many segments RemoveWhile removes, and their last commit time.
func (l *Log) countUnneeded(unneeded func(Span) (bool, error)) (n int, newest int64, err error) {
	for _, s := range l.sealed() {
		last, err := l.lastOf(s)
		if err != nil {
			return 0, 0, err
		}
		l.mu.Lock()
		span := Span{Base: s.base, End: s.end, Sources: s.sources}
		l.mu.Unlock()
		if ok, err := unneeded(span); !ok || err != nil {
			return n, newest, err
		}
		n++
		newest = max(newest, last)
	}
	return n, newest, nil
}

// OldestEnd returns the offset after the oldest segment, which is the high watermark if the log has
// only one. It does no I/O.
func (l *Log) OldestEnd() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.segs) <= 1 {
		return l.hw.Load()
	}
	return l.segs[0].end
}
