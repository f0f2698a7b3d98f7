// Package topic models a topic that is created, deleted and purged. Its messages are accepted
// by nodes that lag, are cut off, or taken for dead.
//
// Two nodes. Node 1 owns the one partition of the topic, node 2 does not. Both accept messages into
// their ingress logs. The Raft log is one list; each node shows what it has applied of it. A node
// that is slow, cut off or crashed is one that takes no part in the steps for a while; all that it
// has is on disk. The leader is a third party. A single message is enough: messages do not touch
// each other.
package topic

import "narad/sim/internal/modelcheck"

const (
	nodes   = 2
	longest = 12
)

// Rules are those of the design. Each can be switched off.
type Rules struct {
	Wait     Wait
	Creates  bool // the answer of a create waits until these have applied the delete before it
	Ask      bool // a node that does not know the topic asks the leader before it answers 404
	Checked  bool // the owner takes a message only for the incarnation that it shows
	Confirm  bool // the leader is asked before a message or a directory goes
	Verified bool // the leader asks a majority whether it still leads before it answers
	Caught   bool // and the node has applied all that the leader had committed then
	Back     Back
	First    bool // a node is unsure before it can be marked dead: after 25 s, not 30 s
	Applied  bool // it is sure only when it has applied what the leader's answer names
	Pending  bool // the leader does not answer the heartbeat of one that it is marking dead
	Start    bool // a node starts unsure
	List     bool // each node has a list of the directories that it made
	Order    bool // made, then listed; off the list, then removed
	Strict   bool // no message from before a delete is in the successor, whoever accepted it
}

// Wait selects the nodes for which the answer of a delete or a purge waits.
type Wait uint8

const (
	Nobody Wait = iota
	Living      // all that are not marked dead
	Everybody
)

// Back selects the fate of a doubtful message whose incarnation is gone. A message is
// doubtful if the node was unsure when it accepted it: it had not heard from the leader for a
// while.
type Back uint8

const (
	Discard Back = iota
	Follow       // it goes to the incarnation that has the name now, if there is one
	ByAge        // so it does if it is younger than that incarnation; else it is discarded
)

// Bounds keep the world small.
type Bounds struct{ Changes, Deaths, Replays, Broken uint8 }

// entry is the world after one entry of the Raft log.
type entry struct {
	topic uint8 // incarnation that has the name, 0 for none
	dead  uint8 // nodes that are marked dead, as a set
}

// message is where it is, and between which entries it was accepted.
type message struct {
	where  uint8 // one of the places below
	node   uint8 // of the ingress log
	topic  uint8 // incarnation that it is meant for
	doubt  uint8 // 1 if the node was unsure
	lo, hi uint8 // the last entry that had been answered, the last one that was there
}

const (
	nowhere = iota
	ingress
	partition
	gone
)

// State is the world.
type State struct {
	log     [longest]entry
	last    uint8        // entry that is committed
	applied [nodes]uint8 // the state of each replica
	unsure  uint8        // nodes that do not know whether they are marked dead, as a set
	dying   uint8        // nodes that the leader is about to mark dead
	newest  uint8        // incarnation

	asked, answered uint8 // entry of the change that waits for its answer; of the last that got it
	dirs, made      uint8 // directories of the owner and its list, as sets of incarnations
	broken          uint8 // directories that the disk lost

	changes, deaths, replays uint8
	m                        message
	wrong                    uint8
}

var wrongs = []string{"",
	"a message is gone that was accepted after the last change of its topic was answered",
	"a message from before a delete is in the successor",
	"404 for a topic whose creation was answered",
	"a directory that the disk lost is made anew, and nobody notices",
	"a directory that was never there is reported as lost",
}

// Model returns the protocol. It starts with one topic that everybody shows.
func Model(r Rules, b Bounds) modelcheck.Protocol[State] {
	s := State{last: 1, newest: 1, answered: 1, applied: [nodes]uint8{1, 1}, dirs: 2}
	if s.log[1].topic = 1; r.List {
		s.made = s.dirs
	}
	return modelcheck.Protocol[State]{First: s, Steps: world{r, b}.next, Wrong: func(s State) string {
		if t := s.shows(0).topic; t != 0 && has(s.made, t) && !has(s.dirs|s.broken, t) {
			s.wrong = 5 // whoever starts here thinks so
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
		return // the story of the message is over
	}
	w.change(s, emit)
	w.answer(s, emit)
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

// change: a client has the topic created, deleted or purged, one change after the other.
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

// answer: the client learns that the change is done, or that it took too long: 503.
func (w world) answer(s State, emit modelcheck.Emit[State]) {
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
		dead := false // as a node sees it that shows the change, and perhaps no more
		for _, e := range s.log[s.asked : s.last+1] {
			dead = dead || has(e.dead, uint8(n))
		}
		wait = wait || s.applied[n] < need && (w.Wait == Everybody || w.Wait == Living && !dead)
	}
	if to.asked = 0; !wait {
		to.answered = s.asked
		emit(to, "the change is answered", 0, 0)
	}
	s.asked = 0
	emit(s, "the change is answered 503: not everywhere yet", 0, 0)
}

// die: the leader has not heard of a node for 30 s and marks it dead, or hears of it again.
func (w world) die(s State, n int, emit modelcheck.Emit[State]) {
	e, me := s.log[s.last], uint8(1)<<n
	switch {
	case s.last == longest-1:
	case e.dead&me != 0:
		e.dead &^= me
		s.write(e)
		emit(s, "the leader hears of node $a again", n+1, 0)
	case s.dying&me != 0:
		s.dying &^= me
		e.dead |= me
		s.write(e)
		emit(s, "node $a is marked dead", n+1, 0)
	case s.deaths < w.Deaths && (s.unsure&me != 0 || !w.First):
		s.deaths++
		s.dying |= me
		emit(s, "the leader has not heard of node $a for too long", n+1, 0)
	}
}

// heartbeat: the leader answers a node and names the last entry; the node applies it and is sure
// from then on. Or there is no answer for a while, and the node is unsure.
func (w world) heartbeat(s State, n int, emit modelcheck.Emit[State]) {
	me := uint8(1) << n
	if s.unsure&me == 0 {
		s.unsure |= me
		emit(s, "node $a has had no answer from the leader for a while: it is unsure", n+1, 0)
		return
	}
	if w.Pending && s.dying&me != 0 {
		return
	}
	for _, view := range w.leader(&s) {
		if (s.applied[n] >= view || !w.Applied) && !has(s.log[view].dead, uint8(n)) {
			s.unsure &^= me
			emit(s, "node $a has an answer from the leader: it is sure", n+1, 0)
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

// replay: a node is a new Raft server with the partitions that it had. Its replica is empty, or an
// older copy.
func (w world) replay(s State, n int, emit modelcheck.Emit[State]) {
	if s.replays == w.Replays {
		return
	}
	s.replays++
	if s.unsure &^= 1 << n; w.Start {
		s.unsure |= 1 << n
	}
	for older := range s.applied[n] {
		to := s
		to.applied[n] = older
		emit(to, "node $a starts with its partitions and the replica as of entry $b", n+1, int(older))
	}
}
