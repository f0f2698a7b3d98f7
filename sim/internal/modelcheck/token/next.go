package token

// Start returns the state with no requests and no records.
func (w *World) Start() State { return State{} }

// Next emits every enabled step.
func (w *World) Next(s State, describe bool, emit func(State, string, string)) {
	r := &run{World: w, describe: describe}
	step := func(possible bool, what func()) {
		if !possible {
			return
		}
		r.State, r.desc, r.wrong = s, "", ""
		what()
		if w.Twins {
			r.sortTwins()
		}
		if r.wrong == "" && !w.Timed {
			r.wrong = r.stuck()
		}
		emit(r.State, r.wrong, r.desc)
	}
	extra := int(s.Extra) < w.Extras
	for c, home := range w.Home {
		state := s.Consumers[c].State
		step(state == Away && s.more(w), func() { r.arrive(c) })
		step(state == Woken, func() { r.act(c) })
		step(state != Away && state != Dead && int(s.Left) < w.Leaves, func() { r.Left++; r.leave(c) })
		step(state == Parked && home >= w.Owners && extra, func() {
			r.appendDesc("%c polls again.", c)
			r.Extra++
			r.probe(c, 0)
		})
	}
	for i, m := range s.Net {
		step(m.Kind != None && (i == 0 || m != s.Net[i-1]), func() { r.deliver(i) })
	}
	calm := w.Fair > 0 && s.calm(w)
	for i := range w.At {
		is := s.Records[i].Is
		step(is == Future && (calm || w.Fair == 0), func() { r.commit(i) })
		step(is == Held, func() { r.ack(i) })
		step(is == Held && int(s.Returned) < w.Returns, func() { r.Returned++; r.back(i) })
	}
	// A node may re-register at any moment, because a consumer may park there after the previous
	// registration's window has closed.
	for home := range maxNodes {
		r.State = s
		c := r.parked(home)
		for owner := range w.Owners {
			live := s.Nodes[home].Tokens[owner].Fresh > 0
			step(c >= 0 && live && (extra || calm && len(w.Home) > 1), func() {
				r.appendDesc("%n registers again at %n.", home, owner)
				if !calm {
					r.Extra++
				}
				r.register(home, owner, c)
			})
		}
	}
	if w.Timed {
		w.time(r, s, step)
	}
}

// stuck describes the violation, if any, in a state where nothing is in flight and only a timer
// could make progress.
func (r *run) stuck() string {
	if r.busy() {
		return ""
	}
	waits, acks := false, false
	for _, k := range r.Consumers {
		waits = waits || k.State == Parked
	}
	for _, record := range r.Records {
		acks = acks || record.Is == Held && r.Cap > 0
	}
	for _, record := range r.Records {
		if record.Is == Ready && waits && !acks {
			return "a record is ready and a consumer is parked, but only a timer will deliver it"
		}
		if record.Is == Sent || record.Is == Reserved {
			return "a record is leased but nobody has it"
		}
	}
	for owner := range r.Owners {
		if r.holds(owner) > 0 {
			return "a hold remains with no claim in flight"
		}
	}
	return ""
}

// busy reports whether an instantaneous step or a call is in progress.
func (s *State) busy() bool {
	for _, k := range s.Consumers {
		if k.State == Probing || k.State == Woken || k.State == Claiming {
			return true
		}
	}
	return s.moves()
}

func (s *State) moves() bool {
	for _, m := range s.Net {
		if m.Kind != None && !m.Late {
			return true
		}
	}
	for _, k := range s.Consumers {
		if k.State == Woken {
			return true
		}
	}
	return false
}

// calm reports whether every consumer is parked and nothing is in flight.
func (s *State) calm(w *World) bool {
	for c := range w.Home {
		if s.Consumers[c].State != Parked {
			return false
		}
	}
	return !s.busy()
}

// more reports whether any record is left to consume.
func (s *State) more(w *World) bool {
	for i := range w.At {
		if s.Records[i].Is != Done {
			return true
		}
	}
	return false
}

// sortTwins is a symmetry reduction: it renumbers a node's consumers in order of their state.
func (r *run) sortTwins() {
	key := func(c int) int {
		k, at := r.Consumers[c], 0
		for i, m := range r.Net {
			if int(m.Consumer) == c+1 {
				at = at*10 + i + 1
			}
		}
		for i, waiter := range r.Nodes[r.Home[c]].Line {
			if int(waiter.Who) == 10+c {
				at = at*10 + i + 1
			}
		}
		return (int(k.State)*10+int(k.At))*1_000_000 + at
	}
	for c := 1; c < len(r.Home); c++ {
		for d := c; d > 0 && r.Home[d-1] == r.Home[d] && key(d-1) > key(d); d-- {
			r.swap(d-1, d)
		}
	}
}

func (r *run) swap(a, b int) {
	r.Consumers[a], r.Consumers[b] = r.Consumers[b], r.Consumers[a]
	rename := func(who *uint8, first int) {
		switch int(*who) - first {
		case a:
			*who = uint8(first + b)
		case b:
			*who = uint8(first + a)
		}
	}
	for i := range r.Net {
		rename(&r.Net[i].Consumer, 1)
	}
	for i := range r.Records {
		rename(&r.Records[i].For, 1)
	}
	for i := range r.Nodes[r.Home[a]].Line {
		rename(&r.Nodes[r.Home[a]].Line[i].Who, 10)
	}
	r.sort()
}
