package raft

import (
	"errors"
	"fmt"
	"time"

	"narad/internal/metastore"
)

// turnTimeout is how long a follower's turn may block other changes. An entry that arrives later is
// still proposed, but another may have overtaken it.
const turnTimeout = 500 * time.Millisecond

// Requests to the leader.
const (
	callConfirm = "confirm" // returns a version that includes every committed change
	callTurn    = "turn"    // returns the latest version; the next request ends the turn
	callPropose = "propose"
	callPass    = "pass" // only ends the turn, and has no reply
	callJoin    = "join"
)

// Outcomes of a request.
const (
	outcomeDone    = "done"
	outcomeRetry   = "again" // nothing changed; safe to retry
	outcomeUnknown = "open"  // the entry may or may not be applied
	outcomeRefused = "refused"
)

type request struct {
	Call     string `json:"call"`
	Entry    []byte `json:"entry,omitempty"`
	Level    int    `json:"level,omitempty"`     // join: the joiner's feature level
	CaughtUp bool   `json:"caught_up,omitempty"` // join: the joiner has caught up
}

type reply struct {
	Outcome   string `json:"outcome"`
	Why       string `json:"why,omitempty"` // reason for a rejection
	Version   uint64 `json:"version,omitempty"`
	Leader    string `json:"leader,omitempty"`    // the leader's address, if this server is not the leader
	Duplicate bool   `json:"duplicate,omitempty"` // the rejection is errDuplicate
}

func replyFor(version uint64, err error) reply {
	switch {
	case err == nil:
		return reply{Outcome: outcomeDone, Version: version}
	case err == errRetry:
		return reply{Outcome: outcomeRetry}
	case err == errUnknownOutcome, errors.Is(err, metastore.ErrUncertain), errors.Is(err, metastore.ErrFailed):
		return reply{Outcome: outcomeUnknown}
	}
	return reply{Outcome: outcomeRefused, Why: err.Error(), Duplicate: errors.Is(err, errDuplicate)}
}

func (r reply) err() error {
	switch r.Outcome {
	case outcomeDone:
		return nil
	case outcomeRetry:
		return errRetry
	case outcomeRefused:
		return fmt.Errorf("rejected by the leader: %s", r.Why)
	}
	return errUnknownOutcome
}

// leaderConn is a stream to the leader that a follower has checked out of a pool.
type leaderConn struct {
	attempt
	pool   chan *stream
	stream *stream // nil: not connected
}

// begin takes a stream from the pool and sends a read-only request. On success the caller must
// release the connection. The only error is errRetry.
func (a attempt) begin(places chan *stream, call string) (*leaderConn, uint64, error) {
	l := &leaderConn{attempt: a, pool: places}
	select {
	case l.stream = <-places:
	case <-a.ctx.Done():
		return nil, 0, errRetry
	}
	r := l.call(request{Call: call})
	if r.err() != nil {
		l.release()
		return nil, 0, errRetry
	}
	return l, r.Version, nil
}

func (l *leaderConn) release() { l.pool <- l.stream }

func (l *leaderConn) call(q request) (r reply) {
	if l.stream == nil {
		s, err := l.dial(l.session.ctx, useCalls, l.session.leader, l.locate(l.session.leader))
		if err != nil {
			return reply{Outcome: outcomeRetry}
		}
		l.stream = s
	}
	if l.stream.exchange(l.ctx, q, &r) != nil {
		l.stream = nil
		return reply{Outcome: outcomeUnknown}
	}
	return r
}

func (a attempt) askVersion() (uint64, error) {
	l, version, err := a.begin(a.session.confirms, callConfirm)
	if err == nil {
		l.release()
	}
	return version, err
}

func (a attempt) askTurn() (turn, error) {
	l, version, err := a.begin(a.session.turns, callTurn)
	if err != nil {
		return turn{}, err
	}
	used := false
	propose := func(entry []byte) error {
		used = true
		return l.call(request{Call: callPropose, Entry: entry}).err()
	}
	end := func() {
		if !used {
			_ = l.stream.send(request{Call: callPass}) // a broken stream ends the turn, too
		}
		l.release()
	}
	return turn{version, propose, end}, nil
}

// caller is the leader's side of a stream.
type caller struct {
	*stream
	turn   turn
	expiry *time.Timer // nil while the caller has no turn
}

// serveCalls handles requests until the stream closes.
func (l *instance) serveCalls(s *stream) {
	c := &caller{stream: s}
	defer c.endTurn()
	for {
		var q request
		if s.receive(&q) != nil {
			return
		}
		if q.Call != callPropose {
			c.endTurn()
		}
		if q.Call != callPass && s.send(l.reply(c, q)) != nil {
			return
		}
	}
}

func (l *instance) reply(c *caller, q request) reply {
	r := l.currentSession()
	if r.leader != l.id {
		c.endTurn()
		return reply{Outcome: outcomeRetry, Leader: l.locate(r.leader)}
	}
	var version uint64
	err := l.attempt(r, time.Now().Add(changeTimeout), func(a attempt) (err error) {
		version, err = c.handle(a, q)
		return err
	})
	return replyFor(version, err)
}

func (c *caller) handle(a attempt, q request) (version uint64, err error) {
	switch q.Call {
	case callConfirm:
		return a.confirmedVersion()
	case callTurn:
		if c.turn, err = a.ownTurn(); err == nil {
			c.expiry = time.AfterFunc(turnTimeout, c.turn.end)
		}
		return c.turn.version, err
	case callPropose:
		return 0, c.propose(a, q.Entry)
	case callJoin:
		return 0, a.admit(c.peer, q)
	}
	return 0, fmt.Errorf("unknown request %.40q", q.Call)
}

func (c *caller) propose(a attempt, entry []byte) (err error) {
	inTime := c.expiry != nil && c.expiry.Stop()
	c.expiry = nil
	if !inTime {
		if c.turn, err = a.ownTurn(); err != nil {
			return err
		}
	}
	defer c.turn.end()
	return c.turn.propose(entry)
}

func (c *caller) endTurn() {
	if c.expiry != nil {
		c.expiry.Stop()
		c.expiry = nil
		c.turn.end()
	}
}
