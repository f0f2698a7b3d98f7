package move

import (
	"fmt"
	"math/bits"
	"slices"
)

type next func(to State, fault bool, desc string)

// accept: I syncs a message to its WAL and responds with 202.
func (w World) accept(s State, out next) {
	m := uint8(bits.Len8(s.accepted | 1))
	if m > w.Messages {
		return
	}
	s.accepted |= 1 << m
	s.ingress |= 1 << m
	out(s, false, fmt.Sprintf("I accepts m%d", m))
}

// commit: a node sends an accepted message to the owner, which stores it and responds. If the
// response is lost, the message stays in the WAL and is retried.
func (w World) commit(s State, owner uint8, out next) {
	if !s.serves(owner) || s.nodes[owner].store.len() == 8 {
		return
	}
	for _, from := range []uint8{S, D, E, I} {
		ingress := s.ingress
		if from != I {
			ingress = s.nodes[from].ingress
			if s.nodes[from].down || (from != owner && !s.linked(from, owner)) {
				continue
			}
		}
		for m := uint8(1); m <= w.Messages; m++ {
			if ingress>>m&1 == 0 {
				continue
			}
			to := s
			p := &to.nodes[owner].store
			p.records |= uint16(m) << (2 * p.len())
			desc := fmt.Sprintf("%s commits m%d to %s", names[from], m, names[owner])
			if s.left.LostResponses > 0 {
				lost := to
				lost.left.LostResponses--
				out(lost, true, desc+", and the response is lost")
			}
			if from == I {
				to.ingress &^= 1 << m
			} else {
				to.nodes[from].ingress &^= 1 << m
			}
			out(to, false, desc)
		}
	}
}

// consume: a consumer acks a record that was leased to it, perhaps before a freeze.
func (w World) consume(s State, n uint8, out next) {
	p := &s.nodes[n]
	if p.down || p.store.kind != live || !s.owns(n) || p.mode == stopped {
		return
	}
	for at := range p.store.len() {
		if p.store.acked>>at&1 == 1 {
			continue
		}
		to := s
		to.nodes[n].store.acked |= 1 << at
		to.done |= 1 << p.store.message(at)
		// The ack must persist, unless a copy was promoted and n does not know it yet.
		if s.truth().owner == p.volume || slices.Min(s.ends[s.view(n).since+1:]) == all {
			to.settled |= 1 << at
		}
		out(to, false, fmt.Sprintf("a consumer acks m%d on %s", p.store.message(at), names[n]))
	}
}

// plan: the leader names a target or cancels the move. Any node may request a cancellation.
func (w World) plan(s State, out next) {
	t := s.truth()
	if o := home(t.owner); t.target != nobody && w.WaitForDead && !s.linked(o, o) {
		return
	}
	if t.target != nobody {
		t.epoch++
		t.target = nobody
		s.append(t)
		out(s, false, "Raft: the move is cancelled")
		return
	}
	for n := range w.Nodes {
		if n == home(t.owner) || s.left.Moves == 0 {
			continue
		}
		to := s
		to.left.Moves--
		t.target = s.nodes[n].volume
		to.append(t)
		out(to, false, "Raft: "+names[t.target]+" becomes the target")
	}
}

// learn: a node applies the next entry.
func (w World) learn(s State, n uint8, out next) {
	p := &s.nodes[n]
	if !s.linked(n, n) || p.seen == s.last {
		return
	}
	before := s.view(n)
	p.seen++
	v := s.view(n)
	desc := fmt.Sprintf("%s learns of epoch %d: the owner is %s, the target %s",
		names[n], v.epoch, names[v.owner], names[v.target])
	if s.owns(n) && v.since > before.since && (p.store.kind != nothing || s.ends[v.since] == 0) {
		p.store.kind, p.store.epoch = live, v.since
		p.mode, p.note = serving, 0
		if w.CutAcks {
			p.store.acked &= below(p.store.len())
		}
	}
	if s.owns(n) && p.note != 0 && v.epoch >= p.note {
		p.mode, p.note = serving, 0
		desc += "; it serves again"
	}
	out(s, false, desc)
}

// take: the target copies, freezes, reads the rest, and proposes the flip. If the source is dead,
// it proposes to promote what it has.
func (w World) take(s State, n uint8, out next) {
	d, v := &s.nodes[n], s.view(n)
	if d.down || v.target != d.volume {
		return
	}
	if w.TailFirst && d.store.kind != nothing && (d.store.kind == live || d.store.epoch < v.since) {
		return // its old copy is not quarantined yet
	}
	o := home(v.owner)
	theirs := s.view(o)
	current := d.store.epoch == v.epoch || !w.CopyOfThisMove
	if s.linked(n, o) && s.nodes[o].store.kind == live && s.owns(o) &&
		((theirs.epoch == v.epoch && theirs.target == d.volume) || !w.RequestNamesEpoch) {
		w.ask(s, n, o, current, out)
	}
	propose := func(p *proposal, desc string) {
		if !p.made && current {
			*p = proposal{true, v.epoch, d.store.len()}
			out(s, false, names[n]+desc)
			*p = proposal{}
		}
	}
	if d.store.kind == ready {
		propose(&s.flip, " proposes the flip")
	}
	if s.dead && (d.store.kind >= whole || (d.store.kind == part && !w.WholeCopy)) {
		propose(&s.force, " proposes to promote its copy")
	}
	if !w.KeepCopy && s.flip.made && d.store.kind == ready {
		d.store = store{}
		out(s, false, names[n]+" gets no response to its flip and removes its copy")
	}
}

// ask: a target sends a request to the source, which persists the move before responding.
func (w World) ask(s State, n, o uint8, current bool, out next) {
	from, have := &s.nodes[o], s.nodes[n].store
	from.note = s.view(o).epoch + 1
	get := func(kind uint8, records uint16, desc string) {
		to := s
		to.nodes[n].store = store{kind, s.view(n).epoch, from.store.acked, records}
		out(to, false, names[n]+desc+names[o])
	}
	if !current || have.kind == nothing {
		get(whole, from.store.records, " copies all records of ")
		if from.store.len() > 1 {
			get(part, from.store.records&3, " copies the first record of ")
		}
		return
	}
	get(have.kind, have.records, " reads the acks of ")
	if have.kind != ready {
		get(whole, from.store.records, " copies the other records of ")
	}
	if from.mode < frozen && w.FreezeFirst {
		from.mode = frozen
		out(s, false, names[n]+" freezes the partition on "+names[o])
		return
	}
	if w.FreezeFirst && w.StopAcks {
		from.mode = stopped
	}
	get(ready, from.store.records, " does the final read from ")
	if s.left.LostResponses > 0 {
		s.left.LostResponses--
		out(s, true, names[n]+" requests the final read, and the response is lost")
	}
}

// decide: a proposal commits. It takes effect if the partition has not changed in the meantime.
func (w World) decide(s State, out next) {
	t := s.truth()
	if t.target == nobody {
		return
	}
	for _, forced := range []bool{false, true} {
		p, desc := s.flip, "Raft: the flip commits, the owner is "
		if forced {
			p, desc = s.force, "Raft: the copy is promoted, the owner is "
		}
		if !p.made || (w.FlipNamesEpoch && p.epoch != t.epoch) {
			continue
		}
		to := s
		to.append(entry{t.epoch + 1, t.target, nobody, t.epoch + 1})
		if forced { // acks that the target has not read may be undone
			to.ends[t.epoch+1] = p.end
			to.settled &= s.nodes[home(t.target)].store.acked & below(p.end)
		}
		to.flip, to.force = proposal{}, proposal{}
		out(to, false, desc+names[t.target])
	}
}

// leave: a node holds a partition or copy that it does not own. It re-ingests what the owner did
// not get: each record goes into its own WAL and counts as acked in the old copy. Once the owner
// confirms that it has the partition, the copy is quarantined.
func (w World) leave(s State, n uint8, out next) {
	p, v := &s.nodes[n], s.view(n)
	if p.down || p.store.kind == nothing || s.owns(n) ||
		(p.store.kind != live && v.target == p.volume && p.store.epoch >= v.since) {
		return
	}
	end := w.common(s, n)
	if !w.EndInEntry {
		end = s.nodes[home(v.owner)].store.len()
	}
	if again := p.store.unacked(end); w.ReplayTail && again != 0 {
		desc := " re-ingests" + list(again)
		if s.left.Crashes > 0 {
			to := s
			to.left.Crashes--
			to.nodes[n].down = true
			if w.QuarantineLast {
				to.nodes[n].ingress |= again
				out(to, true, names[n]+desc+", and crashes before recording that")
			} else {
				to.nodes[n].store = store{}
				out(to, true, names[n]+" quarantines its copy, and crashes before it"+desc)
			}
		}
		p.ingress |= again
		p.store.acked |= below(p.store.len()) &^ below(end)
		out(s, false, names[n]+desc)
		return
	}
	if !w.AskBeforeDrop || (s.linked(n, home(v.owner)) && s.holds(v)) {
		p.store = store{}
		p.mode, p.note = serving, 0
		out(s, false, names[n]+" quarantines its copy")
	}
}

// common returns how many of a node's records the owner also has: at most as many as any owner that
// has since taken over by force.
func (w World) common(s State, n uint8) uint8 {
	since := s.view(n).since
	end := uint8(all)
	for epoch := s.nodes[n].store.epoch + 1; epoch <= since; epoch++ {
		if epoch == since || w.AllEnds {
			end = min(end, s.ends[epoch])
		}
	}
	return end
}
