package voter

import (
	"slices"

	"narad/sim/internal/modelcheck"
)

// member: an empty server on machine b asks the leader to join. Configuration changes happen one at
// a time, and not before the leader has committed an entry in its term.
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
	case w.RemoveOld && (conf.voters|conf.nonvoters)&old != 0:
		conf.voters, conf.nonvoters = conf.voters&^old, conf.nonvoters&^old
		what = "leader $a removes the old server of machine $b"
	case !has(conf.nonvoters, id):
		conf.nonvoters |= 1 << id
	case w.CaughtUp && v.match[id] < v.size:
		return
	default:
		conf.nonvoters, conf.voters = conf.nonvoters&^(1<<id), conf.voters|1<<id
		what = "leader $a gives the new server of machine $b a vote"
	}
	if conf.voters == 0 {
		return
	}
	conf.term = v.term
	w.add(&s, a, conf)
	emit(s, what, a+1, b+1)
}

// askEmpty: an empty machine asks another whether it is empty too, and which server it is.
func (w world) askEmpty(s State, a, b int, emit modelcheck.Emit[State]) {
	v, other := &s.at[a], &s.at[b]
	if v.size == 0 && other.size == 0 && v.empty[b] != other.id+1 {
		v.empty[b] = other.id + 1
		emit(s, "machine $a learns that machine $b is empty", a+1, b+1)
	}
}

// bootstrap: an empty machine writes the first entry of a new cluster.
func (w world) bootstrap(s State, a int, emit modelcheck.Emit[State]) {
	v := &s.at[a]
	if v.size > 0 || v.term > 0 || (w.OneBegins && a != 0) {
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
		emit(s, "machine $a bootstraps a cluster of $b servers", a+1, int(count(conf.voters)))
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

// lose: a volume is lost and the machine restarts with an empty one. This happens at most once per
// machine, and to one machine at a time, as when an operator replaces volumes or hosts in turn.
func (w world) lose(s State, a int, emit modelcheck.Emit[State]) {
	if count(s.lost) >= w.Lost || has(s.lost, uint8(a)) || (s.lost != 0 && !w.ready(&s)) {
		return
	}
	s.lost |= 1 << a
	if w.Back > 0 {
		s.saved, s.owner = s.at[a].persistent(), uint8(a)+1
	}
	w.fresh(&s, a)
	emit(s, "the volume of machine $a is lost, it starts with an empty one", a+1, 0)
}

// back: the volume was not lost after all, only unmounted.
func (w world) back(s State, a int, emit modelcheck.Emit[State]) {
	if w.Back > 0 && int(s.owner) == a+1 {
		s.at[a], s.saved, s.owner = s.saved, volume{}, 0
		emit(s, "machine $a starts with its first volume again", a+1, 0)
	}
}

// ready reports whether all machines report readiness, after which the next volume may be lost.
func (w world) ready(s *State) bool {
	all := uint8(0)
	for m := range s.at {
		all |= 1 << s.at[m].id
	}
	confirmed := volume{size: s.confirms, log: s.confirmed}
	conf, _ := confirmed.members()
	if s.confirms == 0 || (w.Ready != HasData && conf.voters != all) {
		return false
	}
	for m := range s.at {
		own, _ := s.at[m].members()
		if (w.Ready != HasVote && s.at[m].size < s.confirms) || (w.Ready == Known && own.voters != all) {
			return false
		}
	}
	return true
}

// persistent returns the part of a volume that survives its process.
func (v volume) persistent() volume {
	v.leads, v.committed, v.match, v.empty = 0, 0, [2 * machines]uint8{}, [machines]uint8{}
	return v
}

// copy: somebody copies a volume while it is in use.
func (w world) copy(s State, a int, emit modelcheck.Emit[State]) {
	if w.Copies > 0 && s.owner == 0 && s.restores == 0 && s.at[a].id < machines {
		s.saved, s.owner = s.at[a].persistent(), uint8(a)+1
		emit(s, "the volume of machine $a is copied", a+1, 0)
	}
}

// restore: the machine starts with that copy.
func (w world) restore(s State, a int, emit modelcheck.Emit[State]) {
	if w.Copies == 0 || int(s.owner) != a+1 || has(s.lost, uint8(a)) || (s.lost != 0 && !w.ready(&s)) {
		return
	}
	s.restores++
	s.lost |= 1 << a
	s.at[a] = s.saved
	if w.Notified {
		w.fresh(&s, a)
	} else if w.Marks != None {
		s.at[a].mark = mark{s.at[a].mark.count + 1, 100}
	}
	s.saved, s.owner = volume{}, 0
	for b := range s.at {
		if w.All && b != a && !w.meet(&s, a, b) {
			break
		}
	}
	emit(s, "machine $a starts with the copy of its volume", a+1, 0)
}

// restart: a machine restarts with its current volume.
func (w world) restart(s State, a int, emit modelcheck.Emit[State]) {
	if s.restarts < w.Restarts {
		s.restarts++
		s.at[a] = s.at[a].persistent()
		v := &s.at[a]
		v.mark = mark{v.mark.count + 1, s.restarts}
		emit(s, "machine $a restarts", a+1, 0)
	}
}

// wrote counts a volume's writes, for the Writes mark.
func (w world) wrote(v *volume) {
	if w.Marks == Writes {
		v.mark.count++
	}
}

// meet: two machines connect and exchange marks. A machine whose mark is older than its peer
// remembers discards its Raft state and becomes a new server.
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
			(w.Marks != Lower && v.mark.count == known.count && v.mark.start != known.start) {
			w.fresh(s, pair[0])
			return false
		}
		*known = v.mark
	}
	return true
}

// handshake: two machines connect and find that one has an older volume than before.
func (w world) handshake(s State, a, b int, emit modelcheck.Emit[State]) {
	if a < b && !w.meet(&s, a, b) {
		emit(s, "machines $a and $b connect; one is found to be an older copy and becomes a new server", a+1, b+1)
	}
}

// shareMarks gives every machine all current marks.
func (w world) shareMarks(s *State) {
	for a := range s.at {
		for b := range s.at {
			if known := &s.at[b].seen[a]; a != b && s.at[a].id < machines &&
				known.count < s.at[a].mark.count {
				*known = s.at[a].mark
			}
		}
	}
}

// bootstrapped reports whether a cluster exists.
func (s *State) bootstrapped() bool {
	return slices.ContainsFunc(s.at[:], func(v volume) bool { return v.size > 0 })
}

// electable reports whether a leader can be elected while all machines except down are up and
// connected.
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
