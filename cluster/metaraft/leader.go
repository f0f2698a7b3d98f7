package metaraft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"narad/internal/metastore"

	hraft "github.com/hashicorp/raft"
)

// enqueueTimeout limits how long a call waits for hashicorp/raft to accept it.
const enqueueTimeout = 5 * time.Second

// followLeadership applies a barrier as soon as this node becomes leader, even if no change is
// waiting.
func (in *instance) followLeadership() {
	for {
		select {
		case <-in.raft.LeaderCh():
			if release, err := in.lead(in.ctx); err == nil {
				release()
			}
		case <-in.closing:
			return
		}
	}
}

// lead waits until no other change is in flight and the replica has applied the changes of all
// earlier leaders (R1). release admits the next change and is idempotent. The only error is
// errRetry.
func (in *instance) lead(ctx context.Context) (release func(), err error) {
	select {
	case in.store.change <- struct{}{}:
	case <-ctx.Done():
		return nil, errRetry
	}
	release = sync.OnceFunc(func() { <-in.store.change })
	if in.why() != nil || in.store.isClosed() || !in.passBarrier() {
		release()
		return nil, errRetry
	}
	return release, nil
}

// passBarrier applies a barrier unless this term has had one, and reports whether this server leads
// a term that has. A new leader's log holds all committed entries, but its replica may not have
// applied them yet.
func (in *instance) passBarrier() bool {
	term := in.raft.CurrentTerm()
	if in.leads(term) && in.passedTerm.Load() != term {
		err := in.await(in.raft.Barrier(enqueueTimeout))
		if err != nil || !in.leads(term) {
			return false
		}
		in.passedTerm.Store(term)
		in.announce()
	}
	return in.leads(in.passedTerm.Load())
}

func (in *instance) leads(term uint64) bool {
	return in.raft.State() == hraft.Leader && in.raft.CurrentTerm() == term
}

// confirmedVersion returns a version that includes every change committed before the call.
func (a attempt) confirmedVersion() (uint64, error) {
	if !a.leads(a.passedTerm.Load()) {
		release, err := a.lead(a.ctx)
		if err != nil {
			return 0, err
		}
		release()
	}
	term := a.passedTerm.Load()
	committed := a.raft.CommitIndex()
	if err := a.verify(a.ctx, term, a.configuration()); err != nil {
		return 0, err
	}
	// A follower may apply an entry before this replica does.
	err := a.until(a.ctx, func() bool { return a.hasChangesUpTo(committed) })
	return a.fsm.at.Load().sequence, err
}

// verify waits until a majority of the given voters has acknowledged this leader since the call.
func (in *instance) verify(ctx context.Context, term uint64, among configuration) error {
	followed := in.sendHeartbeats(term)
	err := in.until(ctx, func() bool { return among.majority(followed) || !in.leads(term) })
	if !in.leads(term) {
		return errRetry
	}
	return err
}

// sendHeartbeats triggers a round of heartbeats. followed reports whether a server has responded to
// one sent after the call. The result of VerifyLeader is ignored, because it counts non-voters and
// responses to earlier heartbeats.
func (in *instance) sendHeartbeats(term uint64) (followed func(hraft.ServerID) bool) {
	ticket := in.contacts.tickets.Add(1)
	in.raft.VerifyLeader()
	return func(id hraft.ServerID) bool {
		c := in.contacts.get(id)
		respondedSince := c.term == term && c.ticket > ticket
		return id == in.id || respondedSince
	}
}

// ownTurn takes a turn on the leader.
func (a attempt) ownTurn() (changeLock, error) {
	release, err := a.lead(a.ctx)
	return changeLock{a.store.Version(), a.propose, release}, err
}

// propose proposes an entry and waits until it is committed and applied.
func (in *instance) propose(entry []byte) error {
	f := in.raft.Apply(entry, enqueueTimeout)
	if err := in.outcome(f); err != nil {
		return err
	}
	refused, _ := f.Response().(error)
	if errors.Is(refused, errStale) {
		return errRetry
	}
	return refused
}

// outcome waits for an entry. It returns nil, errRetry, errUnknownOutcome or the instance's
// failure.
func (in *instance) outcome(f hraft.Future) error {
	switch err := in.await(f); {
	case err == nil:
		in.announce()
		return nil
	case errors.Is(err, hraft.ErrNotLeader), errors.Is(err, hraft.ErrEnqueueTimeout),
		errors.Is(err, hraft.ErrLeadershipTransferInProgress):
		return errRetry // rejected before it reached any log
	}
	return cmp.Or(in.interrupted(), errUnknownOutcome)
}

// announce sends the commit index to the followers now. hashicorp/raft would wait 50 to 100 ms.
func (in *instance) announce() {
	if in.config.singleNode() {
		return
	}
	var last hraft.Log
	if err := in.files.logs.GetLog(in.raft.CommitIndex(), &last); err != nil {
		return
	}
	if last.Term != in.passedTerm.Load() {
		return // the RPC claims leadership of last.Term, which must be this server's own term
	}

	call := &hraft.AppendEntriesRequest{
		RPCHeader: hraft.RPCHeader{
			ProtocolVersion: hraft.ProtocolVersionMax, ID: []byte(in.id), Addr: []byte(in.id),
		},
		Term:              last.Term,
		PrevLogEntry:      last.Index,
		PrevLogTerm:       last.Term,
		LeaderCommitIndex: last.Index,
	}
	for _, s := range in.configuration() {
		if s.ID == in.id || !in.follows(s.ID) {
			continue
		}
		// A lagging follower learns the commit index with its next entries.
		if in.contacts.get(s.ID).seen.Index+announceLag > last.Index {
			go in.trans.appendOnce(s.ID, call, new(hraft.AppendEntriesResponse))
		}
	}
}

const announceLag = 8 // entries; also bounds the announcements in flight per follower

// TransferLeadership implements [metastore.Replicated]. It returns once this node knows the new
// leader.
func (s *Store) TransferLeadership() error {
	in := s.current()
	if in.raft.State() != hraft.Leader || in.voters() < 2 {
		return nil
	}
	ctx, cancel := context.WithTimeout(in.ctx, noLeaderTimeout/2)
	defer cancel()
	if err := in.transfer(ctx); err != nil && in.raft.State() == hraft.Leader {
		return fmt.Errorf("%w: no voter took over: %v", metastore.ErrNoLeader, err)
	}
	// The successor may need this server's vote.
	ctx, cancel = context.WithTimeout(ctx, in.config.timeouts)
	defer cancel()
	if in.until(ctx, func() bool { return in.currentSession().leader != "" }) != nil {
		return metastore.ErrNoLeader
	}
	return nil
}

// transfer passes leadership to the first up-to-date voter that responds. hashicorp/raft would
// choose by log length alone, and could pick a voter that is down.
func (in *instance) transfer(ctx context.Context) error {
	release, err := in.lead(ctx)
	if err != nil {
		return err
	}
	defer release()
	term := in.passedTerm.Load()
	followed := in.sendHeartbeats(term)
	canLead := func(s hraft.Server) bool {
		if s.ID == in.id || s.Suffrage != hraft.Voter || !followed(s.ID) {
			return false
		}
		return in.contacts.get(s.ID).seen.Index >= in.raft.CommitIndex()
	}

	var next hraft.Server
	err = in.until(ctx, func() bool {
		for _, next = range in.configuration() {
			if canLead(next) {
				return true
			}
		}
		return !in.leads(term)
	})
	if err != nil {
		return err
	}
	return in.await(in.raft.LeadershipTransferToServer(next.ID, next.Address))
}
