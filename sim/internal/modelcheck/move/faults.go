package move

import (
	"fmt"
	"math/bits"
)

// crash: a process crashes or restarts. Its last ack may not have reached the disk.
func (w World) crash(s State, n uint8, out next) {
	p := &s.nodes[n]
	if p.gone {
		return
	}
	if p.down {
		p.down = false
		if p.note != 0 {
			p.mode = stopped
		}
		if s.truth().owner == p.volume && s.cut != n {
			s.dead = false
		}
		out(s, false, names[n]+" restarts")
		return
	}
	if s.left.Crashes == 0 {
		return
	}
	s.left.Crashes--
	p.down, p.mode = true, serving
	if !w.NoteMove {
		p.note = 0
	}
	if !w.SyncFirst && p.store.epoch > 0 {
		p.store = store{}
		out(s, true, names[n]+" loses power, and its copy, which was not synced")
		return
	}
	out(s, true, names[n]+" crashes")
	if p.store.kind == live && p.store.acked != 0 {
		lost := uint8(1) << (bits.Len8(p.store.acked) - 1)
		p.store.acked &^= lost
		s.settled &^= lost
		out(s, true, names[n]+" crashes, and its last ack was not on the disk")
	}
}

// silence: the owner is cut off from the leader and its peers, but not from I and the consumers.
// After two minutes a copy may be promoted. An owner that knows of a move has stopped serving by
// then.
func (w World) silence(s State, out next) {
	owner := s.truth().owner
	o := home(owner)
	if s.cut != nobody {
		to := s
		to.cut = nobody
		to.dead = to.dead && s.nodes[o].down
		out(to, false, "the link of "+names[s.cut]+" heals")
	} else if s.left.Cuts > 0 {
		to := s
		to.left.Cuts--
		to.cut = o
		out(to, true, names[o]+" is cut off from the leader and its peers")
	}
	p := &s.nodes[o]
	if s.dead || s.truth().target == nobody || (s.linked(o, o) && p.volume == owner) {
		return
	}
	s.dead = true
	desc := "two minutes pass without a heartbeat from " + names[o]
	if w.Fence && p.note != 0 && !p.down && p.mode == serving {
		p.mode = fenced
		desc += ", which has stopped serving"
	}
	out(s, !p.gone, desc)
}

// thaw: a source resumes on its own instead of waiting for an entry.
func (w World) thaw(s State, n uint8, out next) {
	p := &s.nodes[n]
	if p.down || !s.owns(n) {
		return
	}
	if !w.OnlyEntriesThaw && p.mode >= frozen {
		p.mode, p.note = serving, 0
		out(s, false, names[n]+"'s freeze times out, and it serves again")
	}
	if !w.EntryEndsFence && p.mode == fenced && s.cut != n && p.seen == s.last {
		p.mode = serving
		out(s, false, names[n]+" learns from the leader that it is the owner, and serves again")
	}
}

// wipe: S's volume is lost and retired in Raft. S restarts with an empty volume, or an older copy
// that knows of no move.
func (w World) wipe(s State, out next) {
	if s.left.Wipes == 0 {
		return
	}
	s.left.Wipes--
	old := s.nodes[S].store
	if old.kind == live {
		old.acked = 0
		old.records &= 1<<(2*max(old.len(), 1)-2) - 1
		to := s
		to.lose(old)
		if w.NameVolumes {
			to.nodes[S].volume = S2
		}
		out(to, true, "S loses its volume, and starts with an older copy of it")
	}
	s.lose(store{})
	if w.NameVolumes {
		s.nodes[S].volume = S2
	}
	out(s, true, "S loses its volume, and starts with an empty one")
}

// die: S never returns, and no operator reports it. D or E must take over if it has a copy.
func (w World) die(s State, out next) {
	t := s.truth()
	if s.left.Deaths == 0 || t.owner != S || t.target == nobody {
		return
	}
	if d := s.nodes[t.target].store; d.kind >= whole && d.epoch == t.epoch {
		s.left.Deaths--
		s.lose(store{})
		s.nodes[S].down, s.nodes[S].gone = true, true
		out(s, true, "S dies permanently")
	}
}

// lose leaves S with an older store. Messages that only the lost volume held are excused.
func (s *State) lose(old store) {
	s.nodes[S] = node{seen: s.nodes[S].seen, store: old}
	elsewhere := s.ingress
	for _, p := range s.nodes {
		elsewhere |= p.ingress | p.store.unacked(0)
	}
	s.excused |= s.accepted &^ s.done &^ elsewhere
	if s.truth().owner == S {
		s.settled = 0
	}
}

// succeed: the owner's volume has been retired. Any node may take over the partition, with its copy
// or empty. A node with further records re-ingests them.
func (w World) succeed(s State, n uint8, out next) {
	p, v := &s.nodes[n], s.view(n)
	if !s.linked(n, n) || (s.nodes[home(v.owner)].volume == v.owner && w.NameVolumes) {
		return
	}
	if !w.SuccessorByEntry {
		if home(v.owner) == n && p.store.kind == nothing {
			p.volume = v.owner
			p.store = store{kind: live, epoch: v.since}
			s.settled, s.dead = 0, false
			out(s, false, names[n]+" creates the missing partition")
		}
		return
	}
	if p.seen == s.last && (w.NameVolumes || (home(v.owner) == n && p.store.kind == nothing)) {
		end := p.store.len()
		if w.SuccessorProvesNothing {
			end = 0
		}
		s.append(entry{v.epoch + 1, p.volume, nobody, v.epoch + 1})
		s.ends[v.epoch+1] = end
		s.settled &= p.store.acked & below(end)
		out(s, false, fmt.Sprintf("Raft: %s takes over the partition, and has its first %d records",
			names[p.volume], end))
	}
}
