package cluster

import "narad/internal/metastore"

// Event is something that a node did. Logs, metrics and checkers listen to events.
type Event any

// MemberChanged reports that this node has written a member record.
type MemberChanged struct{ Before, After metastore.Member }

// VerdictRefused reports silent voters that the leader does not mark dead, because no majority
// would be left. The leader's own links are the likely cause.
type VerdictRefused struct{ Silent []string }

// AckBatchSent reports the end of a call with several acks.
type AckBatchSent struct {
	Owner   string
	Results []error // one for each record
}

// AckBatchRefused reports an owner that takes single acks only.
type AckBatchRefused struct{ Owner string }

// AckGivenUp reports an ack that left the queue of its owner before it was sent.
type AckGivenUp struct{ Owner string }
