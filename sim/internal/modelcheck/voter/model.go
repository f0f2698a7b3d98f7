// Package voter models rules V1 to V5 of internal/metastore/raft while volumes are lost or restored
// from older copies. Raft is modelled coarsely but behaves like hashicorp/raft 1.7.3. The model
// omits snapshots, delayed RPCs, lost elections and the loss of two volumes at once.
//
// There are three machines. Each has a volume, and each volume belongs to a Raft server: servers 1
// to 3 to the original volumes, 4 to 6 to their replacements. An RPC is one step. A machine that
// lags, is partitioned or is down simply takes no steps.
package voter

import (
	"fmt"

	"narad/sim/internal/modelcheck"
)

const (
	machines = 3
	longest  = 11 // entries in a log
)

// Rules are the design rules. Each can be disabled.
type Rules struct {
	NewID     bool // an empty volume is a new server, not the old one returning
	Named     bool // each message names its intended server
	RemoveOld bool // the old server is removed before the new one gets a vote
	CaughtUp  bool // a new server gets its vote only once it has the whole log
	AllEmpty  bool // a cluster bootstraps only when all initial members report that they are empty
	OneBegins bool // only the first initial member bootstraps it
	Ready     Ready
	// the operator declares a volume to be an older copy, and it starts as a new server
	Notified bool
	Marks    Marks
	All      bool // idealized: every machine learns all marks immediately
}

// Ready selects when a machine with a new volume reports readiness.
type Ready uint8

const (
	HasData Ready = iota // it has applied everything confirmed, as have all the others
	HasVote              // the entry that gives it a vote is committed
	Known                // and every machine has that entry
)

// Marks selects what a volume carries to let others detect that it is an older copy.
type Marks uint8

const (
	None   Marks = iota
	Lower        // its start count; a count below the known one gives it away
	Equal        // plus a random number per start, so that a repeated count does too
	Writes       // its total write count: the best possible mark
)

// Bounds keep the state space small.
type Bounds struct {
	Term, Topics       uint8
	Lost, Back, Copies uint8 // lost volumes, lost volumes that reappear, and older copies
	Restarts           uint8
}

// entry is a log entry. Raft compares only terms; the model also notices differing contents.
type entry struct {
	term, what        uint8
	voters, nonvoters uint8 // server sets of a configuration entry
}

const (
	nothing = iota // the first entry of each leader
	configuration
	topic // and above: one value per topic
)

type mark struct{ count, start uint8 }

// volume is a machine's persistent state, followed by its volatile state.
type volume struct {
	id, term, voted uint8 // voted: machine + 1, because Raft records the address, not the server
	size            uint8
	log             [longest]entry
	mark            mark
	seen            [machines]mark // the highest mark seen from each other machine

	leads, committed uint8
	// leader only: the log length that each server has reported
	match [2 * machines]uint8
	empty [machines]uint8 // empty volume only: server + 1 for each server that reported being empty
}

// State is the global state.
type State struct {
	at    [machines]volume
	saved volume // an older copy of machine owner-1's volume, or the volume it lost
	owner uint8

	lost, topics, restarts, restores uint8
	confirmed                        [longest]entry // all entries that were ever committed
	confirms                         uint8
	wrong                            uint8
}

var wrongs = []string{"",
	"a confirmed change is lost, or there are two clusters",
	"two servers wrongly believe that their logs match",
	"all machines are up and connected, but no leader can be elected",
	"all machines are ready, but no leader can be elected when one is down",
}

// Model returns the protocol. It starts with three empty volumes if fresh is set, and with a
// running cluster otherwise.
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
		if s.wrong == 0 && s.bootstrapped() && !s.electable(-1) {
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
		texts[set] = "machine $a is elected, with its own vote and those of" + names(uint8(set))
	}
	texts[0] = "machine $a is elected, with its own vote only"
	return texts
}()

type world struct {
	Rules
	Bounds
}

func (w world) next(s State, notify modelcheck.Emit[State]) {
	emit := func(to State, what string, a, b int) {
		if w.All {
			w.shareMarks(&to)
		}
		notify(to, what, a, b)
	}
	for a := range machines {
		w.campaign(s, a, emit)
		w.create(s, a, emit)
		for b := range machines {
			if a != b {
				w.handshake(s, a, b, emit)
				w.replicate(s, a, b, emit)
				w.member(s, a, b, emit)
				w.askEmpty(s, a, b, emit)
			}
		}
		w.bootstrap(s, a, emit)
		w.lose(s, a, emit)
		w.back(s, a, emit)
		w.copy(s, a, emit)
		w.restore(s, a, emit)
		w.restart(s, a, emit)
	}
}
