package voter

import (
	"slices"

	"narad/sim/internal/modelcheck"
)

// member: an empty server at machine b has found the leader and wants to be in. One change of the
// members at a time, and none before the leader has committed something in its term.
func (w world) member(s State, a, b int, emit modelcheck.Emit[State]) {
	v, id := &s.at[a], s.at[b].id
	conf, at := v.members()
	if v.leads == 0 || has(conf.voters, id) || v.size == longest || v.committed < at ||
		v.committed == 0 || v.log[v.committed-1].term != v.term {
		return
	}
	if !w.meet(&s, a, b) {
		return
	}
	old := uint8(1) << ((id + machines) % (2 * machines))
	what := "leader $a adds the new server of machine $b without a vote"
	switch {
	case w.RemoveOld && (conf.voters|conf.guests)&old != 0:
		conf.voters, conf.guests = conf.voters&^old, conf.guests&^old
		what = "leader $a removes the old server of machine $b"
	case !has(conf.guests, id):
		conf.guests |= 1 << id
	case w.CaughtUp && v.match[id] < v.size:
		return
	default:
		conf.guests, conf.voters = conf.guests&^(1<<id), conf.voters|1<<id
		what = "leader $a gives the new server of machine $b a vote"
	}
	if conf.voters == 0 {
		return
	}
	conf.term = v.term
	w.add(&s, a, conf)
	emit(s, what, a+1, b+1)
}

// askEmpty: an empty machine asks another one whether it is empty, too, and which server it is.
func (w world) askEmpty(s State, a, b int, emit modelcheck.Emit[State]) {
	v, other := &s.at[a], &s.at[b]
	if v.size == 0 && other.size == 0 && v.empty[b] != other.id+1 {
		v.empty[b] = other.id + 1
		emit(s, "machine $a hears from machine $b that it is empty", a+1, b+1)
	}
}

// begin: an empty machine writes the first entry of a new cluster.
func (w world) begin(s State, a int, emit modelcheck.Emit[State]) {
	v := &s.at[a]
	if v.size > 0 || v.term > 0 || w.OneBegins && a != 0 {
		return
	}
	conf := entry{term: 1, what: configuration, voters: 1 << v.id}
	for _, id := range v.empty {
		if id > 0 {
			conf.voters |= 1 << (id - 1)
		}
	}
	if count(conf.voters) == machines || !w.AllEmpty {
		v.term, v.log[0], v.size, v.empty = 1, conf, 1, [machines]uint8{}
		emit(s, "machine $a begins a cluster of $b servers", a+1, int(count(conf.voters)))
	}
}

// fresh puts an empty volume into machine a.
func (w world) fresh(s *State, a int) {
	id := s.at[a].id
	if w.NewID {
		id = uint8(a + machines)
	}
	s.at[a] = volume{id: id}
}

// lose: a volume is lost; the machine starts with an empty one. Each machine has that once, and the
// operator lets it happen to one machine at a time: volumes are replaced, or hosts, one by one.
func (w world) lose(s State, a int, emit modelcheck.Emit[State]) {
	if count(s.lost) >= w.Lost || has(s.lost, uint8(a)) || s.lost != 0 && !w.ready(&s) {
		return
	}
	s.lost |= 1 << a
	if w.Back > 0 {
		s.aside, s.owner = s.at[a].asleep(), uint8(a)+1
	}
	w.fresh(&s, a)
	emit(s, "the volume of machine $a is lost, it starts with an empty one", a+1, 0)
}

// back: it was not lost, only not mounted.
func (w world) back(s State, a int, emit modelcheck.Emit[State]) {
	if w.Back > 0 && int(s.owner) == a+1 {
		s.at[a], s.aside, s.owner = s.aside, volume{}, 0
		emit(s, "machine $a starts with its first volume again", a+1, 0)
	}
}

// ready: do all machines say that they are ready? Then the next volume may go.
func (w world) ready(s *State) bool {
	all := uint8(0)
	for m := range s.at {
		all |= 1 << s.at[m].id
	}
	confirmed := volume{size: s.confirms, log: s.confirmed}
	conf, _ := confirmed.members()
	if s.confirms == 0 || w.Ready != HasData && conf.voters != all {
		return false
	}
	for m := range s.at {
		own, _ := s.at[m].members()
		if w.Ready != HasVote && s.at[m].size < s.confirms || w.Ready == Known && own.voters != all {
			return false
		}
	}
	return true
}

// asleep is what stays of a volume without its process.
func (v volume) asleep() volume {
	v.leads, v.committed, v.match, v.empty = 0, 0, [2 * machines]uint8{}, [machines]uint8{}
	return v
}

// copy: somebody copies a volume while it is in use.
func (w world) copy(s State, a int, emit modelcheck.Emit[State]) {
	if w.Copies > 0 && s.owner == 0 && s.restores == 0 && s.at[a].id < machines {
		s.aside, s.owner = s.at[a].asleep(), uint8(a)+1
		emit(s, "the volume of machine $a is copied", a+1, 0)
	}
}

// restore: the machine starts with that copy.
func (w world) restore(s State, a int, emit modelcheck.Emit[State]) {
	if w.Copies == 0 || int(s.owner) != a+1 || has(s.lost, uint8(a)) || s.lost != 0 && !w.ready(&s) {
		return
	}
	s.restores++
	s.lost |= 1 << a
	if s.at[a] = s.aside; w.Told {
		w.fresh(&s, a)
	} else if w.Marks != None {
		s.at[a].mark = mark{s.at[a].mark.count + 1, 100}
	}
	s.aside, s.owner = volume{}, 0
	for b := range s.at {
		if w.All && b != a && !w.meet(&s, a, b) {
			break
		}
	}
	emit(s, "machine $a starts with the copy of its volume", a+1, 0)
}

// restart: a machine starts again with the volume that it has.
func (w world) restart(s State, a int, emit modelcheck.Emit[State]) {
	if s.restarts < w.Restarts {
		s.restarts++
		s.at[a] = s.at[a].asleep()
		v := &s.at[a]
		v.mark = mark{v.mark.count + 1, s.restarts}
		emit(s, "machine $a restarts", a+1, 0)
	}
}

// wrote counts what a volume writes, for the best mark there could be.
func (w world) wrote(v *volume) {
	if w.Marks == Writes {
		v.mark.count++
	}
}

// meet: two machines connect and show their marks. A machine that shows an older mark than is known
// of it forgets its Raft state and is a new server from then on.
func (w world) meet(s *State, a, b int) bool {
	if w.Marks == None {
		return true
	}
	for _, pair := range [2][2]int{{a, b}, {b, a}} {
		v, known := &s.at[pair[0]], &s.at[pair[1]].seen[pair[0]]
		if v.id >= machines {
			continue
		}
		if v.mark.count < known.count ||
			w.Marks != Lower && v.mark.count == known.count && v.mark.start != known.start {
			w.fresh(s, pair[0])
			return false
		}
		*known = v.mark
	}
	return true
}

// greet: two machines connect and see that one has an older volume than before.
func (w world) greet(s State, a, b int, emit modelcheck.Emit[State]) {
	if a < b && !w.meet(&s, a, b) {
		emit(s, "machines $a and $b meet; one is seen to be an older copy, so a new server", a+1, b+1)
	}
}

// hear: everybody always knows the marks of all.
func (w world) hear(s *State) {
	for a := range s.at {
		for b := range s.at {
			if known := &s.at[b].seen[a]; a != b && s.at[a].id < machines &&
				known.count < s.at[a].mark.count {
				*known = s.at[a].mark
			}
		}
	}
}

// begun: is there a cluster?
func (s *State) begun() bool {
	return slices.ContainsFunc(s.at[:], func(v volume) bool { return v.size > 0 })
}

// electable: can somebody be elected when all machines but one are up and connected?
func (s *State) electable(down int) bool {
	w := world{Rules: Rules{Named: true}}
	for a := range s.at {
		conf, _ := s.at[a].members()
		if a == down || !has(conf.voters, s.at[a].id) {
			continue
		}
		all, votes := s.at, uint8(1)
		me := all[a]
		for b := range all {
			me.term = max(me.term, all[b].term+1)
		}
		for b := range all {
			if b != a && b != down && has(conf.voters, all[b].id) && w.grant(&all[b], &me, a) {
				votes++
			}
		}
		if votes > count(conf.voters)/2 {
			return true
		}
	}
	return false
}
