package waitqueue

import (
	"maps"
	"slices"
	"time"

	"narad/env"
	"narad/internal/invariant"
)

// token is another node's place in the queue. That node, the holder, has consumers waiting for this
// topic, and one token in the shared FIFO stands for all of them.
//
// A token reserves nothing (TOK-02). It ends in one of two ways:
//
//   - It is spent: its turn comes while a message is available, and it becomes a [Hold]. A holder
//     that wants more messages must register again.
//   - It leaves: it expires, or the holder withdraws it or is gone.
//
// Until then it is in Queue.tokens, whether it is queued or popped.
type token struct {
	Entry
	holder string      // the node that registered it
	until  env.Instant // when it expires; guarded by Queue.mu
	notify func(*Hold) // tells the holder that its token was spent
}

// Wake implements [Party]. No task waits on a token.
func (*token) Wake() {}

// event describes a transition of t. The caller must hold Queue.mu.
func (t *token) event(step Step) Event {
	return Event{
		Step:   step,
		Holder: t.holder,
		Seq:    t.seq,
		Popped: t.state == popped,
		Until:  t.until,
	}
}

// Register ensures that the holder has a token in the queue for at least ttl. If the holder already
// has one, Register only extends it, so that renewing a token neither loses its position nor gains
// a second turn. Register returns false if the topic is gone. Its cost does not depend on the
// queue's length (TOK-29).
//
// When the token is spent, the pump calls notify once. notify must not block, and must arrange for
// a task to call [Hold.Await], because nothing else makes the hold lapse.
func (q *Queue) Register(holder string, ttl time.Duration, notify func(*Hold)) bool {
	until := q.pump.env.Now().Add(ttl)
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.retired {
		return false
	}

	if t := q.tokens[holder]; t != nil {
		t.until = max(t.until, until)
		q.observe(t.event(TokenReplaced))
	} else {
		q.addToken(holder, until, notify)
	}
	q.Mark() // a message may have arrived since the holder last scanned (TOK-32)
	return true
}

// addToken appends a new token to the shared FIFO. The caller must hold q.mu, and the holder must
// not have a token already.
func (q *Queue) addToken(holder string, until env.Instant, notify func(*Hold)) {
	if q.tokens == nil {
		// The maps are allocated on first use. Every hold starts out as a token.
		q.tokens = map[string]*token{}
		q.holds = map[HoldID]*Hold{}
	}

	invariant.Check(q.tokens[holder] == nil, "waitqueue: a holder has one token (INV-21)")
	t := &token{holder: holder, until: until, notify: notify}
	t.Init(t, Any) // a token is its own Party, which is how Offer gets from the entry to the token
	q.tokens[holder] = t
	q.joinLocked(&t.Entry)
	q.observe(t.event(TokenJoined))
}

// removeToken makes a queued or popped token leave without being spent. The caller must hold q.mu.
func (q *Queue) removeToken(t *token) {
	delete(q.tokens, t.holder)
	q.leaveLocked(&t.Entry)
	q.observe(t.event(TokenLeft))
}

// Offer serves a token that the pump has popped (PUMP-21), and reports whether the pump should go
// on to the next entry. If every available message is already promised to a hold, Offer puts the
// token back and returns false. Otherwise it spends the token and notifies the holder, or discards
// the token if it has left or expired.
func (q *Queue) Offer(e *Entry) bool {
	t := e.party.(*token)
	q.pump.env.Point("waitqueue: token popped, not spent")

	// Counting the messages may read files, so it is done without q.mu. The token can leave in the
	// meantime, which PutBack and spend both check.
	if q.Unpromised() <= 0 {
		_, missed := q.PutBack(e)
		if missed {
			q.Mark() // a message may have arrived while the queue looked empty
		}
		return false
	}

	h := q.spend(t)
	if h != nil {
		t.notify(h)
	}
	return true
}

// spend turns a popped token into a hold. It returns nil if the token has left or expired.
func (q *Queue) spend(t *token) *Hold {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.present.Store(q.live > 0) // Pop left it set, in case the token was put back
	if t.state == left {
		return nil
	}
	now := q.pump.env.Now()
	if now >= t.until {
		q.removeToken(t)
		return nil
	}

	invariant.Check(t.state == popped, "waitqueue: a token yields one hold (INV-21)")
	t.state = served
	delete(q.tokens, t.holder)
	h := q.addHold(t.holder, now)
	q.observe(Event{Step: TokenSpent, Holder: t.holder, Seq: t.seq, Hold: h.ID, Until: h.until})
	return h
}

// Sweep removes expired tokens, so that an empty topic can go idle.
//
// Otherwise a token's expiry is noticed only when there is a message to offer it.
func (q *Queue) Sweep() {
	if !q.Present() {
		return
	}
	now := q.pump.env.Now()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.removeTokens(func(t *token) bool { return now >= t.until })
}

// removeTokens removes the tokens that match. It goes in order of holder, because each removal
// emits an event and the simulator must be able to replay them. The caller must hold q.mu.
func (q *Queue) removeTokens(match func(*token) bool) {
	for _, holder := range slices.Sorted(maps.Keys(q.tokens)) {
		if t := q.tokens[holder]; match(t) {
			q.removeToken(t)
		}
	}
}

// Drop removes the tokens and ends the holds of all holders that are gone.
func (q *Queue) Drop(gone func(holder string) bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.dropLocked(gone)
}

// dropLocked removes the tokens before it ends the holds, and visits both in a repeatable order.
func (q *Queue) dropLocked(gone func(holder string) bool) {
	q.removeTokens(func(t *token) bool { return gone(t.holder) })
	for _, id := range slices.Sorted(maps.Keys(q.holds)) {
		if h := q.holds[id]; gone(h.Holder) {
			h.endLocked(HoldDropped)
		}
	}
}
