// Package move models the partition move protocol of package cluster/move and checks it under every
// interleaving.
//
// Node S owns the partition initially; D and E may receive it. Node I only accepts messages,
// keeping them in its WAL until an owner confirms that they are stored. Raft is a list of entries
// that each node applies at its own pace. Any request between nodes may be delayed indefinitely or
// lost.
//
// The model checks that two nodes never grant leases at once, and that an ack persists except after
// a crash or a promotion that had not read it. Once faults stop, all accepted messages are
// delivered, the partition is served and old copies are removed. Only messages held solely by a
// lost volume may be lost.
//
// With -v, the tests print the shortest failing trace without each rule.
//
// The implementation differs in two ways. A model node has room for only one copy, so TailFirst
// makes it wait, whereas the code gives each copy its own directory. Any model node may succeed a
// lost volume, whereas in the code the successor is the same node's new volume. The model omits
// clocks, nonces, retention, deleted topics and disk corruption. Change the model first when
// changing the protocol.
package move

import (
	"fmt"
	"math/bits"
	"strings"
)

// Rules are the design rules. Each can be disabled to show why it is needed.
type Rules struct {
	FreezeFirst       bool // the final read happens under a freeze
	OnlyEntriesThaw   bool // a freeze never times out; only an entry with a higher epoch ends it
	StopAcks          bool // the source rejects acks from the final read on
	NoteMove          bool // it persists the move before responding, so a restart remembers it
	RequestNamesEpoch bool // it serves only requests for the move that its replica shows

	Fence          bool // a source that loses the leader stops serving before the two minutes are up
	EntryEndsFence bool // ... and serves again only after an entry with a higher epoch
	FlipNamesEpoch bool // a flip or promotion is void when the epoch has changed
	CopyOfThisMove bool // ... and hands over only what was copied in this epoch
	SyncFirst      bool // ... and is proposed when the copy is durable
	KeepCopy       bool // ... and the copy is then kept until Raft has decided
	WholeCopy      bool // a copy is promoted only if it once reached the end of the source
	WaitForDead    bool // a move is not cancelled while its source is silent
	CutAcks        bool // a new owner forgets acks above the end of its copy

	ReplayTail     bool // a node with an old copy re-ingests what the new owner did not get
	EndInEntry     bool // ... namely everything past the end of the copy at its promotion
	AllEnds        bool // ... or above the lowest end, if there were more promotions since
	TailFirst      bool // ... before it takes a new copy of the partition
	AskBeforeDrop  bool // ... and only when the owner confirms that it has the partition
	QuarantineLast bool // ... and quarantines the old copy only afterwards

	NameVolumes            bool // entries name volumes: a node that lost its volume is a different node
	SuccessorByEntry       bool // if that was the owner, an entry with a higher epoch names its successor
	SuccessorProvesNothing bool // ... and relies on none of its records: its end is 0
}

// World is the model for one set of rules and bounds.
type World struct {
	Rules
	Bounds
}

// Bounds limit how many nodes may own the partition and how often each event may happen.
type Bounds struct{ Nodes, Messages, Moves, Crashes, Cuts, LostResponses, Wipes, Deaths uint8 }

// Volumes, and the nodes that hold them. S2 is S's new volume after it loses the first.
const (
	S = iota
	D
	E
	I
	S2
	nobody
)

var names = [...]string{"S", "D", "E", "I", "the new S", "nobody"}

// entry is a Raft entry naming the partition's owner and move target.
type entry struct {
	epoch, owner, target uint8
	since                uint8 // the epoch in which this owner got it
}

// The phases of a partition at its owner.
const (
	serving = iota
	fenced  // it has lost the leader: no commits, no leases
	frozen  // the target asked for it: no commits, no leases
	stopped // the final read was served, or the leases are forgotten: no acks either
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

// store is a node's copy of the partition: two bits per record and one per ack.
type store struct {
	kind, epoch uint8
	acked       uint8
	records     uint16
}

type node struct {
	volume  uint8
	down    bool
	gone    bool  // it will never restart, and the others do not know
	seen    uint8 // the last entry that it has applied
	mode    uint8
	note    uint8 // the epoch that releases it from the move it persisted; 0: none
	ingress uint8 // messages that it has accepted and not yet delivered to an owner
	store   store
}

// proposal is a Raft proposal in flight to the leader.
type proposal struct {
	made       bool
	epoch, end uint8
}

// State is the global state.
type State struct {
	log         [8]entry
	last        uint8
	ends        [8]uint8 // by epoch: the length of the copy of an owner that took over by force
	nodes       [3]node
	ingress     uint8 // I's WAL
	cut         uint8 // the node cut off from the leader and its peers; I and consumers still reach it
	dead        bool  // the owner was silent for two minutes, by both clocks
	flip, force proposal

	accepted, done, excused uint8 // message sets: acknowledged with 202; acked; lost with a volume
	settled                 uint8 // records whose ack must persist
	left                    Bounds
}

const all = 15 // the owner has everything its predecessor had

// Start returns an empty partition owned by S.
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

// Broken detects two active owners, lost acks and unexplained duplicates.
func (w World) Broken(s State) string {
	o := home(s.truth().owner)
	for n := range w.Nodes {
		for m := range n {
			if s.serves(n) && s.serves(m) {
				return names[m] + " and " + names[n] + " both grant leases"
			}
		}
	}
	records := s.nodes[o].store
	if s.serves(o) && s.settled&^records.acked != 0 {
		return names[o] + " redelivers an acked message"
	}
	calm := w.Bounds
	calm.Moves = s.left.Moves
	if s.left == calm && int(records.len()) > bits.OnesCount8(s.accepted) {
		return "a message is stored twice although nothing failed"
	}
	return ""
}

// Good reports whether the partition is served, with no move, old copy or undelivered message.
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

// Steps emits every enabled step.
func (w World) Steps(s State, emit func(State, bool, string)) {
	out := func(to State, fault bool, desc string) { emit(w.normalize(to), fault, desc) }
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
		w.succeed(s, n, out)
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

// serves reports whether a node accepts commits and grants leases.
func (s *State) serves(n uint8) bool {
	p := &s.nodes[n]
	return !p.down && s.owns(n) && p.store.kind == live && p.mode == serving
}

// linked reports whether two nodes can reach each other and the leader.
func (s *State) linked(n, m uint8) bool {
	return !s.nodes[n].down && !s.nodes[m].down && s.cut != n && s.cut != m
}

// holds reports whether the owner that an entry names has the partition.
func (s *State) holds(e entry) bool {
	o := &s.nodes[home(e.owner)]
	return o.volume == e.owner && o.store.kind == live && o.store.epoch == e.since
}

// home returns the node that holds, or held, a volume.
func home(volume uint8) uint8 {
	if volume == S2 {
		return S
	}
	return volume
}

func (p store) len() uint8             { return uint8(bits.Len16(p.records)+1) / 2 }
func (p store) message(at uint8) uint8 { return uint8(p.records>>(2*at)) & 3 }

// unacked returns the set of messages in unacked records at or after from.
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

// normalize drops state that can no longer matter, so that equivalent states compare equal.
func (w World) normalize(s State) State {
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
