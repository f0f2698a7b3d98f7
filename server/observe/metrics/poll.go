package metrics

import (
	"context"
	"sync/atomic"
	"time"

	"narad/engine"
)

// Polling intervals and timeouts.
const (
	pollEvery   = 5 * time.Second
	sourceLimit = 2 * time.Second
	walkEvery   = 30 * time.Second // for the data directory and the files of closed partitions
)

// loop reads its sources in each round.
type loop struct {
	name    string
	every   time.Duration
	limit   time.Duration // timeout per source
	sources []*source
	m       *Metrics
}

// source is a polled value. It keeps its last value until the next successful read.
type source struct {
	name string
	read func(ctx context.Context) error
	busy atomic.Bool // a read is in progress
}

// newLoops returns the two loops that the package comment describes. They are separate so that a
// slow disk does not delay the vitals.
func (m *Metrics) newLoops(e *engine.Internals) []*loop {
	v := &m.vitals
	infallible := func(read func()) func(context.Context) error {
		return func(context.Context) error {
			read()
			return nil
		}
	}
	vitals := []*source{
		{name: "ingress", read: infallible(func() { v.readIngress(e) })},
		{name: "topics", read: infallible(func() { m.reconcile(e) })},
		{name: "disk", read: func(context.Context) error { return v.readSpace() }},
	}
	inventory := []*source{
		{name: "ages", read: func(ctx context.Context) error { return v.readHeads(ctx, e) }},
		{
			name: "closed_partitions",
			read: func(ctx context.Context) error { return v.loadClosed(ctx, e) },
		},
		{name: "stuck", read: infallible(func() { v.stuck.read(e, v.current()) })},
		{name: "children", read: infallible(m.children.poll)},
		{name: "data_dir", read: func(context.Context) error { return v.walk() }},
	}
	return []*loop{
		{name: "vitals", every: pollEvery, limit: sourceLimit, m: m, sources: vitals},
		{name: "inventory", every: pollEvery, limit: sourceLimit, m: m, sources: inventory},
	}
}

// run does a round at once, and then one per interval until stop is closed.
func (l *loop) run(stop <-chan struct{}) {
	tick := time.NewTicker(l.every)
	defer tick.Stop()
	for {
		l.round(stop)
		select {
		case <-tick.C:
		case <-stop:
			return
		}
	}
}

// round reads each source once, and updates the loop's timestamp if all succeed in time.
func (l *loop) round(stop <-chan struct{}) {
	allRead := true
	for _, s := range l.sources {
		if !l.ask(s, stop) {
			allRead = false
		}
	}
	if allRead {
		l.m.node.poller.WithLabelValues(l.name).Set(float64(time.Now().UnixMilli()) / 1000)
	}
}

// ask reads a source and reports whether it succeeded in time. It never starts a read while another
// is in progress.
func (l *loop) ask(s *source, stop <-chan struct{}) bool {
	if !s.busy.CompareAndSwap(false, true) {
		l.m.node.fail(errorKind{"metrics", s.name + "_timeout"})
		return false
	}

	// A read that is stuck in a system call ignores ctx, so it runs on a goroutine that ask can
	// leave behind.
	ctx, cancel := context.WithTimeout(context.Background(), l.limit)
	done := make(chan error, 1)
	go func() {
		defer cancel()
		err := s.read(ctx)
		s.busy.Store(false)
		done <- err
	}()

	late := time.NewTimer(l.limit)
	defer late.Stop()
	select {
	case err := <-done:
		if err != nil {
			l.m.node.fail(errorKind{"metrics", s.name})
			return false
		}
		return true
	case <-late.C:
		l.m.node.fail(errorKind{"metrics", s.name + "_timeout"})
		return false
	case <-stop:
		cancel()
		return false
	}
}
