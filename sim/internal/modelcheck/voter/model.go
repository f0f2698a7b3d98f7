// Package voter models the rules V1 to V5 of internal/metastore/raft, while volumes are lost or
// restored from older copies. Raft itself is coarse but behaves as hashicorp/raft 1.7.3 does. The
// model leaves out snapshots, delayed calls, lost elections and two volumes lost at once.
//
// Three machines. Each has a volume, and each volume belongs to a Raft server. Servers 1 to 3 are
// those of the first volumes, 4 to 6 those of the second ones. A call between two machines is one
// step. A machine that lags, is cut off or down is one that takes no part in the steps.
package voter

import (
	"fmt"

	"narad/sim/internal/modelcheck"
)

const (
	machines = 3
	longest  = 11 // entries in a log
)

// Rules are those of the design. Each can be switched off.
type Rules struct {
	NewID     bool // an empty volume is a new server, not the old one come back
	Named     bool // each message names the server that it is meant for
	RemoveOld bool // the old server is removed before the new one gets a vote
	CaughtUp  bool // a new server gets its vote when it has the whole log
	AllEmpty  bool // a cluster begins only when all initial members say that they are empty
	OneBegins bool // only the first initial member begins it
	Ready     Ready
	// the operator declares that a volume is an older copy: it begins as a new server
	Told  bool
	Marks Marks
	All   bool // and everybody always hears of the marks of all at once, which is too good
}

// Ready is when a machine with a new volume reports that it is ready.
type Ready uint8

const (
	HasData Ready = iota // it shows everything that is confirmed, as all others do
	HasVote              // the entry that gives it a vote is committed
	Known                // and everybody has that entry
)

// Marks is what a volume carries so that the others see that it is an older copy.
type Marks uint8

const (
	None   Marks = iota
	Lower        // the number of its starts; a lower one than known gives it away
	Equal        // as before, with a random number for each start: a second start 7 does, too
	Writes       // the number of everything it ever wrote: the best mark there could be
)

// Bounds keep the world small.
type Bounds struct {
	Term, Topics       uint8
	Lost, Back, Copies uint8 // volumes lost, lost ones that turn up again, older copies
	Restarts           uint8
}

// entry is one of the log. Raft compares terms only; the model sees when contents differ.
type entry struct {
	term, what     uint8
	voters, guests uint8 // sets of servers, of a configuration entry
}

const (
	nothing = iota // the first entry of each leader
	configuration
	topic // and above: one for each
)

type mark struct{ count, start uint8 }

// volume is what a machine has on disk, and below that what it has in memory.
type volume struct {
	id, term, voted uint8 // voted: machine + 1. Raft notes the address, not the server
	size            uint8
	log             [longest]entry
	mark            mark
	seen            [machines]mark // the highest mark of each other

	leads, committed uint8
	// of a leader: the end of the log that each server has reported
	match [2 * machines]uint8
	empty [machines]uint8 // of an empty one: server + 1 of each server that answered "empty"
}

// State is the world.
type State struct {
	at    [machines]volume
	aside volume // an older copy of the volume of machine owner-1, or the one that it lost
	owner uint8

	lost, topics, restarts, restores uint8
	confirmed                        [longest]entry // all entries that were ever committed
	confirms                         uint8
	wrong                            uint8
}

var wrongs = []string{"",
	"a confirmed change is lost, or there are two clusters",
	"two servers think that they have the same log, and they do not",
	"all machines are up and connected, and nobody can be elected",
	"all machines are ready, and nobody can be elected when one is down",
}

// Model returns the protocol. Fresh: begins with three empty volumes, else with a cluster at work.
func Model(r Rules, b Bounds, fresh bool) modelcheck.Protocol[State] {
	var s State
	for m := range s.at {
		s.at[m].id = uint8(m)
		if !fresh {
			s.at[m].term, s.at[m].size = 2, 2
			s.at[m].log = [longest]entry{{1, configuration, 1<<machines - 1, 0}, {2, nothing, 0, 0}}
		}
	}
	if !fresh {
		s.at[0].leads, s.at[0].committed = 1, 2
		for m := range s.at {
			s.at[0].match[m] = 2
		}
		s.confirmed, s.confirms = s.at[0].log, 2
	}
	w := world{r, b}
	return modelcheck.Protocol[State]{First: s, Steps: w.next, Wrong: func(s State) string {
		if s.wrong == 0 && s.begun() && !s.electable(-1) {
			s.wrong = 3
		}
		for down := 0; s.wrong == 0 && down < machines; down++ {
			if w.ready(&s) && !s.electable(down) {
				s.wrong = 4
			}
		}
		return wrongs[s.wrong]
	}}
}

// names lists the machines of a set.
func names(set uint8) (text string) {
	for m := range uint8(machines) {
		if has(set, m) {
			text += fmt.Sprintf(" %d", m+1)
		}
	}
	return text
}

var elected = func() (texts [1 << machines]string) {
	for set := range texts {
		texts[set] = "machine $a is elected, with the votes of itself and of" + names(uint8(set))
	}
	texts[0] = "machine $a is elected, with its own vote only"
	return texts
}()

type world struct {
	Rules
	Bounds
}

func (w world) next(s State, tell modelcheck.Emit[State]) {
	emit := func(to State, what string, a, b int) {
		if w.All {
			w.hear(&to)
		}
		tell(to, what, a, b)
	}
	for a := range machines {
		w.stand(s, a, emit)
		w.create(s, a, emit)
		for b := range machines {
			if a != b {
				w.greet(s, a, b, emit)
				w.replicate(s, a, b, emit)
				w.member(s, a, b, emit)
				w.askEmpty(s, a, b, emit)
			}
		}
		w.begin(s, a, emit)
		w.lose(s, a, emit)
		w.back(s, a, emit)
		w.copy(s, a, emit)
		w.restore(s, a, emit)
		w.restart(s, a, emit)
	}
}
