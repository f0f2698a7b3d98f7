package metaraft

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"narad/internal/metastore"

	hraft "github.com/hashicorp/raft"
)

// ErrOlderCopy stops a store whose volume has been rolled back. The node joins the cluster as a new
// server after [MarkRestored], or at its next start if it has Config.AutoReplace.
var ErrOlderCopy = errors.New("the data directory is an older copy")

const adviceOlderCopy = "mount the node's current disk, or if that is lost for good, " +
	"run `narad cluster restored` to go on with this copy"

// raftPosition is a server's Raft progress, which must never regress.
type raftPosition struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"` // a committed entry in its log
}

func (m *raftPosition) raise(term, index uint64) {
	m.Term = max(m.Term, term)
	m.Index = max(m.Index, index)
}

// contact is what this process knows about another server.
type contact struct {
	addr    string   // from its last handshake
	process *process // the process holding the volume, or nil if unknown
	seen    raftPosition

	replacement replacement // set if it is an empty volume that had to wait

	forkedAt     time.Time // when it last showed another history
	comparedTerm uint64    // see instance.compareOnce

	// The last RPC in which it accepted this server as leader:
	term   uint64
	ticket uint64    // taken before the RPC was sent
	at     time.Time // when it responded; zero after a failed RPC
}

// retire closes all connections to the server's process, and forgets it.
func (c *contact) retire() {
	if c.process != nil {
		c.process.retire()
		c.process = nil
	}
}

// contacts holds a contact for each server.
type contacts struct {
	// tickets orders outgoing RPCs against the calls that wait for them. A response proves
	// leadership for a call only if its RPC took a later ticket than the call did.
	tickets atomic.Uint64

	mu      sync.Mutex // guards the fields below
	all     map[hraft.ServerID]contact
	checked *metastore.State // state seen by the last Store.retireReplaced
}

func (c *contacts) get(id hraft.ServerID) contact {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.all[id]
}

func (c *contacts) update(id hraft.ServerID, change func(*contact)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	one := c.all[id]
	change(&one)
	c.all[id] = one
}

// follows reports whether a server is currently responding to this leader. It is true for the
// leader itself.
func (in *instance) follows(id hraft.ServerID) bool {
	return id == in.id || time.Since(in.contacts.get(id).at) < in.config.timeouts
}

// locate returns a server's current address. The Raft configuration keeps only the first one,
// because updating it needs a quorum and races with replication inside hashicorp/raft. A server
// that has moved hears from no leader, so it contacts the others, which learn its address from the
// handshake.
func (in *instance) locate(id hraft.ServerID) string {
	if id == in.id {
		return in.config.Addr
	}
	member, _ := in.store.State().Member(nodeOf(id))
	server, _ := in.configuration().find(id)
	return cmp.Or(in.contacts.get(id).addr, in.config.peerAddr(nodeOf(id)), member.Addr,
		addrOf(server))
}

// knownAddresses returns every address at which a member may be found, and the given ones. Any one
// source may be stale: the configured peers after a node has moved, the others after all have.
func knownAddresses(c Config, servers configuration, state *metastore.State, all ...string) []string {
	for _, p := range c.Peers {
		all = append(all, p.Addr)
	}
	for _, s := range servers {
		if m, _ := state.Member(nodeOf(s.ID)); m.Addr == "" {
			all = append(all, addrOf(s))
		}
	}
	for _, m := range state.Members() {
		if !m.Removed && m.Addr != "" {
			all = append(all, m.Addr)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// stopIfRolledBack stops the store if a peer has seen this server further ahead than its volume
// is (V3).
func (in *instance) stopIfRolledBack(hs handshake) {
	has := raftPosition{in.raft.CurrentTerm(), in.raft.LastIndex()}
	regressed := has.Term < hs.Seen.Term || has.Index < hs.Seen.Index
	if !regressed || in.ctx.Err() != nil {
		return
	}
	found := fmt.Errorf("%w: it ends at entry %d in term %d, and %s has seen it at entry %d in "+
		"term %d; %s",
		ErrOlderCopy, has.Index, has.Term, nodeOf(hs.From), hs.Seen.Index, hs.Seen.Term, adviceOlderCopy)
	in.fail(errors.Join(found, in.store.updateVolume(func(v *volume) { v.Outdated = true })))
}
