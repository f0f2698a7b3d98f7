package raft

import (
	"context"
	"errors"
	"sync"
	"time"

	"narad/internal/metastore"

	hraft "github.com/hashicorp/raft"
)

const (
	electionPatience = 4 * time.Second  // after this time without a leader, changes fail at once
	changeTime       = 10 * time.Second // limit for a change in a cluster, with all attempts
	retryPause       = 50 * time.Millisecond
	confirmStreams   = 4 // concurrent questions of one follower
)

// errAgain ends an attempt that did not reach a working leader.
var errAgain = errors.New("no leader took the request")

// reign is a time in which this server knows one leader, or none. Its end ends all calls to that
// leader, so that nobody waits for a silent one.
type reign struct {
	ctx    context.Context
	end    context.CancelFunc
	leader hraft.ServerID
	since  time.Time

	// A caller takes a place and puts it back. nil is a place without a stream.
	confirms, turns chan *stream
}

func places(n int) chan *stream {
	c := make(chan *stream, n)
	for range n {
		c <- nil
	}
	return c
}

// currentReign returns the reign of the leader that the library knows, and ends an earlier one.
func (l *life) currentReign() *reign {
	l.reignMu.Lock()
	defer l.reignMu.Unlock()
	_, leader := l.raft.LeaderWithID()
	if l.reign != nil {
		if l.reign.leader == leader {
			return l.reign
		}
		l.reign.end()
	}
	r := &reign{leader: leader, since: time.Now(), confirms: places(confirmStreams), turns: places(1)}
	r.ctx, r.end = context.WithCancel(l.ctx)
	l.reign = r
	l.moved.wake()
	return r
}

// watchReigns has the library report each new leader. A filter loses no report; a channel can.
func (l *life) watchReigns() {
	l.raft.RegisterObserver(hraft.NewObserver(nil, false, func(o *hraft.Observation) bool {
		if _, changed := o.Data.(hraft.LeaderObservation); changed {
			l.currentReign()
		}
		return false
	}))
	l.currentReign()
}

// attempt is one try to reach the leader of a reign.
type attempt struct {
	*life
	ctx   context.Context
	reign *reign
}

// withLeader repeats try until it returns something else than errAgain, or until patience ends.
func (s *Store) withLeader(try func(attempt) error) error {
	for end := time.Now().Add(changeTime); ; {
		l := s.now()
		r := l.currentReign()
		switch {
		case s.isClosed():
			return metastore.ErrClosed
		case l.why() != nil:
			return l.failed()
		case !time.Now().Before(end), r.leader == "" && time.Since(r.since) >= electionPatience:
			return metastore.ErrNoLeader
		case r.leader != "":
			if err := l.attempt(r, end, try); err != errAgain {
				return err
			}
		}
		sleep(r.ctx, retryPause)
	}
}

func (l *life) attempt(r *reign, end time.Time, try func(attempt) error) error {
	if l.config.lone() { // it waits for nothing but its disk
		return try(attempt{l, r.ctx, r})
	}
	ctx, cancel := context.WithDeadline(r.ctx, end)
	defer cancel()
	return try(attempt{l, ctx, r})
}

// sleep returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// signal wakes all goroutines that wait for progress.
type signal struct {
	mu   sync.Mutex // guards next
	next chan struct{}
}

func (s *signal) wake() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next != nil {
		close(s.next)
		s.next = nil
	}
}

func (s *signal) woken() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = make(chan struct{})
	}
	return s.next
}

// until waits for a condition on the replica, the leader or the contacts. The error is errAgain.
func (l *life) until(ctx context.Context, holds func() bool) error {
	for {
		woken := l.moved.woken()
		if holds() {
			return nil
		}
		select {
		case <-woken:
		case <-ctx.Done():
			return errAgain
		case <-l.ended:
			return errAgain
		}
	}
}
