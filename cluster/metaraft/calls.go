package metaraft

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
	callReplace = "replace" // see [Store.ConfirmLoss]
)

// Outcomes of a request.
const (
	outcomeDone    = "done"
	outcomeRetry   = "again" // nothing changed; safe to retry
	outcomeUnknown = "open"  // the entry may or may not be applied
	outcomeRefused = "refused"
)

// request is a call to the leader, sent as JSON on a stream of the kind useCalls.
type request struct {
	Call     string `json:"call"`
	Entry    []byte `json:"entry,omitempty"`
	Level    int    `json:"level,omitempty"`     // join: the joiner's feature level
	CaughtUp bool   `json:"caught_up,omitempty"` // join: the joiner has caught up

	AutoReplace bool   `json:"auto_replace,omitempty"` // join: see Config.AutoReplace
	Node        string `json:"node,omitempty"`         // replace: the member whose volume is lost
}

// reply is the response to a request.
type reply struct {
	Outcome   string `json:"outcome"`
	Why       string `json:"why,omitempty"` // reason for a rejection
	Version   uint64 `json:"version,omitempty"`
	Leader    string `json:"leader,omitempty"`    // the leader's address, if this server is not the leader
	Duplicate bool   `json:"duplicate,omitempty"` // the rejection is errDuplicate
}

// replyFor encodes the result of a request. [reply.err] decodes it.
func replyFor(version uint64, err error) reply {
	switch {
	case err == nil:
		return reply{Outcome: outcomeDone, Version: version}
	case err == errRetry:
		return reply{Outcome: outcomeRetry}
	case err == errUnknownOutcome,
		errors.Is(err, metastore.ErrUncertain),
		errors.Is(err, metastore.ErrFailed):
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
		return fmt.Errorf("%w: %s", errRejected, r.Why)
	}
	return errUnknownOutcome
}

var errRejected = errors.New("rejected by the leader")

// leaderConn is a stream to the leader that a follower has checked out of a pool.
type leaderConn struct {
	attempt
	pool   chan *stream
	stream *stream // nil: not connected
}

// begin takes a stream from the pool and sends a read-only request. On success the caller must
// release the connection. The only error is errRetry.
func (a attempt) begin(pool chan *stream, call string) (*leaderConn, uint64, error) {
	conn := &leaderConn{attempt: a, pool: pool}
	select {
	case conn.stream = <-pool:
	case <-a.ctx.Done():
		return nil, 0, errRetry
	}
	r := conn.call(request{Call: call})
	if r.err() != nil {
		conn.release()
		return nil, 0, errRetry
	}
	return conn, r.Version, nil
}

func (conn *leaderConn) release() { conn.pool <- conn.stream }

// call sends a request, dialling first if necessary. A failed dial has sent nothing and is safe to
// retry. After any later failure, the leader may have acted on the request.
func (conn *leaderConn) call(req request) (r reply) {
	if conn.stream == nil {
		leader := conn.session.leader
		s, err := conn.dial(conn.session.ctx, useCalls, leader, conn.locate(leader))
		if err != nil {
			return reply{Outcome: outcomeRetry}
		}
		conn.stream = s
	}
	if err := conn.stream.exchange(conn.ctx, req, &r); err != nil {
		conn.stream = nil
		return reply{Outcome: outcomeUnknown}
	}
	return r
}

// askVersion is confirmedVersion for a follower.
func (a attempt) askVersion() (uint64, error) {
	conn, version, err := a.begin(a.session.confirms, callConfirm)
	if err == nil {
		conn.release()
	}
	return version, err
}

// askTurn is ownTurn for a follower. The turn keeps its stream until it ends, because the leader
// ties the turn to the stream.
func (a attempt) askTurn() (changeLock, error) {
	conn, version, err := a.begin(a.session.turns, callTurn)
	if err != nil {
		return changeLock{}, err
	}
	used := false
	propose := func(entry []byte) error {
		used = true
		return conn.call(request{Call: callPropose, Entry: entry}).err()
	}
	end := func() {
		if !used {
			_ = conn.stream.send(request{Call: callPass}) // a broken stream ends the turn, too
		}
		conn.release()
	}
	return changeLock{version, propose, end}, nil
}

// caller is the leader's side of a stream.
type caller struct {
	*stream
	lock   changeLock
	expiry *time.Timer // nil while the caller has no turn
}

// serveCalls handles requests until the stream closes.
func (in *instance) serveCalls(s *stream) {
	c := &caller{stream: s}
	defer c.endTurn()
	for {
		var req request
		if err := s.receive(&req); err != nil {
			return
		}
		if req.Call != callPropose {
			c.endTurn()
		}
		if req.Call == callPass {
			continue
		}
		if err := s.send(in.reply(c, req)); err != nil {
			return
		}
	}
}

// reply handles a request if this server is the leader, and otherwise points to the leader.
func (in *instance) reply(c *caller, req request) reply {
	session := in.currentSession()
	if session.leader != in.id {
		c.endTurn()
		return reply{Outcome: outcomeRetry, Leader: in.locate(session.leader)}
	}
	var version uint64
	err := in.attempt(session, time.Now().Add(changeTimeout), func(a attempt) (err error) {
		version, err = c.handle(a, req)
		return err
	})
	return replyFor(version, err)
}

func (c *caller) handle(a attempt, req request) (version uint64, err error) {
	switch req.Call {
	case callConfirm:
		return a.confirmedVersion()
	case callTurn:
		c.lock, err = a.ownTurn()
		if err == nil {
			c.expiry = time.AfterFunc(turnTimeout, c.lock.end)
		}
		return c.lock.version, err
	case callPropose:
		return 0, c.propose(a, req.Entry)
	case callJoin:
		return 0, a.admit(c.peer, req)
	case callReplace:
		return 0, a.confirmLoss(req.Node)
	}
	return 0, fmt.Errorf("unknown request %.40q", req.Call)
}

// propose proposes an entry and ends the caller's turn. If the turn has expired, it takes another.
// That is safe because an entry that was overtaken is rejected as stale (R2).
func (c *caller) propose(a attempt, entry []byte) (err error) {
	inTime := c.expiry != nil && c.expiry.Stop()
	c.expiry = nil
	if !inTime {
		if c.lock, err = a.ownTurn(); err != nil {
			return err
		}
	}
	defer c.lock.end()
	return c.lock.propose(entry)
}

func (c *caller) endTurn() {
	if c.expiry != nil {
		c.expiry.Stop()
		c.expiry = nil
		c.lock.end()
	}
}
