package routing

import (
	"errors"
	"fmt"
	"math"

	"narad/internal/base"
)

// The interfaces below join an engine to the replicated logs of its cluster. Each replicated
// partition belongs to one group, whose log carries entries that only the engine understands.

var (
	// ErrReplicaDamaged reports that a replica lacks records or state that it once had, or cannot
	// read them. [Replica.Mend] or [Replica.Fill] repairs it.
	ErrReplicaDamaged = errors.New("the replica is damaged")
	// ErrSourceDamaged is what a [Fetch] returns if Serve has failed with ErrReplicaDamaged. The
	// source still serves its other partitions.
	ErrSourceDamaged = errors.New("the source's copy is damaged")
	// ErrPartlyFilled reports that a fill has left out partitions that are damaged at its source,
	// and that this replica's own copies of them are intact.
	ErrPartlyFilled = errors.New("some partitions were not filled")
	// ErrNotReady reports that a replica cannot take an entry yet, usually because its metastore is
	// behind. The call can be repeated.
	ErrNotReady = errors.New("the replica is not ready")
)

// DamageError is an [ErrReplicaDamaged] that names the partition. It has only the text of its
// cause, because readers skip a record whose error says that it is corrupt, and a replica must not.
type DamageError struct {
	Key         base.Key
	Incarnation base.Incarnation
	Cause       string
	// Diverged is set if the copy is readable, but has another record than the leader at an offset.
	Diverged bool
}

func (e *DamageError) Error() string {
	return fmt.Sprintf("%v: %s: %s", ErrReplicaDamaged, e.Key, e.Cause)
}

func (e *DamageError) Unwrap() error { return ErrReplicaDamaged }

// LossError is the [ErrReplicaDamaged] of [Replica.Verify]. It tells which of several damaged
// replicas would lose the least.
type LossError struct {
	// Partitions counts the copies that may lack any number of messages, because their directory is
	// missing or a fill has started them over.
	Partitions int
	// Records counts the records that cannot be read, plus one for each damaged partition.
	Records int64
	Err     error
}

func (e *LossError) Error() string { return e.Err.Error() }

func (e *LossError) Unwrap() error { return e.Err }

// Fetch calls [Replica.Serve] on another replica of the group.
type Fetch = func(request []byte) ([]byte, error)

// Proposal is an entry for a group's log, and the outcome of proposing it.
type Proposal struct {
	Group int // as in the partition's assignment
	Entry []byte
	// Err is nil if the entry is committed. It matches private.ErrOutcomeUnknown unless the entry
	// is known to be in no log, and is returned to the producer.
	Err error
}

// Groups is an engine's view of all groups, whether or not its node has a replica of them.
type Groups interface {
	// Propose passes each entry to its group's leader, and returns once each has an outcome. It
	// takes ownership of the entries.
	Propose(batch []Proposal)
	// RequestFill reports that a reader has found the local replica damaged. It must not block.
	RequestFill(group int, cause error)
	// Skews returns by how many milliseconds this node's wall clock is ahead of that of each other
	// member that it has heard from. The caller owns the map. It must not block.
	Skews() map[string]int64
	// Progress returns the indexes that the local replica has applied and knows to be committed, or
	// zeros unless it has just been level with its leader. It must not block.
	Progress(group int) (applied, committed uint64)
}

// Term is one node's leadership of a group, from [Replica.Lead] to [Replica.StepDown].
type Term interface {
	// Propose appends an entry to the log, without blocking, and takes ownership of it. After an
	// error the entry is in no log.
	Propose(entry []byte) (index uint64, err error)
	// Await waits until the local replica has applied an index, or the term ends.
	Await(index uint64) error
	// AwaitCommit waits until the entries proposed so far are committed, or the term ends.
	AwaitCommit() error
	// Hurry has the committed entries applied without delay. It must not block.
	Hurry()
	// QuorumFull reports whether a commit needs a replica whose disk is nearly full. It must not
	// block.
	QuorumFull() bool
	// InDoubt reports whether the node has stood still for so long that the group may have another
	// leader. A Tick follows the end of the doubt. It must not block.
	InDoubt() bool
	// Number returns the term, as in [metastore.Leader].
	Number() uint64
	// AheadMs returns by how much this node's wall clock may be ahead of those of the other
	// replicas. It is never negative.
	AheadMs() int64
}

// Clock relates this node's wall clock to that of the leader of a term.
type Clock struct {
	Term uint64 // 0 if it is not known
	// AheadMs is how far this node's is ahead at most. It may be negative.
	AheadMs int64
	// Measured is set if AheadMs comes from that leader, and is not merely a bound for any member.
	Measured bool
}

// UnknownClock says nothing about a leader's clock.
var UnknownClock = Clock{AheadMs: math.MaxInt64}

// Replica is an engine's copy of the partitions of one group. Calls must not overlap, except for
// Sequence, Awaited, Steps and Serve. After the engine has closed they fail or do nothing.
type Replica interface {
	// Apply applies committed entries of one term, of which the last has the given index. It is
	// idempotent, and older entries over a newer state converge. It fails with [ErrNotReady],
	// [ErrReplicaDamaged] or an I/O error, and the same entries must then be applied again.
	Apply(entries [][]byte, last uint64, from Clock) error
	// ApplyRecords is like Apply, but leaves the consumer state as it is, and skips the offsets
	// that are missing before the entries.
	ApplyRecords(entries [][]byte, last uint64, from Clock) error
	// Sync makes everything that was applied durable.
	Sync() error
	// BeginSync is Sync in parts of about 100 ms, or of one partition if that takes longer. It does
	// not block. Each call of next does a part, and other calls may come in between. Once it is
	// done, everything that was applied before BeginSync is durable.
	BeginSync() (next func() (done bool, err error))
	// Durable reports whether every Apply that ended at or before an index has been synced. It does
	// not block.
	Durable(index uint64) bool
	// Witness encodes how far each partition had got at the last Sync. It does not block.
	Witness() []byte
	// Expect replaces that knowledge with an earlier Witness, or with nothing. A partition whose
	// files fall short of it is damaged. It does not block.
	Expect(witness []byte)
	// Mend replaces the records that the replica cannot read with those of any source that can. It
	// gives up those that none has if their messages are finished. It fails with
	// [ErrReplicaDamaged] if the damage needs a Fill, and after any other error is called again.
	Mend(sources []Fetch) error
	// Fill brings the replica up to another, replacing what is damaged. It goes on past a partition
	// that is damaged at the source, and then fails with [ErrPartlyFilled] or [ErrSourceDamaged].
	Fill(fetch Fetch) error
	// Trim removes the old records that another replica has removed. fetch calls Serve there.
	Trim(fetch func(request []byte) ([]byte, error)) error
	// Probe opens and closes at most one of a follower's partitions, until each has been open since
	// the start. It fails with [ErrReplicaDamaged] or an I/O error, and later tries that one again.
	// It also retries the removals of old records that Apply has left unfinished.
	Probe() error
	// Serve answers a request of Mend, Fill or Trim. It fails with [ErrReplicaDamaged] if the
	// request needs an intact copy of a partition, and this one is damaged or partly filled.
	Serve(request []byte) ([]byte, error)
	// SetAside durably empties the replica. Each partition that has records becomes a quarantined
	// copy, as a damaged one does in Fill.
	SetAside() error
	// RemoveAside removes the quarantined copies of the replica's partitions.
	RemoveAside() error
	// Verify reads every record and all consumer state, and changes nothing. It fails with a
	// [*LossError] if any is missing or corrupt.
	Verify() error
	// AcceptLoss durably gives up whatever Verify finds missing or corrupt, so that the replica is
	// intact. Only ApplyRecords may follow it for the entries that are already in the log.
	AcceptLoss() error
	// Skipped describes what AcceptLoss and ApplyRecords have given up since the last Verify, one
	// line for each loss. It does not block, and may overlap with other calls.
	Skipped() []string

	// Lead starts serving the partitions. All earlier entries must have been applied. It fails like
	// Apply, and then serves nothing.
	Lead(Term) error
	// Tick proposes the consumer state that has changed. A leader calls it every 100 ms.
	Tick()
	// PrepareHandover stops leases and acks, and proposes the final consumer state, before a
	// handover.
	PrepareHandover()
	// StepDown stops serving, and drops all leases.
	StepDown()
	// Sequence must be called for every entry that the leader appends, in log order. It assigns
	// offsets and timestamps in place, and does not block. After nil the entry must be appended,
	// and after an error it must not. The errors are [ErrNotReady] and final ones for the proposer.
	Sequence(entry []byte) error
	// Awaited reports whether entries should be applied without delay. It does not block.
	Awaited() bool
	// Steps counts the partitions that calls have finished with. It does not block.
	Steps() uint64
}
