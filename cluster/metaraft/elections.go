package metaraft

import (
	"encoding/json"
	"maps"
	"slices"
	"sync"

	"narad/internal/metastore"

	hraft "github.com/hashicorp/raft"
)

// maxElections is how many elections a server remembers. It cannot tell whether a server that has
// missed more of them shares its history.
const maxElections = 256

// electionsKey is the key of the elections in voteBucket.
var electionsKey = []byte("Elections")

// election describes the no-op entry with which a leader began its term. It outlives the entry, so
// that logs can be compared after they have been compacted.
type election struct {
	Index    uint64 `json:"index"`
	PrevTerm uint64 `json:"prev_term"` // term of the preceding entry; 0 if unknown
	// Stamp is the leader's clock in Unix nanoseconds. It only serves to tell apart two leaders
	// that a rollback has given the same term.
	Stamp int64 `json:"stamp"`
}

func electionOf(noop *hraft.Log, prevTerm uint64) election {
	return election{Index: noop.Index, PrevTerm: prevTerm, Stamp: noop.AppendedAt.UnixNano()}
}

// elections maps terms to their elections. Each one stays true even if its entry is overwritten.
type elections map[uint64]election

// with returns the newest maxElections of both sets. If both have a term, the argument's is kept.
func (e elections) with(more elections) elections {
	all := elections{}
	maps.Copy(all, e)
	maps.Copy(all, more)
	terms := slices.Sorted(maps.Keys(all))
	for _, term := range terms[:max(0, len(terms)-maxElections)] {
		delete(all, term)
	}
	return all
}

// knownElections holds the elections that a server has seen in its log or learned from a leader.
type knownElections struct {
	mu      sync.Mutex // guards the fields below
	all     elections  // copy-on-write
	unsaved bool       // all differs from what raft.db holds
}

func (k *knownElections) get() elections {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.all
}

// learn adds elections in memory. They become durable with the next entry.
func (k *knownElections) learn(more elections) {
	k.mu.Lock()
	defer k.mu.Unlock()
	all := k.all.with(more)
	k.unsaved = k.unsaved || !maps.Equal(all, k.all)
	k.all = all
}

// replace is like learn, but forgets the elections known so far.
func (k *knownElections) replace(all elections) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.all, k.unsaved = all, true
}

// save adds the elections to a transaction if they have changed. A failed transaction ends the
// instance, so there is nothing to undo.
func (k *knownElections) save(c *changes) error {
	k.mu.Lock()
	all, unsaved := k.all, k.unsaved
	k.unsaved = false
	k.mu.Unlock()
	if !unsaved {
		return nil
	}
	value, err := json.Marshal(all)
	if err != nil {
		return err
	}
	return c.put(metastore.Record{Bucket: voteBucket, Key: electionsKey, Value: value})
}

// noteElections learns the elections among entries that are about to be appended.
func (s *logStore) noteElections(entries []*hraft.Log) {
	for i, l := range entries {
		if l.Type != hraft.LogNoop {
			continue
		}
		var prevTerm uint64
		if i > 0 {
			prevTerm = entries[i-1].Term
		} else {
			prevTerm = s.termAt(l.Index - 1)
		}
		s.elections.learn(elections{l.Term: electionOf(l, prevTerm)})
	}
}

// termAt returns the term of an entry that is in the log or ends a snapshot, or else 0.
func (s *logStore) termAt(index uint64) uint64 {
	var entry hraft.Log
	if s.GetLog(index, &entry) == nil {
		return entry.Term
	}
	snapshots, _ := s.snapshots.List()
	for _, snapshot := range snapshots {
		if snapshot.Index == index {
			return snapshot.Term
		}
	}
	return 0
}
