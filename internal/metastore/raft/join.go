package raft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"narad/internal/metastore"

	hraft "github.com/hashicorp/raft"
)

const (
	joinPauseMin = 50 * time.Millisecond
	joinPauseMax = time.Second
	hintsMax     = 8
)

// joiner makes this server a voter of its cluster, and founds the cluster if there is none.
type joiner struct {
	*life
	hints     []string // addresses of leaders that peers have named, newest last
	duplicate string   // as in the volume file

	since  time.Time // of the last round without an obstacle
	logged string    // the last obstacle in the log
}

// sighting is the answer from one address.
type sighting struct {
	greeting
	reply
	failure error // of the dial; greeting and reply are then empty
}

// keepSeat runs the joiner until the life ends.
func (l *life) keepSeat() {
	j := &joiner{life: l, since: time.Now(), duplicate: l.store.volume.Duplicate}
	for pause := joinPauseMin; l.ctx.Err() == nil; {
		r := l.currentReign()
		j.report(j.round(r))
		if pause = min(pause*5/4, joinPauseMax); !sleep(r.ctx, pause) {
			pause = joinPauseMin
		}
	}
}

// report publishes the obstacle for Ready. The log gets it once, if it lasts.
func (j *joiner) report(obstacle error) {
	j.obstacle.Store(&obstacle)
	switch {
	case obstacle == nil:
		j.since, j.logged = time.Now(), ""
	case time.Since(j.since) > leaderless && obstacle.Error() != j.logged:
		j.logged = obstacle.Error()
		j.config.Logger.Warn("metastore: this node is not part of the cluster", "reason", obstacle)
	}
}

// round takes one step. It returns the obstacle that an operator should know of, if there is one.
func (j *joiner) round(r *reign) error {
	all := j.seats()
	switch {
	case j.duplicate != "":
		return errors.New(j.duplicate)
	case r.leader == "" && all.votes(j.id) && time.Since(r.since) < j.config.timeouts:
		return nil // an ordinary election
	case r.leader == "":
		return j.search(r)
	case !all.votes(j.id):
		return refusal(j.visit(r, []string{j.locate(r.leader)}))
	case !j.store.settled.Load():
		return j.settle()
	case len(all) == 1:
		return j.findRival(r)
	}
	return nil
}

// search asks all known addresses for a leader.
func (j *joiner) search(r *reign) error {
	seen := j.visit(r, j.addresses())
	var failures []string
	for _, s := range seen {
		switch {
		case s.failure != nil && r.ctx.Err() == nil:
			failures = append(failures, s.failure.Error())
		case s.Duplicate && j.raft.LastIndex() == 0:
			// Retrying would displace the other node during its next outage.
			j.duplicate = s.Why
			return errors.Join(s.err(), j.store.noteVolume(func(v *volume) { v.Duplicate = s.Why }))
		case s.Leader != "" && !slices.Contains(j.hints, s.Leader):
			j.hints = append(j.hints[max(0, len(j.hints)+1-hintsMax):], s.Leader)
		}
	}
	err := refusal(seen)
	if err == nil && j.raft.LastIndex() == 0 {
		err = j.found(seen)
	}
	if len(failures) == 0 {
		return err
	}
	if err != nil {
		failures = slices.Insert(failures, 0, err.Error())
	}
	return errors.New(strings.Join(failures, "; "))
}

func refusal(seen []sighting) error {
	for _, s := range seen {
		if s.Outcome == outcomeRefused {
			return s.err()
		}
	}
	return nil
}

func (j *joiner) addresses() []string {
	all := slices.Clone(j.hints)
	for _, s := range j.seats() {
		all = append(all, j.locate(s.ID))
	}
	all = knownAddresses(j.config, j.seats(), j.store.State(), all...)
	return slices.DeleteFunc(all, func(a string) bool { return a == j.config.Addr })
}

// visit greets the servers at some addresses concurrently, and then asks them to admit this one.
func (j *joiner) visit(r *reign, addresses []string) []sighting {
	ctx, cancel := context.WithTimeout(r.ctx, 3*greetingTime) // to dial, to greet and to ask
	defer cancel()
	seen, streams := make([]sighting, len(addresses)), make([]*stream, len(addresses))
	var calls sync.WaitGroup
	for i, addr := range addresses {
		calls.Go(func() {
			if s, err := j.dial(ctx, useCalls, "", addr); err != nil {
				seen[i].failure = fmt.Errorf("peer %s: %w", addr, err)
			} else if s.peer.From != j.id {
				seen[i].greeting, streams[i] = s.peer, s
			}
		})
	}
	calls.Wait()
	if err := oneCluster(seen); err != nil {
		return append(seen, sighting{failure: err})
	}
	q := request{Call: callJoin, Level: j.config.level, CaughtUp: j.isCaughtUp()}
	for i, s := range streams {
		if s != nil { // the greeting counts without a reply, too
			calls.Go(func() { _ = s.exchange(ctx, q, &seen[i].reply) })
		}
	}
	calls.Wait()
	return seen
}

// oneCluster returns an error if two working clusters respond: an empty volume cannot tell which is
// its own.
func oneCluster(seen []sighting) error {
	var first greeting
	for _, s := range seen {
		if !s.HasLeader || s.Cluster == "" {
			continue
		}
		if first = cmp.Or(first, s.greeting); s.Cluster != first.Cluster {
			return fmt.Errorf("%s and %s belong to different clusters: correct cluster.peers", first.Addr, s.Addr)
		}
	}
	return nil
}

// found begins a cluster if this is the first initial member and the others are empty (V4).
func (j *joiner) found(seen []sighting) error {
	if slices.ContainsFunc(seen, func(s sighting) bool { return s.Cluster != "" }) {
		return nil
	}
	cluster, silent := randomName(), j.config.witnesses()
	var first hraft.Configuration
	for _, s := range append(seen, sighting{greeting: j.greeting("", "")}) {
		node := nodeOf(s.From)
		if s.Restored {
			return fmt.Errorf("the restored volume of %s waits for its cluster; if no node has the "+
				"metadata any more, run `narad cluster recover` on one", node)
		}
		if slices.Contains(silent, node) && slices.Contains(j.config.InitialMembers, node) {
			first.Servers = append(first.Servers, seat(cluster, s.From, s.Addr))
		}
		silent = slices.DeleteFunc(silent, func(n string) bool { return n == node })
	}
	if len(silent) > 0 {
		return fmt.Errorf("this node is empty and waits for %s", strings.Join(silent, ", "))
	}
	if slices.Min(j.config.InitialMembers) != j.config.NodeID {
		return nil
	}
	if err := j.await(j.raft.BootstrapCluster(first)); err != nil {
		return fmt.Errorf("found the cluster: %w", err)
	}
	j.config.Logger.Info("metastore: founded a cluster", "members", j.config.InitialMembers)
	j.trans.stand()
	return nil
}

// settle notes that all living members know of this server's vote, as soon as they do (V5).
func (j *joiner) settle() error {
	if !j.isCaughtUp() {
		return nil
	}
	for _, s := range j.seats() {
		m, found := j.store.State().Member(nodeOf(s.ID))
		if s.ID == j.id || !found || !m.Alive() {
			continue
		}
		if g, err := j.ask(s.ID); err != nil || !g.Votes {
			return fmt.Errorf("%s does not know yet that this node votes", m.ID)
		}
	}
	err := j.store.noteVolume(func(v *volume) { v.Settled = true })
	j.store.settled.Store(err == nil)
	return err
}

// findRival looks for a second leader. Two lone nodes that got peers at one moment both lead.
func (j *joiner) findRival(r *reign) error {
	for _, s := range j.visit(r, j.addresses()) {
		if r, ok := errors.AsType[*rejection](s.failure); ok && r.rival != "" {
			return rivalError(r.rival)
		}
	}
	return nil
}

// Ready implements [metastore.Replicated]. A new volume also needs its vote (V5). If the disk fails
// the metastore, the error is a [*BrokenError].
func (s *Store) Ready() error {
	l := s.now()
	_, leader := l.raft.LeaderWithID()
	obstacle := *l.obstacle.Load()
	switch {
	case l.why() != nil:
		return l.failed()
	case leader == "" && obstacle != nil:
		return fmt.Errorf("%w: %w", metastore.ErrNoLeader, obstacle)
	case leader == "":
		return metastore.ErrNoLeader
	case obstacle != nil:
		return obstacle
	case !l.isCaughtUp():
		return errors.New("the metastore has not caught up")
	case !s.settled.Load() || !l.seats().votes(l.id):
		return errors.New("this node waits for its vote in the metastore")
	}
	return nil
}
