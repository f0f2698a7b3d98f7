package metaraft

import (
	"context"
	"errors"
	"sync"
	"time"

	"narad/internal/metastore"

	hraft "github.com/hashicorp/raft"
)

const (
	// noLeaderTimeout outlasts an election with a split vote. After it, changes fail fast.
	noLeaderTimeout = 4 * time.Second
	// changeTimeout bounds a change in a cluster, including retries.
	changeTimeout = 10 * time.Second

	retryBackoff   = 50 * time.Millisecond
	confirmStreams = 4 // concurrent confirm requests per follower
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

// newPool returns a pool of n streams, none of which has been dialled yet.
func newPool(n int) chan *stream {
	c := make(chan *stream, n)
	for range n {
		c <- nil
	}
	return c
}

// currentSession returns the session for Raft's current leader, ending the previous one if the
// leader has changed.
func (in *instance) currentSession() *leaderSession {
	in.sessionMu.Lock()
	defer in.sessionMu.Unlock()
	_, leader := in.raft.LeaderWithID()
	if in.session != nil {
		if in.session.leader == leader {
			return in.session
		}
		in.session.end()
	}

	session := &leaderSession{
		leader: leader, since: time.Now(),
		confirms: newPool(confirmStreams), turns: newPool(1),
	}
	session.ctx, session.end = context.WithCancel(in.ctx)
	in.session = session
	in.moved.wake()
	return session
}

// watchLeader subscribes to leader changes. It uses the observer's filter function because its
// channel can drop events.
func (in *instance) watchLeader() {
	in.raft.RegisterObserver(hraft.NewObserver(nil, false, func(o *hraft.Observation) bool {
		if _, changed := o.Data.(hraft.LeaderObservation); changed {
			in.currentSession()
		}
		return false
	}))
	in.currentSession()
}

// attempt is one try to reach a session's leader.
type attempt struct {
	*instance
	ctx     context.Context
	session *leaderSession
}

// withLeader calls try until it returns something other than errRetry, or times out.
func (s *Store) withLeader(try func(attempt) error) error {
	deadline := time.Now().Add(changeTimeout)
	for {
		in := s.current()
		session := in.currentSession()
		timedOut := !time.Now().Before(deadline)
		longLeaderless := session.leader == "" && time.Since(session.since) >= noLeaderTimeout
		switch {
		case s.isClosed():
			return metastore.ErrClosed
		case in.why() != nil:
			return in.failed()
		case timedOut || longLeaderless:
			return metastore.ErrNoLeader
		case session.leader != "":
			if err := in.attempt(session, deadline, try); err != errRetry {
				return err
			}
		}
		sleep(session.ctx, retryBackoff) // a new leader ends the backoff early
	}
}

// attempt calls try with a context that ends with the session, or in a cluster at end.
func (in *instance) attempt(session *leaderSession, end time.Time, try func(attempt) error) error {
	if in.config.singleNode() { // a single node waits only for its disk
		return try(attempt{in, session.ctx, session})
	}
	ctx, cancel := context.WithDeadline(session.ctx, end)
	defer cancel()
	return try(attempt{in, ctx, session})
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

// woken returns a channel that the next wake closes.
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
func (in *instance) until(ctx context.Context, holds func() bool) error {
	for {
		woken := in.moved.woken() // before the check, so that no wakeup is missed
		if holds() {
			return nil
		}
		select {
		case <-woken:
		case <-ctx.Done():
			return errRetry
		case <-in.ended:
			return errRetry
		}
	}
}
