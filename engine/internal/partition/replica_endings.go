package partition

import (
	"slices"

	"narad/engine/ending"
	"narad/engine/internal/entry"
	"narad/env/vfs"
	"narad/segment"
)

// The leader proposes a partition's whole set of endings with each change, and waits until it is
// applied. It thus precedes the acks that it qualifies, in the group's log and in every copy.

func (r *replica) endingsEntry(s ending.Set) entry.Entry {
	x := r.entry(entry.Endings, 0)
	x.Body = []byte(s)
	return x
}

// loadEndings reads the endings, given the log's high watermark. Their loss costs no message, so it
// is no reason to replace the copy: they become untold, until the next entry replaces them.
func (r *replica) loadEndings(dir vfs.Dir, s *appliedState, hw int64) (err error) {
	if s.endings, err = r.p.readEndingsFile(dir); err != nil {
		return err
	}
	_, missing := dir.Stat(ending.FileName)
	if s.hasEndings = missing == nil; !s.hasEndings && slices.Contains(s.marked, ending.FileName) {
		s.setEndings(ending.Untold)
	}
	s.setEndings(s.endings.Cut(hw)) // the survivor of a recovery may have lost records
	return nil
}

// applyEndings replaces the applied endings, except for what noteExpired has added.
func (r *replica) applyEndings(s *appliedState, x entry.Entry) error {
	endings, ok := ending.Parse(x.Body)
	if !ok {
		return entry.ErrMalformed
	}
	// Save them even if they are as loaded: the process that wrote the file may have died before it
	// synced the directory.
	s.replaceEndings(endings.With(ending.Range{To: s.endings.RemovedBelow(), Kind: ending.Removed}))
	return nil
}

// noteExpired covers the records below an offset that have expired at the leader, but share a
// segment with later ones here. The leader's frontier passes them as if they were acked.
func (r *replica) noteExpired(log *segment.Log, s *appliedState, below int64) {
	if log.Oldest() < below && !r.p.keepsJobs() && !s.endings.IsUntold() {
		s.setEndings(s.endings.With(ending.Range{To: below, Kind: ending.Removed}))
	}
}

// describeEndings returns the endings for a fill, unless the receiver would assume them.
func (r *replica) describeEndings(s *appliedState) []entry.Entry {
	if r.p.isAssumed(s.endings) {
		return nil
	}
	return []entry.Entry{r.endingsEntry(s.endings)}
}
