package private

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"narad/engine/ending"
	"narad/engine/schedule"
	"narad/internal/base"
	"narad/internal/record"
)

// A message is open from its commit until it is settled. The types in this file let an operator
// list open messages, and act on them by name.

// Errors of a [NamedAction] for one message. None has had an effect.
var (
	ErrNotOpen = errors.New("the message is not open in this topic: it has finished, or was deleted or purged")
	ErrLeased  = errors.New("the message is leased, so a worker may be running it")
	// ErrWrongState is wrapped with what stands in the way.
	ErrWrongState = errors.New("the message was left as it is")
	// ErrNotReached reports a call that ran out of time. A repeated one gets further.
	ErrNotReached = fmt.Errorf("%w: the message was not reached in time; repeat the request",
		ErrUnavailable)
)

// ErrNotSaved reports an action that has taken effect, but that a crash or a failover may undo.
var ErrNotSaved = OutcomeUnknown(errors.New("the change could not be saved; repeat the request"))

// MessageName names one stored message. Sum is as in a [Receipt], so after a purge the name does
// not pass to the message that gets its offset.
type MessageName struct {
	Partition int32
	Offset    int64
	Sum       uint64
}

// String returns a text such as "2-1500-9f3a1c07d2e4b5a6".
func (n MessageName) String() string { return fmt.Sprintf("%d-%d-%016x", n.Partition, n.Offset, n.Sum) }

// ParseMessageName is the inverse of [MessageName.String]. Any error wraps [ErrInvalid].
func ParseMessageName(text string) (n MessageName, err error) {
	_, err = fmt.Sscanf(text, "%d-%d-%x", &n.Partition, &n.Offset, &n.Sum)
	if err != nil || n.Partition < 0 || n.Offset < 0 || n.String() != text {
		return n, fmt.Errorf("%w: %.64q is not the name of a message; take one from the topic's list",
			ErrInvalid, text)
	}
	return n, nil
}

// MessageState says what an open message is waiting for. The values are part of the HTTP API.
type MessageState string

// Values of MessageState. A plain topic has only StateReady and StateLeased.
const (
	StateReady    MessageState = "ready"    // due, and has never failed
	StateDelayed  MessageState = "delayed"  // not due, and has never failed
	StateRetrying MessageState = "retrying" // has failed, whether or not its backoff is over
	StateLeased   MessageState = "leased"
	StateBlocked  MessageState = "blocked" // behind another message of its key
	StateDying    MessageState = "dying"   // on its way to the dead-letter topic
)

// MessageStates lists the values of MessageState.
var MessageStates = []MessageState{
	StateReady, StateDelayed, StateRetrying, StateLeased, StateBlocked, StateDying,
}

// PreviewBytes is how much of each payload a list has.
const PreviewBytes = 128

// OpenMessage describes an open message. It has durations instead of times, so that it means the
// same on any node.
type OpenMessage struct {
	Name      MessageName
	State     MessageState
	Age       time.Duration // since its commit
	DueIn     time.Duration // what is left of its delay, backoff or lease
	Failures  int32
	LastError string // "" unless its last failure had a text, and the ledger has kept that

	CommittedMs  int64
	Size         int // of the whole payload
	Key, Payload []byte
	Fields       record.Fields
	Origin       record.Origin // zero without [ListQuery.Origins]
}

// Bytes returns about how much memory m takes.
func (m *OpenMessage) Bytes() int {
	return 200 + len(m.LastError) + len(m.Key) + len(m.Payload) + len(m.Fields)
}

// MessageFilter selects the open messages that match all of its nonzero fields.
type MessageFilter struct {
	States []MessageState // any of them
	Key    []byte
	ID     string
	Source string // the topic that a dead letter failed in
	Error  string // a part of the last error, or of a dead letter's
	Runs   bool   // only the runs of the topic's schedule
}

// Allows reports whether a message in one of the states can match.
func (f *MessageFilter) Allows(states ...MessageState) bool {
	listed := func(s MessageState) bool { return slices.Contains(f.States, s) }
	return len(f.States) == 0 || slices.ContainsFunc(states, listed)
}

// IsSearch reports whether f needs more than a message's state.
func (f *MessageFilter) IsSearch() bool { return len(f.Key) > 0 || f.needsAttributes() }

func (f *MessageFilter) needsAttributes() bool {
	return f.ID != "" || f.Source != "" || f.Error != "" || f.Runs
}

// Matches reports whether f selects m.
func (f *MessageFilter) Matches(m *OpenMessage) bool {
	if !f.Allows(m.State) || (len(f.Key) > 0 && !bytes.Equal(f.Key, m.Key)) {
		return false
	}
	if !f.needsAttributes() {
		return true
	}
	a := m.Fields.Attributes()
	if f.Runs {
		if _, isRun := schedule.TimeOf(a.ID, a.Headers); !isRun || a.DeadLetter != nil {
			return false
		}
	}
	var letter record.DeadLetter
	if a.DeadLetter != nil {
		letter = *a.DeadLetter
	}
	return (f.ID == "" || f.ID == a.ID) && (f.Source == "" || f.Source == letter.Topic) &&
		(strings.Contains(m.LastError, f.Error) || strings.Contains(letter.Error, f.Error))
}

// MightMatch reports whether m has failed with a text that is not known, and matches all of f but
// its Error.
func (f *MessageFilter) MightMatch(m *OpenMessage) bool {
	rest := *f
	rest.Error = ""
	if f.Error == "" || m.LastError != "" {
		return false
	}
	letter := m.Fields.Attributes().DeadLetter
	unexplained := m.Failures > 0 || letter != nil && letter.Error == ""
	return unexplained && rest.Matches(m)
}

// Limits of one call.
const (
	MaxNamed = 1000 // messages in a page or in a [NamedAction]
	// PageBytes is the sum of [OpenMessage.Bytes] at which no further message is added.
	PageBytes = 1 << 20
)

// ListQuery asks a partition for its first open messages among the offsets [From, End).
type ListQuery struct {
	From, End int64
	Filter    MessageFilter
	Limit     int  // 1 to MaxNamed
	Whole     bool // do not cut the payloads to PreviewBytes
	// Complete has the query fail if accepted records are not visible yet, and count corrupt ones.
	Complete bool
	// Settled also lists the settled messages, and shows each as if no consumer had had it.
	Settled bool
	// Origins asks for [OpenMessage.Origin].
	Origins bool
	// Vacancies, together with Settled, asks for [ListResult.Vacant].
	Vacancies bool
	// Endings asks for [ListResult.Intact] together with Settled, and otherwise for
	// [ListResult.Endings].
	Endings bool
}

// ListResult answers a [ListQuery] for the offsets [From, Next). It may have no message although
// there are more. From and End are those of the query, narrowed to what can be open.
type ListResult struct {
	Messages        []OpenMessage // by offset
	From, Next, End int64
	UnknownErrors   int // how many others [MessageFilter.MightMatch]
	Corrupt         int // open messages that cannot be read; 0 unless [ListQuery.Complete]
	// Vacant has the offsets in [From, Next) that never had a message of their own, but a duplicate
	// or a deletion record. At any other that is not listed, a message has been removed.
	Vacant []int64
	// Endings covers the offsets of the query that are no longer open.
	Endings ending.Set
	// Intact is an age such that no younger message has been removed from the offsets of the query
	// below Next. It is math.MaxInt64 if none has.
	Intact time.Duration
}

// Verb selects what a [NamedAction] does. The values are part of the HTTP API.
type Verb string

// Values of Verb. All but VerbDelete need a tracked topic.
const (
	VerbDelete     Verb = "delete"
	VerbRun        Verb = "run" // end its delay or backoff, and put it first in its partition
	VerbDeadLetter Verb = "dead-letter"
	// VerbRedrive only leases the message at its partition. The node that was asked does the rest.
	VerbRedrive Verb = "redrive"
	// VerbDoubt records that a message may be acked although its job has not run. It needs only the
	// partition and the offset of a name. It is not part of the API.
	VerbDoubt Verb = "doubt"
)

// Removes reports whether v takes a message out of its key's turn, wherever it stands.
func (v Verb) Removes() bool { return v == VerbDelete || v == VerbDeadLetter }

// RedriveLease outlasts a redrive, so that it sees no message twice.
const RedriveLease = time.Minute

// NamedAction is an operation on at most MaxNamed messages.
type NamedAction struct {
	Verb  Verb
	Names []MessageName
	Force bool // end a message's lease instead of returning ErrLeased; redrive one that is not due
}

// ByPartition returns the indexes of the names in each partition that has any.
func (a NamedAction) ByPartition() (parts [][]int) {
	indexes := map[int32][]int{}
	for i, name := range a.Names {
		indexes[name.Partition] = append(indexes[name.Partition], i)
	}
	for _, partition := range slices.Sorted(maps.Keys(indexes)) {
		parts = append(parts, indexes[partition])
	}
	return parts
}

// Only returns a with the names at the given indexes.
func (a NamedAction) Only(indexes []int) NamedAction {
	names := make([]MessageName, len(indexes))
	for k, i := range indexes {
		names[k] = a.Names[i]
	}
	a.Names = names
	return a
}

// NamedResult is the result of a [NamedAction] for one message.
type NamedResult struct {
	Err error
	// The message and its new lease, for VerbRedrive.
	Message OpenMessage
	Nonce   base.Nonce
}
