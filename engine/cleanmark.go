package engine

import (
	"fmt"
	"strings"

	"narad/internal/cleanmark"
	"narad/vfs"
)

// expect compares the ingress log with the mark and gives each partition the high watermark that it
// must reach. If the ingress log is too short, the engine does not open, and keeps the mark. The
// log may be longer: after a failed write it keeps what it had written (WAL-10).
func (e *Engine) expect(m *cleanmark.Mark) error {
	if m == nil {
		return nil
	}
	if next := e.wal.Next(); next < m.WALNext {
		return &CorruptError{produceDir, 0, fmt.Errorf("the ingress log ended before record %d when the engine stopped and ends before %d now; "+
			"restore it, or remove the file %s to go on without what is missing", m.WALNext, next, cleanmark.Name)}
	}
	ends := make(map[cleanmark.End]int64, len(m.Partitions))
	for _, p := range m.Partitions {
		ends[cleanmark.End{ID: p.ID, Partition: p.Partition}] = p.HighWatermark
	}
	for _, t := range e.allTopics() {
		for _, p := range t.partitions() {
			p.queue.mu.Lock()
			p.end = ends[cleanmark.End{ID: t.info.ID, Partition: p.index}]
			p.queue.mu.Unlock()
		}
	}
	return nil
}

// knowsTopics returns an error if the metastore has made fewer changes than at the time of the
// stop. The engine would treat the topics that it lacks as deleted. A replica catches up.
func (e *Engine) knowsTopics(m *cleanmark.Mark) error {
	if m == nil || e.opts.Cluster != nil || e.meta.Version() >= m.Metastore {
		return nil
	}
	if e.meta.Version() == 0 {
		return &CorruptError{metastoreDir, 0, fmt.Errorf("there is no metastore, and there was one of %d changes when the engine stopped: restore it", m.Metastore)}
	}
	return &CorruptError{metastoreDir, 0, fmt.Errorf("the metastore had made %d changes when the engine stopped and has made %d now, so it is older than the "+
		"messages; restore it, or remove the file %s to go on without the topics that it does not know, whose directories are kept", m.Metastore, e.meta.Version(), cleanmark.Name)}
}

// reaches returns an error if a log that was just opened ends below the point where it was closed.
func (p *partition) reaches(dir vfs.Dir, hw int64) error {
	p.queue.mu.Lock()
	end := p.end
	p.queue.mu.Unlock()
	if hw >= end {
		return nil
	}
	file, size := newestSegment(dir)
	return &CorruptError{p.path() + "/" + file, size,
		fmt.Errorf("the log ended before offset %d when it was closed and ends before %d now; restore it, or stop the engine and remove the file %s to go on without what is missing", end, hw, cleanmark.Name)}
}

// newestSegment returns the name and size of the last segment file of a partition directory, as far
// as they are known.
func newestSegment(dir vfs.Dir) (name string, size int64) {
	entries, _ := dir.List()
	for _, f := range entries {
		if strings.HasSuffix(f.Name, ".log") {
			name, size = f.Name, f.Size
		}
	}
	return name, size
}

// markClean durably notes that everything is on disk, and the end of each log.
func (e *Engine) markClean() error {
	parked, err := e.dispatcher.ParkedEnds()
	if err != nil {
		return err
	}
	m := cleanmark.Mark{WALNext: e.wal.Next(), Metastore: e.meta.Version(), Parked: parked}
	for _, t := range e.allTopics() {
		for _, p := range t.partitions() {
			p.queue.mu.Lock()
			end := p.end
			p.queue.mu.Unlock()
			if end > 0 {
				m.Partitions = append(m.Partitions, cleanmark.End{ID: t.info.ID, Partition: p.index, HighWatermark: end})
			}
		}
	}
	return cleanmark.Write(e.root, m)
}
