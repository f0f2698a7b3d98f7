package raft

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"narad/metastore"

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
	hints []string // addresses of leaders that peers have named, newest last

	since  time.Time // of the last round without an obstacle
	logged string    // the last obstacle in the log
}

// sighting is the answer from one address.
type sighting struct {
	greeting
	reply
}

// keepSeat runs the joiner until the life ends.
func (l *life) keepSeat() {
	j := &joiner{life: l, since: time.Now()}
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
	for _, s := range seen {
		if s.Leader != "" && !slices.Contains(j.hints, s.Leader) {
			j.hints = append(j.hints[max(0, len(j.hints)+1-hintsMax):], s.Leader)
		}
	}
	if err := refusal(seen); err != nil || j.raft.LastIndex() > 0 {
		return err
	}
	return j.found(seen)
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
	for _, p := range j.config.Peers {
		all = append(all, p.Addr)
	}
	for _, s := range j.seats() {
		all = append(all, j.locate(s.ID))
	}
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), func(a string) bool { return a == j.config.Addr })
}

// visit asks the servers at some addresses, all at once, to admit this one.
func (j *joiner) visit(r *reign, addresses []string) []sighting {
	ctx, cancel := context.WithTimeout(r.ctx, greetingTime)
	defer cancel()
	q := request{Call: callJoin, Level: j.config.level, CaughtUp: j.isCaughtUp()}
	seen := make([]sighting, len(addresses))
	var visits sync.WaitGroup
	for i, addr := range addresses {
		visits.Go(func() {
			if s, err := j.dial(ctx, useCalls, "", addr); err == nil {
				seen[i].greeting = s.peer
				_ = s.exchange(ctx, q, &seen[i].reply) // the greeting counts without a reply, too
			}
		})
	}
	visits.Wait()
	return slices.DeleteFunc(seen, func(s sighting) bool { return s.From == "" || s.From == j.id })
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
		if s.Outcome == outcomeRefused {
			return rivalError(nodeOf(s.From))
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
