package group

import (
	"errors"
	"math"

	pb "go.etcd.io/raft/v3/raftpb"
)

// A replica cannot refuse an entry once it is committed, and entries are applied in order. If a
// full disk kept it from storing one record, it could never apply the later acks that free space.
// So a node keeps a reserve of disk space, and accepts no more entries than the reserve can cover
// (G14).

// Space is a node's reserve of disk space for the entries that its replicas have accepted (G14).
type Space interface {
	// Budget returns how many bytes of committed entries may wait to be applied. The reserved disk
	// space must cover those, and as many bytes of uncommitted entries. The latter count twice:
	// they are written to the WAL, and to the state machine's files once they have committed.
	// Budget must not block.
	Budget() int64
	// Overdrawn reports whether records keep arriving although the disk has no space left but the
	// reserve. It must not block.
	Overdrawn() bool
	// Retry calls write, which stores about size bytes. If that runs out of space, Retry releases
	// some of the reserve and calls it again.
	Retry(size int64, write func() error) error
}

// noReserve is the default Space.
type noReserve struct{}

func (noReserve) Budget() int64                           { return math.MaxInt64 }
func (noReserve) Overdrawn() bool                         { return false }
func (noReserve) Retry(_ int64, write func() error) error { return write() }

var errNoRoom = errors.New("the disk is full, so the replica takes no entries while the others suffice")

// leadersPerBudget divides the budget among the leaders that send entries to one node. Each leader
// keeps its uncommitted proposals within that fraction. A follower cannot enforce this limit by
// refusing entries, because the group may be unable to commit them without that follower.
const leadersPerBudget = 4

func backlogOf(r *replica) int { return r.backlog }

func proposalsOf(r *replica) int {
	if r.lead == nil {
		return 0
	}
	return r.lead.pendingBytes
}

// exceeds reports whether size, summed over the node's replicas, is above limit, and this replica
// has more than an equal share of limit. The second condition keeps one stuck group from stopping
// the others.
func (r *replica) exceeds(size func(*replica) int, limit int64) bool {
	if int64(size(r)) <= limit/Count {
		return false
	}
	var total int64
	for _, g := range r.g.n.groups {
		if g.replica != nil {
			total += int64(size(g.replica))
		}
	}
	return total > limit
}

// overBudget reports whether some entries must be committed or applied before the replica accepts
// more (G14).
func (r *replica) overBudget() bool {
	budget := r.g.n.o.Space.Budget()
	return r.exceeds(backlogOf, budget) || r.exceeds(proposalsOf, budget/leadersPerBudget)
}

// shouldApply reports whether the committed entries are too many to wait for the next tick.
func (r *replica) shouldApply() bool {
	n := r.g.n
	return r.backlog > n.env.Limit(eagerBytes) || r.exceeds(backlogOf, n.o.Space.Budget()/2)
}

// savesItsReserve reports whether a follower with a full disk should stop taking entries, and fall
// behind. Two other voters are current, so the group goes on accepting records. Storing those would
// use up the reserve, which the node needs in order to delete anything.
func (r *replica) savesItsReserve() bool {
	n := r.g.n
	return r.lead == nil && n.env.Now() < r.coveredUntil && n.o.Space.Overdrawn()
}

// awaitsSync reports whether a checkpoint should be postponed, instead of writing the entries in
// stuck to the WAL again. Under load, those can be all the entries of several seconds, which is
// more than the reserve covers. A healthy replica is about to sync them anyway, and then they need
// no rewriting.
func (n *Node) awaitsSync(stuck *[Count][]*pb.Entry) bool {
	var bytes int64
	for i, g := range n.groups {
		if g.replica != nil && g.unfit() == nil && g.log.synced.Index < g.log.applied.Index {
			bytes += int64(sizeOf(stuck[i]...))
		}
	}
	return bytes > n.o.Space.Budget()/2
}

// noteFull samples Options.Full.
func (n *Node) noteFull() { n.full = n.o.Full != nil && n.o.Full() }
