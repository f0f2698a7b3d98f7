package observe

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// RaftStatus is the state of the metastore's Raft on this node.
type RaftStatus struct {
	State                  string // follower, candidate, leader or shutdown
	Term                   uint64
	LastIndex, CommitIndex uint64
	AppliedIndex           uint64 // as Raft counts
	FSMPending             uint64
	HasLeader              bool
	// since the last contact with the leader; 0 on the leader, negative if there was none
	LastContact       time.Duration
	Voters, Nonvoters int
	MetastoreBytes    int64  // size of the replica on disk
	MetastoreApplied  uint64 // entries that are durable in the replica
	ApplyStopped      bool   // an entry could not be applied, so no change can be made
	ApplyStalled      bool   // the disk refuses an entry; it is tried again
	ApplyErrors       map[string]uint64
	SnapshotBytes     int64
	SnapshotFailures  uint64
	SnapshotCount     uint64  // since the start
	SnapshotSeconds   float64 // duration of the newest one
}

var raftStates = [...]string{"follower", "candidate", "leader", "shutdown"}

// applyErrorKinds are the values of the label kind of metastore_apply_errors_total.
var applyErrorKinds = [...]string{"storage", "unknown_entry_type", "undecodable", "newer_database"}

var (
	descRaftState     = describe("raft_state", "1 for the current state of this node.", "state")
	descRaftTerm      = describe("raft_term", "Current term.")
	descRaftLast      = describe("raft_last_log_index", "Index of the last entry in the log.")
	descRaftCommit    = describe("raft_commit_index", "Index of the last committed entry.")
	descRaftApplied   = describe("raft_applied_index", "Index of the last entry that was given to the metastore.")
	descRaftPending   = describe("raft_fsm_pending", "Entries that wait for the metastore.")
	descRaftLeader    = describe("raft_has_leader", "1 if a leader is known.")
	descRaftContact   = describe("raft_last_contact_seconds", "Time since the last contact with the leader; 0 on the leader.")
	descRaftVoters    = describe("raft_voters", "Members that vote.")
	descRaftNonvoters = describe("raft_nonvoters", "Members that do not vote.")
	descMetaBytes     = describe("metastore_fsm_bytes", "Size of the replica of the metastore.")
	descMetaApplied   = describe("metastore_applied_index", "Index of the last entry that is applied to the replica.")
	descMetaErrors    = describe("metastore_apply_errors_total", "Entries that could not be applied, by kind.", "kind")
	descMetaStopped   = describe("metastore_apply_stopped", "1 if no change can be made, because the disk fails or an entry is not known.")
	descMetaStalled   = describe("metastore_apply_stalled", "1 while the disk refuses an entry. It is tried again.")
	descSnapshots     = describe("metastore_snapshots_total", "Snapshots written since the start.")
	descSnapBytes     = describe("metastore_snapshot_bytes", "Size of the newest snapshot.")
	descSnapSeconds   = describe("metastore_snapshot_duration_seconds", "Time that the newest snapshot took.")
	descSnapFailures  = describe("metastore_snapshot_failures_total", "Failed snapshots.")
)

// raftCollector reads the state of Raft when it is scraped.
type raftCollector struct{ read func() RaftStatus }

// Describe implements prometheus.Collector.
func (c *raftCollector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descRaftState, descRaftTerm, descRaftLast, descRaftCommit, descRaftApplied, descRaftPending, descRaftLeader, descRaftContact,
		descRaftVoters, descRaftNonvoters, descMetaBytes, descMetaApplied, descMetaErrors, descMetaStopped, descMetaStalled, descSnapshots, descSnapBytes, descSnapSeconds,
		descSnapFailures,
	} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (c *raftCollector) Collect(to chan<- prometheus.Metric) {
	s := c.read()
	for _, state := range raftStates {
		level(to, descRaftState, truth(state == s.State), state)
	}
	level(to, descRaftTerm, float64(s.Term))
	level(to, descRaftLast, float64(s.LastIndex))
	level(to, descRaftCommit, float64(s.CommitIndex))
	level(to, descRaftApplied, float64(s.AppliedIndex))
	level(to, descRaftPending, float64(s.FSMPending))
	level(to, descRaftLeader, truth(s.HasLeader))
	if s.LastContact >= 0 {
		level(to, descRaftContact, s.LastContact.Seconds())
	}
	level(to, descRaftVoters, float64(s.Voters))
	level(to, descRaftNonvoters, float64(s.Nonvoters))
	level(to, descMetaBytes, float64(s.MetastoreBytes))
	level(to, descMetaApplied, float64(s.MetastoreApplied))
	for _, kind := range applyErrorKinds {
		count(to, descMetaErrors, s.ApplyErrors[kind], kind)
	}
	level(to, descMetaStopped, truth(s.ApplyStopped))
	level(to, descMetaStalled, truth(s.ApplyStalled))
	level(to, descSnapBytes, float64(s.SnapshotBytes))
	level(to, descSnapSeconds, s.SnapshotSeconds)
	count(to, descSnapshots, s.SnapshotCount)
	count(to, descSnapFailures, s.SnapshotFailures)
}

func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
