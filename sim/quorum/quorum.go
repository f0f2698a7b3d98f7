package quorum

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"narad/env"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/disk"
)

const (
	// lease is how long a leader without a majority stays leader.
	lease = 500 * time.Millisecond
	// A follower gives up on an unreachable leader after one to three times heartbeatTimeout.
	heartbeatTimeout = 500 * time.Millisecond
	// changeTimeout is how long a change waits for a leader, and then for its response.
	changeTimeout = 4 * time.Second
)

// Quorum is the metadata of one simulated cluster. It outlives all processes.
type Quorum struct {
	// Trip is the round-trip time to the leader, and Lag the delay before a replica applies an
	// entry. Both may be changed at any time.
	Trip, Lag sim.Range
	// OnCommit, if set, sees each change before any replica does. It must not park.
	OnCommit func(before, after *metastore.State)
	// Inject, if set, is called once per change and chooses a fault for it.
	Inject func() Fault

	w       *sim.World
	log     []entry // the committed entries; the first one is empty
	volumes []*volume
	leader  *Store // the latest term's leader, possibly dead
	term    uint64
	pending []*proposal // sent to that leader and not yet decided
	outage  env.Instant // when a server last found that no leader could commit
}

// entry is the immutable result of applying one log entry.
type entry struct {
	state   *metastore.State
	servers []metastore.Server // sorted by node
}

// volume is the durable part of a server.
type volume struct {
	id      string
	machine *sim.Machine
	disk    *disk.Disk
	stored  int // index of the last entry in its log
	applied int
	voteAt  int         // index of the entry that made it a voter, or 0
	known   bool        // all live members have applied that entry
	stalled env.Instant // it applies nothing before this time
	store   *Store      // the latest process's store
}

// New returns a new cluster's quorum, with the founders' disks as voters. Without founders, the
// first disk to be opened is the only voter.
func New(w *sim.World, founders ...*sim.Machine) *Quorum {
	q := &Quorum{
		w: w, log: []entry{{state: &metastore.State{}}},
		Trip: sim.Range{Min: 200 * time.Microsecond, Max: 5 * time.Millisecond},
		Lag:  sim.Range{Min: 100 * time.Microsecond, Max: 10 * time.Millisecond},
	}
	if len(founders) > 0 {
		q.bootstrap(founders...)
	}
	return q
}

// bootstrap commits the first configuration, in which every founder is a voter.
func (q *Quorum) bootstrap(founders ...*sim.Machine) {
	var servers []metastore.Server
	for _, m := range founders {
		v := q.volumeOf(m)
		v.stored = 1
		v.applied = 1
		v.voteAt = 1
		server, _ := v.in(nil)
		server.Voter = true
		servers = append(servers, server)
	}
	q.log = append(q.log, entry{q.State(), sorted(servers)})
}

func sorted(servers []metastore.Server) []metastore.Server {
	slices.SortFunc(servers, func(a, b metastore.Server) int { return strings.Compare(a.Node, b.Node) })
	return servers
}

// State returns the newest committed state.
func (q *Quorum) State() *metastore.State { return q.log[q.last()].state }

// Servers returns the latest committed configuration. The caller must not modify it.
func (q *Quorum) Servers() []metastore.Server { return q.log[q.last()].servers }

// Leader returns the node that could commit an entry now, or "".
func (q *Quorum) Leader() string {
	if q.leader == nil || !q.leader.canCommit() {
		return ""
	}
	return q.leader.node()
}

// Term returns the latest leader's term.
func (q *Quorum) Term() uint64 { return q.term }

// StableLeader returns the node that has been able to commit ever since the given time, or "".
func (q *Quorum) StableLeader(since env.Instant) string {
	if q.outage >= since {
		return ""
	}
	return q.Leader()
}

// Volume returns the volume name of a machine's current disk.
func (q *Quorum) Volume(m *sim.Machine) string { return q.volumeOf(m).id }

// Depose makes the leader step down, as a slow disk would. An election follows.
func (q *Quorum) Depose() {
	if l := q.leader; l != nil && l.leads() {
		l.follow(nil)
	}
}

// Stall stops a machine's replica from applying entries for d. It still votes.
func (q *Quorum) Stall(m *sim.Machine, d time.Duration) {
	m.ReportMetadataStall(d)
	q.volumeOf(m).stalled = q.w.Now().Add(d)
	q.wakeAll()
}

func (q *Quorum) last() int { return len(q.log) - 1 }

func (q *Quorum) volumeOf(m *sim.Machine) *volume {
	for _, v := range q.volumes {
		if v.disk == m.Disk() {
			return v
		}
	}
	v := &volume{id: fmt.Sprintf("%016x", len(q.volumes)+1), machine: m, disk: m.Disk()}
	q.volumes = append(q.volumes, v)
	return v
}

// in looks up the volume's server in a configuration. If it is not listed, in returns false and the
// non-voter that it would join as.
func (v *volume) in(servers []metastore.Server) (metastore.Server, bool) {
	at := slices.IndexFunc(servers, func(s metastore.Server) bool { return s.Volume == v.id })
	if at < 0 {
		return metastore.Server{Node: v.machine.Name(), Volume: v.id, Addr: v.machine.Name()}, false
	}
	return servers[at], true
}

// majority reports whether more than half of the voters among servers agree.
func (q *Quorum) majority(servers []metastore.Server, agrees func(*Store) bool) bool {
	voters, agreeing := 0, 0
	for _, v := range q.volumes {
		if server, _ := v.in(servers); !server.Voter {
			continue
		}
		voters++
		if agrees(v.store) {
			agreeing++
		}
	}
	return 2*agreeing > voters
}

// commit appends an entry, and stores it on every server that the leader can reach.
func (q *Quorum) commit(e entry) {
	before := q.log[q.last()]
	q.log = append(q.log, e)
	for _, v := range q.volumes {
		_, was := v.in(before.servers)
		server, is := v.in(e.servers)
		if (was || is) && q.leader.reaches(v.store) {
			v.stored = q.last()
		}
		if server.Voter && v.voteAt == 0 {
			v.voteAt = q.last()
		}
	}
	if e.state == before.state {
		q.w.Notef(sim.MetadataLine, "metastore: the servers are %v", e.servers)
	} else if q.OnCommit != nil {
		q.OnCommit(before.state, e.state)
	}
	q.wakeAll()
}

// wakeAll makes every server re-evaluate its state.
func (q *Quorum) wakeAll() {
	for _, v := range q.volumes {
		if s := v.store; s != nil {
			s.wake.Unpark()
		}
	}
}

// after returns a random instant, in true time, within r from now.
func (q *Quorum) after(r sim.Range) env.Instant { return q.w.Now().Add(q.w.Duration(r.Min, r.Max)) }
