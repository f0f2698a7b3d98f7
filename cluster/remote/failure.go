package remote

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"
)

// Class is the state of a link, or the result of a check. docs/operations/remotes.md explains each.
type Class string

// Link states.
const (
	RemoteMissing        Class = "remote_missing"
	CredentialUnreadable Class = "credential_unreadable"
	NodeInsecure         Class = "node_insecure"
	DestinationRefused   Class = "destination_refused"
	TargetHasRemotes     Class = "target_has_remote_children"
	TargetReplaced       Class = "target_replaced"
	TargetNotTracked     Class = "target_not_tracked"
	AuthFailed           Class = "auth_failed"
	Forbidden            Class = "forbidden"
	TargetMissing        Class = "target_missing"
	NoBatchProduce       Class = "no_batch_produce"
	RedirectRefused      Class = "redirect_refused"
	TLSFailed            Class = "tls_failed"
	RejectedRecord       Class = "rejected_record"
	RecordTooLarge       Class = "record_too_large"
	Unavailable          Class = "unavailable"
	Throttled            Class = "throttled"
	Unknown              Class = "unknown"
	Paused               Class = "paused"
	Running              Class = "running"
)

// Additional check results.
const (
	Unreachable        Class = "unreachable" // this and the next two concern local nodes
	Stale              Class = "stale"
	TargetDisagreement Class = "target_disagreement"
	TargetSecurityOff  Class = "target_security_off"
	AdminCredential    Class = "admin_credential"
	TargetIsSource     Class = "target_is_source"
	TargetIsDelayChild Class = "target_is_delay_child"
	TargetIsStub       Class = "target_is_stub"
	SchemaMismatch     Class = "schema_mismatch"
	Edge               Class = "edge" // the response is not from a Narad server
)

// worstFirst ranks the link states. Those before Unavailable need an operator.
var worstFirst = []Class{
	RemoteMissing, CredentialUnreadable, NodeInsecure, DestinationRefused, TargetHasRemotes,
	TargetReplaced, TargetNotTracked, AuthFailed, Forbidden, TargetMissing, NoBatchProduce,
	RedirectRefused, TLSFailed, RejectedRecord, RecordTooLarge,
	Unavailable, Throttled, Unknown, Paused, Running,
}

// worse returns whichever of two link states comes first in worstFirst.
func worse(a, b Class) Class {
	if slices.Index(worstFirst, b) < slices.Index(worstFirst, a) {
		return b
	}
	return a
}

// state returns the state of a link after a failure of this class. Some classes are only check
// results. Of those, Edge is retried like an outage, and the others need an operator.
func (c Class) state() Class {
	switch {
	case c == Edge:
		return Unavailable
	case !slices.Contains(worstFirst, c):
		return Forbidden
	}
	return c
}

// ofRemote reports whether a failure affects all of a remote's links.
func (c Class) ofRemote() bool {
	switch c.state() {
	case DestinationRefused, AuthFailed, RedirectRefused, TLSFailed, Unavailable, Throttled:
		return true
	}
	return false
}

// ofRecord reports whether a failure is caused by one of the records sent.
func (c Class) ofRecord() bool { return c == RejectedRecord || c == RecordTooLarge }

// Failure explains why a remote cannot be used.
type Failure struct {
	Class    Class  `json:"class"`
	Why      string `json:"message"`
	TimedOut bool   `json:"-"`

	after   time.Duration // the backoff that the remote requested
	message int           // 1-based index of the rejected message; 0 if unknown
}

// Failf returns a Failure of class c with a formatted message.
func Failf(c Class, format string, args ...any) *Failure {
	return &Failure{Class: c, Why: fmt.Sprintf(format, args...)}
}

func (f *Failure) Error() string { return string(f.Class) + ": " + f.Why }

var errStopping = Failf(Unknown, "the link or the node is stopping")

// errorText returns a Narad server's error message. Other servers' bodies are never exposed.
func (r *Response) errorText() string {
	var body struct{ Error string }
	_ = json.Unmarshal(r.Body, &body)
	return body.Error
}

// rejectedMessage returns the 0-based index of the message that a Narad server's error blames.
func (r *Response) rejectedMessage() (index int, ok bool) {
	var body struct {
		Index *int `json:"message_index"`
	}
	if json.Unmarshal(r.Body, &body) == nil && body.Index != nil {
		return *body.Index, true
	}
	return 0, false
}

// failure classifies an unexpected response.
func (r *Response) failure() *Failure {
	text := r.errorText()
	f := Failf(Edge, "the remote responded with %d %.200q", r.Status, text)
	if index, ok := r.rejectedMessage(); ok {
		f.message = index + 1
	}

	switch {
	case r.Status/100 == 3:
		f.Class = RedirectRefused
	case r.Status == 401:
		f.Class = AuthFailed
	case r.Status == 413:
		f.Class = RecordTooLarge
	case r.Status == 429:
		f.Class = Throttled
		f.after = min(r.RetryAfter, time.Minute)
	case r.Status >= 500, r.Status == 408, r.Status == 421:
		f.Class = Unavailable
	case text == "": // not from a Narad server, so the remaining statuses say nothing about the topic
	case r.Status == 400 && f.message > 0:
		f.Class = RejectedRecord
	case r.Status == 403, r.Status == 409:
		f.Class = Forbidden
	case r.Status == 404:
		f.Class = TargetMissing
	default:
		f.Class = Unknown
	}
	return f
}
