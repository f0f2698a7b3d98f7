package group

import (
	"cmp"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"narad/cluster/transport/wire"
	"narad/env"
)

// This file takes a proposal to its group's leader, and brings back the result. A proposal is
// appended if this node leads, forwarded if another node does, and parked while no leader is known.
// It is retried only as long as it is certain to be in no log (G1). The file also has [Leadership],
// through which a leading state machine makes its own proposals.

const (
	// proposeTimeout bounds the wait for a leader, and then the wait for its answer.
	proposeTimeout = 5 * time.Second
	// answerGrace is how much longer a forwarded proposal waits for its answer, once the leader has
	// changed or the connection has broken. The answer may arrive just after that news.
	answerGrace = 3 * tick
)

// Proposal is an entry to be committed, and the result.
type Proposal struct {
	Group int
	Entry []byte // the node takes ownership
	// Err is nil once the entry is committed. Otherwise it is one of this package's errors, or the
	// error of [StateMachine.Sequence]. If the leader is another node, the latter arrives as a
	// [wire.Error].
	Err error
}

// proposal is a Proposal in progress. It is in exactly one of Node.parked, peer.forwards,
// Node.forwarded and lead.pending.
type proposal struct {
	g     *group
	entry []byte

	// Either a local caller waits for the proposal (call and result), or the peer that has
	// forwarded it does (origin).
	call     *call
	result   *error
	deadline env.Instant // for finding a leader
	origin   string

	number   uint64      // of its last forwarding
	sentTo   Leader      // likewise
	answerBy env.Instant // likewise
	breaks   uint64      // likewise; see rpc.Endpoint.Breaks
	index    uint64      // in the leader's log
}

// call is a call of Propose.
type call struct {
	open int // proposals
	done *env.Event
}

// Propose passes each entry to its group's leader, and blocks until all have a result. It waits up
// to 5 s for a leader. Entries may be committed in any order.
//
// A producer repeats its whole batch if any entry is refused, and would store the other entries
// again with each attempt. So the entries that are likely to be refused go first: those of groups
// that have no leader, or have refused this node's last proposal. If one of them is refused, the
// remaining entries are not proposed, and fail with the same error.
func (n *Node) Propose(batch ...*Proposal) {
	var first, rest []*Proposal
	for _, p := range batch {
		if n.Leader(p.Group).Live && !n.refusing[p.Group].Load() {
			rest = append(rest, p)
		} else {
			first = append(first, p)
		}
	}
	n.proposeTogether(first)
	at := slices.IndexFunc(first, (*Proposal).isRefused)
	if at < 0 {
		n.proposeTogether(rest)
		return
	}
	for _, p := range rest {
		p.Err = first[at].Err
	}
}

// isRefused reports whether the entry is known to be in no log.
func (p *Proposal) isRefused() bool { return p.Err != nil && !errors.Is(p.Err, ErrUnknown) }

func (n *Node) proposeTogether(batch []*Proposal) {
	if len(batch) == 0 {
		return
	}
	c := &call{open: len(batch), done: n.env.NewEvent()}
	proposals := make([]proposal, len(batch))
	deadline := n.env.Now().Add(proposeTimeout)
	n.mu.Lock()
	for i, b := range batch {
		p := &proposals[i]
		*p = proposal{entry: b.Entry, call: c, result: &b.Err, deadline: deadline}
		switch {
		case len(b.Entry) > MaxEntry:
			p.finish(ErrTooLarge)
		case n.closed:
			p.finish(ErrClosed)
		case n.groups == nil:
			p.finish(ErrNoLeader)
		default:
			p.g = n.groups[b.Group]
			n.submit(p)
		}
	}
	n.unlock()
	c.done.Wait()
	for _, b := range batch {
		n.refusing[b.Group].Store(b.isRefused())
	}
}

// submit appends, forwards or parks a proposal that is in no log.
func (n *Node) submit(p *proposal) {
	g := p.g
	if l := g.leadership; l != nil && l.accepts() {
		var err error
		p.index, err = l.r.propose(p.entry)
		if err == nil {
			l.r.lead.pending = append(l.r.lead.pending, p)
			l.r.lead.pendingBytes += len(p.entry)
			return
		}
		if !errors.Is(err, ErrRetry) {
			p.finish(err)
			return
		}
	}
	leader := n.Leader(g.number)
	switch l := g.leadership; {
	case l != nil && l.open && l.r.overBudget():
		n.parked, n.throttled = append(n.parked, p), true
	case p.call == nil:
		p.finish(ErrRetry) // a proposal is never forwarded twice; its origin finds the leader
	case leader.Live && leader.Member != n.o.Self:
		n.number++
		p.number, p.sentTo, p.answerBy = n.number, leader, n.env.Now().Add(proposeTimeout)
		n.send(leader.Member, item{Kind: itemForward, Group: g.number, Number: p.number, Data: p.entry})
		to := n.peer(leader.Member)
		to.forwards = append(to.forwards, p)
	default:
		n.parked = append(n.parked, p)
	}
}

func (n *Node) retryParked() {
	parked := n.parked
	n.parked, n.throttled = nil, false
	for _, p := range parked {
		switch {
		case n.env.Now() < p.deadline:
			n.submit(p)
		case p.call == nil:
			p.finish(ErrRetry)
		default:
			p.finish(ErrNoLeader)
		}
	}
}

// finish gives a proposal its result.
func (p *proposal) finish(err error) {
	if p.call != nil {
		*p.result = err
		p.call.open--
		if p.call.open == 0 {
			p.call.done.Set()
		}
		return
	}
	it := item{Kind: itemResult, Group: p.g.number, Number: p.number}
	switch {
	case err == nil:
		it.Outcome = outcomeCommitted
	case errors.Is(err, ErrRetry):
		it.Outcome = outcomeRetry
	case errors.Is(err, ErrUnknown):
		it.Outcome = outcomeUnknown
	default:
		it.Outcome = outcomeRejected
		it.Status, it.Data = cmp.Or(wire.StatusOf(err), wire.Failed), []byte(err.Error())
	}
	p.g.n.send(p.origin, it)
}

// answered handles the result of a forwarded proposal.
func (n *Node) answered(from string, it *item) {
	i := slices.IndexFunc(n.forwarded, func(p *proposal) bool {
		return p.number == it.Number && p.sentTo.Member == from
	})
	if i < 0 {
		return
	}
	p := n.forwarded[i]
	n.forwarded = slices.Delete(n.forwarded, i, i+1)
	switch it.Outcome {
	case outcomeCommitted:
		p.finish(nil)
	case outcomeRetry:
		n.parked = append(n.parked, p)
	case outcomeRejected:
		p.finish(&wire.Error{Status: it.Status, Text: string(it.Data)})
	case outcomeUnknown:
		p.finish(ErrUnknown)
	}
}

// expireForwarded fails the forwarded proposals whose answers are overdue. If the leader has
// changed or the connection has broken, the answer may be lost, so the wait is cut to answerGrace.
// These proposals may be in a log, so they cannot be retried, and end with ErrUnknown (G1).
func (n *Node) expireForwarded() {
	now := n.env.Now()
	n.forwarded = slices.DeleteFunc(n.forwarded, func(p *proposal) bool {
		if n.Leader(p.g.number) != p.sentTo || n.o.Calls.Breaks(p.sentTo.Member) != p.breaks {
			p.answerBy = min(p.answerBy, now.Add(answerGrace))
		}
		if now < p.answerBy {
			return false
		}
		p.finish(ErrUnknown)
		return true
	})
}

// propose sequences an entry and gives it the next index. The replica must have a leadership that
// has not ended, which ensures that Raft will accept the entry. Raft does not see it yet, so that
// several entries can share one message. But it sees it before any other input, so the index holds.
func (r *replica) propose(entry []byte) (index uint64, err error) {
	if entry, err = r.g.machine.Sequence(entry); err != nil {
		return 0, err
	}
	return r.appendEntry(entry), nil
}

// appendEntry is like propose, but bypasses the state machine. Called directly, it appends an empty
// entry, which the state machine never sees.
func (r *replica) appendEntry(entry []byte) (index uint64) {
	r.lead.unstepped = append(r.lead.unstepped, &pb.Entry{Data: entry})
	r.last++
	return r.last
}

// Leadership is the period in which a state machine serves as the leader, from Lead to StepDown. It
// is safe for concurrent use.
type Leadership struct {
	Group         int
	Lineage, Term uint64

	r            *replica
	quorumFull   atomic.Bool  // as of the last tick
	trustedUntil atomic.Int64 // an env.Instant; see InDoubt

	// Guarded by the node's mutex.
	open    bool // Lead has returned and no handover has begun
	ended   bool
	waiters []waiter
	tickBy  env.Instant // a tick after this is late
	proof   uint64      // index of the entry appended at the last late tick (G10)
}

type waiter struct {
	index uint64
	done  *env.Event
	err   *error
}

// accepts reports whether the leadership takes proposals from [Node.Propose], on any node. Those of
// [Leadership.Propose] are not subject to this check.
func (l *Leadership) accepts() bool {
	return l.open && l.r.g.unfit() == nil && !l.r.overBudget()
}

// Propose appends an entry without waiting for its commit, and takes ownership of it. It fails with
// the error of Sequence, with [ErrTooLarge], or with [ErrNotLeader], which is final. If one of a
// leadership's entries is committed, so are all its earlier ones.
func (l *Leadership) Propose(entry []byte) (index uint64, err error) {
	n := l.r.g.n
	n.mu.Lock()
	defer n.unlock()
	switch {
	case l.ended:
		return 0, ErrNotLeader
	case len(entry) > MaxEntry:
		return 0, ErrTooLarge
	}
	return l.r.propose(entry)
}

// Await blocks until the entry that Propose put at index has been applied on this node. It returns
// [ErrUnknown] if the leadership ends first. A method of the state machine must not call it.
func (l *Leadership) Await(index uint64) (err error) {
	g := l.r.g
	done := g.n.env.NewEvent()
	g.n.mu.Lock()
	l.waiters = append(l.waiters, waiter{index, done, &err})
	l.release()
	g.n.mu.Unlock()
	l.Hurry()
	done.Wait()
	return err
}

// AwaitCommit blocks until the entries that Propose has appended so far are committed. It returns
// [ErrUnknown] if the node stops being the Raft leader first. Unlike Await, it keeps waiting when a
// handover ends the leadership.
func (l *Leadership) AwaitCommit() (err error) {
	r, n := l.r, l.r.g.n
	c := &call{open: 1, done: n.env.NewEvent()}
	n.mu.Lock()
	p := &proposal{g: r.g, call: c, result: &err, index: r.last}
	switch {
	case r.lead == nil || r.term != l.Term:
		p.finish(ErrUnknown)
	case p.index <= r.committed:
		p.finish(nil)
	default:
		r.lead.pending = append(r.lead.pending, p)
	}
	n.mu.Unlock()
	c.done.Wait()
	return err
}

// release wakes the callers of Await whose entry has been applied, or all of them if the leadership
// has ended.
func (l *Leadership) release() {
	l.waiters = slices.DeleteFunc(l.waiters, func(w waiter) bool {
		switch {
		case l.ended: // another leader's entry may have taken the index
			*w.err = ErrUnknown
		case w.index > l.r.g.log.applied.Index:
			return false
		}
		w.done.Set()
		return true
	})
}

// end makes the leadership refuse proposals. The apply task then calls StepDown.
func (l *Leadership) end() {
	if l.ended {
		return
	}
	g := l.r.g
	l.open, l.ended = false, true
	l.release()
	if g.n.Leader(g.number).Member == g.n.o.Self {
		g.doubtLeader()
	}
	g.task.Wake()
}

// Hurry has the committed entries applied now rather than at the next tick. It takes no lock.
//
// It does nothing while applying fails. A caller that polls would otherwise have a failing disk
// tried a thousand times a second, instead of once per tick.
func (l *Leadership) Hurry() {
	if g := l.r.g; !g.hasFailed.Load() {
		g.task.Wake()
	}
}

// QuorumFull reports whether the group cannot commit without a voter that is short of disk space;
// see [Options.Full]. The state machine should then refuse proposals that take up space. Otherwise
// that voter would run out, and the group could commit nothing, not even the entries that free
// space. It takes no lock, so Sequence may call it.
func (l *Leadership) QuorumFull() bool { return l.quorumFull.Load() }
