package token

import "slices"

// time fires the due timers, in any order, and injects faults. A tick passes only if nothing is
// due.
func (w *World) time(r *run, s State, step func(bool, func())) {
	waits := s.moves()
	when := func(timer uint8, what func()) {
		waits = waits || timer == 1
		step(timer == 1, what)
	}
	for c, k := range s.Consumers {
		when(k.Wait, func() { r.leave(c) })
		when(k.Call, func() { r.timeOut(c) })
	}
	for i, record := range s.Records {
		when(record.Lease, func() { r.appendDesc("Its lease expires."); r.back(i) })
	}
	for n, node := range s.Nodes {
		for _, waiter := range node.Line {
			when(waiter.Left, func() {
				r.appendDesc("At %n the token of %n expires.", n, int(waiter.Who)-1)
				r.leaveLine(n, waiter.Who)
			})
		}
		for _, hold := range node.Holds {
			when(hold.Left, func() { r.lapse(n, int(hold.Who)-1) })
		}
		for owner, token := range node.Tokens {
			if token.Fresh == 1 || token.TTL == 1 {
				when(1, func() {
					r.Nodes[n].Tokens[owner] = Token{}
					if token.Fresh == 1 {
						r.keep(n, owner)
					}
				})
			}
		}
	}
	w.faults(r, s, step)
	// A consumer abandons a silent probe after 50 ms, which is less than a tick.
	silent := slices.IndexFunc(s.Consumers[:], func(k Consumer) bool { return k.State == Probing })
	step(!waits && silent >= 0 && !r.off(GoOn), func() { r.timeOut(silent) })
	step(!waits && (silent < 0 || r.off(GoOn)), r.tick)
}

func (r *run) tick() {
	r.appendDesc("250 ms pass.")
	if r.Failed == 0 && r.Old == 0 && !r.Loose {
		r.wrong = r.stuck()
	}
	waits := slices.ContainsFunc(r.Consumers[:], func(k Consumer) bool {
		return k.State != Away && k.State != Dead
	})
	down := func(timers ...*uint8) {
		for _, timer := range timers {
			*timer -= min(*timer, 1)
		}
	}
	for c := range r.Consumers {
		k := &r.Consumers[c]
		down(&k.Wait, &k.Call)
	}
	for i := range r.Records {
		record := &r.Records[i]
		down(&record.Lease)
		if !waits || record.Is != Ready && (record.Is != Sent || record.For == 0) {
			record.Waited = 0
			continue
		}
		record.Waited++
		if r.Worst != nil {
			*r.Worst = max(*r.Worst, int(record.Waited))
		}
		if int(record.Waited) > r.Bound && r.wrong == "" {
			r.wrong = "a record waits too long"
		}
	}
	for n := range r.Nodes {
		node := &r.Nodes[n]
		r.checkDeadNode(n)
		for i := range node.Line {
			down(&node.Line[i].Left)
		}
		for i := range node.Holds {
			down(&node.Holds[i].Left)
		}
		for i := range node.Tokens {
			down(&node.Tokens[i].Fresh, &node.Tokens[i].TTL)
		}
	}
}

// checkDeadNode verifies that nothing is left of a dead node once its last token's TTL has passed.
func (r *run) checkDeadNode(n int) {
	if len(r.Wait) == 0 || !r.Nodes[n].Dead {
		return
	}
	if int(r.Nodes[n].Gone) <= slices.Max(r.Wait)+window {
		r.Nodes[n].Gone++
		return
	}
	for owner := range r.Owners {
		for _, waiter := range r.Nodes[owner].Line {
			if int(waiter.Who) == n+1 {
				r.wrong = "a token of a dead node remains"
			}
		}
	}
}

// timeOut abandons a call to which the owner did not respond in time.
func (r *run) timeOut(c int) {
	k := &r.Consumers[c]
	owner := int(k.At)
	r.appendDesc("%c gives up on %n.", c, owner)
	r.giveUp(c)
	if !r.off(DoubtAfterFailure) {
		r.Nodes[r.Home[c]].Tokens[owner] = Token{}
	}
	if k.State == Probing {
		r.probe(c, owner+1)
	} else {
		r.park(c)
	}
}

// lapse expires an unclaimed hold, so that the record can be promised to the next waiter.
func (r *run) lapse(owner, peer int) {
	r.appendDesc("%n stops waiting for the claim from %n.", owner, peer)
	r.endHold(owner, peer, false)
	for _, waiter := range r.Nodes[owner].Line {
		if int(waiter.Who) == peer+1 && !r.off(LapsedToBack) {
			r.leaveLine(owner, waiter.Who)
			r.join(owner, waiter)
			break
		}
	}
	r.pump(owner)
}

// keep runs the keeper, which registers if a consumer is parked and the owner has no token.
func (r *run) keep(home, owner int) {
	if c := r.parked(home); c >= 0 && r.Nodes[home].Tokens[owner].Fresh == 0 {
		r.appendDesc("The keeper of %n registers at %n.", home, owner)
		r.register(home, owner, c)
	}
}

func (w *World) faults(r *run, s State, step func(bool, func())) {
	fail := func(kind Fault, what func()) {
		step(int(s.Failed) < w.Faults && w.Fault&kind != 0, func() {
			r.Failed++
			r.appendDesc("FAULT:")
			what()
		})
	}
	for i, m := range s.Net {
		if m.Kind == None || i > 0 && m == s.Net[i-1] || w.Hit != None && w.Hit != m.Kind {
			continue
		}
		from, to := int(m.From), int(m.To)
		fail(Lose, func() {
			r.appendDesc(name[m.Kind]+" from %n to %n is lost.", from, to)
			r.remove(i)
			r.doubt(m)
		})
		fail(Delay, func() {
			r.appendDesc(name[m.Kind]+" from %n to %n is late.", from, to)
			r.Net[i].Late = true
			r.sort()
			r.doubt(m)
		})
		fail(Break, func() {
			r.appendDesc("the connection breaks, with "+name[m.Kind]+" from %n to %n.", from, to)
			r.remove(i)
			r.fails(m)
			r.disconnect(from, to)
		})
	}
	for n := range s.Nodes {
		if n < w.Owners {
			fail(Restart, func() { r.appendDesc("%n restarts.", n); r.end(n, Away); r.disconnectAll(n) })
			for _, waiter := range s.Nodes[n].Line {
				if waiter.Who > 0 && waiter.Who < 10 {
					fail(Drop, func() {
						r.appendDesc("%n drops the token of %n.", n, int(waiter.Who)-1)
						r.leaveLine(n, waiter.Who)
					})
				}
			}
		} else if slices.Contains(w.Home, n) && !s.Nodes[n].Dead {
			fail(Die, func() { r.appendDesc("the process of %n dies.", n); r.end(n, Dead); r.disconnectAll(n) })
			fail(Vanish, func() { r.appendDesc("the machine of %n is gone.", n); r.end(n, Dead) })
		}
	}
}

// doubt makes an unacknowledged registration expire with its call's timeout.
func (r *run) doubt(m Message) {
	if m.Kind == Register && !r.off(DoubtAfterFailure) {
		r.Nodes[m.From].Tokens[m.To].Fresh = r.in(budget)
	}
}

// fails tells the caller immediately that its call failed. Calls that release records are retried.
func (r *run) fails(m Message) {
	c := int(m.Consumer) - 1
	switch {
	case m.Kind == Release || m.Kind == Cancel && !r.Nodes[m.From].Dead:
		r.send(m)
	case c >= 0 && r.Consumers[c].Try == m.Try &&
		(r.Consumers[c].State == Probing || r.Consumers[c].State == Claiming):
		r.timeOut(c)
	}
}

// disconnect breaks a connection at both ends and drops its state. A node with a parked consumer
// registers again.
func (r *run) disconnect(one, other int) {
	if r.off(BelongToLink) {
		return
	}
	ends := [][2]int{{one, other}, {other, one}}
	for _, end := range ends {
		owner, peer := end[0], end[1]
		r.leaveLine(owner, uint8(peer+1))
		for range maxHolds {
			r.endHold(owner, peer, false)
		}
		r.Nodes[peer].Tokens[owner] = Token{}
	}
	for _, end := range ends {
		owner, peer := end[0], end[1]
		r.pump(owner)
		if owner < r.Owners {
			r.keep(peer, owner)
		}
	}
}

func (r *run) disconnectAll(n int) {
	for i := 0; i < len(r.Net); i++ {
		if m := r.Net[i]; m.Kind != None && (int(m.To) == n || int(m.From) == n) {
			r.remove(i)
			if m.Kind != Release && m.Kind != Cancel { // the leases are gone, too
				r.fails(m)
			}
			i = -1
		}
	}
	for other := range r.Nodes {
		if other != n && !r.Nodes[other].Dead {
			r.disconnect(n, other)
		}
	}
}

// end kills a process, along with its clients and everything not on disk.
func (r *run) end(n int, clients ConsumerState) {
	for c, home := range r.Home {
		if home == n {
			r.Consumers[c] = Consumer{State: clients, Try: (r.Consumers[c].Try + 1) % 8}
			for i := range r.Records {
				if int(r.Records[i].For) == c+1 {
					r.Records[i].For = 0
				}
			}
		}
	}
	r.Nodes[n] = Node{Dead: clients == Dead}
	for i, at := range r.At {
		if is := r.Records[i].Is; at == n && (is == Sent || is == Held) {
			r.free(i)
		}
	}
}
