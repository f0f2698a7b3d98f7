package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// RaftStatus is this node's view of the metastore's Raft state.
type RaftStatus struct {
	State                  string // follower, candidate, leader or shutdown
	Term                   uint64
	LastIndex, CommitIndex uint64
	AppliedIndex           uint64 // as reported by Raft
	FSMPending             uint64
	HasLeader              bool
	// LastContact is the time since the leader was last heard from: 0 on the leader, negative if
	// never.
	LastContact       time.Duration
	Voters, Nonvoters int
	MetastoreBytes    int64  // size of the replica on disk
	MetastoreApplied  uint64 // entries that are durable in the replica
	ApplyStopped      bool   // an entry could not be applied, so no changes are possible
	ApplyStalled      bool   // an entry is being retried after a disk error
	ApplyErrors       map[string]uint64
	SnapshotBytes     int64
	SnapshotFailures  uint64
	SnapshotCount     uint64  // since startup
	SnapshotSeconds   float64 // duration of the latest snapshot
}

var raftStates = [...]string{"follower", "candidate", "leader", "shutdown"}

// applyErrorKinds are the values of the kind label on metastore_apply_errors_total.
var applyErrorKinds = [...]string{"storage", "unknown_entry_type", "undecodable", "newer_database"}

var (
	descRaftState   = describe("raft_state", "1 for the current state of this node.", "state")
	descRaftTerm    = describe("raft_term", "Current term.")
	descRaftLast    = describe("raft_last_log_index", "Index of the last entry in the log.")
	descRaftCommit  = describe("raft_commit_index", "Index of the last committed entry.")
	descRaftApplied = describe("raft_applied_index",
		"Index of the last entry passed to the metastore.")
	descRaftPending = describe("raft_fsm_pending", "Entries waiting to be applied to the metastore.")
	descRaftLeader  = describe("raft_has_leader", "1 if a leader is known.")
	descRaftContact = describe("raft_last_contact_seconds",
		"Time since the last contact with the leader; 0 on the leader.")
	descRaftVoters    = describe("raft_voters", "Voting members.")
	descRaftNonvoters = describe("raft_nonvoters", "Non-voting members.")
	descMetaBytes     = describe("metastore_fsm_bytes", "Size of this node's metastore replica.")
	descMetaApplied   = describe("metastore_applied_index",
		"Index of the last entry applied to the replica.")
	descMetaErrors = describe("metastore_apply_errors_total",
		"Entries that could not be applied, by kind.", "kind")
	descMetaStopped = describe("metastore_apply_stopped",
		"1 if no changes can be applied, because of a disk failure or an unknown entry.")
	descMetaStalled = describe("metastore_apply_stalled",
		"1 while an entry is being retried after a disk error.")
	descSnapshots   = describe("metastore_snapshots_total", "Snapshots written since startup.")
	descSnapBytes   = describe("metastore_snapshot_bytes", "Size of the newest snapshot.")
	descSnapSeconds = describe("metastore_snapshot_duration_seconds",
		"Duration of the latest snapshot.")
	descSnapFailures = describe("metastore_snapshot_failures_total", "Failed snapshots.")
)

// raftCollector reads the Raft state at scrape time.
type raftCollector struct{ read func() RaftStatus }

// Describe implements prometheus.Collector.
func (c *raftCollector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descRaftState, descRaftTerm, descRaftLast, descRaftCommit, descRaftApplied, descRaftPending,
		descRaftLeader, descRaftContact, descRaftVoters, descRaftNonvoters,
		descMetaBytes, descMetaApplied, descMetaErrors, descMetaStopped, descMetaStalled,
		descSnapshots, descSnapBytes, descSnapSeconds, descSnapFailures,
	} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (c *raftCollector) Collect(to chan<- prometheus.Metric) {
	s := c.read()
	for _, state := range raftStates {
		gauge(to, descRaftState, boolValue(state == s.State), state)
	}
	gauge(to, descRaftTerm, float64(s.Term))
	gauge(to, descRaftLast, float64(s.LastIndex))
	gauge(to, descRaftCommit, float64(s.CommitIndex))
	gauge(to, descRaftApplied, float64(s.AppliedIndex))
	gauge(to, descRaftPending, float64(s.FSMPending))
	gauge(to, descRaftLeader, boolValue(s.HasLeader))
	if s.LastContact >= 0 {
		gauge(to, descRaftContact, s.LastContact.Seconds())
	}
	gauge(to, descRaftVoters, float64(s.Voters))
	gauge(to, descRaftNonvoters, float64(s.Nonvoters))
	gauge(to, descMetaBytes, float64(s.MetastoreBytes))
	gauge(to, descMetaApplied, float64(s.MetastoreApplied))
	for _, kind := range applyErrorKinds {
		count(to, descMetaErrors, s.ApplyErrors[kind], kind)
	}
	gauge(to, descMetaStopped, boolValue(s.ApplyStopped))
	gauge(to, descMetaStalled, boolValue(s.ApplyStalled))
	gauge(to, descSnapBytes, float64(s.SnapshotBytes))
	gauge(to, descSnapSeconds, s.SnapshotSeconds)
	count(to, descSnapshots, s.SnapshotCount)
	count(to, descSnapFailures, s.SnapshotFailures)
}

// boolValue returns the value of a gauge that is either on or off.
func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
