package cluster

// CommitSenderOf returns what a node's engine uses to reach the other owners.
func CommitSenderOf(n *Node) commitSender { return commitSender{n.store, n.calls, n.ID()} }
