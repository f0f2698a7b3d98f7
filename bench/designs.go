package bench

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"narad/committer"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/base"
)

// Design is a strategy for persisting consumer offsets.
type Design struct {
	Name string `json:"name"`
	// T is the tick interval. Each tick writes the state of dirty partitions to the page cache.
	T        time.Duration `json:"t_ns"`
	D        time.Duration `json:"d_ns"`     // sync interval per partition
	Parallel int           `json:"parallel"` // number of concurrent syncs
	// Real selects the real committer, which derives T from D. Otherwise a model issues the same
	// writes and syncs without the safety guarantees, so that other parameters can be measured.
	Real bool `json:"real"`
}

// tickTime is the T shared by the compared designs.
const tickTime = 100 * time.Millisecond

// The compared designs.
var (
	twoCadences = Design{
		Name: "two cadences", T: tickTime, D: time.Second, Parallel: 1, Real: true,
	}
	// eachTick is the serial baseline. The committer cannot stand in for it, because its slow ticks
	// overlap their writeouts (COM-09).
	eachTick     = Design{Name: "sync every tick", T: tickTime, D: tickTime, Parallel: 1}
	parallelTick = Design{Name: "8 syncs at a time", T: tickTime, D: tickTime, Parallel: 8}
)

// persister is a running design.
type persister interface {
	Dirty(i int) // partition i has new acks
	Close() error
}

// start starts the design for partitions in the directories p0, p1, … in root.
func (d Design) start(e *env.Env, root vfs.Dir, m *meter) (persister, error) {
	if d.Real {
		return startCommitter(e, root, m, d)
	}
	return startModel(root, m, d)
}

// makePartitions creates the directories of n partitions.
func makePartitions(root vfs.Dir, n int) error {
	for i := range n {
		if err := root.Mkdir(partitionDir(i)); err != nil {
			return err
		}
	}
	return root.Sync()
}

func partitionDir(i int) string { return fmt.Sprintf("p%d", i) }

// realCommitter adapts the production committer.
type realCommitter struct{ *committer.Committer }

func startCommitter(e *env.Env, root vfs.Dir, m *meter, d Design) (persister, error) {
	c, err := committer.Start(e, committer.Options{
		Interval: d.D, Root: root, MaxOpen: 4096,
		Path: func(k base.Key) string { return partitionDir(int(k.Partition)) },
		State: func(k base.Key, _ []int64) (committer.State, uint64, bool) {
			return committer.State{Committed: m.snapshot(int(k.Partition))}, 1, true
		},
		Event: func(v committer.Event) {
			switch v := v.(type) {
			case committer.WindowWritten:
				m.windowWritten(int(v.Key.Partition))
			case committer.WrittenOut:
				m.writtenOut(int(v.Key.Partition), v.End.Sub(v.Start))
			case committer.TickDone:
				if v.Partitions > 0 {
					m.tickDone(v.Took)
				}
			}
		},
	})
	return realCommitter{c}, err
}

func (r realCommitter) Dirty(i int) { r.Committer.Dirty(base.Key{Topic: "t", Partition: int32(i)}) }

// model imitates the committer. Each tick writes one sector per dirty partition. Each partition's
// file is synced once per D, with the syncs spread across ticks.
type model struct {
	design Design
	meter  *meter
	files  []vfs.File // by partition
	stop   chan struct{}
	done   chan error // receives the result of run

	mu      sync.Mutex // guards dirty and isDirty
	dirty   []int      // partitions with acks since the last tick
	isDirty []bool     // by partition

	// unsyncedSince is the time of each partition's first write since its last sync, or zero if
	// there was none. Only run uses it.
	unsyncedSince []time.Time
}

// windowBytes is the size of a small state record in consumer.ahead.
const windowBytes = vfs.SectorSize

func startModel(root vfs.Dir, m *meter, d Design) (persister, error) {
	n := len(m.parts)
	s := &model{
		design:        d,
		meter:         m,
		stop:          make(chan struct{}),
		done:          make(chan error, 1),
		isDirty:       make([]bool, n),
		unsyncedSince: make([]time.Time, n),
	}
	for i := range n {
		f, err := openWindow(root, partitionDir(i))
		if err != nil {
			s.closeFiles()
			return nil, err
		}
		s.files = append(s.files, f)
	}
	go func() { s.done <- s.run() }()
	return s, nil
}

// openWindow durably creates a partition's state file, as the committer does.
func openWindow(root vfs.Dir, name string) (vfs.File, error) {
	d, err := root.OpenDir(name)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	f, err := d.Create(committer.AheadFile)
	if err != nil {
		return nil, err
	}
	_, err = f.WriteAt(make([]byte, windowBytes), 0)
	if err = errors.Join(err, f.Sync(), d.Sync()); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func (s *model) Dirty(i int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.isDirty[i] {
		s.isDirty[i] = true
		s.dirty = append(s.dirty, i)
	}
}

func (s *model) Close() error {
	close(s.stop)
	err := <-s.done
	s.closeFiles()
	return err
}

func (s *model) closeFiles() {
	for _, f := range s.files {
		f.Close()
	}
}

// run ticks until the model is closed. One sync interval has a number of ticks, called turns.
func (s *model) run() error {
	turns := max(1, int(s.design.D/s.design.T))
	for turn := 0; ; turn = (turn + 1) % turns {
		start := time.Now()
		worked, err := s.tick(turn, turns)
		if err != nil {
			return err
		}
		if worked {
			s.meter.tickDone(time.Since(start))
		}
		select {
		case <-s.stop:
			_, err := s.tick(0, 1) // like the committer, it leaves nothing unsynced
			return err
		case <-time.After(s.design.T - time.Since(start)):
		}
	}
}

// tick writes the state of all dirty partitions and syncs the files that are due this turn.
func (s *model) tick(turn, turns int) (worked bool, err error) {
	dirty := s.takeDirty()
	block := make([]byte, windowBytes)
	for _, i := range dirty {
		block[0] = byte(s.meter.snapshot(i))
		if _, err := s.files[i].WriteAt(block, 0); err != nil {
			return false, err
		}
		s.meter.windowWritten(i)
		if s.unsyncedSince[i].IsZero() {
			s.unsyncedSince[i] = time.Now()
		}
	}

	due := s.takeDue(turn, turns)
	worked = len(dirty) > 0 || len(due) > 0
	return worked, s.syncAll(due)
}

// takeDirty returns the partitions with acks since the last tick, and marks them clean.
func (s *model) takeDirty() []int {
	s.mu.Lock()
	defer s.mu.Unlock()
	dirty := s.dirty
	s.dirty = nil
	for _, i := range dirty {
		s.isDirty[i] = false
	}
	return dirty
}

// takeDue returns the partitions to sync in this turn, and marks them synced. A partition does not
// wait for its turn if slow ticks have already made it wait for a whole interval.
func (s *model) takeDue(turn, turns int) (due []int) {
	for i, since := range s.unsyncedSince {
		if since.IsZero() {
			continue
		}
		if i%turns == turn || time.Since(since) >= s.design.D {
			s.unsyncedSince[i] = time.Time{}
			due = append(due, i)
		}
	}
	return due
}

// syncAll syncs the due partitions' files, Design.Parallel at a time.
func (s *model) syncAll(due []int) error {
	next := make(chan int, len(due))
	for _, i := range due {
		next <- i
	}
	close(next)
	failed := make(chan error, s.design.Parallel)
	for range s.design.Parallel {
		go func() {
			for i := range next {
				start := time.Now()
				if err := s.files[i].Sync(); err != nil {
					failed <- err
					return
				}
				s.meter.writtenOut(i, time.Since(start))
			}
			failed <- nil
		}()
	}
	var err error
	for range s.design.Parallel {
		err = errors.Join(err, <-failed)
	}
	return err
}
