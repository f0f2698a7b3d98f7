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
// get one request per sync, need two per message, and fall ever further behind. They still do
// while other consumers on the same loop have caught up and rounds are small.
//
// The loop's mutex guards all fields but slow.
type placement struct {
	// The number of rounds for which a request still counts as recent: one that needed no commit,
	// and one that waited for a later commit.
	others, waiters int
	last            int         // size of the last round
	slow            atomic.Bool // the last commit took longer than slowCommit, or is stuck
}

// served records a request that needed no commit.
func (p *placement) served() { p.others = recentRounds }

// waited records a request that waits for a later commit.
func (p *placement) waited() { p.waiters = recentRounds }

// begin records that a round of n requests is being committed.
func (p *placement) begin(n int) {
	p.others, p.waiters, p.last = max(p.others-1, 0), max(p.waiters-1, 0), n
}

// aside reports whether a round of n requests should go to a flusher.
func (p *placement) aside(n int) bool {
	return p.slow.Load() || p.others > 0 && (p.waiters == 0 || max(n, p.last) >= largeRound)
}
