package raft

import (
	"errors"
	"fmt"
	"time"

	"narad/internal/metastore"
)

// turnTime is the time for which a follower's turn keeps others waiting. A later entry is still
// proposed, but another one may have overtaken it.
const turnTime = 500 * time.Millisecond

// Requests to the leader.
const (
	callConfirm = "confirm" // the reply has a version with all committed changes
	callTurn    = "turn"    // the reply has the newest version; the next request ends the turn
	callPropose = "propose"
	callPass    = "pass" // only ends the turn, and has no reply
	callJoin    = "join"
)

// Outcomes of a request.
const (
	outcomeDone    = "done"
	outcomeAgain   = "again" // nothing was changed
	outcomeOpen    = "open"  // the entry may be applied
	outcomeRefused = "refused"
)

type request struct {
	Call     string `json:"call"`
	Entry    []byte `json:"entry,omitempty"`
	Level    int    `json:"level,omitempty"`     // of a joiner's program
	CaughtUp bool   `json:"caught_up,omitempty"` // of a joiner
}

type reply struct {
	Outcome   string `json:"outcome"`
	Why       string `json:"why,omitempty"` // of a refusal
	Version   uint64 `json:"version,omitempty"`
	Leader    string `json:"leader,omitempty"`    // address, if another server leads
	Duplicate bool   `json:"duplicate,omitempty"` // the refusal is an errDuplicate
}

func replyFor(version uint64, err error) reply {
	switch {
	case err == nil:
		return reply{Outcome: outcomeDone, Version: version}
	case err == errAgain:
		return reply{Outcome: outcomeAgain}
	case err == errOpen, errors.Is(err, metastore.ErrUncertain), errors.Is(err, metastore.ErrFailed):
		return reply{Outcome: outcomeOpen}
	}
	return reply{Outcome: outcomeRefused, Why: err.Error(), Duplicate: errors.Is(err, errDuplicate)}
}

func (r reply) err() error {
	switch r.Outcome {
	case outcomeDone:
		return nil
	case outcomeAgain:
		return errAgain
	case outcomeRefused:
		return fmt.Errorf("the leader refuses: %s", r.Why)
	}
	return errOpen
}

// line is a follower's use of one stream to the leader.
type line struct {
	attempt
	places chan *stream
	stream *stream // nil: not connected
}

// begin takes a place and makes a request that changes nothing. After nil the caller must release
// the line. The error is errAgain.
func (a attempt) begin(places chan *stream, call string) (*line, uint64, error) {
	l := &line{attempt: a, places: places}
	select {
	case l.stream = <-places:
	case <-a.ctx.Done():
		return nil, 0, errAgain
	}
	r := l.call(request{Call: call})
	if r.err() != nil {
		l.release()
		return nil, 0, errAgain
	}
	return l, r.Version, nil
}

func (l *line) release() { l.places <- l.stream }

func (l *line) call(q request) (r reply) {
	if l.stream == nil {
		s, err := l.dial(l.reign.ctx, useCalls, l.reign.leader, l.locate(l.reign.leader))
		if err != nil {
			return reply{Outcome: outcomeAgain}
		}
		l.stream = s
	}
	if l.stream.exchange(l.ctx, q, &r) != nil {
		l.stream = nil
		return reply{Outcome: outcomeOpen}
	}
	return r
}

func (a attempt) askVersion() (uint64, error) {
	l, version, err := a.begin(a.reign.confirms, callConfirm)
	if err == nil {
		l.release()
	}
	return version, err
}

func (a attempt) askTurn() (turn, error) {
	l, version, err := a.begin(a.reign.turns, callTurn)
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
	turn  turn
	lapse *time.Timer // nil while the caller has no turn
}

// answerCalls answers requests until the stream ends.
func (l *life) answerCalls(s *stream) {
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

func (l *life) reply(c *caller, q request) reply {
	r := l.currentReign()
	if r.leader != l.id {
		c.endTurn()
		return reply{Outcome: outcomeAgain, Leader: l.locate(r.leader)}
	}
	var version uint64
	err := l.attempt(r, time.Now().Add(changeTime), func(a attempt) (err error) {
		version, err = c.answer(a, q)
		return err
	})
	return replyFor(version, err)
}

func (c *caller) answer(a attempt, q request) (version uint64, err error) {
	switch q.Call {
	case callConfirm:
		return a.confirmedVersion()
	case callTurn:
		if c.turn, err = a.ownTurn(); err == nil {
			c.lapse = time.AfterFunc(turnTime, c.turn.end)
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
	inTime := c.lapse != nil && c.lapse.Stop()
	c.lapse = nil
	if !inTime {
		if c.turn, err = a.ownTurn(); err != nil {
			return err
		}
	}
	defer c.turn.end()
	return c.turn.propose(entry)
}

func (c *caller) endTurn() {
	if c.lapse != nil {
		c.lapse.Stop()
		c.lapse = nil
		c.turn.end()
	}
}
