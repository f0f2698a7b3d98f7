package metaraft

import (
	"fmt"
	"slices"
	"time"

	hraft "github.com/hashicorp/raft"
)

// Raft assumes that no server forgets what it has acknowledged. If a majority starts from older
// copies, it elects a leader that lacks committed entries, possibly in a term that was used before.
// Raft would let that leader overwrite an intact log, or take two different entries for the same
// one. So servers compare their histories before they exchange entries (V10).

// entryID identifies a log entry.
type entryID struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
}

// history is what a server tells others about its log.
type history struct {
	Committed entryID   `json:"committed"` // the newest entry that it knows to be committed
	LastTerm  uint64    `json:"last_term"` // term of its last entry
	Term      uint64    `json:"term"`      // its current term, read after Committed
	Leads     bool      `json:"leads,omitempty"`
	Elections elections `json:"elections,omitempty"`
}

// contains reports whether the log of a term's leader has an entry. known is false if an election
// between the two has been forgotten.
func (e elections) contains(term uint64, entry entryID) (contains, known bool) {
	// Walk back from election to election. The entries from won.Index on belong to won's term or a
	// later one, so an older entry cannot be among them.
	for term > entry.Term {
		won := e[term]
		switch {
		case won.Index != 0 && won.Index <= entry.Index:
			return false, true
		case won.PrevTerm == 0 || won.PrevTerm >= term:
			return false, false
		}
		term = won.PrevTerm
	}
	return term == entry.Term, true
}

// termAt returns the term of an entry in the log of a term's leader, or 0 if it is unknown.
func (e elections) termAt(term, index uint64) uint64 {
	for {
		won, known := e[term]
		if !known || won.PrevTerm >= term {
			return 0
		}
		if won.Index <= index {
			return term
		}
		term = won.PrevTerm
	}
}

// lacks reports whether h's log misses an entry that the other server has committed, in a position
// where Raft would require it. That cannot be lag, so the histories have forked.
func (h *history) lacks(other *history) bool {
	var term uint64
	switch {
	case other.Committed.Index == 0:
		return false
	case h.LastTerm >= other.Term: // a leader has all that was committed up to its term
		term = h.LastTerm
	case h.Committed.Index >= other.Committed.Index:
		term = h.Committed.Term
	default:
		return false // it may just be behind
	}
	contains, known := h.Elections.contains(term, other.Committed)
	return known && !contains
}

// forkedFrom reports whether two servers of one cluster provably have different histories.
func (h *history) forkedFrom(other *history) bool {
	for term, own := range h.Elections {
		if theirs, known := other.Elections[term]; known && theirs.Stamp != own.Stamp {
			return true // two leaders in one term
		}
	}
	return h.lacks(other) || other.lacks(h)
}

// history describes this server's log. It does not touch the disk.
func (in *instance) history() *history {
	at := in.fsm.at.Load()
	committed := in.raft.CommitIndex()
	number := in.stats()
	h := &history{
		Committed: entryID{at.index, at.term},
		LastTerm:  number("last_log_term"),
		Term:      in.raft.CurrentTerm(),
		Leads:     in.raft.State() == hraft.Leader,
		Elections: in.files.logs.elections.get(),
	}
	snapshot := entryID{number("last_snapshot_index"), number("last_snapshot_term")}
	h.addSnapshot(snapshot, number("last_log_index"))

	// The replica's position omits entries without a change, which Raft never applies again either.
	term := h.Elections.termAt(h.LastTerm, committed)
	if committed > h.Committed.Index && term != 0 {
		h.Committed = entryID{committed, term}
	}
	return h
}

// history describes the log of a server that has not started yet.
func (s *recoveryScan) history() *history {
	h := &history{
		Committed: entryID{s.replica.at.index, s.replica.at.term}, LastTerm: s.log.lastTerm,
		Term: s.log.term, Elections: s.log.elections(),
	}
	h.addSnapshot(entryID{s.newest().Index, s.newest().Term}, s.log.last)
	return h
}

// addSnapshot accounts for a snapshot, which may be ahead of both the replica and the log.
func (h *history) addSnapshot(end entryID, lastLogIndex uint64) {
	if end.Index > h.Committed.Index {
		h.Committed = end
	}
	if end.Index > lastLogIndex {
		h.LastTerm = end.Term
	}
}

// checkFork compares this server's history with that in a peer's handshake. On a fork it closes all
// connections to the peer. Neither side stops, because only the operator can choose between them.
func (in *instance) checkFork(hs handshake) *rejection {
	sameCluster := hs.Cluster != "" && hs.Cluster == in.configuration().cluster()
	if !sameCluster || hs.History == nil || !in.history().forkedFrom(hs.History) {
		return nil
	}

	// The names are sorted, so that both sides give the same reason.
	r := &rejection{Reason: fmt.Sprintf(
		"the metadata of %s and %s has forked, because older copies of raft/ were started; "+
			"no message was deleted; stop all nodes, run `narad cluster recover --data-dir DIR` on one "+
			"whose metadata is to stay, and `narad cluster restored --data-dir DIR` on the others; "+
			"see \"Forked metadata\" in docs/operations/recovery.md",
		min(nodeOf(in.id), nodeOf(hs.From)), max(nodeOf(in.id), nodeOf(hs.From)))}
	var isNew bool
	in.contacts.update(hs.From, func(c *contact) {
		isNew = !c.forked()
		c.forkedAt = time.Now()
		c.retire()
	})
	if isNew {
		in.config.Logger.Error("metastore: refusing a peer with another history", "error", r)
	}
	return r
}

// noteHistory learns the history of a peer that has passed all checks.
func (in *instance) noteHistory(hs handshake) {
	in.contacts.clearFork(nodeOf(hs.From))
	if hs.History == nil || !hs.History.Leads {
		return
	}
	// A snapshot does not carry the elections that it covers, so they come from the leader.
	known := &in.files.logs.elections
	if in.raft.LastIndex() == 0 {
		known.replace(hs.History.Elections) // the previous leader may have been of another cluster
	} else {
		known.learn(hs.History.Elections)
	}
}

// forked reports whether the server has recently shown another history. A server that still runs
// shows it again every second, so one that has been abandoned is forgotten.
func (c contact) forked() bool { return time.Since(c.forkedAt) < silenceTimeout }

// clearFork forgets the forks of all of a node's volumes.
func (c *contacts) clearFork(node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, one := range c.all {
		if nodeOf(id) == node {
			one.forkedAt = time.Time{}
			c.all[id] = one
		}
	}
}

// Forked returns the names of the running nodes whose metadata has another history than this
// node's, sorted. It does not block.
func (s *Store) Forked() (nodes []string) {
	s.contacts.mu.Lock()
	defer s.contacts.mu.Unlock()
	for id, c := range s.contacts.all {
		if c.forked() {
			nodes = append(nodes, nodeOf(id))
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// electionPoll is how often a new leader checks whether it has written its first entry.
const electionPoll = 2 * time.Millisecond

// compareOnce exchanges a handshake with a follower before the leader of a term first changes its
// log. The handshakes of open streams do not suffice, because the election itself may be the fork.
func (in *instance) compareOnce(id hraft.ServerID, term uint64) error {
	if in.contacts.get(id).comparedTerm == term {
		return nil
	}
	for in.history().LastTerm < term {
		if !in.leads(term) || !sleep(in.ctx, electionPoll) {
			return hraft.ErrLeadershipLost
		}
	}
	if _, err := in.ask(id); err != nil {
		return fmt.Errorf("%w: %w", errNoStream, err)
	}
	in.contacts.update(id, func(c *contact) { c.comparedTerm = term })
	return nil
}
