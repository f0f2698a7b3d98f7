package token

// run is one step, and the state that it changes.
type run struct {
	*World
	State
	claim       int // a claim being handled that has not reserved yet
	describe    bool
	desc, wrong string
}

// arrive handles a new request. The node checks its own partitions first.
func (r *run) arrive(c int) {
	r.appendDesc("%c asks.", c)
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
	k.State, k.At, k.Call = Probing, uint8(owner), r.in(budget)
	r.call(c, Message{Kind: Probe})
}

// call sends c's request to its current owner.
func (r *run) call(c int, m Message) {
	k := r.Consumers[c]
	m.From, m.To, m.Consumer, m.Try = uint8(r.Home[c]), k.At, uint8(c+1), k.Try
	r.send(m)
}

// park queues the consumer at its own node, if that is an owner, and ensures that every other owner
// has a token.
func (r *run) park(c int) {
	home, k := r.Home[c], &r.Consumers[c]
	again := k.State == Claiming
	k.State, k.At, k.Call = Parked, 0, 0
	r.appendDesc("%c parks.", c)
	if home < r.Owners {
		r.join(home, Waiter{Who: uint8(10 + c)})
		r.pump(home)
		if k.State != Parked {
			return
		}
	}
	for owner := range r.Owners {
		if owner != home && !r.shares(c, owner) && !(again && r.off(RegisterOnPark)) {
			r.register(home, owner, c)
			if r.Frames > 0 { // a steady stream's first record has arrived
				r.Frames++
			}
			if r.Frames > 2 && len(r.Home) == 1 {
				r.wrong = "one record costs more than one registration"
			}
		}
	}
}

// shares reports whether a recent registration lives long enough to cover c too.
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

// ttl returns the longest remaining wait of the node's parked consumers, plus the sharing window.
func (r *run) ttl(home, c int) uint8 {
	longest := r.Consumers[c].Wait
	for other, k := range r.Consumers[:len(r.Home)] {
		if r.Home[other] == home && k.State == Parked && !r.off(LongestTTL) {
			longest = max(longest, k.Wait)
		}
	}
	if longest > 0 && !r.off(WindowInTTL) {
		longest += window
	}
	return longest
}

// deliver delivers message i.
func (r *run) deliver(i int) {
	m := r.Net[i]
	r.remove(i)
	from, to := int(m.From), int(m.To)
	if r.Nodes[to].Dead {
		r.appendDesc("Nobody gets "+name[m.Kind]+" for %n.", to)
		return
	}
	switch m.Kind {
	case Probe: // the owner reserves and reads a record, if it has one
		record := r.ready(to)
		r.appendDesc("%n gets the probe of %n: %r.", to, from, record)
		if r.off(ProbeKeepsHold) {
			r.endHold(to, from, true)
		}
		r.respond(m, record)
		r.pump(to)
	case Claim:
		r.claimed(m, from, to)
	case Response:
		r.responded(m, from, to)
	case Register:
		r.appendDesc("%n has a token of %n.", to, from)
		r.token(to, from, m.TTL)
		if r.off(MarkWhenSent) {
			r.send(Message{Kind: Registered, From: m.To, To: m.From, TTL: m.TTL})
		}
		if !r.off(RegisterPumps) {
			r.pump(to)
		}
	case Registered:
		r.appendDesc("%n learns that %n has its token.", to, from)
		r.believe(to, from, m.TTL)
	case Notify:
		r.appendDesc("%n learns that %n has a record.", to, from)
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
		r.appendDesc("%n learns that %n cannot use it.", to, from)
		if !r.off(PassEndsHold) {
			r.endHold(to, from, false)
		}
		if !r.off(PumpAfterHold) {
			r.pump(to)
		}
	case Release, Cancel: // applies to this lease or call only, never a later one
		for i, record := range r.Records {
			if record.Is == Sent && (m.Kind == Release && i+1 == int(m.Record) && record.Nonce == m.Nonce ||
				m.Kind == Cancel && r.At[i] == to && record.For == m.Consumer && record.Try == m.Try) {
				r.appendDesc("%n takes %r back.", to, i)
				r.free(i)
			}
		}
		r.pump(to)
	case Retire:
		r.appendDesc("%n removes the token of %n.", to, from)
		r.leaveLine(to, uint8(from+1))
	}
}

// claimed handles a claim: it ends the hold, reserves and reads.
func (r *run) claimed(m Message, from, to int) {
	if to < r.Old {
		r.appendDesc("%n does not support claims and rejects the one from %n.", to, from)
		r.send(Message{Kind: Response, From: m.To, To: m.From, Consumer: m.Consumer, Try: m.Try,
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
	r.appendDesc("%n gets the claim of %n: %r.", to, from, record)
	r.respond(m, record)
	r.pump(to)
}

func (r *run) respond(m Message, record int) {
	reply := Message{Kind: Response, From: m.To, To: m.From, Consumer: m.Consumer, Try: m.Try}
	if record >= 0 {
		reply.Record, reply.Nonce = uint8(record+1), r.lease(record, int(m.Consumer)-1)
	}
	r.send(reply)
}

// responded handles an owner's response to a probe or claim.
func (r *run) responded(m Message, owner, home int) {
	c := int(m.Consumer) - 1
	waits := r.Consumers[c].Try == m.Try && r.Consumers[c].State != Dead
	switch {
	case waits && m.Refused && !r.off(RetryPlain):
		r.appendDesc("%c retries at %n with a plain probe.", c, owner)
		r.call(c, Message{Kind: Probe})
	case waits && m.Record > 0:
		r.give(c, int(m.Record)-1, m.Nonce)
	case waits && r.Consumers[c].State == Probing:
		r.appendDesc("%c learns that %n has nothing.", c, owner)
		r.probe(c, owner+1)
	case waits:
		r.appendDesc("%c is too late at %n.", c, owner)
		r.park(c)
	case m.Record > 0 && !r.off(GiveBack):
		r.appendDesc("%n gives %r back to %n.", home, int(m.Record)-1, owner)
		r.send(Message{Kind: Release, From: m.To, To: m.From, Record: m.Record, Nonce: m.Nonce})
	case m.Record > 0:
		r.appendDesc("%n gets %r, but nobody is waiting for it.", home, int(m.Record)-1)
	}
}

// wake picks a parked consumer to make the claim, or passes if there is none.
func (r *run) wake(home, owner int) {
	if c := r.parked(home); c >= 0 {
		r.appendDesc("%c is woken.", c)
		r.Consumers[c].State, r.Consumers[c].At = Woken, uint8(owner)
		return
	}
	r.appendDesc("%n passes.", home)
	r.send(Message{Kind: Pass, From: uint8(home), To: uint8(owner)})
}

// act makes a woken consumer claim. It leaves its own node's queue meanwhile, so that it cannot be
// served twice.
func (r *run) act(c int) {
	home, k := r.Home[c], &r.Consumers[c]
	owner := int(k.At)
	r.appendDesc("%c claims at %n.", c, owner)
	k.State, k.Call = Claiming, r.in(budget)
	r.leaveLine(home, uint8(10+c))
	r.call(c, Message{Kind: Claim})
}

// give delivers record i to the client.
func (r *run) give(c, i int, nonce uint8) {
	r.appendDesc("%c gets %r.", c, i)
	record := &r.Records[i]
	switch {
	case record.Is != Sent || record.Nonce != nonce:
		r.appendDesc("Its lease has ended.")
		if r.Failed == 0 {
			r.wrong = "a client gets a record that is not leased to it"
		}
	case r.Fair > 0:
		r.overtake(c)
		*record = Record{} // the stream's next record
	case r.Returns > 0 || r.Cap > 0:
		*record = Record{Is: Held, Nonce: nonce}
	default: // the client acks immediately
		*record = Record{Is: Done}
	}
	r.gone(c)
}

// overtake records that the other waiting consumers were passed over once more.
func (r *run) overtake(by int) {
	for c := range r.Home {
		k := &r.Consumers[c]
		if c != by && k.State >= Parked {
			if k.Over++; int(k.Over) > r.Fair {
				r.wrong = "one consumer starves while others are served"
			}
		}
	}
}

// leave ends a request because the client disconnected or its wait expired.
func (r *run) leave(c int) {
	r.appendDesc("%c leaves.", c)
	r.giveUp(c)
	r.gone(c)
}

// giveUp abandons c's call. The owner releases whatever it reserved for it.
func (r *run) giveUp(c int) {
	k := &r.Consumers[c]
	if k.State == Probing || k.State == Claiming {
		if !r.off(CancelCalls) {
			r.call(c, Message{Kind: Cancel})
		}
		k.Try = (k.Try + 1) % 8
	}
}

// gone removes c. If it had been woken, the wake-up passes to the next consumer.
func (r *run) gone(c int) {
	home, was := r.Home[c], r.Consumers[c]
	r.Consumers[c] = Consumer{Try: was.Try}
	r.leaveLine(home, uint8(10+c))
	if was.State == Woken && !r.off(PassOn) {
		r.wake(home, int(was.At))
	}
	for owner := range r.Owners {
		if r.off(LetLapse) && r.parked(home) < 0 && r.Nodes[home].Tokens[owner].Fresh > 0 {
			r.Nodes[home].Tokens[owner] = Token{}
			r.send(Message{Kind: Retire, From: uint8(home), To: uint8(owner)})
		}
	}
}

// pump serves the queue in order, giving a record to a local consumer or a notification to a token,
// until every available record is promised.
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
		r.appendDesc("%n notifies %n that it has a record.", owner, first-1)
		r.hold(owner, first-1)
		r.send(Message{Kind: Notify, From: uint8(owner), To: uint8(first - 1)})
		if r.off(ReserveByClaim) {
			r.Records[r.ready(owner)].Is = Reserved
		} else if r.Failed == 0 && r.Old == 0 && !r.Loose &&
			r.promises(owner) > min(r.count(owner, Ready), r.room(owner)) {
			r.wrong = "more nodes are notified than there are records"
		}
	}
}

// commit stores a record in a partition.
func (r *run) commit(record int) {
	r.appendDesc("%n stores %r.", r.At[record], record)
	r.Records[record].Is = Ready
	if r.Fair > 0 {
		r.Frames = 1
	}
	r.pump(r.At[record])
}

// ack settles a record, which may make room for another lease.
func (r *run) ack(record int) {
	r.appendDesc("%r is acked.", record)
	r.Records[record] = Record{Is: Done}
	if !r.off(AckPumps) {
		r.pump(r.At[record])
	}
}

// back returns a record after a nack or lease expiry.
func (r *run) back(record int) {
	r.appendDesc("%r returns to %n.", record, r.At[record])
	r.free(record)
	if !r.off(ReleasePumps) {
		r.pump(r.At[record])
	}
}
