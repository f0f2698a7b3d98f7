package metrics

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/private"
)

// vitals holds the most recently polled values.
type vitals struct {
	m *Metrics

	walFailed atomic.Bool
	diskFull  atomic.Bool // produces are refused
	backlog   atomic.Uint64
	walCause  atomic.Pointer[string]
	views     atomic.Pointer[[]private.TopicView] // sorted by name
	spills    atomic.Pointer[[]dispatch.SpillLog]
	stuck     stuckWatch

	space struct {
		sync.Mutex // guards the fields below
		known      bool
		available  uint64 // free bytes for this process
		total      uint64
	}
	tree struct {
		sync.Mutex // guards the fields below
		known      bool
		bytes      int64
		orphans    int
		next       time.Time // time of the next walk
	}
	heads struct {
		sync.Mutex // guards at
		at         map[engine.Key]head
	}
}

// head is the first unsettled message of a partition.
type head struct {
	offset int64
	ms     int64 // commit time in Unix milliseconds; 0: not known
}

// readIngress reads the WAL's state without blocking.
func (v *vitals) readIngress(e *engine.Internals) {
	in := e.Ingress()
	v.walFailed.Store(in.Failed != nil)
	v.diskFull.Store(in.Full)
	if in.Failed != nil {
		cause := in.Failed.Error()
		v.walCause.Store(&cause)
	}
	v.backlog.Store(in.Next - min(in.Checkpoint, in.Next))
}

// reconcile describes all topics. It also adds and removes counters, so that they match the
// existing topics.
func (m *Metrics) reconcile(e *engine.Internals) {
	state := e.Metastore().State()
	views := make([]private.TopicView, 0, state.Topics())
	for t := range state.AllTopics() {
		view, err := e.Describe(t.Name)
		if errors.Is(err, engine.ErrClosed) {
			return
		}
		if err != nil {
			continue // deleted in the meantime
		}
		views = append(views, view)
		m.topics.add(&view.Topic)
		m.topics.place(&view)
	}

	// A topic may have been created since the listing above, so ask again before removing.
	if all := m.topics.all(); len(all) != len(views) {
		for _, s := range all {
			if _, err := e.Topic(s.name); errors.Is(err, engine.ErrTopicNotFound) {
				m.topics.remove(s.name)
			}
		}
	}

	m.vitals.views.Store(&views)
	if m.config.OnPoll != nil {
		m.config.OnPoll(views)
	}
	spills := e.SpillLogs()
	m.vitals.spills.Store(&spills)
}

// spillLogs returns the latest description of the spill logs.
func (v *vitals) spillLogs() []dispatch.SpillLog {
	if spills := v.spills.Load(); spills != nil {
		return *spills
	}
	return nil
}

// current returns the last description of all topics.
func (v *vitals) current() []private.TopicView {
	if views := v.views.Load(); views != nil {
		return *views
	}
	return nil
}

// readSpace reads the free space on the data directory's file system.
func (v *vitals) readSpace() error {
	if v.m.config.DataDir == "" {
		return nil
	}
	available, total, err := v.m.config.DiskSpace(v.m.config.DataDir)
	if err != nil {
		return err
	}
	v.space.Lock()
	defer v.space.Unlock()
	v.space.known = true
	v.space.available = available
	v.space.total = total
	return nil
}

// loadBudget limits the time per round spent on closed partitions, so after a start with many
// partitions their series appear gradually.
const loadBudget = 250 * time.Millisecond

// loadClosed loads the missing statistics of closed partitions. It carries on after an error, and
// returns the first.
func (v *vitals) loadClosed(ctx context.Context, e *engine.Internals) (firstErr error) {
	until := time.Now().Add(loadBudget)
	for _, t := range v.current() {
		for _, p := range t.Partitions {
			loaded := p.LogKnown && p.ConsumerKnown && !p.Uncounted
			if p.Elsewhere || loaded {
				continue
			}
			if time.Now().After(until) || ctx.Err() != nil {
				return firstErr
			}

			err := e.LoadStats(t.Topic.Name, p.Partition)
			if errors.Is(err, engine.ErrClosed) {
				return nil
			}
			if firstErr == nil && !errors.Is(err, engine.ErrTopicNotFound) {
				firstErr = err
			}
		}
	}
	return firstErr
}

// readHeads looks up the commit time of the first unsettled message of each partition.
func (v *vitals) readHeads(ctx context.Context, e *engine.Internals) error {
	old := v.headsNow()
	fresh := make(map[engine.Key]head, len(old))
	for _, t := range v.current() {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if p.Lag() == 0 || p.Tracked {
				continue // ageOf needs no head
			}
			key := engine.Key{Topic: t.Topic.Name, Partition: p.Partition}
			h := head{offset: max(p.Committed+1, p.Oldest)}
			was := old[key]
			unchanged := was.offset == h.offset && was.ms != 0
			if unchanged || ctx.Err() != nil {
				h.ms = was.ms // after a timeout, an outdated value is the best there is
			} else {
				h.ms, _ = e.CommittedAt(key.Topic, key.Partition, h.offset)
			}
			fresh[key] = h
		}
	}
	v.heads.Lock()
	defer v.heads.Unlock()
	v.heads.at = fresh
	return ctx.Err()
}

// headsNow returns the current map of heads, which is immutable once published.
func (v *vitals) headsNow() map[engine.Key]head {
	v.heads.Lock()
	defer v.heads.Unlock()
	return v.heads.at
}

// walk measures the data directory every walkEvery, or less often if that would take more than 0.1%
// of the time.
func (v *vitals) walk() error {
	v.tree.Lock()
	begin := time.Now()
	skip := v.m.config.DataDir == "" || begin.Before(v.tree.next)
	v.tree.Unlock()
	if skip {
		return nil
	}

	// Walk without the lock, so that scrapes do not wait for the disk.
	bytes, orphans, err := measureTree(v.m.config.DataDir)
	took := time.Since(begin)

	v.tree.Lock()
	defer v.tree.Unlock()
	v.tree.next = begin.Add(max(walkEvery, 1000*took))
	if err != nil {
		return err
	}
	v.tree.known = true
	v.tree.bytes = bytes
	v.tree.orphans = orphans
	return nil
}

// measureTree returns the total file size under dir and the number of orphan directories awaiting
// removal. It ignores files that disappear while it runs.
func measureTree(dir string) (bytes int64, orphans int, err error) {
	topics := filepath.Join(dir, "topics")
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) && path != dir {
			return nil
		}
		if err != nil {
			return err
		}
		if d.IsDir() {
			if filepath.Dir(path) == topics && strings.Contains(d.Name(), ".stale-") {
				orphans++
			}
			return nil
		}
		info, err := d.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		bytes += info.Size()
		return nil
	})
	return bytes, orphans, err
}
