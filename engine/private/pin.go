package private

// DiskPin says why acked messages are still on disk in a topic that deletes them.
type DiskPin struct {
	By   PinCause
	Node string `json:",omitempty"` // the other node concerned, if there is one
}

// PinCause is the value of pinned_by in the HTTP API.
type PinCause string

// The causes.
const (
	PinPending PinCause = "pending" // nothing; they go within seconds
	PinUnacked PinCause = "unacked" // an earlier message, or one in the same segment, is not settled
	PinChild   PinCause = "child"   // a child has not copied them
	PinMove    PinCause = "move"    // the partition is moving
	PinDedup   PinCause = "dedup"   // their IDs may still be repeated
	PinIngress PinCause = "ingress" // a node's WAL or spill log may resend them
	PinParent  PinCause = "parent"  // the parent may resend them
	PinNode    PinCause = "node"    // a node does not respond, and may resend them when it returns
	PinQuorum  PinCause = "quorum"  // no leader can confirm the topic's settings and children
	PinBackup  PinCause = "backup"  // a backup or an export is reading them
	PinError   PinCause = "error"   // the last attempt failed, and was logged
)
