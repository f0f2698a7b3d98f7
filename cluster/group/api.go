package group

import (
	"errors"
	"slices"
	"time"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/env"
	"narad/env/vfs"
	"narad/wal"
)

const (
	// Count is the number of groups in a cluster. They are numbered from 0.
	Count = 12
	// MaxEntry is the size in bytes of the largest proposal.
	MaxEntry = wire.MaxBody - 64<<10
	// DirName is the directory of the WAL, in the data directory.
	DirName = "groups"
	// LostDirName is where the last WAL that was found corrupt is kept.
	LostDirName = "groups.lost"
)

// Errors of a proposal. After all but ErrUnknown, the entry is in no log and never will be.
var (
	ErrUnknown   = errors.New("the replica group lost its leader, so the outcome is unknown")
	ErrNoLeader  = errors.New("the replica group has no leader")
	ErrNotLeader = errors.New("this node no longer leads the replica group")
	ErrTooLarge  = errors.New("the entry is too large to replicate")
	ErrClosed    = errors.New("the node is stopping")
)

// Errors that a [StateMachine] returns, possibly wrapped.
var (
	// ErrRetry from Sequence asks for the same proposal again later. From another method, it marks
	// a failure that is routine unless it lasts.
	ErrRetry = errors.New("the leader is not ready for the entry")
	// ErrDamaged from Apply, Sync, Lead or Serve asks for a Mend, and from Mend for a Fill.
	ErrDamaged = errors.New("the replica is damaged")
	// ErrPartlyFilled from Fill says that it has left out parts that are damaged at the source, and
	// that these are intact here.
	ErrPartlyFilled = errors.New("the source cannot fill all parts")
	// ErrDiverged, as the cause for [Node.RequestFill], says that the state contradicts the
	// leader's. What the fill sets aside is then left for an operator (G13).
	ErrDiverged = errors.New("the leader lacks what this replica has committed")
)

// ErrSourceDamaged is what a [Fetch] returns, wrapped, if Serve has failed with [ErrDamaged].
var ErrSourceDamaged = errors.New("the source is damaged")

// Fetch calls [StateMachine.Serve] on another replica.
type Fetch = func(request []byte) ([]byte, error)

// Entry is a committed entry. Data may be retained, but not modified.
type Entry struct {
	Index, Term uint64
	Data        []byte
}

// StateMachine is the application of one group on one node. Its methods run one at a time and may
// do I/O, unless they say otherwise. Those that fail are tried again.
type StateMachine interface {
	// Apply applies entries in order. They come again after an error, those since the last Sync
	// come again after a restart, and after a Fill the state may be ahead of them. Replaying the
	// log from an older position must therefore converge on the same state. Apply should fail
	// rather than wait.
	Apply(entries []Entry) error
	// ApplyRecords replaces Apply for the last entries of a survivor that was damaged, or whose
	// fill was cut short. Its state may be ahead of all of them, and no later entries would make up
	// for a step back. It may also lack what they continue.
	ApplyRecords(entries []Entry) error
	// Sync makes the state durable.
	Sync() error
	// BeginSync is Sync in parts, between which entries are applied. Each call of next does one,
	// and counts as a method. Once it is done, the state is durable as of BeginSync at least. It is
	// not called after an error or a Sync. BeginSync runs under the node's mutex.
	BeginSync() (next func() (done bool, err error))
	// Witness describes the state as of the last Sync, in a few bytes for each part. It is stored
	// with the log's base, because the state's own files cannot show that they are older than the
	// entries which the log has dropped. It runs under the node's mutex.
	Witness() []byte
	// Durable reports false if the state is known to lack the sync of an entry up to an index. It
	// is only for assertions, and runs under the node's mutex.
	Durable(index uint64) bool
	// Expect passes the stored witness, or nil, before any other call. From then on a state that
	// falls short of it is damaged. A survivor gets nil again, since it has no source for a fill.
	Expect(witness []byte)
	// Mend repairs damage from other replicas, however far they have got, without moving the state
	// to another point of the log. A crash must leave it no worse. It returns nil if no damage
	// remains, and [ErrDamaged] if a Fill is needed. Mend never runs between Lead and StepDown.
	Mend(sources []Fetch) error
	// Fill brings the state up to another replica's, as of any time after the call began, and
	// replaces what is damaged. Fill never runs between Lead and StepDown.
	Fill(fetch Fetch) error
	// Trim frees the space of whatever another replica has deleted for good, ahead of the entries
	// that say so. fetch calls Serve there. Trim never runs between Lead and StepDown.
	Trim(fetch func(request []byte) ([]byte, error)) error
	// Probe looks for damage in a small part of the state that no entry may touch for long. A
	// follower calls it regularly while it has a leader. [ErrDamaged] asks for a Fill. While it
	// returns any other error but [ErrRetry], the replica does not count as current.
	Probe() error
	// SetAside durably replaces the state, of which there may be none, with an empty one. It keeps
	// the former state for an operator, as Fill does with one that is damaged.
	SetAside() error
	// RemoveAside removes all that has been set aside. It follows a Fill and a Sync, or precedes
	// a Fill that needs the space (G11).
	RemoveAside() error
	// Verify reads all the state of a stranded replica, and changes nothing. It returns an error
	// wrapping [ErrDamaged] if any is missing or corrupt, and then also how much. It may take long.
	Verify() (Loss, error)
	// AcceptLoss durably gives up what Verify has found missing or corrupt in a survivor.
	AcceptLoss() error

	// Lead starts serving. Every entry of the log has been applied. Unless it fails, StepDown
	// follows.
	Lead(l *Leadership) error
	// Tick is called every 100 ms between Lead and StepDown.
	Tick()
	// PrepareHandover precedes StepDown in a graceful handover. It stops serving and proposes the
	// final state.
	PrepareHandover()
	// StepDown stops serving. Lead may follow, even in the same term.
	StepDown()

	// Sequence is called on the leader for each proposal, in log order. It returns the entry to
	// append, which may be its argument, modified, and may be up to 32 KiB longer. If it fails it
	// must change nothing, and the proposer gets the error. It runs under the node's mutex, so it
	// must not block, nor call anything in this package that locks.
	Sequence(entry []byte) ([]byte, error)
	// Awaited reports whether a leader should apply entries as soon as they are committed, instead
	// of at the next tick. It runs under the node's mutex.
	Awaited() bool
	// Steps returns a count that rises as any call gets on with its work, so that a long call is
	// not taken for a stalled one. It runs under the node's mutex.
	Steps() uint64
	// Serve answers a request of another replica's Mend, Fill or Trim with at most [MaxEntry]
	// bytes. It runs concurrently with all other methods, even while the replica is damaged or
	// being filled. It must fail with [ErrDamaged] for a part that is behind the applied entries
	// because of that, also after a restart.
	Serve(request []byte) ([]byte, error)
}

// Replica is a member's seat in a group.
type Replica struct {
	Member string
	ID     uint64 // what the member last reported from [Node.ID], or 0
	// Since is the Version of the placement that gave the member's volume this seat. A replica that
	// was created earlier is discarded.
	Since uint64
}

// Placement says where a group should be. It comes from the metastore.
type Placement struct {
	// Version rises whenever the placement changes. Each rise costs the group an entry.
	Version uint64
	// Lineage is 0 until the group is founded, and then 1. A higher one founds it again: a sole
	// founder keeps its whole log, and all other replicas of the old lineage are discarded.
	Lineage uint64
	// Founders are the first voters of the lineage, and never change within it. Either all of them
	// are new, or there is only one.
	Founders []Replica
	// Wanted are the replicas that should vote.
	Wanted []Replica
	// Leaving are replicas that must keep running until the group is [Status.Converged]. A member
	// that is in neither list discards its replica.
	Leaving []Replica
	// Stranded stops the replicas until a later placement names the survivor. They may be a
	// minority, or backups from different times, which Raft cannot reconcile.
	Stranded bool
	// Preferred is the member that should lead, if any.
	Preferred string
}

// seat returns a member's entry in Wanted or Leaving.
func (p *Placement) seat(member string) (Replica, bool) {
	for _, list := range [][]Replica{p.Wanted, p.Leaving} {
		if i := slices.IndexFunc(list, func(r Replica) bool { return r.Member == member }); i >= 0 {
			return list[i], true
		}
	}
	return Replica{}, false
}

func hasID(list []Replica, id uint64) bool {
	return slices.ContainsFunc(list, func(r Replica) bool { return r.ID == id })
}

// Options configure a node.
type Options struct {
	Env   *env.Env
	Dir   vfs.Dir // the data directory, which the node does not close
	Self  string  // this member's name
	Calls *rpc.Endpoint
	// Machine returns a group's state machine. Start calls it once for each group.
	Machine func(group int) StateMachine
	// Changed, if set, is called after [Node.Leader] or [Node.ID] has changed for any group. It
	// runs in a task of its own, and one call may cover several changes.
	Changed func()
	// Event, if set, receives events. It must neither block nor call this package.
	Event func(Event)
	// Full, if set, reports whether the state machines refuse proposals for lack of space. The node
	// then leads only groups whose other replicas are full too, since consumers must be able to
	// free space. It is called every tick under the node's mutex, and must not block.
	Full func() bool
	// Space, if set, lets the replicas store what they have accepted after the disk has filled up.
	Space Space
	// Latched, if set, reports whether the state machines can create no more files; see
	// [vfs.Latch]. The node then leads only groups that no other replica can take, for the sake of
	// their consumers. It is called as Full is.
	Latched func() bool
	// Restored is set if the data directory has ever been declared to come from a backup (G11).
	Restored bool
	// WAL configures the log that the groups share.
	WAL wal.Options
	// TailBytes is how much of each group's synced log is kept in memory, so that a follower can
	// catch up without a fill. The default is 8 MiB.
	TailBytes int
	// MaxProbation bounds how long a member that has failed must stay well before it is handed the
	// leadership. One that stays well for this long starts afresh. The default is 5 minutes.
	MaxProbation time.Duration
}

// Leader is the last member known to have led a group.
type Leader struct {
	Member        string // "" if there was none
	Lineage, Term uint64
	Live          bool // it was serving within the last second
}

// Status describes a group as one node sees it.
type Status struct {
	Leader Leader
	// The local replica, if there is one.
	ID, Term, Commit, Applied uint64
	Lineage                   uint64
	Voters                    int     // in its configuration, once it runs
	Err                       error   // why it cannot keep up, if it cannot
	End                       *LogEnd // nil unless the group is stranded and the replica is verified
	// Behind is set if the group counts on a replica here that no leader has found current: not
	// since the start, not for 5 s, or not since it began to need a fill.
	Behind bool
	// Stuck is set if the group has had no leader for 10 s, and this node is not about to give it
	// one. That says nothing about the cause.
	Stuck bool
	// Electorate has the IDs of the voters, if the local replica is one of them, and is neither
	// damaged nor waiting for a fill.
	Electorate []uint64
	// SlowDisk is set if a write to the WAL has taken over half a second in the last 10 s.
	SlowDisk bool

	// The other fields are set only on the Raft leader.
	Replicas []ReplicaStatus
	Version  uint64 // of the placement
	// Converged reports that the voters are exactly the wanted replicas, and all are current. The
	// group then survives the loss of any one.
	Converged bool
	// Needed lists the current voters, if the others are no majority without any one of them.
	Needed []string
}

// ReplicaStatus is a leader's view of a replica.
type ReplicaStatus struct {
	Replica
	Voter   bool
	Current bool   // it is responding, healthy, and less than a second behind
	Lag     uint64 // committed entries that it has not acknowledged
}

// Event reports something that happened to a group on this node.
type Event struct {
	Kind  EventKind
	Group int // -1 if it concerns the WAL, and so every group
	Term  uint64
	Err   error

	Voter, Candidate uint64 // Raft IDs; only for Voted
}

// EventKind is the kind of an [Event]. Its value is a phrase for logs.
type EventKind string

// Kinds of event.
const (
	Created      EventKind = "replica created"
	Discarded    EventKind = "replica discarded" // Err is why, unless the group has moved
	Founded      EventKind = "group founded"
	Voted        EventKind = "voted" // for another replica, as the vote is sent
	Leading      EventKind = "leading"
	HandingOver  EventKind = "handing over"
	SteppedDown  EventKind = "stepped down"
	Reconfigured EventKind = "membership changed"
	Filled       EventKind = "replica filled"
	Failing      EventKind = "replica failing"                             // once for each run of failures
	Diverged     EventKind = "committed entries are missing at the leader" // G13
	// These report the start of [Status.Stuck]. LastCopyFailing is for a survivor that cannot
	// fill its peers.
	Stuck           EventKind = "group has no leader"
	StuckOnSlowDisk EventKind = "group has no leader, and the disk is slow"
	LastCopyFailing EventKind = "last copy is unusable"
)
