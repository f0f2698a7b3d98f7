// Package topic models a topic that is created, deleted and purged while its messages are accepted
// by nodes that lag, are cut off or are presumed dead.
//
// There are two nodes, and node 1 owns the topic's only partition. Both accept messages into their
// WALs. The Raft log is a single list, of which each node has applied a prefix. A slow, partitioned
// or crashed node simply takes no steps for a while; all its state is on disk. The leader is a
// third party. One message is enough, because messages do not interact.
package topic

import "narad/sim/internal/modelcheck"

const (
	nodes   = 2
	longest = 12
)

// Rules are the design rules. Each can be disabled.
type Rules struct {
	Wait     Wait
	Creates  bool // a create's response waits until those nodes have applied the preceding delete
	Ask      bool // a node that does not know the topic asks the leader before responding 404
	Checked  bool // the owner accepts a message only for the incarnation in its replica
	Confirm  bool // the leader is consulted before a message or directory is removed
	Verified bool // the leader verifies its leadership with a majority before responding
	Caught   bool // and the node has applied all that the leader had committed then
	Back     Back
	First    bool // a node's membership lease expires before it can be marked dead: 25 s, not 30 s
	Applied  bool // the lease is renewed only once the node has applied the index in the leader's response
	Pending  bool // the leader ignores heartbeats from a node that it is marking dead
	Start    bool // a node starts with an expired lease
	List     bool // each node lists the directories that it created
	Order    bool // create, then list; unlist, then remove
	Strict   bool // no message from before a delete reaches the successor, whoever accepted it
}

// Wait selects the nodes that the response to a delete or purge waits for.
type Wait uint8

const (
	NoNodes   Wait = iota
	LiveNodes      // all that are not marked dead
	AllNodes
)

// Back selects the fate of a provisional message whose incarnation is gone. A message is
// provisional if the node accepted it after its membership lease had expired.
type Back uint8

const (
	Discard Back = iota
	Follow       // it goes to the name's current incarnation, if there is one
	ByAge        // likewise if it is younger than that incarnation; otherwise it is discarded
)

// Bounds keep the state space small.
type Bounds struct{ Changes, Deaths, Replays, Broken uint8 }

// entry is the metadata after one Raft log entry.
type entry struct {
	topic uint8 // incarnation that has the name, 0 for none
	dead  uint8 // nodes that are marked dead, as a set
}

// message is the message's location and the range of entries during which it was accepted.
type message struct {
	where       uint8 // one of the locations below
	node        uint8 // whose WAL it is in
	topic       uint8 // its target incarnation
	provisional uint8 // 1 if the node's membership lease had expired
	lo, hi      uint8 // the last acknowledged entry and the last committed one
}

const (
	nowhere = iota
	ingress
	partition
	gone
)

// State is the global state.
type State struct {
	log     [longest]entry
	last    uint8        // last committed entry
	applied [nodes]uint8 // the state of each replica
	expired uint8        // set of nodes whose membership lease has expired
	dying   uint8        // nodes that the leader is about to mark dead
	newest  uint8        // latest incarnation

	asked, acked uint8 // entries of the pending change and of the last acknowledged one
	dirs, made   uint8 // the owner's directories and its list of them, as sets of incarnations
	broken       uint8 // directories that the disk lost

	changes, deaths, replays uint8
	m                        message
	wrong                    uint8
}

var wrongs = []string{"",
	"a message accepted after its topic's last acknowledged change is lost",
	"a message from before a delete is in the successor",
	"404 for a topic whose creation was acknowledged",
	"a directory that the disk lost is silently recreated",
	"a directory that never existed is reported as lost",
}

// Model returns the protocol, starting with one topic that every node has applied.
func Model(r Rules, b Bounds) modelcheck.Protocol[State] {
	s := State{last: 1, newest: 1, acked: 1, applied: [nodes]uint8{1, 1}, dirs: 2}
	if s.log[1].topic = 1; r.List {
		s.made = s.dirs
	}
	return modelcheck.Protocol[State]{First: s, Steps: world{r, b}.next, Wrong: func(s State) string {
		if t := s.shows(0).topic; t != 0 && has(s.made, t) && !has(s.dirs|s.broken, t) {
			s.wrong = 5 // a node that restarts in this state would report it
		}
		return wrongs[s.wrong]
	}}
}

type world struct {
	Rules
	Bounds
}

func (w world) next(s State, emit modelcheck.Emit[State]) {
	if s.m.where == gone {
		return // the message's fate is decided
	}
	w.change(s, emit)
	w.respond(s, emit)
	for n := range nodes {
		w.die(s, n, emit)
		w.heartbeat(s, n, emit)
		w.apply(s, n, emit)
		w.replay(s, n, emit)
		w.accept(s, n, emit)
	}
	w.commit(s, emit)
	w.clean(s, emit)
	w.makeDirectory(s, emit)
	w.removeDirectory(s, emit)
	w.breakDirectory(s, emit)
}

func has(set, i uint8) bool { return set&(1<<i) != 0 }

func (s *State) shows(n int) entry { return s.log[s.applied[n]] }

func (s *State) write(e entry) uint8 {
	s.last++
	s.log[s.last] = e
	return s.last
}

// change: a client creates, deletes or purges the topic, one change at a time.
func (w world) change(s State, emit modelcheck.Emit[State]) {
	if s.changes == w.Changes || s.asked != 0 || s.last == longest-1 {
		return
	}
	s.changes++
	e := s.log[s.last]
	if e.topic != 0 {
		to, deleted := s, e
		deleted.topic = 0
		to.asked = to.write(deleted)
		emit(to, "a client deletes the topic", 0, 0)
	}
	s.newest++
	what := "a client purges the topic: incarnation $a has the name now"
	if e.topic == 0 {
		what = "a client creates the topic: incarnation $a"
	}
	e.topic = s.newest
	s.asked = s.write(e)
	emit(s, what, int(s.newest), 0)
}

// respond: the client learns that the change is done, or gets a 503 because it took too long.
func (w world) respond(s State, emit modelcheck.Emit[State]) {
	if s.asked == 0 {
		return
	}
	need := s.asked
	if s.log[need-1].topic == 0 { // a create
		for need--; need > 0 && s.log[need-1].topic == 0; {
			need--
		}
		if !w.Creates {
			need = 0
		}
	}
	to, wait := s, false
	for n := range nodes {
		dead := false // as seen by a node that has applied the change, and perhaps nothing later
		for _, e := range s.log[s.asked : s.last+1] {
			dead = dead || has(e.dead, uint8(n))
		}
		wait = wait || s.applied[n] < need && (w.Wait == AllNodes || w.Wait == LiveNodes && !dead)
	}
	if to.asked = 0; !wait {
		to.acked = s.asked
		emit(to, "the change is acknowledged", 0, 0)
	}
	s.asked = 0
	emit(s, "the change gets a 503: not applied everywhere yet", 0, 0)
}

// die: the leader marks a node dead after 30 s of silence, or hears from it again.
func (w world) die(s State, n int, emit modelcheck.Emit[State]) {
	e, me := s.log[s.last], uint8(1)<<n
	switch {
	case s.last == longest-1:
	case e.dead&me != 0:
		e.dead &^= me
		s.write(e)
		emit(s, "the leader hears from node $a again", n+1, 0)
	case s.dying&me != 0:
		s.dying &^= me
		e.dead |= me
		s.write(e)
		emit(s, "node $a is marked dead", n+1, 0)
	case s.deaths < w.Deaths && (s.expired&me != 0 || !w.First):
		s.deaths++
		s.dying |= me
		emit(s, "the leader has not heard from node $a for too long", n+1, 0)
	}
}

// heartbeat: the leader responds with its last entry, and the node renews its membership lease once
// it has applied that. If there is no response for a while, the lease expires.
func (w world) heartbeat(s State, n int, emit modelcheck.Emit[State]) {
	me := uint8(1) << n
	if s.expired&me == 0 {
		s.expired |= me
		emit(s, "node $a has had no response from the leader for a while: its membership lease expires", n+1, 0)
		return
	}
	if w.Pending && s.dying&me != 0 {
		return
	}
	for _, view := range w.leader(&s) {
		if (s.applied[n] >= view || !w.Applied) && !has(s.log[view].dead, uint8(n)) {
			s.expired &^= me
			emit(s, "node $a gets a response from the leader: its membership lease is renewed", n+1, 0)
			return
		}
	}
}

// apply: a node applies the next entry.
func (w world) apply(s State, n int, emit modelcheck.Emit[State]) {
	if s.applied[n] < s.last {
		s.applied[n]++
		emit(s, "node $a applies entry $b", n+1, int(s.applied[n]))
	}
}

// replay: a node becomes a new Raft server but keeps its partitions. Its replica is empty or an
// older copy.
func (w world) replay(s State, n int, emit modelcheck.Emit[State]) {
	if s.replays == w.Replays {
		return
	}
	s.replays++
	if s.expired &^= 1 << n; w.Start {
		s.expired |= 1 << n
	}
	for older := range s.applied[n] {
		to := s
		to.applied[n] = older
		emit(to, "node $a starts with its partitions and the replica as of entry $b", n+1, int(older))
	}
}
