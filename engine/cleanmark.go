package engine

import (
	"narad/env/vfs"
	"narad/internal/statefile"
)

// Unclean reports whether the engine was opened without the mark of a graceful stop.
func (e *Engine) Unclean() bool { return e.unclean }

// expect compares the ingress log with the mark and gives each partition the high watermark that it
// must reach. If the ingress log is too short, the engine does not open, and keeps the mark.
func (e *Engine) expect(m *statefile.CleanMark) error {
	if m == nil {
		return nil
	}
	if err := checkIngressEnd(m, e.wal.Next()); err != nil {
		return err
	}
	ends := make(map[statefile.LogEnd]int64, len(m.Partitions))
	for _, p := range m.Partitions {
		ends[statefile.LogEnd{ID: p.ID, Partition: p.Partition}] = p.HighWatermark
	}
	for _, t := range e.allTopics() {
		for _, p := range t.partitions() {
			p.queue.mu.Lock()
			p.end = ends[statefile.LogEnd{ID: t.info.ID, Partition: p.index}]
			p.queue.mu.Unlock()
		}
	}
	return nil
}

// reaches returns an error if a log that was just opened ends below the point where it was closed.
func (p *partition) reaches(dir vfs.Dir, hw int64) error {
	p.queue.mu.Lock()
	end := p.end
	p.queue.mu.Unlock()
	return checkLogEnd(dir, p.path(), hw, end)
}

// markClean durably notes that everything is on disk, and the end of each log.
func (e *Engine) markClean() error {
	parked, err := e.dispatcher.ParkedEnds()
	if err != nil {
		return err
	}
	m := statefile.CleanMark{WALNext: e.wal.Next(), Metastore: e.meta.Version(), Parked: parked}
	for _, t := range e.allTopics() {
		for _, p := range t.partitions() {
			p.queue.mu.Lock()
			end := p.end
			p.queue.mu.Unlock()
			if end > 0 {
				m.Partitions = append(m.Partitions, statefile.LogEnd{ID: t.info.ID, Partition: p.index, HighWatermark: end})
			}
		}
	}
	return statefile.WriteCleanMark(e.root, m)
}
