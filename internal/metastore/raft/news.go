package raft

import (
	"time"

	hraft "github.com/hashicorp/raft"
)

// leaderless is the time without a leader after which the store logs a warning. An election is
// shorter.
const leaderless = 5 * time.Second

// news logs the state of a cluster: its leader, the lack of one, and voters that do not answer. A
// single node logs none of it.
type news struct {
	life   *life
	leader hraft.ServerID
	warned bool
	silent map[hraft.ServerID]bool
}

// tellNews writes log lines until the node leaves Raft.
func (l *life) tellNews() {
	seen := make(chan hraft.Observation, 64)
	o := hraft.NewObserver(seen, false, nil)
	l.raft.RegisterObserver(o)
	defer l.raft.DeregisterObserver(o)
	n := &news{life: l, silent: map[hraft.ServerID]bool{}}
	since := time.NewTimer(leaderless)
	defer since.Stop()
	for {
		select {
		case o := <-seen:
			if n.hear(o.Data) {
				since.Reset(leaderless)
			}
		case <-since.C:
			n.leads()
		case <-l.closing:
			return
		}
	}
}

// hear takes an observation of the library. It reports whether the leader changed.
func (n *news) hear(what any) bool {
	switch v := what.(type) {
	case hraft.LeaderObservation:
		if v.LeaderID != "" {
			n.leads()
		}
		return true
	case hraft.FailedHeartbeatObservation:
		if !n.silent[v.PeerID] && time.Since(v.LastContact) > leaderless {
			n.silent[v.PeerID] = true
			n.life.config.Logger.Warn("metastore: a member does not answer", "member", nodeOf(v.PeerID))
		}
	case hraft.ResumedHeartbeatObservation:
		if n.silent[v.PeerID] {
			delete(n.silent, v.PeerID)
			n.life.config.Logger.Info("metastore: a member answers again", "member", nodeOf(v.PeerID))
		}
	}
	return false
}

// leads logs the current leader, unless the last line named it.
func (n *news) leads() {
	if n.life.voters() < 2 {
		return
	}
	_, id := n.life.raft.LeaderWithID()
	switch {
	case id == "" && !n.warned:
		n.warned = true
		n.life.config.Logger.Warn("metastore: no member leads: " +
			"topics and users cannot be changed until a majority is connected")
	case id != "" && (n.warned || id != n.leader):
		n.warned, n.leader = false, id
		n.life.config.Logger.Info("metastore: a member leads", "member", nodeOf(id), "addr", n.life.locate(id))
	}
}
