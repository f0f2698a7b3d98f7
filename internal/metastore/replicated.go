package metastore

// Server is one replica in the configuration of a replicated store. Each volume is a server of its
// own.
type Server struct {
	Node   string // ID of the member
	Volume string
	Addr   string // for other nodes
	Voter  bool
}

// Replicated is a store with a replica on each node. Changes and Confirm work at every node.
//
// The store joins its cluster by itself, without a vote. It gets its vote after the leader has
// written its member record.
type Replicated interface {
	Store

	// Self returns the server of this replica.
	Self() Server
	// Leader returns the node that this replica takes for the leader, or "", and the term.
	Leader() (node string, term uint64)
	// Servers returns the newest configuration that this replica knows, in the order of the nodes.
	Servers() []Server
	// RemoveServer takes the server of a node out of the configuration, if it is there. Only the
	// leader can do that. Errors: ErrNoLeader, ErrUncertain.
	RemoveServer(node string) error
	// HandOver passes the leadership to another voter. It does nothing on a follower.
	HandOver() error
	// Ready returns nil if the replica has caught up and is in touch with a leader.
	Ready() error
	// InitialVersion returns the version that this replica had on disk when it was opened.
	InitialVersion() uint64
	// Show replaces the state that reads use, in memory. It is for a removed server, which gets no
	// entries any more.
	Show(*State)
}
