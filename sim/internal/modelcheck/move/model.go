// Package move checks the protocol of package cluster/move in every order of events.
//
// S owns it at first; D and E may get it. I only accepts messages: it keeps them in its ingress log
// until an owner has answered "stored". Raft is a list of entries that each node reads at its own
// pace. Whatever a node asks of another one may happen at any later time, or not at all.
//
// The promises: two nodes never give leases at once. An ack stands, except after a crash or a
// promotion that had not read it. Without further faults all accepted messages are delivered, the
// partition is served, and old copies go. Only messages that a lost volume alone held are excused.
//
//	go test -v ./sim/internal/modelcheck/move    prints the shortest story of what breaks without each rule
//
// The code differs in two ways. A node of the model has room for one copy, so TailFirst makes it
// wait; the code gives each copy a directory. Any node of the model may be an heir; in the code the
// heir is the new volume of the same node. The model leaves out clocks, nonces, retention, deleted
// topics and damaged disks. A change of the protocol begins here.
package move

import (
	"fmt"
	"math/bits"
	"strings"
)

// Rules of the design. Each can be switched off, to see what it is good for.
type Rules struct {
	FreezeFirst       bool // the last reading happens under a freeze
	OnlyEntriesThaw   bool // no time ends a freeze, only an entry with a higher epoch
	StopAcks          bool // the source refuses acks from the last reading on
	NoteMove          bool // it writes the move down before it answers: a restart knows of it
	RequestNamesEpoch bool // it serves only requests of the move that its replica shows

	Fence          bool // a source that misses its leader stops before the two minutes are over
	EntryEndsFence bool // ... and serves again only after an entry with a higher epoch
	FlipNamesEpoch bool // a flip or promotion is void when the epoch has changed
	CopyOfThisMove bool // ... and hands over only what was copied in this epoch
	SyncFirst      bool // ... and is proposed when the copy is durable
	KeepCopy       bool // ... and then the copy stays until Raft has decided
	WholeCopy      bool // a copy is promoted only if it once reached the end of the source
	WaitForDead    bool // a move is not called off while its source is silent
	CutAcks        bool // a new owner forgets acks above the end of its copy

	ReplayTail    bool // a node with an old copy produces again what the new owner did not get
	EndInEntry    bool // ... which is what lies above the end of the copy when it was promoted
	AllEnds       bool // ... or above the lowest end, if there were more promotions since
	TailFirst     bool // ... before it takes a new copy of the partition
	AskBeforeDrop bool // ... and only when the owner confirms that it has the partition
	AsideLast     bool // ... and sets the old copy aside afterwards

	NameVolumes       bool // entries name volumes: a node that lost its own is another node
	HeirsByEntry      bool // if that was the owner, an entry with a higher epoch names the next one
	HeirsProveNothing bool // ... and counts on none of its records: its end is 0
}

// A World is the model for one choice of rules, and the bounds of it.
type World struct {
	Rules
	Bounds
}

// Bounds say how many nodes may own the partition, and how often things may happen.
type Bounds struct{ Nodes, Messages, Moves, Crashes, Cuts, LostAnswers, Wipes, Deaths uint8 }

// Volumes, and the nodes that have them. S2 is the new volume of S after it lost the first.
const (
	S = iota
	D
	E
	I
	S2
	nobody
)

var names = [...]string{"S", "D", "E", "I", "the new S", "nobody"}

// An entry of Raft names the owner of the partition and its target.
type entry struct {
	epoch, owner, target uint8
	since                uint8 // the epoch in which this owner got it
}

// The phases of a partition at its owner.
const (
	serving = iota
	fenced  // it misses the leader: no commits, no leases
	frozen  // the target asked for it: no commits, no leases
	stopped // the last reading was answered, or the leases are forgotten: no acks either
)

var modes = [...]string{"serving", "fenced", "frozen", "stopped"}

// The contents of a node's volume.
const (
	nothing = iota
	part    // the beginning of a copy
	whole   // a copy that reached the end of the source at some time
	ready   // a copy that was finished under a freeze
	live    // the partition itself
)

var kinds = [...]string{"nothing", "part of a copy", "a copy", "a finished copy", "the partition"}

// A store is what a node has of the partition: two bits for each record, one for each ack.
type store struct {
	kind, epoch uint8
	acked       uint8
	records     uint16
}

type node struct {
	volume  uint8
	down    bool
	gone    bool  // it will never start again, and the others do not know
	seen    uint8 // the last entry that it has applied
	mode    uint8
	note    uint8 // the epoch above which it is free of the move that it wrote down; 0: none
	ingress uint8 // messages that it has accepted and not yet delivered to an owner
	store   store
}

// A proposal is on its way to the leader.
type proposal struct {
	made       bool
	epoch, end uint8
}

// State is the whole world.
type State struct {
	log         [8]entry
	last        uint8
	ends        [8]uint8 // by epoch: the copy of an owner that took over without consent
	nodes       [3]node
	ingress     uint8 // of I
	cut         uint8 // the node that reaches neither leader nor peers; I and consumers reach it
	dead        bool  // the owner was silent for two minutes, by both clocks
	flip, force proposal

	accepted, done, excused uint8 // messages: answered 202; acked; gone with a volume
	settled                 uint8 // records whose ack must stand
	left                    Bounds
}

const all = 15 // the owner has all that the last one had

// Start is an empty partition on S.
func (w World) Start() State {
	s := State{cut: nobody, left: w.Bounds}
	for i := range s.ends {
		s.ends[i] = all
	}
	s.log[0] = entry{owner: S, target: nobody}
	for n := range w.Nodes {
		s.nodes[n].volume = n
	}
	s.nodes[S].store.kind = live
	return s
}

// Broken finds two owners, acks that were taken back, and copies without a cause.
func (w World) Broken(s State) string {
	o := home(s.truth().owner)
	for n := range w.Nodes {
		for m := range n {
			if s.serves(n) && s.serves(m) {
				return names[m] + " and " + names[n] + " both give leases"
			}
		}
	}
	records := s.nodes[o].store
	if s.serves(o) && s.settled&^records.acked != 0 {
		return names[o] + " delivers again what was acked"
	}
	calm := w.Bounds
	calm.Moves = s.left.Moves
	if s.left == calm && int(records.len()) > bits.OnesCount8(s.accepted) {
		return "a message is stored twice, and nothing had failed"
	}
	return ""
}

// Good is a partition that is served, without a move or an old copy, and no message that waits.
func (w World) Good(s State) bool {
	o := home(s.truth().owner)
	for n := range w.Nodes {
		if n != o && s.nodes[n].store.kind != nothing {
			return false
		}
	}
	return s.serves(o) && s.truth().target == nobody && (s.done|s.excused)>>1 == below(w.Messages)
}

// Stuck describes the whole state.
func (w World) Stuck(s State) string {
	var b strings.Builder
	t := s.truth()
	fmt.Fprintf(&b, "the owner is %s, the target %s", names[t.owner], names[t.target])
	if missing := s.accepted &^ s.done &^ s.excused; missing != 0 {
		fmt.Fprintf(&b, ", not acked:%s", list(missing))
	}
	for n := range w.Nodes {
		p := s.nodes[n]
		fmt.Fprintf(&b, "; %s (%s) has %s", names[n], modes[p.mode], kinds[p.store.kind])
		for at := range p.store.len() {
			fmt.Fprintf(&b, " m%d", p.store.message(at))
			if p.store.acked>>at&1 == 1 {
				b.WriteString("(acked)")
			}
		}
	}
	return b.String()
}

// Steps lists all that can happen in a state.
func (w World) Steps(s State, tell func(State, bool, string)) {
	out := func(to State, fault bool, story string) { tell(w.tidy(to), fault, story) }
	w.accept(s, out)
	w.plan(s, out)
	w.decide(s, out)
	w.silence(s, out)
	w.wipe(s, out)
	w.die(s, out)
	for n := range w.Nodes {
		w.commit(s, n, out)
		w.consume(s, n, out)
		w.learn(s, n, out)
		w.take(s, n, out)
		w.leave(s, n, out)
		w.inherit(s, n, out)
		w.crash(s, n, out)
		w.thaw(s, n, out)
	}
}

func (s *State) append(e entry) {
	s.last++
	s.log[s.last] = e
}

func (s *State) truth() entry       { return s.log[s.last] }
func (s *State) view(n uint8) entry { return s.log[s.nodes[n].seen] }
func (s *State) owns(n uint8) bool  { return s.view(n).owner == s.nodes[n].volume }

// serves reports whether a node takes commits and gives leases.
func (s *State) serves(n uint8) bool {
	p := &s.nodes[n]
	return !p.down && s.owns(n) && p.store.kind == live && p.mode == serving
}

// linked reports whether two nodes reach each other and the leader.
func (s *State) linked(n, m uint8) bool {
	return !s.nodes[n].down && !s.nodes[m].down && s.cut != n && s.cut != m
}

// holds reports whether the owner that an entry names has the partition.
func (s *State) holds(e entry) bool {
	o := &s.nodes[home(e.owner)]
	return o.volume == e.owner && o.store.kind == live && o.store.epoch == e.since
}

// home is the node that has a volume, or had it.
func home(volume uint8) uint8 {
	if volume == S2 {
		return S
	}
	return volume
}

func (p store) len() uint8             { return uint8(bits.Len16(p.records)+1) / 2 }
func (p store) message(at uint8) uint8 { return uint8(p.records>>(2*at)) & 3 }

// unacked are the messages of all records from one offset on that are not acked.
func (p store) unacked(from uint8) (set uint8) {
	for at := from; at < p.len(); at++ {
		if p.acked>>at&1 == 0 {
			set |= 1 << p.message(at)
		}
	}
	return set
}

func below(end uint8) uint8 { return 1<<end - 1 }

func list(set uint8) string {
	text := ""
	for ; set != 0; set &= set - 1 {
		text += fmt.Sprintf(" m%d", bits.TrailingZeros8(set))
	}
	return text
}

// tidy forgets what can no longer matter, so that equal worlds compare equal.
func (w World) tidy(s State) State {
	oldest := s.last
	for n := range w.Nodes {
		oldest = min(oldest, s.nodes[n].seen)
	}
	if oldest > 0 {
		copy(s.log[:], s.log[oldest:])
		clear(s.log[s.last-oldest+1:])
		s.last -= oldest
		for n := range w.Nodes {
			s.nodes[n].seen -= oldest
		}
	}
	t := s.truth()
	for _, p := range []*proposal{&s.flip, &s.force} {
		if w.FlipNamesEpoch && (p.epoch != t.epoch || t.target == nobody) {
			*p = proposal{}
		}
	}
	s.dead = s.dead && t.target != nobody
	return s
}
