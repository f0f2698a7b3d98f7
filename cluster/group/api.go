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
	// LostDirName is the directory to which a corrupt WAL is moved. It keeps only the latest one.
	LostDirName = "groups.lost"
)

// Errors of a proposal. After ErrUnknown, the entry may or may not be committed. After any of the
// others, it is in no log and never will be.
var (
	ErrUnknown   = errors.New("the replica group lost its leader, so the outcome is unknown")
	ErrNoLeader  = errors.New("the replica group has no leader")
	ErrNotLeader = errors.New("this node no longer leads the replica group")
	ErrTooLarge  = errors.New("the entry is too large to replicate")
	ErrClosed    = errors.New("the node is stopping")
)

// Errors that a [StateMachine] returns, possibly wrapped.
var (
	// ErrRetry, returned by Sequence, asks for the same proposal to be made again later. Returned
	// by another method, it marks a routine failure, which is reported only if it lasts.
	ErrRetry = errors.New("the leader is not ready for the entry")
	// ErrDamaged reports that the state needs a repair from other replicas. If Apply, Sync, Lead,
	// Probe or Serve returns it, Mend is called. If Mend returns it, Fill is called.
	ErrDamaged = errors.New("the replica is damaged")
	// ErrPartlyFilled, returned by Fill, says that the fill has skipped parts that are damaged at
	// the source, and that this replica's own copies of those parts are intact.
	ErrPartlyFilled = errors.New("the source cannot fill all parts")
	// ErrDiverged, as the cause for [Node.RequestFill], says that this replica's state contradicts
	// the leader's. The state that the fill sets aside is then left for an operator (G13).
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

// StateMachine is what one node applies one group's entries to. Unless a method says otherwise, it
// runs alone and may do I/O. A method that fails is retried.
type StateMachine interface {
	// Apply applies entries in order. It may see an entry more than once: after an error it gets
	// the same entries again, after a restart those since the last Sync, and after a Fill the state
	// may already contain them. Replaying the log from an older position must therefore converge on
	// the same state. Apply should fail rather than wait.
	Apply(entries []Entry) error
	// ApplyRecords replaces Apply for the last entries of a survivor that was damaged, or whose
	// fill was interrupted. It stores the records in the entries, and ignores the rest, such as
	// consumer state. The survivor's state may be newer than all of these entries. Apply would then
	// move it back, and no later entries would move it forward again. The state may also lack the
	// earlier data on which the entries build.
	ApplyRecords(entries []Entry) error
	// Sync makes the state durable.
	Sync() error
	// BeginSync starts a Sync that proceeds in steps, between which entries are applied. Each call
	// of next does one step, and runs alone like any method. Once next reports done, the state is
	// durable at least as of the call of BeginSync. next is not called again after it has failed,
	// or after a Sync. BeginSync itself runs under the node's mutex.
	BeginSync() (next func() (done bool, err error))
	// Witness summarizes the state as of the last Sync, in a few bytes for each part. The state's
	// files may later be replaced by older ones, which lack entries that the log has dropped, and
	// nothing in those files would show it. So the witness is stored with the log's base, and
	// passed to Expect after a restart. Witness runs under the node's mutex.
	Witness() []byte
	// Durable reports false if the state is known not to have synced some entry up to index. It is
	// only for assertions, and runs under the node's mutex.
	Durable(index uint64) bool
	// Expect passes the stored witness, or nil, before any other method is called. From then on, a
	// state that is older than the witness counts as damaged. On a survivor, Expect is called again
	// with nil, because no source is left from which to repair it.
	Expect(witness []byte)
	// Mend repairs damage with data from other replicas, which may be at any position of the log.
	// It does not move the state to another position. A crash during Mend must leave the state no
	// worse than before. It returns nil if no damage remains, and [ErrDamaged] if a Fill is needed.
	// Mend never runs between Lead and StepDown.
	Mend(sources []Fetch) error
	// Fill copies another replica's state, as of any time after the call began, and replaces what
	// is damaged here. Fill never runs between Lead and StepDown.
	Fill(fetch Fetch) error
	// Trim frees the space of whatever another replica has deleted for good, without waiting for
	// the entries that order the deletion. It is for a follower whose disk is too full to store
	// those entries. fetch calls Serve on that replica. Trim never runs between Lead and StepDown.
	Trim(fetch func(request []byte) ([]byte, error)) error
	// Probe checks a small part of the state for damage, which could otherwise go unnoticed for as
	// long as no entry touches that part. A follower calls it regularly while it has a leader.
	// [ErrDamaged] starts a repair. While Probe returns any other error except [ErrRetry], the
	// replica does not count as current.
	Probe() error
	// SetAside durably replaces the state, if there is one, with an empty state. It keeps the old
	// state for an operator, as Fill does with a damaged one.
	SetAside() error
	// RemoveAside removes every state that has been set aside. It is called after a Fill and a
	// Sync, or before a Fill that needs the space (G11).
	RemoveAside() error
	// Verify reads the whole state of a stranded replica, and changes nothing. If any of it is
	// missing or corrupt, it returns how much, and an error wrapping [ErrDamaged]. It may take
	// long.
	Verify() (Loss, error)
	// AcceptLoss is called on a survivor. It durably gives up the data that Verify has found
	// missing or corrupt.
	AcceptLoss() error

	// Lead starts serving as the leader. Every entry of the log has been applied by then. If Lead
	// succeeds, StepDown will be called later.
	Lead(l *Leadership) error
	// Tick is called every 100 ms between Lead and StepDown.
	Tick()
	// PrepareHandover is called before StepDown in a graceful handover. It stops serving, and
	// proposes the state that only the leader has, so that the successor gets it.
	PrepareHandover()
	// StepDown stops serving. Lead may follow, even in the same term.
	StepDown()

	// Sequence is called on the leader for each proposal, in log order. It returns the entry to
	// append. That may be the argument, modified in place, and may be up to 32 KiB longer. If
	// Sequence fails, it must change nothing, and the proposer gets the error. It runs under the
	// node's mutex, so it must not block, nor call anything in this package that locks.
	Sequence(entry []byte) ([]byte, error)
	// Awaited reports whether anyone is waiting for new entries. The leader then applies them as
	// soon as they are committed, instead of at the next tick. It runs under the node's mutex.
	Awaited() bool
	// Steps returns a counter that rises whenever a method makes progress, so that a long call is
	// not mistaken for a stalled one. It runs under the node's mutex.
	Steps() uint64
	// Serve answers a request from another replica's Mend, Fill or Trim, with at most [MaxEntry]
	// bytes. It runs concurrently with all other methods, even while this replica is damaged or
	// being filled. If damage or an unfinished fill has left a part behind the applied entries,
	// Serve must fail with [ErrDamaged] for that part, also after a restart.
	Serve(request []byte) ([]byte, error)
}

// Replica is a member's seat in a group.
type Replica struct {
	Member string
	ID     uint64 // what the member last reported from [Node.ID], or 0
	// Since is the Version of the placement that gave this seat to the member's volume (its data
	// directory). A replica that was created before that version is left over from an earlier seat,
	// and is discarded.
	Since uint64
}

// Placement says where a group should be. It comes from the metastore.
type Placement struct {
	// Version rises whenever the placement changes. The leader records each new version in a
	// configuration change, so each costs the group an entry.
	Version uint64
	// Lineage is 0 until the group is founded, and then 1. A higher number founds the group again,
	// after a recovery. The sole founder, which is the survivor, then keeps its whole log, and all
	// other replicas of the old lineage are discarded.
	Lineage uint64
	// Founders are the first voters of the lineage, and never change within it. Either all of them
	// are new and empty, or there is only one, the survivor.
	Founders []Replica
	// Wanted are the replicas that should vote.
	Wanted []Replica
	// Leaving are replicas that are being replaced. They must keep running until the group is
	// [Status.Converged]. A member that is in neither Wanted nor Leaving discards its replica.
	Leaving []Replica
	// Stranded stops the replicas until a later placement names the survivor. The remaining
	// replicas may be a minority, or backups from different times, and Raft cannot reconcile those.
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
	// Full, if set, reports whether the state machines refuse proposals for lack of disk space. A
	// full node hands over the groups that it leads, unless their other replicas are full too. Such
	// a group still needs a leader, so that consumers can free space. Full is called every tick
	// under the node's mutex, and must not block.
	Full func() bool
	// Space, if set, is a reserve of disk space. It lets the replicas store the entries that they
	// have already accepted, even after the disk has filled up.
	Space Space
	// Latched, if set, reports whether the state machines can no longer create files, because a
	// directory sync has failed; see [vfs.Latch]. The node then leads only groups that no other
	// replica can take over, so that their consumers are still served. It is called like Full.
	Latched func() bool
	// Restored is set if the data directory has ever been declared to come from a backup (G11).
	Restored bool
	// WAL configures the log that the groups share.
	WAL wal.Options
	// TailBytes is how much of each group's synced log is kept in memory, so that a follower can
	// catch up without a fill. The default is 8 MiB.
	TailBytes int
	// MaxProbation is the longest time for which a member that has failed must stay healthy before
	// it is handed the leadership (G12). Once a member has been healthy for this long, its earlier
	// failures are forgotten. The default is 5 minutes.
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
	// Behind is set if the group relies on this node's replica, and the replica is not known to be
	// current. That is so if no leader has found it current since the node started, or in the last
	// 5 s, and while it needs a fill.
	Behind bool
	// Stuck is set if the group has had no leader for 10 s, and this node is not about to become
	// one. It says nothing about the cause.
	Stuck bool
	// Electorate has the IDs of the voters in the local replica's configuration. It is empty unless
	// that replica is itself a voter, and is neither damaged nor waiting for a fill.
	Electorate []uint64
	// SlowDisk is set if a write to the WAL has taken over half a second in the last 10 s.
	SlowDisk bool

	// The other fields are set only on the Raft leader.
	Replicas []ReplicaStatus
	Version  uint64 // of the placement
	// Converged reports that the voters are exactly the wanted replicas, and all are current. The
	// group then survives the loss of any one.
	Converged bool
	// Needed lists the current voters if the group cannot spare any of them: without one, the rest
	// would not be a majority. Otherwise it is empty.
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
	// One of these three is emitted when a group becomes [Status.Stuck]. LastCopyFailing is for a
	// survivor that cannot fill its peers.
	Stuck           EventKind = "group has no leader"
	StuckOnSlowDisk EventKind = "group has no leader, and the disk is slow"
	LastCopyFailing EventKind = "last copy is unusable"
)
