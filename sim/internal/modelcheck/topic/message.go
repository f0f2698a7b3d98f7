package topic

import (
	"narad/sim/internal/modelcheck"
)

// accept: a node writes a message to its WAL and responds with 202.
func (w world) accept(s State, n int, emit modelcheck.Emit[State]) {
	if s.m.where != nowhere {
		return
	}
	e := s.shows(n)
	take := func(s State, topic, provisional uint8) {
		s.m = message{ingress, uint8(n), topic, provisional, s.acked, s.last}
		emit(s, "node $a accepts a message for incarnation $b: 202", n+1, int(topic))
	}
	if e.topic != 0 {
		take(s, e.topic, s.expired>>n&1)
		return
	}
	if now := s.log[s.last].topic; w.Ask && now != 0 {
		take(s, now, 0)
		return
	}
	s.wrong = 3
	for _, e := range s.log[s.acked : s.last+1] {
		if e.topic == 0 {
			s.wrong = 0
		}
	}
	emit(s, "node $a does not know the topic: 404", n+1, 0)
}

// leader returns the entries that a leader may report as its last. A deposed leader that does not
// know it yet reports an old one.
func (w world) leader(s *State) (views []uint8) {
	if w.Verified {
		return []uint8{s.last}
	}
	for i := range s.last + 1 {
		views = append(views, i)
	}
	return views
}

// over returns the incarnations that a leader may see when it confirms to node n that incarnation t
// has ended.
func (w world) over(s *State, n int, t uint8) (topics []uint8) {
	views := []uint8{s.applied[n]} // the node asks nobody
	if w.Confirm {
		views = w.leader(s)
	}
	for _, i := range views {
		if s.log[i].topic != t && (!w.Caught || s.applied[n] >= i) {
			topics = append(topics, s.log[i].topic)
		}
	}
	return topics
}

// commit: the owner moves the message from a WAL into its partition.
func (w world) commit(s State, emit modelcheck.Emit[State]) {
	topic := s.shows(0).topic
	if s.m.where != ingress || topic == 0 || !has(s.dirs, topic) || w.List && !has(s.made, topic) ||
		w.Checked && topic != s.m.topic {
		return
	}
	s.m.where, s.m.topic, s.m.provisional = partition, topic, s.m.provisional&s.expired
	s.wrong = 2
	for _, e := range s.log[:s.m.hi+1] {
		if e.topic == topic {
			s.wrong = 0
		}
	}
	emit(s, "the owner commits the message to incarnation $a", int(topic), 0)
}

// clean: a node finds that the incarnation of a message in its WAL is gone.
func (w world) clean(s State, emit modelcheck.Emit[State]) {
	n := int(s.m.node)
	if s.m.where == ingress && s.shows(n).topic != s.m.topic {
		w.drop(s, n, func(to State) { emit(to, "node $a discards the message", n+1, 0) },
			func(to State) { emit(to, "node $a redirects the message to incarnation $b", n+1, int(to.m.topic)) })
	}
}

// drop decides what becomes of the message when node n thinks that its incarnation is gone.
func (w world) drop(s State, n int, dropped, moved func(State)) {
	for _, now := range w.over(&s, n, s.m.topic) {
		to, young := s, s.log[s.m.hi].topic == now
		if s.m.provisional == 1 && now != 0 && (w.Back == Follow || w.Back == ByAge && young) {
			to.m.where, to.m.node, to.m.topic, to.m.provisional = ingress, uint8(n), now, 0
			if !w.Strict {
				to.m.hi = s.last // as if it had been accepted now
			}
			moved(to)
			continue
		}
		to.m.where, to.wrong = gone, 1
		for _, e := range s.log[s.m.lo : s.m.hi+1] {
			if e.topic == 0 || e.topic != s.log[s.last].topic {
				to.wrong = 0 // it may have been accepted before that incarnation ended
			}
		}
		dropped(to)
	}
}

// makeDirectory: the owner has a topic whose directory is missing or unlisted. A crash may come
// between the two steps; the restart then goes by what is on disk.
func (w world) makeDirectory(s State, emit modelcheck.Emit[State]) {
	t := s.shows(0).topic
	dir, listed := has(s.dirs, t), has(s.made, t)
	switch {
	case t == 0 || dir && (listed || !w.List):
	case w.List && !listed && dir == w.Order:
		s.made |= 1 << t
		emit(s, "the owner adds incarnation $a to its list", int(t), 0)
	case !dir && !listed:
		if s.dirs |= 1 << t; has(s.broken, t) && s.log[s.last].topic == t {
			s.wrong = 4
		}
		emit(s, "the owner creates the directory of incarnation $a", int(t), 0)
	}
}

// removeDirectory: the owner has a directory for an incarnation that is not in its replica.
func (w world) removeDirectory(s State, emit modelcheck.Emit[State]) {
	for t := uint8(1); t <= s.newest; t++ {
		if s.shows(0).topic == t || !has(s.dirs|s.made, t) || len(w.over(&s, 0, t)) == 0 {
			continue
		}
		if has(s.made, t) && (w.Order || !has(s.dirs, t)) {
			to := s
			to.made &^= 1 << t
			emit(to, "the owner takes incarnation $a off its list", int(t), 0)
			continue
		}
		remove := func(to State) {
			to.dirs &^= 1 << t
			emit(to, "the owner removes the directory of incarnation $a", int(t), 0)
		}
		if s.m.where != partition || s.m.topic != t {
			remove(s)
			continue
		}
		w.drop(s, 0, remove, func(to State) {
			emit(to, "the owner re-ingests the message for incarnation $a", int(to.m.topic), 0)
		})
	}
}

// breakDirectory: the disk loses a directory.
func (w world) breakDirectory(s State, emit modelcheck.Emit[State]) {
	for t := uint8(1); t <= s.newest && s.broken == 0 && w.Broken > 0; t++ {
		if has(s.dirs, t) && (!w.List || has(s.made, t)) {
			to := s
			to.dirs, to.broken = to.dirs&^(1<<t), 1<<t
			if to.m.where == partition && to.m.topic == t {
				to.m.where = gone
			}
			emit(to, "the disk loses the directory of incarnation $a", int(t), 0)
		}
	}
}
