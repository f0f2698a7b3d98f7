package plainhttp

import (
	"sync/atomic"
	"time"
)

const (
	// slowCommit is the longest commit that other requests are made to wait for.
	slowCommit = 2 * time.Millisecond
	// largeRound is the size from which a round's responses are worth a second processor.
	largeRound = 48
	// recentRounds is how many rounds a request affects the placement for.
	recentRounds = 4
)

// placement decides whether a round is committed on the loop or beside it, by a flusher.
//
// The loop is cheaper: no other thread has to be woken, and the requests that arrive meanwhile make
// a larger next round. But it serves nobody else during the commit. That is harmless if there are
// only producers, or if consumers are waiting for messages anyway. Consumers with a backlog would
// get one request per sync, need two per message, and fall ever further behind. One case is
// not detected: they still fall behind if rounds are small and other consumers on the same loop
// have caught up.
//
// The loop's mutex guards all fields but slow.
type placement struct {
	// others and waiters count down from recentRounds, once per round.
	others  int         // positive if a recent request needed no commit
	waiters int         // positive if a recent request waited for a later commit
	last    int         // size of the last round
	slow    atomic.Bool // the last commit took longer than slowCommit, or is stuck
}

// served records a request that needed no commit.
func (p *placement) served() { p.others = recentRounds }

// waited records a request that waits for a later commit.
func (p *placement) waited() { p.waiters = recentRounds }

// begin records that a round of n requests is being committed.
func (p *placement) begin(n int) {
	p.others = max(p.others-1, 0)
	p.waiters = max(p.waiters-1, 0)
	p.last = n
}

// aside reports whether a round of n requests should go to a flusher.
func (p *placement) aside(n int) bool {
	if p.slow.Load() {
		return true
	}
	if p.others == 0 {
		return false // only producers, who wait for the commit anyway
	}
	consumersCaughtUp := p.waiters > 0
	large := max(n, p.last) >= largeRound
	return !consumersCaughtUp || large
}
