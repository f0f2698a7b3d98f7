package voter

import (
	"narad/sim/internal/modelcheck"
)

// members returns a log's latest configuration, which applies whether or not it is committed.
func (v *volume) members() (e entry, at uint8) {
	for i := v.size; i > 0; i-- {
		if v.log[i-1].what == configuration {
			return v.log[i-1], i
		}
	}
	return entry{}, 0
}

func (v *volume) last() uint8 {
	if v.size == 0 {
		return 0
	}
	return v.log[v.size-1].term
}

func has(set, id uint8) bool { return set&(1<<id) != 0 }

func count(set uint8) (n uint8) {
	for ; set != 0; set &= set - 1 {
		n++
	}
	return n
}

// campaign: a machine without a leader requests votes. The model includes only elections won by a
// bare majority, each as a single step.
func (w world) campaign(s State, a int, emit modelcheck.Emit[State]) {
	conf, _ := s.at[a].members()
	if !has(conf.voters, s.at[a].id) || s.at[a].term >= w.Term || s.at[a].size == longest {
		return
	}
	need := count(conf.voters)/2 + 1
	for asked := range uint8(1 << machines) { // the others that take part
		if has(asked, uint8(a)) || count(asked) != need-1 {
			continue
		}
		to, votes, known := s, uint8(1), true
		for b := range machines {
			known = known && (!has(asked, uint8(b)) || w.meet(&to, a, b))
		}
		me := &to.at[a]
		me.term, me.voted, me.leads = me.term+1, uint8(a)+1, 0
		w.wrote(me)
		for b := range machines {
			if known && has(asked, uint8(b)) && w.reaches(conf.voters, &to.at[b], b) &&
				w.grant(&to.at[b], me, a) {
				votes++
			}
		}
		if votes == need {
			w.lead(&to, a)
			emit(to, elected[asked], a+1, 0)
		}
	}
}

// reaches reports whether, from the caller's point of view, a server in set is at machine b.
// Servers are known by address, so unless messages name the server, whoever has the address now
// responds for it.
func (w world) reaches(set uint8, at *volume, b int) bool {
	if w.Named {
		return has(set, at.id)
	}
	return has(set, uint8(b)) || has(set, uint8(b+machines))
}

// grant is hashicorp/raft's requestVote: it checks that the candidate is a voter, but not that the
// recipient is. A server without a configuration votes for anybody.
func (w world) grant(v, candidate *volume, a int) bool {
	conf, known := v.members()
	if (known > 0 && !has(conf.voters, candidate.id)) || v.term > candidate.term {
		return false
	}
	if v.term == candidate.term && v.voted != 0 {
		return v.voted == uint8(a)+1
	}
	longerLog := v.last() == candidate.last() && v.size > candidate.size
	if v.last() > candidate.last() || longerLog {
		return false
	}
	v.term, v.voted, v.leads = candidate.term, uint8(a)+1, 0
	w.wrote(v)
	return true
}

// lead: the new leader writes an empty entry of its term.
func (w world) lead(s *State, a int) {
	v := &s.at[a]
	v.leads, v.committed, v.match = 1, 0, [2 * machines]uint8{}
	w.add(s, a, entry{term: v.term, what: nothing})
}

// add: a leader writes an entry to its own log.
func (w world) add(s *State, a int, e entry) {
	v := &s.at[a]
	v.log[v.size] = e
	v.size++
	v.match[v.id] = v.size
	w.wrote(v)
	w.commit(s, a)
}

// commit: an entry is committed once a majority of the latest configuration has it and it is from
// the leader's own term. It is then confirmed to clients.
func (w world) commit(s *State, a int) {
	v := &s.at[a]
	conf, _ := v.members()
	for n := v.size; n > v.committed && v.log[n-1].term == v.term; n-- {
		have := uint8(0)
		for id := range uint8(2 * machines) {
			if has(conf.voters, id) && v.match[id] >= n {
				have++
			}
		}
		if have <= count(conf.voters)/2 {
			continue
		}
		v.committed = n
		for i := range n {
			if i < s.confirms && s.confirmed[i] != v.log[i] && s.confirmed[i].what != nothing {
				s.wrong = 1
			}
			s.confirmed[i] = v.log[i]
		}
		s.confirms = max(s.confirms, n)
		return
	}
}

// create: a client creates a topic.
func (w world) create(s State, a int, emit modelcheck.Emit[State]) {
	v := &s.at[a]
	if v.leads == 1 && s.topics < w.Topics && v.size < longest {
		s.topics++
		w.add(&s, a, entry{term: v.term, what: topic + s.topics})
		emit(s, "leader $a appends the creation of topic $b", a+1, int(s.topics))
	}
}

// replicate: a leader sends its whole log to the server that it thinks is at machine b.
func (w world) replicate(s State, a, b int, emit modelcheck.Emit[State]) {
	from, to := &s.at[a], &s.at[b]
	conf, _ := from.members()
	all := conf.voters | conf.nonvoters
	if from.leads == 0 || !w.reaches(all, to, b) || !w.meet(&s, a, b) {
		return
	}
	if to.term > from.term {
		from.term, from.voted, from.leads = to.term, 0, 0
		emit(s, "leader $a learns of a newer term from machine $b", a+1, b+1)
		return
	}
	before := *to
	if to.term < from.term {
		to.term, to.voted = from.term, 0
	}
	to.leads, to.empty = 0, [machines]uint8{}
	same := uint8(0)
	for same < min(to.size, from.size) && to.log[same].term == from.log[same].term {
		if to.log[same] != from.log[same] {
			s.wrong = 2
		}
		same++
	}
	if same < from.size { // otherwise it already has all of it, and maybe more
		to.log, to.size = from.log, from.size
	}
	if to.term != before.term || to.log != before.log {
		w.wrote(to)
	}
	id := to.id
	if !has(all, id) { // it responds on behalf of the server that used to have this address
		id = (id + machines) % (2 * machines)
	}
	from.match[id] = max(from.match[id], from.size)
	w.commit(&s, a)
	emit(s, "leader $a sends its log to machine $b", a+1, b+1)
}
