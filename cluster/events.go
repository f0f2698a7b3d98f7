package cluster

import "narad/internal/metastore"

// Event is something that a node did. Logs, metrics and checkers consume events.
type Event any

// MemberChanged reports that this node has written a member record.
type MemberChanged struct{ Before, After metastore.Member }

// VerdictRefused reports silent voters that the leader will not mark dead because no majority would
// remain. The likely cause is the leader's own connectivity.
type VerdictRefused struct{ Silent []string }

// AckBatchSent reports the completion of a batched ack call.
type AckBatchSent struct {
	Owner   string
	Results []error // one per ack
}

// AckGivenUp reports a queued ack that was withdrawn before it was sent.
type AckGivenUp struct{ Owner string }
