package token

// run is one step, and the state that it changes.
type run struct {
	*World
	State
	claim        int // a claim that is being dealt with and has not reserved yet
	tell         bool
	story, wrong string
}

// arrive: a client asks. Its node looks into its own partitions first.
func (r *run) arrive(c int) {
	r.say("%c asks.", c)
	if len(r.Wait) > 0 {
		r.Consumers[c].Wait = r.in(r.Wait[c])
	}
	if record := r.ready(r.Home[c]); record >= 0 {
		r.give(c, record, r.lease(record, c))
		return
	}
	r.probe(c, 0)
}

// probe asks the next of the other owners, in turn. After the last one the consumer parks.
func (r *run) probe(c, owner int) {
	if owner == r.Home[c] {
		owner++
	}
	if owner >= r.Owners {
		r.park(c)
		return
	}
	k := &r.Consumers[c]
	k.Does, k.At, k.Call = Probing, uint8(owner), r.in(budget)
	r.call(c, Message{Kind: Probe})
}

// call sends what c asks the owner that it deals with.
func (r *run) call(c int, m Message) {
	k := r.Consumers[c]
	m.From, m.To, m.Consumer, m.Try = uint8(r.Home[c]), k.At, uint8(c+1), k.Try
	r.send(m)
}

// park: the consumer joins the line of its own node, if that owns something, and sees to it that
// each other owner has a token.
func (r *run) park(c int) {
	home, k := r.Home[c], &r.Consumers[c]
	again := k.Does == Claiming
	k.Does, k.At, k.Call = Parked, 0, 0
	r.say("%c parks.", c)
	if home < r.Owners {
		r.join(home, Waiter{Who: uint8(10 + c)})
		r.pump(home)
		if k.Does != Parked {
			return
		}
	}
	for owner := range r.Owners {
		if owner != home && !r.shares(c, owner) && !(again && r.off(RegisterOnPark)) {
			r.register(home, owner, c)
			if r.Frames > 0 { // the first record of a calm stream was there
				r.Frames++
			}
			if r.Frames > 2 && len(r.Home) == 1 {
				r.wrong = "one record costs more than one registration"
			}
		}
	}
}

// shares: a registration that was sent a moment ago, and lives long enough, does for c as well.
func (r *run) shares(c, owner int) bool {
	token, wait := r.Nodes[r.Home[c]].Tokens[owner], r.Consumers[c].Wait
	if !r.Timed || token.Fresh == 0 {
		return token.Fresh > 0
	}
	return token.Fresh >= r.in(refresh-window) &&
		(r.off(ShareOnlyIfLong) || token.TTL == 0 || wait > 0 && token.TTL >= wait)
}

func (r *run) register(home, owner, c int) {
	ttl := r.ttl(home, c)
	r.send(Message{Kind: Register, From: uint8(home), To: uint8(owner), TTL: ttl})
	if !r.off(MarkWhenSent) {
		r.believe(home, owner, ttl)
	}
}

func (r *run) believe(home, owner int, ttl uint8) {
	r.Nodes[home].Tokens[owner] = Token{Fresh: max(1, r.in(refresh)), TTL: ttl}
}

// ttl is the longest time that somebody who is parked here still waits, and the window for those
// who share the registration.
func (r *run) ttl(home, c int) uint8 {
	longest := r.Consumers[c].Wait
	for other, k := range r.Consumers[:len(r.Home)] {
		if r.Home[other] == home && k.Does == Parked && !r.off(LongestTTL) {
			longest = max(longest, k.Wait)
		}
	}
	if longest > 0 && !r.off(WindowInTTL) {
		longest += window
	}
	return longest
}

// deliver: message i arrives.
func (r *run) deliver(i int) {
	m := r.Net[i]
	r.remove(i)
	from, to := int(m.From), int(m.To)
	if r.Nodes[to].Dead {
		r.say("Nobody gets "+name[m.Kind]+" for %n.", to)
		return
	}
	switch m.Kind {
	case Probe: // the owner reserves and reads, if there is something
		record := r.ready(to)
		r.say("%n gets the probe of %n: %r.", to, from, record)
		if r.off(ProbeKeepsHold) {
			r.endHold(to, from, true)
		}
		r.answer(m, record)
		r.pump(to)
	case Claim:
		r.claimed(m, from, to)
	case Answer:
		r.answered(m, from, to)
	case Register:
		r.say("%n has a token of %n.", to, from)
		r.token(to, from, m.TTL)
		if r.off(MarkWhenSent) {
			r.send(Message{Kind: Registered, From: m.To, To: m.From, TTL: m.TTL})
		}
		if !r.off(RegisterPumps) {
			r.pump(to)
		}
	case Registered:
		r.say("%n hears that %n has its token.", to, from)
		r.believe(to, from, m.TTL)
	case Notify:
		r.say("%n hears that %n has a record.", to, from)
		if !r.off(ForgetSpent) {
			r.Nodes[to].Tokens[from] = Token{}
		}
		if r.off(ForgetOnlyThat) {
			r.Nodes[to].Tokens = [maxNodes]Token{}
		}
		r.wake(to, from)
		if !r.off(RenewOnNotify) {
			r.keep(to, from)
		}
	case Pass:
		r.say("%n hears that %n cannot use it.", to, from)
		if !r.off(PassEndsHold) {
			r.endHold(to, from, false)
		}
		if !r.off(PumpAfterHold) {
			r.pump(to)
		}
	case Release, Cancel: // means this lease or call only, never a later one
		for i, record := range r.Records {
			if record.Is == Sent && (m.Kind == Release && i+1 == int(m.Record) && record.Nonce == m.Nonce ||
				m.Kind == Cancel && r.At[i] == to && record.For == m.Consumer && record.Try == m.Try) {
				r.say("%n takes %r back.", to, i)
				r.free(i)
			}
		}
		r.pump(to)
	case Retire:
		r.say("%n removes the token of %n.", to, from)
		r.leaveLine(to, uint8(from+1))
	}
}

// claimed: a claim ends the hold, reserves and reads.
func (r *run) claimed(m Message, from, to int) {
	if to < r.Old {
		r.say("%n knows no claims and refuses the one of %n.", to, from)
		r.send(Message{Kind: Answer, From: m.To, To: m.From, Consumer: m.Consumer, Try: m.Try,
			Refused: true})
		return
	}
	if !r.off(ClaimEndsHold) {
		r.endHold(to, from, false)
	}
	if r.off(ReserveFirst) {
		r.claim = 1
		r.pump(to)
		r.claim = 0
	}
	record := r.ready(to)
	if r.off(ReserveByClaim) {
		record = r.first(to, Reserved)
	}
	r.say("%n gets the claim of %n: %r.", to, from, record)
	r.answer(m, record)
	r.pump(to)
}

func (r *run) answer(m Message, record int) {
	reply := Message{Kind: Answer, From: m.To, To: m.From, Consumer: m.Consumer, Try: m.Try}
	if record >= 0 {
		reply.Record, reply.Nonce = uint8(record+1), r.lease(record, int(m.Consumer)-1)
	}
	r.send(reply)
}

// answered: the answer of an owner to a probe or claim comes back.
func (r *run) answered(m Message, owner, home int) {
	c := int(m.Consumer) - 1
	waits := r.Consumers[c].Try == m.Try && r.Consumers[c].Does != Dead
	switch {
	case waits && m.Refused && !r.off(RetryPlain):
		r.say("%c asks %n again with a plain probe.", c, owner)
		r.call(c, Message{Kind: Probe})
	case waits && m.Record > 0:
		r.give(c, int(m.Record)-1, m.Nonce)
	case waits && r.Consumers[c].Does == Probing:
		r.say("%c hears that %n has nothing.", c, owner)
		r.probe(c, owner+1)
	case waits:
		r.say("%c comes too late at %n.", c, owner)
		r.park(c)
	case m.Record > 0 && !r.off(GiveBack):
		r.say("%n gives %r back to %n.", home, int(m.Record)-1, owner)
		r.send(Message{Kind: Release, From: m.To, To: m.From, Record: m.Record, Nonce: m.Nonce})
	case m.Record > 0:
		r.say("%n gets %r, and nobody waits for it.", home, int(m.Record)-1)
	}
}

// wake chooses one parked consumer for the claim. With nobody parked the answer is a pass.
func (r *run) wake(home, owner int) {
	if c := r.parked(home); c >= 0 {
		r.say("%c is woken.", c)
		r.Consumers[c].Does, r.Consumers[c].At = Woken, uint8(owner)
		return
	}
	r.say("%n passes.", home)
	r.send(Message{Kind: Pass, From: uint8(home), To: uint8(owner)})
}

// act: a woken consumer goes on and claims. It leaves the line of its own node meanwhile, so that
// nobody serves it twice.
func (r *run) act(c int) {
	home, k := r.Home[c], &r.Consumers[c]
	owner := int(k.At)
	r.say("%c claims at %n.", c, owner)
	k.Does, k.Call = Claiming, r.in(budget)
	r.leaveLine(home, uint8(10+c))
	r.call(c, Message{Kind: Claim})
}

// give: the client gets its answer.
func (r *run) give(c, i int, nonce uint8) {
	r.say("%c gets %r.", c, i)
	record := &r.Records[i]
	switch {
	case record.Is != Sent || record.Nonce != nonce:
		r.say("Its lease has ended.")
		if r.Failed == 0 {
			r.wrong = "a client gets a record that is not leased to it"
		}
	case r.Fair > 0:
		r.overtake(c)
		*record = Record{} // the next one of the stream
	case r.Returns > 0 || r.Cap > 0:
		*record = Record{Is: Held, Nonce: nonce}
	default: // and acks at once
		*record = Record{Is: Done}
	}
	r.gone(c)
}

// overtake: the others who wait have been passed over once more.
func (r *run) overtake(by int) {
	for c := range r.Home {
		k := &r.Consumers[c]
		if c != by && k.Does >= Parked {
			if k.Over++; int(k.Over) > r.Fair {
				r.wrong = "others are served again and again, and one consumer is not"
			}
		}
	}
}

// leave: the client hangs up, or its wait is over.
func (r *run) leave(c int) {
	r.say("%c leaves.", c)
	r.giveUp(c)
	r.gone(c)
}

// giveUp: nobody waits for the call any more. The owner takes back what it has reserved for it.
func (r *run) giveUp(c int) {
	k := &r.Consumers[c]
	if k.Does == Probing || k.Does == Claiming {
		if !r.off(CancelCalls) {
			r.call(c, Message{Kind: Cancel})
		}
		k.Try = (k.Try + 1) % 8
	}
}

// gone: c needs nothing any more. Was it woken, the next one takes the wake-up.
func (r *run) gone(c int) {
	home, was := r.Home[c], r.Consumers[c]
	r.Consumers[c] = Consumer{Try: was.Try}
	r.leaveLine(home, uint8(10+c))
	if was.Does == Woken && !r.off(PassOn) {
		r.wake(home, int(was.At))
	}
	for owner := range r.Owners {
		if r.off(LetLapse) && r.parked(home) < 0 && r.Nodes[home].Tokens[owner].Fresh > 0 {
			r.Nodes[home].Tokens[owner] = Token{}
			r.send(Message{Kind: Retire, From: uint8(home), To: uint8(owner)})
		}
	}
}

// pump hands out what is there, in the order of the line: a record to a local consumer, a
// notification for a token. It stops when everything is promised.
func (r *run) pump(owner int) {
	for r.Nodes[owner].Line[0].Who > 0 {
		first := int(r.Nodes[owner].Line[0].Who)
		local, there := first >= 10, r.available(owner)
		gated := !local && !r.off(GateByHolds) || local && !r.off(LocalWaitsForHold)
		if there <= 0 || gated && there <= r.holds(owner) || local && r.ready(owner) < 0 {
			return
		}
		r.leaveLine(owner, uint8(first))
		if local {
			record := r.ready(owner)
			r.give(first-10, record, r.lease(record, first-10))
			continue
		}
		r.say("%n tells %n that it has a record.", owner, first-1)
		r.hold(owner, first-1)
		r.send(Message{Kind: Notify, From: uint8(owner), To: uint8(first - 1)})
		if r.off(ReserveByClaim) {
			r.Records[r.ready(owner)].Is = Reserved
		} else if r.Failed == 0 && r.Old == 0 && !r.Loose &&
			r.promises(owner) > min(r.count(owner, Ready), r.room(owner)) {
			r.wrong = "more nodes are told than there are records"
		}
	}
}

// commit: a message is stored in a partition.
func (r *run) commit(record int) {
	r.say("%n stores %r.", r.At[record], record)
	r.Records[record].Is = Ready
	if r.Fair > 0 {
		r.Frames = 1
	}
	r.pump(r.At[record])
}

// ack: the record is done, which may make room for another lease.
func (r *run) ack(record int) {
	r.say("%r is acked.", record)
	r.Records[record] = Record{Is: Done}
	if !r.off(AckPumps) {
		r.pump(r.At[record])
	}
}

// back: a client nacks, or its lease lapses.
func (r *run) back(record int) {
	r.say("%r comes back to %n.", record, r.At[record])
	r.free(record)
	if !r.off(ReleasePumps) {
		r.pump(r.At[record])
	}
}
