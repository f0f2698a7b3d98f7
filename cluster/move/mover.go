package move

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"narad/cluster"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine/topicdir"
	"narad/env"
	"narad/internal/metastore"
)

// Protocol timing (M6). PromoteAfter must exceed Permit, or two nodes could serve at once.
const (
	// Permit is how long a source may serve after a leader has confirmed that it is not dead.
	Permit = time.Minute
	// PromoteAfter is how long the source must be marked dead before a promotion (TIM-08).
	PromoteAfter = 2 * time.Minute
)

// DefaultRate is the default of [Settings.Rate].
const DefaultRate = 32 << 20

// Settings configure a [Mover].
type Settings struct {
	// Rate limits all copies from and to this node, in bytes per second. 0 means DefaultRate. A
	// move's final rounds ignore it.
	Rate int64
	// FinalCursors returns the cursors of a sealed partition's children. If it reports false, the
	// move takes them from their file, which lags behind.
	FinalCursors func(metastore.PartitionEpoch) (topicdir.Cursors, bool)
}

var errEnded = errors.New("the move is not in progress on this node")

// Mover runs one node's share of all moves.
type Mover struct {
	node      *cluster.Node
	env       *env.Env
	throttle  throttle
	leftovers *leftovers
	loop      *env.Loop
	tasks     *env.Group
	unwatch   func()
	cursors   func(metastore.PartitionEpoch) (topicdir.Cursors, bool)

	mu    sync.Mutex // guards moves
	moves map[metastore.PartitionEpoch]*move
}

// move is this node's view of a move. Every node has one, not only the source and the target,
// because whichever node leads must know how long the source has been dead (M6).
type move struct {
	*Mover
	at     metastore.PartitionEpoch
	from   string
	ended  *env.Event // set when the epoch ends or the node stops
	source *source    // nil unless this node is the source
	target *target    // nil unless this node is the target

	// Mover.mu guards these.
	deadSince env.Instant // when this node first saw the source marked dead, or Forever
	running   bool        // the source or target task is running
}

// Start registers the move handlers on a node with peers. Call it before the node's own Start.
func Start(n *cluster.Node, s Settings) *Mover {
	e := n.Env()
	m := &Mover{
		node: n, env: e, loop: e.NewLoop(), tasks: e.NewGroup(),
		cursors: s.FinalCursors,
		moves:   map[metastore.PartitionEpoch]*move{},
	}
	m.throttle.rate = cmp.Or(max(s.Rate, 0), DefaultRate)
	m.leftovers = newLeftovers(m)

	n.Calls().Handle(wire.OpManifest, rpc.Unbounded, m.serveManifest)
	n.Calls().Handle(wire.OpSeal, rpc.Unbounded, m.serveSeal)
	n.Calls().Handle(wire.OpChunk, rpc.Transfers, m.serveChunk)
	n.Calls().Handle(wire.OpDigest, rpc.Transfers, m.serveDigest)
	n.Calls().Handle(wire.OpHolds, rpc.Transfers, m.serveHolds)
	n.Calls().Handle(wire.OpSilence, rpc.Inline, m.serveSilence)

	n.ReportWork(m.Work)
	m.unwatch = n.Store().Watch(m.loop.Wake)
	m.loop.Start("mover", m.reconcile)
	m.leftovers.loop.Start("leftover copies", m.leftovers.round)
	return m
}

// Close stops all tasks. After a restart, each move is resumed or cancelled.
func (m *Mover) Close() {
	m.unwatch()
	m.loop.Stop()
	for _, mv := range m.all() {
		mv.ended.Set()
	}
	m.leftovers.loop.Stop()
	m.tasks.Wait()
}

// all returns the moves in a fixed order.
func (m *Mover) all() []*move {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.SortedFunc(maps.Values(m.moves), func(a, b *move) int {
		return cmp.Or(cmp.Compare(a.at.Incarnation, b.at.Incarnation),
			cmp.Compare(a.at.Partition, b.at.Partition), cmp.Compare(a.at.Epoch, b.at.Epoch))
	})
}

// find returns a move that is in progress or whose task is still running, or nil.
func (m *Mover) find(at metastore.PartitionEpoch) *move {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.moves[at]
}

// reconcile starts and ends moves to match the replica.
func (m *Mover) reconcile() env.Instant {
	state := m.node.State()
	for _, found := range state.Moves() {
		mv := m.find(found.PartitionEpoch)
		if mv == nil {
			mv = m.begin(found)
		}
		if owner, _ := state.Member(mv.from); owner.Dead {
			m.locked(func() { mv.deadSince = min(mv.deadSince, m.env.Now()) })
		}
	}

	// An ended move stays registered until its task returns, which wakes this loop again.
	for _, mv := range m.all() {
		if mv.active() {
			continue
		}
		mv.ended.Set()
		m.locked(func() {
			if !mv.running {
				delete(m.moves, mv.at)
			}
		})
	}
	m.leftovers.loop.Wake()
	return env.Forever
}

// locked runs do with m.mu held.
func (m *Mover) locked(do func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	do()
}

// begin registers a move, and starts this node's task in it, if it has one.
func (m *Mover) begin(found metastore.Move) *move {
	a := found.Assignment
	mv := &move{
		Mover: m, at: found.PartitionEpoch, from: a.Owner,
		ended: m.env.NewEvent(), deadSince: env.Forever,
	}
	var run func() // stays nil on a bystander, which only times the source's silence
	switch volume := m.node.Volume(); {
	case a.HeldBy(volume):
		mv.source = &source{move: mv, to: a.Target}
		run = mv.source.run
	case a.MovingTo(volume):
		mv.target = newTarget(mv)
		run = mv.target.run
	}

	m.locked(func() {
		m.moves[mv.at] = mv
		mv.running = run != nil
	})
	if run != nil {
		m.tasks.Go("move of "+mv.at.Key().String(), func() {
			run()
			m.locked(func() { mv.running = false })
			m.loop.Wake()
		})
	}
	return mv
}

// active reports whether the replica still shows the move's epoch and the node is running.
func (mv *move) active() bool {
	a, _ := mv.node.State().Assignment(mv.at)
	return a.Epoch == mv.at.Epoch && !mv.loop.Stopped()
}

// sleep sleeps for d or until the move ends.
func (mv *move) sleep(d time.Duration) { mv.ended.WaitUntil(mv.env.Now().Add(d)) }

// awaitTurn shrinks a chunk request to the size that the throttle allows, and waits for its turn.
func (mv *move) awaitTurn(q *wire.ChunkRequest) {
	if !q.Urgent {
		q.Size = min(q.Size, mv.throttle.chunk())
		mv.ended.WaitUntil(mv.throttle.turn(mv.env.Now(), q.Size))
	}
}

func (mv *move) propose(c metastore.Change) error {
	return mv.node.Store().Propose(func(*metastore.State) (metastore.Change, error) { return c, nil })
}

// silence returns how long ago this node first saw the source marked dead, or 0 if it has not.
func (mv *move) silence() time.Duration {
	mv.mu.Lock()
	defer mv.mu.Unlock()
	now := mv.env.Now()
	return now.Sub(min(mv.deadSince, now))
}

func (m *Mover) serveSilence(r *rpc.Request) (wire.Message, error) {
	var at wire.Place
	if err := r.Decode(&at); err != nil {
		return nil, err
	}
	if mv := m.find(metastore.PartitionEpoch(at)); mv != nil {
		return &wire.Silence{For: mv.silence()}, nil
	}
	return nil, errEnded
}

// stopPoll is how often a task that is waiting for a peer checks for shutdown.
const stopPoll = 100 * time.Millisecond

// call makes an RPC that is cancelled at shutdown, so that an unresponsive peer cannot delay it.
func (m *Mover) call(c rpc.Call, reply wire.Message) error {
	pending := m.node.Calls().Start(c)
	for !pending.Await(m.env.Now().Add(stopPoll)) {
		if m.loop.Stopped() {
			pending.Cancel()
		}
	}
	return pending.Wait(reply)
}

// Work returns the progress of inbound moves and this node's quarantined copies.
func (m *Mover) Work() cluster.Work {
	w := m.leftovers.work()
	for _, mv := range m.all() {
		if mv.target == nil {
			continue
		}
		p := mv.target.report()
		if p.Copied > 0 {
			w.Partial = append(w.Partial, mv.at)
		}
		if mv.active() {
			w.Moves = append(w.Moves, p)
		}
	}
	return w
}
