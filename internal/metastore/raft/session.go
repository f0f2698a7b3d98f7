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
	noLeaderTimeout = 4 * time.Second  // outlasts an election with a split vote; after it, changes fail fast
	changeTimeout   = 10 * time.Second // bounds a change in a cluster, including retries
	retryPause      = 50 * time.Millisecond
	confirmStreams  = 4 // concurrent confirm requests per follower
)

// errRetry means that an attempt did not reach a working leader.
var errRetry = errors.New("no leader accepted the request")

// leaderSession is a period during which this server knows of one leader, or of none. Ending it
// cancels all calls to that leader, so that no caller waits on an unreachable one.
type leaderSession struct {
	ctx    context.Context
	end    context.CancelFunc
	leader hraft.ServerID
	since  time.Time

	// Connection pools. A nil entry has not been dialled yet.
	confirms, turns chan *stream
}

func newPool(n int) chan *stream {
	c := make(chan *stream, n)
	for range n {
		c <- nil
	}
	return c
}

// currentSession returns the session for Raft's current leader, ending the previous one if the
// leader has changed.
func (l *instance) currentSession() *leaderSession {
	l.sessionMu.Lock()
	defer l.sessionMu.Unlock()
	_, leader := l.raft.LeaderWithID()
	if l.session != nil {
		if l.session.leader == leader {
			return l.session
		}
		l.session.end()
	}
	r := &leaderSession{leader: leader, since: time.Now(), confirms: newPool(confirmStreams), turns: newPool(1)}
	r.ctx, r.end = context.WithCancel(l.ctx)
	l.session = r
	l.moved.wake()
	return r
}

// watchLeader subscribes to leader changes. It uses the observer's filter function because its
// channel can drop events.
func (l *instance) watchLeader() {
	l.raft.RegisterObserver(hraft.NewObserver(nil, false, func(o *hraft.Observation) bool {
		if _, changed := o.Data.(hraft.LeaderObservation); changed {
			l.currentSession()
		}
		return false
	}))
	l.currentSession()
}

// attempt is one try to reach a session's leader.
type attempt struct {
	*instance
	ctx     context.Context
	session *leaderSession
}

// withLeader calls try until it returns something other than errRetry, or times out.
func (s *Store) withLeader(try func(attempt) error) error {
	for end := time.Now().Add(changeTimeout); ; {
		l := s.current()
		r := l.currentSession()
		switch {
		case s.isClosed():
			return metastore.ErrClosed
		case l.why() != nil:
			return l.failed()
		case !time.Now().Before(end), r.leader == "" && time.Since(r.since) >= noLeaderTimeout:
			return metastore.ErrNoLeader
		case r.leader != "":
			if err := l.attempt(r, end, try); err != errRetry {
				return err
			}
		}
		sleep(r.ctx, retryPause)
	}
}

func (l *instance) attempt(r *leaderSession, end time.Time, try func(attempt) error) error {
	if l.config.singleNode() { // a single node waits only for its disk
		return try(attempt{l, r.ctx, r})
	}
	ctx, cancel := context.WithDeadline(r.ctx, end)
	defer cancel()
	return try(attempt{l, ctx, r})
}

// sleep sleeps for d, and returns false if ctx is cancelled first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// signal is a broadcast notification of progress.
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

// until waits for a condition on the replica, the leader or the contacts. The only error is
// errRetry.
func (l *instance) until(ctx context.Context, holds func() bool) error {
	for {
		woken := l.moved.woken()
		if holds() {
			return nil
		}
		select {
		case <-woken:
		case <-ctx.Done():
			return errRetry
		case <-l.ended:
			return errRetry
		}
	}
}
