package token

import (
	"cmp"
	"fmt"
	"strings"
)

func (r *run) off(rule Rule) bool { return r.Off&rule != 0 }

// in starts a timer. Untimed models have none.
func (r *run) in(ticks int) uint8 {
	if !r.Timed {
		return 0
	}
	return uint8(ticks + 1)
}

// first returns the owner's oldest record in the given state, or -1.
func (r *run) first(owner int, is Place) int {
	for i, at := range r.At {
		if at == owner && r.Records[i].Is == is {
			return i
		}
	}
	return -1
}

func (r *run) count(owner int, is Place) (count int) {
	for i, at := range r.At {
		if at == owner && r.Records[i].Is == is {
			count++
		}
	}
	return count
}

// room is how many more leases the cap allows.
func (r *run) room(owner int) int {
	if r.Cap == 0 {
		return maxRecords
	}
	return max(0, r.Cap-r.count(owner, Sent)-r.count(owner, Held))
}

// ready is the record that the owner would lease now, or -1.
func (r *run) ready(owner int) int {
	if r.room(owner) == 0 {
		return -1
	}
	return r.first(owner, Ready)
}

// available is the owner's estimate of what it could lease now.
func (r *run) available(owner int) int {
	there := r.count(owner, Ready)
	if r.off(CountLeased) {
		there += r.count(owner, Sent) + r.count(owner, Held)
	}
	if !r.off(CountCap) {
		there = min(there, r.room(owner))
	}
	return there
}

func (r *run) lease(i, c int) (nonce uint8) {
	record := &r.Records[i]
	*record = Record{Is: Sent, Lease: r.in(lease), Nonce: record.Nonce, For: uint8(c + 1),
		Try: r.Consumers[c].Try}
	if r.Consumers[c].State == Dead {
		record.For = 0
	}
	if r.Faults+r.Leaves > 0 || r.Timed { // otherwise leases cannot be confused
		record.Nonce = (record.Nonce + 1) % 8
	}
	return record.Nonce
}

func (r *run) free(i int) {
	r.Records[i] = Record{Is: Ready, Nonce: r.Records[i].Nonce, Waited: r.Records[i].Waited}
}

// promises counts the owner's notifications that are still unresolved.
func (r *run) promises(owner int) int {
	count := r.claim
	for _, m := range r.Net {
		if m.Kind == Notify && int(m.From) == owner ||
			(m.Kind == Claim || m.Kind == Pass) && int(m.To) == owner {
			count++
		}
	}
	for _, k := range r.Consumers {
		if k.State == Woken && int(k.At) == owner {
			count++
		}
	}
	return count
}

func (r *run) holds(owner int) (count int) {
	for _, hold := range r.Nodes[owner].Holds {
		if hold.Who > 0 {
			count++
		}
	}
	return count
}

func (r *run) hold(owner, peer int) {
	put(r.Nodes[owner].Holds[:], Waiter{Who: uint8(peer + 1), Left: r.in(cmp.Or(r.Hold, hold))})
}

// endHold ends the peer's oldest hold or, with anybody set, the oldest of any peer.
func (r *run) endHold(owner, peer int, anybody bool) {
	for _, hold := range r.Nodes[owner].Holds {
		if hold.Who == uint8(peer+1) || anybody && hold.Who > 0 {
			take(r.Nodes[owner].Holds[:], hold.Who)
			return
		}
	}
}

// token adds a peer's token to the owner's queue, or replaces the existing one.
func (r *run) token(owner, peer int, ttl uint8) {
	if r.off(DurationNotTime) {
		if owner == 0 { // B1's clock is an hour ahead, and B2's an hour behind
			return
		}
		ttl = 0
	}
	who := uint8(peer + 1)
	for i := range r.Nodes[owner].Line {
		token := &r.Nodes[owner].Line[i]
		if token.Who != who || r.off(ReplaceToken) {
			continue
		}
		if !r.off(NeverShorten) && (token.Left == 0 || ttl > 0 && ttl < token.Left) {
			ttl = token.Left
		}
		if !r.off(KeepPlace) {
			token.Left = ttl
			return
		}
		r.leaveLine(owner, who)
		break
	}
	r.join(owner, Waiter{Who: who, Left: ttl})
}

func (r *run) join(owner int, waiter Waiter) {
	for _, other := range r.Nodes[owner].Line {
		if other.Who == waiter.Who {
			r.wrong = "a node has two tokens in the queue"
		}
	}
	put(r.Nodes[owner].Line[:], waiter)
}

func (r *run) leaveLine(owner int, who uint8) { take(r.Nodes[owner].Line[:], who) }

func put(line []Waiter, waiter Waiter) {
	for i := range line {
		if line[i].Who == 0 {
			line[i] = waiter
			return
		}
	}
	panic("too many waiters for the model")
}

func take(line []Waiter, who uint8) {
	for i := range line {
		if line[i].Who == who {
			copy(line[i:], line[i+1:])
			line[len(line)-1] = Waiter{}
			return
		}
	}
}

func (r *run) parked(home int) int {
	for c, at := range r.Home {
		if at == home && r.Consumers[c].State == Parked {
			return c
		}
	}
	return -1
}

func (r *run) send(m Message) {
	last := &r.Net[len(r.Net)-1]
	if last.Kind != None {
		panic("too many messages for the model")
	}
	*last = m
	r.sort()
}

func (r *run) remove(i int) {
	copy(r.Net[i:], r.Net[i+1:])
	r.Net[len(r.Net)-1] = Message{}
}

// sort canonicalizes states that differ only in send order. Free slots come last.
func (r *run) sort() {
	key := func(m Message) (key uint64) {
		for _, part := range [...]uint8{uint8(m.Kind), m.From<<4 | m.To, m.Consumer<<4 | m.Try,
			m.Record<<4 | m.Nonce, m.TTL} {
			key = key<<8 | uint64(part)
		}
		for _, is := range [...]bool{m.Refused, m.Late} {
			if key <<= 1; is {
				key++
			}
		}
		return key
	}
	for i := 1; i < len(r.Net); i++ {
		for j := i; j > 0 && key(r.Net[j-1]) < key(r.Net[j]); j-- {
			r.Net[j-1], r.Net[j] = r.Net[j], r.Net[j-1]
		}
	}
}

var name = [...]string{Probe: "a probe", Claim: "a claim", Response: "a response",
	Register: "a registration", Registered: "a confirmation", Notify: "a notification",
	Pass: "a pass", Release: "a release", Cancel: "a cancel", Retire: "a removal"}

// appendDesc appends to the step's description. %n is a node, %c a consumer and %r a record.
func (r *run) appendDesc(format string, who ...int) {
	if !r.describe {
		return
	}
	node := func(n int) string {
		if n < r.Owners {
			return fmt.Sprint("B", n+1)
		}
		return fmt.Sprint("A", n-r.Owners+1)
	}
	parts := strings.Split(format, "%")
	for i, part := range parts[1:] {
		what := "nothing"
		switch {
		case part[0] == 'n':
			what = node(who[i])
		case part[0] == 'c':
			letter := 'a'
			for _, other := range r.Home[:who[i]] {
				if other == r.Home[who[i]] {
					letter++
				}
			}
			what = node(r.Home[who[i]]) + string(letter)
		case who[i] >= 0:
			what = fmt.Sprint("record ", who[i]+1)
		}
		parts[i+1] = what + part[1:]
	}
	r.desc = strings.TrimSpace(r.desc + " " + strings.Join(parts, ""))
}
