package broker

import (
	"maps"
	"slices"
)

// Code identifies a kind of error. Clients rely on codes, so a code is never renamed or given
// another meaning. Each front maps them to its own statuses.
type Code string

// The request is at fault, and had no effect.
const (
	CodeInvalidArgument    Code = "invalid_argument"
	CodeSchemaRejected     Code = "schema_rejected"
	CodeTooLarge           Code = "too_large"
	CodeUnauthenticated    Code = "unauthenticated"
	CodePermissionDenied   Code = "permission_denied"
	CodeTopicNotFound      Code = "topic_not_found"
	CodeNotFound           Code = "not_found" // a user, key, member, child, move or remote
	CodeTopicExists        Code = "topic_exists"
	CodeUserExists         Code = "user_exists"
	CodeNameClash          Code = "name_clash" // a topic's name differs only in case
	CodeTopicChanged       Code = "topic_changed"
	CodeNotTracked         Code = "not_tracked"
	CodeNoDeadLetterTopic  Code = "no_dead_letter_topic"
	CodeTargetNotFound     Code = "dead_letter_topic_not_found"
	CodeQuotaExceeded      Code = "quota_exceeded"
	CodeConflict           Code = "conflict" // any other conflict with the current state
	CodeLeaseGone          Code = "lease_gone"
	CodeOffsetGone         Code = "offset_gone"
	CodeMessageGone        Code = "message_gone"
	CodeMessageLeased      Code = "message_leased"
	CodePreconditionFailed Code = "precondition_failed"
	CodeWrongNode          Code = "wrong_node"
	CodeWrongScheme        Code = "wrong_scheme"
	CodeTooManyRequests    Code = "too_many_requests"
	CodeTopicFull          Code = "topic_full"
)

// The node declined the request before it began the step that would have had an effect.
const (
	CodeOverloaded    Code = "overloaded"
	CodeUnavailable   Code = "unavailable"
	CodeShuttingDown  Code = "shutting_down"
	CodeDiskFull      Code = "disk_full"
	CodeNoLeader      Code = "no_leader"
	CodeOwnerDown     Code = "owner_down"
	CodeAckNotApplied Code = "ack_not_applied"
	CodeNotSupported  Code = "not_supported"
	CodeNotReached    Code = "not_reached"
)

// Something failed while the request was being served, so it may have taken effect.
const (
	CodeChangeUncertain   Code = "change_uncertain"
	CodeOutOfResources    Code = "out_of_resources" // open files or disk space
	CodeOwnerSilent       Code = "owner_silent"
	CodeRemoteUnreachable Code = "remote_unreachable"
	CodeProduceFailed     Code = "produce_failed"
	CodePartitionRefused  Code = "partition_refused"
	CodeClientLeft        Code = "client_left"
	CodeInternal          Code = "internal"
)

// class is one of the three groups of codes above. A code that is not listed counts as failed.
type class uint8

const (
	failed class = iota
	declined
	rejected
)

var classes = map[Code]class{
	CodeInvalidArgument: rejected, CodeSchemaRejected: rejected, CodeTooLarge: rejected,
	CodeUnauthenticated: rejected, CodePermissionDenied: rejected,
	CodeTopicNotFound: rejected, CodeNotFound: rejected,
	CodeTopicExists: rejected, CodeUserExists: rejected, CodeNameClash: rejected,
	CodeTopicChanged: rejected, CodeNotTracked: rejected, CodeNoDeadLetterTopic: rejected,
	CodeTargetNotFound: rejected, CodeQuotaExceeded: rejected, CodeConflict: rejected,
	CodeLeaseGone: rejected, CodeOffsetGone: rejected,
	CodeMessageGone: rejected, CodeMessageLeased: rejected,
	CodePreconditionFailed: rejected, CodeWrongNode: rejected, CodeTooManyRequests: rejected,
	CodeWrongScheme: rejected, CodeTopicFull: rejected,

	CodeOverloaded: declined, CodeUnavailable: declined, CodeShuttingDown: declined,
	CodeDiskFull: declined, CodeNoLeader: declined, CodeOwnerDown: declined,
	CodeAckNotApplied: declined, CodeNotSupported: declined, CodeNotReached: declined,

	CodeChangeUncertain: failed, CodeOutOfResources: failed, CodeOwnerSilent: failed,
	CodeRemoteUnreachable: failed, CodeProduceFailed: failed, CodePartitionRefused: failed,
	CodeClientLeft: failed, CodeInternal: failed,
}

// IsClientFault reports whether the request is at fault, rather than the node.
func (c Code) IsClientFault() bool { return classes[c] == rejected }

// Codes returns all codes.
func Codes() []Code { return slices.Sorted(maps.Keys(classes)) }

// Outcome says whether a failed request may have taken effect.
type Outcome uint8

const (
	// OutcomeUnknown means that all or part of the request may have taken effect, or still may.
	OutcomeUnknown Outcome = iota
	// NoEffect means that the request had no effect and never will, so it is safe to repeat.
	NoEffect
)

// String returns the name under which clients know the outcome.
func (o Outcome) String() string {
	if o == NoEffect {
		return "no_effect"
	}
	return "unknown"
}
