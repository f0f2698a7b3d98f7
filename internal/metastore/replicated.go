package metastore

// Server is one replica in a replicated store's configuration. Each volume is a distinct server.
type Server struct {
	Node   string // member ID
	Volume string
	Addr   string // for other nodes
	Voter  bool
	// Restored means that the volume was declared to come from a backup. Only Self sets it.
	Restored bool
}

// Replicated is a store with a replica on each node. Changes and Confirm work from any node.
//
// The store joins its cluster automatically as a non-voter, and is promoted once the leader has
// written its member record.
type Replicated interface {
	Store

	// Self returns this replica's server.
	Self() Server
	// Leader returns the leader known to this replica, or "", and the term.
	Leader() (node string, term uint64)
	// Servers returns the latest configuration known to this replica, sorted by node.
	Servers() []Server
	// RemoveServer removes a node's server from the configuration, if present. It works only on the
	// leader. Errors: ErrNoLeader, ErrUncertain.
	RemoveServer(node string) error
	// TransferLeadership passes leadership to another voter. It does nothing on a follower.
	TransferLeadership() error
	// Ready returns nil if the replica has caught up and is in contact with a leader.
	Ready() error
	// Publish replaces the state that reads use, in memory only. It is for a removed server, which
	// no longer receives entries.
	Publish(*State)
}
