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

func (l *instance) configuration() configuration {
	return l.raft.GetConfiguration().Configuration().Servers
}

// Self implements [metastore.Replicated]. A node that has never been in a cluster has no volume.
func (s *Store) Self() metastore.Server {
	l := s.current()
	return metastore.Server{
		Node: nodeOf(l.id), Volume: s.volume.Name, Addr: s.config.Addr, Voter: l.configuration().votes(l.id),
	}
}

// Leader implements [metastore.Replicated].
func (s *Store) Leader() (node string, term uint64) {
	r := s.current().raft
	_, id := r.LeaderWithID()
	return nodeOf(id), r.CurrentTerm()
}

// Servers implements [metastore.Replicated].
func (s *Store) Servers() (all []metastore.Server) {
	l := s.current()
	for _, one := range l.configuration() {
		node, volume := splitID(one.ID)
		all = append(all, metastore.Server{
			Node: node, Volume: volume, Addr: l.publicAddr(one.ID), Voter: one.Suffrage == hraft.Voter,
		})
	}
	slices.SortFunc(all, func(a, b metastore.Server) int { return cmp.Compare(a.Node, b.Node) })
	return all
}

// publicAddr returns the server address that the rest of the node should use. Followers do not
// connect to each other, so they rely on the member records, which the leader keeps current.
func (l *instance) publicAddr(id hraft.ServerID) string {
	node, volume := splitID(id)
	m, _ := l.store.State().Member(node)
	_, leader := l.raft.LeaderWithID()
	if leader == "" || leader == l.id || leader == id || m.Volume != volume {
		return l.locate(id)
	}
	return cmp.Or(m.Addr, l.locate(id))
}

// RemoveServer implements [metastore.Replicated]. It fails with ErrNoLeader unless a majority of
// the remaining voters responds.
func (s *Store) RemoveServer(node string) error {
	l := s.current()
	ctx, cancel := context.WithTimeout(l.ctx, changeTimeout)
	defer cancel()
	release, err := l.lead(ctx)
	if err == nil {
		defer release()
		if server, found := l.configuration().ofNode(node); found {
			err = l.removeServer(server.ID)
		}
	}
	switch err {
	case errRetry:
		return metastore.ErrNoLeader
	case errUnknownOutcome:
		return metastore.ErrUncertain
	}
	return err
}

// removeServer removes a server after checking that a majority of the rest is live. A configuration
// takes effect as soon as it is appended, so the leader could not undo one that has no quorum.
func (l *instance) removeServer(id hraft.ServerID) error {
	rest := slices.DeleteFunc(slices.Clone(l.configuration()), func(s hraft.Server) bool { return s.ID == id })
	ctx, cancel := context.WithTimeout(l.ctx, l.config.timeouts)
	defer cancel()
	if err := l.verify(ctx, l.passedTerm.Load(), rest); err != nil {
		return err
	}
	return l.awaitConfigChange("server removed", id, l.raft.RemoveServer(id, 0, enqueueTimeout))
}

func (l *instance) awaitConfigChange(what string, id hraft.ServerID, f hraft.Future) error {
	err := l.outcome(f)
	if err == nil {
		node, volume := splitID(id)
		l.config.Logger.Info("metastore: "+what, "member", node, "volume", volume)
	}
	return err
}

// admit takes the next step towards making a joiner a voter (V1). The joiner keeps retrying.
func (a attempt) admit(joiner handshake, q request) error {
	release, err := a.lead(a.ctx)
	if err != nil {
		return err
	}
	defer release()
	all := a.configuration()
	want := newVoter(all.cluster(), joiner.From, joiner.Addr)
	has, inConfig := all.find(want.ID)
	switch {
	case !inConfig:
		if err := a.makeRoom(joiner, q.Level); err != nil {
			return err
		}
		return a.awaitConfigChange("server joined", want.ID,
			a.raft.AddNonvoter(want.ID, want.Address, 0, enqueueTimeout))
	case has.Suffrage != hraft.Voter && q.CaughtUp && a.canPromote(want.ID):
		return a.awaitConfigChange("server promoted to voter", want.ID,
			a.raft.AddVoter(has.ID, has.Address, 0, enqueueTimeout))
	}
	return nil
}

func (l *instance) canPromote(id hraft.ServerID) bool {
	node, volume := splitID(id)
	m, _ := l.store.State().Member(node)
	return m.Volume == volume && m.Receives() && l.follows(id)
}

// makeRoom either rejects a new server or removes its node's previous server.
func (l *instance) makeRoom(joiner handshake, level int) error {
	node, volume := splitID(joiner.From)
	state, all := l.store.State(), l.configuration()
	m, _ := state.Member(node)
	old, replaces := all.ofNode(node)
	switch {
	case node == "" || volume == "" || joiner.Addr == "":
		return errors.New("the server is missing its name or address")
	case m.Volume == volume && (m.Removed || m.Draining):
		return fmt.Errorf("%w; it can join again with an empty data directory",
			metastore.ErrMemberRemoved)
	case len(state.Members()) > 0 && state.Knows(level+1) == nil:
		return errors.New("the node runs an older release than every member: upgrade it")
	case !replaces:
		return nil
	}
	if err := l.mayReplace(joiner, old.ID, m); err != nil {
		return err
	}
	return l.removeServer(old.ID)
}

var errDuplicate = errors.New("this volume will not retry: start a new node under another cluster.node_id, " +
	"or run `narad cluster restored` on this one once the name is free")

// mayReplace returns nil if there is good evidence that a node's old volume is gone (V9): the
// joiner listens at its address, or the member has been marked dead. Silence may be a restart.
func (l *instance) mayReplace(joiner handshake, old hraft.ServerID, m metastore.Member) error {
	node, volume := splitID(old)
	addr := cmp.Or(m.Addr, l.locate(old))
	switch {
	case old == l.id, l.follows(old) && l.store.responds(old):
		return fmt.Errorf("another node with the name %s is running at %s; %w", node, addr, errDuplicate)
	case l.follows(old):
		return errRetry
	case m.Volume != volume:
		return nil // the old volume never became a member, so it holds no partitions
	case joiner.Cluster != "": // an older release, which instance.vet cannot fence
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
