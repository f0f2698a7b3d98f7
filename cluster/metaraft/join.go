package metaraft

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
	minJoinBackoff = 50 * time.Millisecond
	maxJoinBackoff = time.Second
	maxHints       = 8 // see joiner.hints
)

// joiner makes this server a voter, bootstrapping the cluster if there is none.
type joiner struct {
	*instance
	hints     []string // leader addresses reported by peers, newest last
	duplicate string   // mirrors volume.Duplicate

	since  time.Time // time of the last round without an obstacle
	logged string    // the last obstacle logged
}

// probeResult is the response from one address.
type probeResult struct {
	handshake
	reply
	failure error // dial error; handshake and reply are then empty
}

// runJoiner runs the joiner until the instance stops.
func (in *instance) runJoiner() {
	j := &joiner{instance: in, since: time.Now(), duplicate: in.store.volume.Duplicate}
	for backoff := minJoinBackoff; in.ctx.Err() == nil; {
		session := in.currentSession()
		j.report(j.round(session))
		backoff = min(backoff*5/4, maxJoinBackoff)
		if !sleep(session.ctx, backoff) {
			backoff = minJoinBackoff // the leader has changed
		}
	}
}

// report publishes the obstacle for Ready, and logs it once if it persists.
func (j *joiner) report(obstacle error) {
	j.obstacle.Store(&obstacle)
	switch {
	case obstacle == nil:
		j.since, j.logged = time.Now(), ""
	case time.Since(j.since) > noLeaderWarning && obstacle.Error() != j.logged:
		j.logged = obstacle.Error()
		j.config.Logger.Warn("metastore: this node is not part of the cluster", "reason", obstacle)
	}
}

// round takes one step towards joining. It returns any obstacle that an operator should know about.
func (j *joiner) round(session *leaderSession) error {
	all := j.configuration()
	switch {
	case j.duplicate != "":
		return errors.New(j.duplicate)
	case session.leader == "" && all.votes(j.id) && time.Since(session.since) < j.config.timeouts:
		return nil // an ordinary election
	case session.leader == "":
		return j.search(session)
	case !all.votes(j.id):
		return firstRejection(j.visit(session, []string{j.locate(session.leader)}))
	case !j.store.admitted.Load():
		return j.markAdmitted()
	case len(all) == 1:
		return j.findRival(session)
	}
	return nil
}

// search asks all known addresses for a leader.
func (j *joiner) search(session *leaderSession) error {
	seen := j.visit(session, j.addresses())
	var failures []string
	for _, s := range seen {
		switch {
		case s.failure != nil && session.ctx.Err() == nil:
			failures = append(failures, s.failure.Error())
		case s.Duplicate && j.raft.LastIndex() == 0:
			// Retrying would displace the other node during its next outage.
			j.duplicate = s.Why
			return errors.Join(s.err(), j.store.updateVolume(func(v *volume) { v.Duplicate = s.Why }))
		case s.Leader != "" && !slices.Contains(j.hints, s.Leader):
			j.addHint(s.Leader)
		}
	}

	err := firstRejection(seen)
	if err == nil && j.raft.LastIndex() == 0 {
		err = cmp.Or(j.bootstrap(seen), checkHasLeader(seen))
	}
	if len(failures) == 0 {
		return err
	}
	if err != nil {
		return fmt.Errorf("%w; %s", err, strings.Join(failures, "; "))
	}
	return errors.New(strings.Join(failures, "; "))
}

// addHint remembers a leader's address, forgetting the oldest hint if there are too many.
func (j *joiner) addHint(addr string) {
	j.hints = append(j.hints, addr)
	if len(j.hints) > maxHints {
		j.hints = j.hints[1:]
	}
}

func firstRejection(seen []probeResult) error {
	for _, s := range seen {
		if s.Outcome == outcomeRefused {
			return s.err()
		}
	}
	return nil
}

// addresses returns every address at which another server may be found.
func (j *joiner) addresses() []string {
	all := slices.Clone(j.hints)
	for _, s := range j.configuration() {
		all = append(all, j.locate(s.ID))
	}
	all = knownAddresses(j.config, j.configuration(), j.store.State(), all...)
	return slices.DeleteFunc(all, func(a string) bool { return a == j.config.Addr })
}

// visit contacts the given addresses concurrently and asks each server to admit this one.
func (j *joiner) visit(session *leaderSession, addresses []string) []probeResult {
	ctx, cancel := context.WithTimeout(session.ctx, 3*handshakeTimeout) // dial, handshake, request
	defer cancel()

	// Collect all handshakes before asking anyone, so that this server cannot join two clusters.
	seen := make([]probeResult, len(addresses))
	streams := make([]*stream, len(addresses))
	var calls sync.WaitGroup
	for i, addr := range addresses {
		calls.Go(func() {
			if s, err := j.dial(ctx, useCalls, "", addr); err != nil {
				seen[i].failure = fmt.Errorf("peer %s: %w", addr, err)
			} else if s.peer.From != j.id {
				seen[i].handshake, streams[i] = s.peer, s
			}
		})
	}
	calls.Wait()
	if err := checkOneCluster(seen); err != nil {
		return append(seen, probeResult{failure: err})
	}

	req := request{
		Call: callJoin, Level: j.config.level, CaughtUp: j.isCaughtUp(), AutoReplace: j.config.AutoReplace,
	}
	for i, s := range streams {
		if s != nil { // the handshake is useful even without a reply
			calls.Go(func() { _ = s.exchange(ctx, req, &seen[i].reply) })
		}
	}
	calls.Wait()
	return seen
}

// checkOneCluster returns an error if two working clusters respond: an empty volume cannot tell
// which is its own.
func checkOneCluster(seen []probeResult) error {
	var first handshake
	for _, s := range seen {
		if !s.HasLeader || s.Cluster == "" {
			continue
		}
		if first.Cluster == "" {
			first = s.handshake
		}
		if s.Cluster != first.Cluster {
			return fmt.Errorf("%s and %s belong to different clusters: correct cluster.peers",
				first.Addr, s.Addr)
		}
	}
	return nil
}

const adviceNoMajority = "if half of the disks or more are lost for good, " +
	"stop all nodes and run `narad cluster recover` on one that has its disk"

// checkHasLeader returns an error if a cluster responds, but has no leader to admit this server.
func checkHasLeader(seen []probeResult) error {
	hasCluster := slices.ContainsFunc(seen, func(s probeResult) bool { return s.Cluster != "" })
	hasLeader := slices.ContainsFunc(seen, func(s probeResult) bool { return s.HasLeader })
	if !hasCluster || hasLeader {
		return nil
	}
	return errors.New("the cluster has no leader to admit this node; " + adviceNoMajority)
}

// bootstrap starts a cluster if this is the first initial member and the others are empty (V4).
func (j *joiner) bootstrap(seen []probeResult) error {
	if slices.ContainsFunc(seen, func(s probeResult) bool { return s.Cluster != "" }) {
		return nil
	}

	cluster := randomName()
	silent := j.config.witnesses() // those that have not responded
	var first hraft.Configuration
	for _, s := range append(seen, probeResult{handshake: j.handshake("", "")}) {
		node := nodeOf(s.From)
		if s.Restored {
			return fmt.Errorf("the restored volume of %s is waiting for its cluster; "+
				"if no node has the "+"metadata any more, run `narad cluster recover` on one", node)
		}
		if slices.Contains(silent, node) && slices.Contains(j.config.InitialMembers, node) {
			first.Servers = append(first.Servers, newVoter(cluster, s.From, s.Addr))
		}
		silent = slices.DeleteFunc(silent, func(n string) bool { return n == node })
	}
	if len(silent) > 0 {
		return fmt.Errorf("this node is empty and is waiting for %s", strings.Join(silent, ", "))
	}
	if slices.Min(j.config.InitialMembers) != j.config.NodeID {
		return nil // the first member's entries will reach this one
	}

	if err := j.await(j.raft.BootstrapCluster(first)); err != nil {
		return fmt.Errorf("bootstrap the cluster: %w", err)
	}
	j.config.Logger.Info("metastore: cluster bootstrapped", "members", j.config.InitialMembers)
	j.trans.campaign()
	return nil
}

// markAdmitted sets volume.Admitted once every live member knows that this server is a voter (V5).
func (j *joiner) markAdmitted() error {
	if !j.isCaughtUp() {
		return nil
	}
	for _, s := range j.configuration() {
		m, found := j.store.State().Member(nodeOf(s.ID))
		if s.ID == j.id || !found || !m.Alive() {
			continue
		}
		if hs, err := j.ask(s.ID); err != nil || !hs.Votes {
			return fmt.Errorf("%s does not know yet that this node is a voter", m.ID)
		}
	}
	err := j.store.updateVolume(func(v *volume) { v.Admitted = true })
	j.store.admitted.Store(err == nil)
	return err
}

// findRival looks for a second leader: two single nodes that are given peers at the same time both
// lead.
func (j *joiner) findRival(session *leaderSession) error {
	for _, s := range j.visit(session, j.addresses()) {
		if rejected, ok := errors.AsType[*rejection](s.failure); ok && rejected.rival != "" {
			return rivalError(rejected.rival)
		}
	}
	return nil
}

// Ready implements [metastore.Replicated]. A new volume must also be a voter (V5). While the disk
// is failing, the error is a [*BrokenError].
func (s *Store) Ready() error {
	in := s.current()
	_, leader := in.raft.LeaderWithID()
	obstacle := *in.obstacle.Load()
	switch {
	case in.why() != nil:
		return in.failed()
	case leader == "" && obstacle != nil:
		return fmt.Errorf("%w: %w", metastore.ErrNoLeader, obstacle)
	case leader == "":
		return metastore.ErrNoLeader
	case obstacle != nil:
		return obstacle
	case !in.isCaughtUp():
		return errors.New("the metastore has not caught up")
	case !s.admitted.Load() || !in.configuration().votes(in.id):
		return errors.New("this node is waiting to become a metastore voter")
	}
	return nil
}
