package history

import (
	"math"
	"time"
)

// Never is a time after every other. It is the End of a fault that has not ended.
const Never = time.Duration(math.MaxInt64 / 4)

// History is what the clients of one Narad node or cluster saw, and what was done to that cluster.
//
// Every time is a duration since any one origin, and all are read from one monotonic clock. The
// slices may be in any order, except that the calls of one request keep the order that they had in
// it. A History is plain data: the caller synchronizes its use, and [Check] does not change it.
type History struct {
	Header
	Topics []Topic
	Calls  []Call
	Faults []Fault
}

// Header describes the deployment.
type Header struct {
	// Nodes is how many nodes it has. Only the difference between 1 and more matters.
	Nodes int `json:"nodes"`
	// CrashWindow and PowerLossWindow are the ack windows: how old an ack may be that a crash or a
	// power loss undoes. Zero selects those of a server's default settings, 100 ms and 1.1 s.
	CrashWindow     time.Duration `json:"crash_window,omitempty"`
	PowerLossWindow time.Duration `json:"power_loss_window,omitempty"`
	// Slack is how late a healthy node may be with its background work, for example because its
	// machine is busy. It is added to the ack windows, and to the time by which a lease has
	// certainly expired. It never excuses a lease or a delay that ends early.
	Slack time.Duration `json:"slack,omitempty"`
	// Compresses says that the nodes compress their logs, so that a topic may be smaller than its
	// messages.
	Compresses bool `json:"compresses,omitempty"`
	// Complete says that the recorder sees everything: each consume whose response was lost is a
	// [Consume], and each delay or outage that exceeds Slack is a [Fault]. Only then is [Progress]
	// judged. A recorder of real processes cannot know that much.
	Complete bool `json:"complete,omitempty"`
	// Epoch is what the nodes' wall clocks showed at time 0, but for the steps of each [Clock].
	// Only a history with a schedule needs it.
	Epoch time.Time `json:"epoch,omitzero"`
}

// Kind is the kind of a topic. Each kind keeps the promises of those before it.
type Kind string

// The kinds of topic.
const (
	Plain         Kind = "plain"
	Tracked       Kind = "tracked"
	DurableLeases Kind = "durable-leases"
	Ordered       Kind = "ordered"
)

// Topic is all settings of a topic, as its creation or an edit has left them. They may be in effect
// from Start on, and those before them may be in effect until End.
type Topic struct {
	Start time.Duration `json:"start"`
	End   time.Duration `json:"end"`
	Name  string        `json:"topic"`

	Kind       Kind          `json:"kind"`
	Replicas   int           `json:"replicas"` // 1 or 3
	Partitions int           `json:"partitions"`
	Visibility time.Duration `json:"visibility"`          // the default length of a lease
	Retention  time.Duration `json:"retention,omitempty"` // 0: forever
	// Expire says that the retention removes open messages too. It always does in a plain topic.
	Expire bool `json:"expire,omitempty"`
	// AckSpan is how far beyond a partition's oldest open message a plain topic can deliver: the
	// sum of its caps on leases and on messages acked ahead. Leave it 0 for the default caps.
	AckSpan int `json:"ack_span,omitempty"`
	// MaxInFlight and MaxAckedAhead are those caps, or 0 for none. Paused says that the topic or
	// its link is paused. Only a Complete history needs them.
	MaxInFlight   int  `json:"max_in_flight,omitempty"`
	MaxAckedAhead int  `json:"max_acked_ahead,omitempty"`
	Paused        bool `json:"paused,omitempty"`
	// MaxSize is the topic's size limit in bytes, or 0. DeleteAcked matters only if it has one.
	MaxSize     int64 `json:"max_size,omitempty"`
	DeleteAcked bool  `json:"delete_acked,omitempty"`

	Backoff         []time.Duration `json:"backoff,omitempty"`
	MaxDeliveries   int             `json:"max_deliveries,omitempty"`
	DeadLetterTopic string          `json:"dead_letter_topic,omitempty"`
	// DedupWindow is for how long a repeated ID is recognized, and after which it is new again.
	// Leave it 0 if it is not known, or if a limit on deduplication may be reached first.
	DedupWindow time.Duration `json:"dedup_window,omitempty"`

	// Parent is the topic that this one is a child of, and ParentDelay the delay of that link.
	Parent      string        `json:"parent,omitempty"`
	ParentDelay time.Duration `json:"parent_delay,omitempty"`
	// AttachStart is when that link was first requested. It is optional.
	AttachStart time.Duration `json:"attach_start,omitempty"`
	// LinkPaused says that the link is paused, so that a fanout-only parent must keep its messages.
	LinkPaused bool `json:"link_paused,omitempty"`

	// FanoutOnly says that the topic finishes a message once its children have it. FeedsRemote says
	// that one of those is in another cluster, of which a history shows nothing.
	FanoutOnly  bool `json:"fanout_only,omitempty"`
	FeedsRemote bool `json:"feeds_remote,omitempty"`

	Limits
}

// Limits are the limits of a topic and of each of its keys. Zero is no limit.
type Limits struct {
	Concurrency    int           `json:"concurrency,omitempty"`
	Rate           float64       `json:"rate,omitempty"` // leases per second; see PaceOf
	KeyConcurrency int           `json:"key_concurrency,omitempty"`
	KeyRate        float64       `json:"key_rate,omitempty"`
	Burst          time.Duration `json:"burst,omitempty"` // of both rates; 0 selects 100 ms
}

// PaceOf returns the [Limits.Rate] that, with the default burst, allows at most n leases in any
// period.
func PaceOf(n int, period time.Duration) float64 {
	return float64(n) / (period + defaultBurst).Seconds()
}

// Op is what a [Call] does.
type Op string

// The operations. The comments name the fields that each uses beside Topic, the times and the
// outcome.
const (
	// Produce is one attempt to send one message: Message, Key, ID, Content, Headers, Delay, Batch,
	// Bytes, TopicFull, Unavailable, NoCopies.
	Produce Op = "produce"
	// Deliver is one message in the response to a consume: Message, Key, ID, Content, Headers,
	// Partition, Offset, Handle, Visibility, Count, FirstReceived, Stored, Batch. Its outcome is
	// always OK.
	Deliver Op = "deliver"
	// Consume is what the deliveries do not show of a consume: Pinned, Partition, Visibility,
	// Embedded. If it is OK, a consumer has waited from Start to End, and had no message before
	// End. If it is Unknown, it may have taken leases that no client has got. Only a Complete
	// history needs any.
	Consume Op = "consume"

	// These act on a lease, and get Gone once it has ended: Handle.
	Ack     Op = "ack"
	Nack    Op = "nack"    // also Delay, or else the topic's backoff applies if Backoff is set
	Release Op = "release" // also Delay
	Reject  Op = "reject"
	Extend  Op = "extend" // also Visibility, which is 0 for the length that the lease began with

	// These act on the message of a delivery whatever has become of its lease, as SQS does. They
	// get Gone once the message is settled: Handle.
	Delete           Op = "delete"
	ChangeVisibility Op = "change-visibility" // also Visibility

	// These are an operator's actions on one message: Message, Force.
	Run        Op = "run"
	Remove     Op = "remove"
	DeadLetter Op = "dead-letter"
	// Redrive sends the dead letters in Topic back, or only Message if that is set.
	Redrive Op = "redrive"
	// Find is what a search of Topic, or a refused cancellation, has said about one message:
	// Message, State, Partial, and for an Open one Partition and Offset. Its outcome is always OK.
	Find Op = "find"
	// Purge is a purge or a deletion of Topic. Its End is when every node has learned of it.
	Purge Op = "purge"
	// SetSchedule is a creation or an edit that gives Topic a schedule, or removes it: Schedule.
	SetSchedule Op = "set-schedule"

	// Drained says that the clients have consumed and acked until Topic delivered nothing more,
	// for longer than any lease or delay. Loss is judged only for the messages that were accepted
	// before its Start. Its outcome is always OK.
	Drained Op = "drained"
)

// State is the answer of a [Find].
type State string

// The answers.
const (
	Open     State = "open" // waiting, delayed, running or retrying
	Finished State = "finished"
	Dead     State = "dead"
	Deleted  State = "deleted"
	Untold   State = "unknown"
	Absent   State = "absent" // the search would have matched the message, and has not listed it
)

// Outcome is how a [Call] ended, as its client saw it.
type Outcome string

// The outcomes.
const (
	OK      Outcome = "ok"
	Gone    Outcome = "gone"    // the lease or the message is no more: HTTP's 410
	Refused Outcome = "refused" // it has certainly had no effect
	// Unknown is a call without a response, or with one that leaves its effect open. It may take
	// effect at any time after its Start, so its End does not matter.
	Unknown Outcome = "unknown"
)

// Call is a client's request about one message, or about a topic. A request about several messages
// is a Call for each. Start is at or before the instant when the request was sent, and End at or
// after the instant when the response arrived.
type Call struct {
	Op      Op            `json:"type"`
	Start   time.Duration `json:"start"`
	End     time.Duration `json:"end"`
	Outcome Outcome       `json:"outcome"`
	Topic   string        `json:"topic"`
	Node    string        `json:"node,omitempty"` // that got the request; only for reports

	// Message names the message. The client must be able to tell the name from a delivery, so it is
	// usually the start of the payload. A retry has the same name as its first attempt, and a copy
	// in a child or a dead-letter topic has that of its original.
	Message string `json:"message,omitempty"`
	Key     string `json:"key,omitempty"`
	// ID is the message's ID. In a Produce it is set only if it makes the produce idempotent.
	ID string `json:"id,omitempty"`
	// Content and Headers are digests of the payload, and of the headers and attributes. Any
	// function will do, if the recorder applies the same one to what it sends and receives.
	Content string `json:"content,omitempty"`
	Headers string `json:"headers,omitempty"`
	// Batch is the same number, other than 0, in the calls that were one request.
	Batch int `json:"batch,omitempty"`
	// Bytes is the size of the key, payload, headers and attributes of a Produce, and TopicFull
	// marks one that a size limit has refused. Both are needed only for a topic with such a limit.
	Bytes     int64 `json:"bytes,omitempty"`
	TopicFull bool  `json:"topic_full,omitempty"`
	// Unavailable marks a Produce that has failed through no fault of its client: HTTP's 5xx.
	Unavailable bool `json:"unavailable,omitempty"`
	// NoCopies marks a Produce that the topic's children skip, as that of a restore.
	NoCopies bool `json:"no_copies,omitempty"`

	Pinned    bool   `json:"pinned,omitempty"` // a Consume has asked only for Partition
	Partition int    `json:"partition,omitempty"`
	Offset    int64  `json:"offset,omitempty"`
	Handle    string `json:"handle,omitempty"` // the receipt handle
	Count     int    `json:"count,omitempty"`  // the delivery count; 0 in a plain topic
	// FirstReceived is when a message with a durable lease was first delivered, as the server has
	// reported it, in any unit. It is optional.
	FirstReceived int64 `json:"first_received,omitempty"`
	// Stored is a time at or before the one at which the partition stored the copy. It is optional,
	// and narrows what a reroute excuses.
	Stored time.Duration `json:"stored,omitempty"`

	Delay      time.Duration `json:"delay,omitempty"`
	Visibility time.Duration `json:"visibility,omitempty"` // in a Deliver, 0 is the topic's
	Backoff    bool          `json:"backoff,omitempty"`    // a Nack has left its delay to the topic
	Crashed    bool          `json:"crashed,omitempty"`    // a Nack has reported a crash
	Force      bool          `json:"force,omitempty"`      // the action also ends a lease
	// Embedded marks a Deliver to a consumer in the node's own process. That consumer ends with the
	// process, so its lease is not saved at a graceful stop.
	Embedded bool `json:"embedded,omitempty"`

	State State `json:"state,omitempty"`
	// Partial marks a Find whose search has reported a gap, or has left jobs out.
	Partial bool `json:"partial,omitempty"`

	// Incarnation is the ID that the topic had for a Produce or a Deliver, or that a Purge has
	// ended. It is optional, and narrows what a purge excuses.
	Incarnation string `json:"incarnation,omitempty"`
	// Successor is the topic's ID at the Start of a Produce, if the purge or deletion of
	// Incarnation had been confirmed by then. The message is provisional, and so is owed to that
	// topic.
	Successor string `json:"successor,omitempty"`

	Schedule *Schedule `json:"schedule,omitempty"` // nil in a SetSchedule that removes it
}

// FaultKind is the kind of a [Fault].
type FaultKind string

// The kinds of fault. [Waivers] says what each may cost.
const (
	// Stop is a graceful stop, and Crash and PowerLoss are the other ways for a process to end.
	// Each lasts from the signal until the process has certainly exited. In a cluster, a node's
	// return also moves leaders, so let the fault last until the cluster has settled, or add a
	// Move.
	Stop      FaultKind = "stop"
	Crash     FaultKind = "crash"
	PowerLoss FaultKind = "power-loss"
	// Pause freezes a process.
	Pause FaultKind = "pause"
	// Cut drops or delays what nodes send to each other.
	Cut FaultKind = "cut"
	// Stall is a disk that is slow, full or failing, or a process that is short of CPU time. It
	// destroys nothing.
	Stall FaultKind = "stall"
	// Outage is a time in which a node or a partition does not serve, for a reason that undoes
	// nothing by itself. If it lists Partitions, no node has served those for all of that time.
	Outage FaultKind = "outage"
	// Clock is a step of a wall clock; see [Fault.By].
	Clock FaultKind = "clock"
	// Move is a graceful change of owner or leader, as after a join or a decommission.
	Move FaultKind = "move"
	// Failover is any other change of a replicated partition's leader. It lasts from when the old
	// leader lost its place until that leader found out. The faults above imply it, unless their
	// Partitions rule that out.
	Failover FaultKind = "failover"
	// Promotion is a move that goes on with an incomplete copy, because its source is dead.
	Promotion FaultKind = "promotion"
	// LoseDisk replaces one node's volume with an empty one, or with a backup of it.
	LoseDisk FaultKind = "lose-disk"
	// Corrupt is damage to the stored messages on one node, and CorruptState to its files of acks
	// and leases.
	Corrupt      FaultKind = "corrupt"
	CorruptState FaultKind = "corrupt-state"
	// Disaster is more than Narad promises to survive, such as the loss of two of three copies, or
	// a recovery of the whole cluster from backups.
	Disaster FaultKind = "disaster"
)

// FaultKinds lists all kinds of fault, the mildest first.
func FaultKinds() []FaultKind {
	return []FaultKind{
		Move, Stop, Crash, PowerLoss, Failover, Pause, Cut, Stall, Outage, Clock,
		Promotion, CorruptState, Corrupt, LoseDisk, Disaster,
	}
}

// Fault is something that happened to the deployment at some time between Start and End, or that
// lasted for all of that time.
type Fault struct {
	Kind  FaultKind     `json:"kind"`
	Start time.Duration `json:"start"`
	End   time.Duration `json:"end"`
	Node  string        `json:"node,omitempty"` // "": any node, or several
	// By is how far a Clock was set forward, or back if it is negative. 0: forward by any amount.
	By time.Duration `json:"by,omitempty"`
	// Down marks an Outage during all of which Node had no process. It is optional, and lets a
	// schedule be judged for catching up on more than its latest occurrence.
	Down bool `json:"down,omitempty"`

	// A recorder that knows more than a client narrows a fault with these fields. A nil list stands
	// for all, and an empty one for none.

	// Partitions are those that the node has served as their owner or leader, or whose files the
	// fault has damaged.
	Partitions []Partition `json:"partitions,omitzero"`
	// Messages has, by topic, the names of the messages whose stored bytes the fault has destroyed.
	// For a CorruptState, it has those that the node's WAL will dispatch again.
	Messages map[string][]string `json:"messages,omitzero"`
	// LedgerOnly says that a CorruptState has damaged no other files than those of ledgers.
	LedgerOnly bool `json:"ledger_only,omitempty"`
	// Unreadable are the partitions that have failed to read a stored message for 5 s by the end of
	// a Stall. Unlike the lists above, nil stands for none.
	Unreadable []Partition `json:"unreadable,omitempty"`
}

// Partition names a partition of a topic.
type Partition struct {
	Topic string `json:"topic"`
	Index int    `json:"partition"`
}
