package raft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"narad/internal/metastore"

	hraft "github.com/hashicorp/raft"
)

func (l *life) seats() seats { return l.raft.GetConfiguration().Configuration().Servers }

// Self implements [metastore.Replicated]. A node that has always been alone has no volume.
func (s *Store) Self() metastore.Server {
	l := s.now()
	return metastore.Server{
		Node: nodeOf(l.id), Volume: s.volume.Name, Addr: s.config.Addr, Voter: l.seats().votes(l.id),
	}
}

// Leader implements [metastore.Replicated].
func (s *Store) Leader() (node string, term uint64) {
	r := s.now().raft
	_, id := r.LeaderWithID()
	return nodeOf(id), r.CurrentTerm()
}

// Servers implements [metastore.Replicated].
func (s *Store) Servers() (all []metastore.Server) {
	l := s.now()
	for _, one := range l.seats() {
		node, volume := splitID(one.ID)
		all = append(all, metastore.Server{
			Node: node, Volume: volume, Addr: l.publish(one.ID), Voter: one.Suffrage == hraft.Voter,
		})
	}
	slices.SortFunc(all, func(a, b metastore.Server) int { return cmp.Compare(a.Node, b.Node) })
	return all
}

// publish returns the address of a server for the other parts of the node. Followers do not greet
// each other, so they go by the member records, which the leader keeps current.
func (l *life) publish(id hraft.ServerID) string {
	node, volume := splitID(id)
	m, _ := l.store.State().Member(node)
	_, leader := l.raft.LeaderWithID()
	if leader == "" || leader == l.id || leader == id || m.Volume != volume {
		return l.locate(id)
	}
	return cmp.Or(m.Addr, l.locate(id))
}

// RemoveServer implements [metastore.Replicated]. It refuses with ErrNoLeader unless a majority of
// the remaining voters answers.
func (s *Store) RemoveServer(node string) error {
	l := s.now()
	ctx, cancel := context.WithTimeout(l.ctx, changeTime)
	defer cancel()
	release, err := l.lead(ctx)
	if err == nil {
		defer release()
		if server, found := l.seats().ofNode(node); found {
			err = l.unseat(server.ID)
		}
	}
	switch err {
	case errAgain:
		return metastore.ErrNoLeader
	case errOpen:
		return metastore.ErrUncertain
	}
	return err
}

// unseat removes a server. A configuration holds as soon as it is written, so a leader that writes
// one without a living majority cannot take it back.
func (l *life) unseat(id hraft.ServerID) error {
	rest := slices.DeleteFunc(slices.Clone(l.seats()), func(s hraft.Server) bool { return s.ID == id })
	ctx, cancel := context.WithTimeout(l.ctx, l.config.timeouts)
	defer cancel()
	if err := l.verify(ctx, l.passedTerm.Load(), rest); err != nil {
		return err
	}
	return l.reseat("a server was removed", id, l.raft.RemoveServer(id, 0, enqueueTimeout))
}

func (l *life) reseat(news string, id hraft.ServerID, f hraft.Future) error {
	err := l.outcome(f)
	if err == nil {
		node, volume := splitID(id)
		l.config.Logger.Info("metastore: "+news, "member", node, "volume", volume)
	}
	return err
}

// admit takes the next steps that make a joiner a voter (V1). The joiner repeats its request.
func (a attempt) admit(joiner greeting, q request) error {
	release, err := a.lead(a.ctx)
	if err != nil {
		return err
	}
	defer release()
	all := a.seats()
	want := seat(all.cluster(), joiner.From, joiner.Addr)
	has, seated := all.find(want.ID)
	switch {
	case !seated:
		if err := a.makeRoom(joiner, q.Level); err != nil {
			return err
		}
		return a.reseat("a server has joined", want.ID,
			a.raft.AddNonvoter(want.ID, want.Address, 0, enqueueTimeout))
	case has.Suffrage != hraft.Voter && q.CaughtUp && a.deservesVote(want.ID):
		return a.reseat("a server has got its vote", want.ID,
			a.raft.AddVoter(has.ID, has.Address, 0, enqueueTimeout))
	}
	return nil
}

func (l *life) deservesVote(id hraft.ServerID) bool {
	node, volume := splitID(id)
	m, _ := l.store.State().Member(node)
	return m.Volume == volume && m.Receives() && l.follows(id)
}

// makeRoom refuses a new server, or removes the earlier server of its node.
func (l *life) makeRoom(joiner greeting, level int) error {
	node, volume := splitID(joiner.From)
	state, all := l.store.State(), l.seats()
	m, _ := state.Member(node)
	old, replaces := all.ofNode(node)
	switch {
	case node == "" || volume == "" || joiner.Addr == "":
		return errors.New("the server lacks its name or address")
	case m.Volume == volume && (m.Removed || m.Draining):
		return fmt.Errorf("%w; it can join again with an empty data directory",
			metastore.ErrMemberRemoved)
	case len(state.Members()) > 0 && state.Knows(level+1) == nil:
		return errors.New("the node runs an older program than all members: upgrade it")
	case !replaces:
		return nil
	}
	if err := l.mayReplace(joiner, old.ID, m); err != nil {
		return err
	}
	return l.unseat(old.ID)
}

var errDuplicate = errors.New("this volume will not retry: start a new node under another cluster.node_id, " +
	"or run `narad cluster restored` on this one once the name is free")

// mayReplace returns nil if there is good evidence that a node's old volume is gone (V9): the
// joiner listens at its address, or the member has been marked dead. Silence may be a restart.
func (l *life) mayReplace(joiner greeting, old hraft.ServerID, m metastore.Member) error {
	node, volume := splitID(old)
	addr := cmp.Or(m.Addr, l.locate(old))
	switch {
	case old == l.id, l.follows(old) && l.store.responds(old):
		return fmt.Errorf("another node with the name %s answers at %s; %w", node, addr, errDuplicate)
	case l.follows(old):
		return errAgain
	case m.Volume != volume:
		return nil // the old volume never became a member, so it holds no partitions
	case joiner.Cluster != "": // an older release, which life.vet cannot fence
		return errors.New("this volume was replaced; run `narad cluster restored` to bring it back")
	case m.Alive() && joiner.Addr != addr:
		return fmt.Errorf("node %s at %s may only be restarting; this volume will replace it once it "+
			"is marked dead", node, addr)
	case l.store.responds(old): // out of Raft, because its disk is stalled or failing
		return fmt.Errorf("node %s is still running at %s; stop it if this volume is to replace it", node, addr)
	case !l.store.responds(joiner.From):
		return fmt.Errorf("this node is not reachable at its advertised address %s", joiner.Addr)
	}
	return nil
}
