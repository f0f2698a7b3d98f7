package move

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"narad/cluster"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/statefile"
	"narad/segment"
)

const (
	// Retries back off exponentially, because each attempt opens the leftover's log.
	minLeftoverRetry = 250 * time.Millisecond
	maxLeftoverRetry = 8 * time.Second
	// quarantinePoll is how soon the node notices that the operator has removed a quarantined copy.
	quarantinePoll = 30 * time.Second
)

// Events for leftover copies. Dir is relative to the data directory.
type (
	// CopyQuarantined reports a copy that is kept for the operator (MOV-12).
	CopyQuarantined struct {
		Dir string
		// Damage is why the copy's records could not be reingested, or nil.
		Damage error
	}
	// CopyRemoved reports the removal of a copy whose records the owner has.
	CopyRemoved struct{ Dir string }
)

// leftovers is the task that cleans up old copies, and incoming copies whose move has ended. The
// directories are its only state.
type leftovers struct {
	mover  *Mover
	node   *cluster.Node
	loop   *env.Loop
	topics map[string]*visit // by name
	// open has those of them that are due for another scan. No other has anything to report.
	open map[string]*visit
	last atomic.Pointer[summary]
}

// visit is the result of the last scan of a topic's directory.
type visit struct {
	incarnation base.Incarnation
	generation  uint64        // of the topic's placement; only a new epoch creates a leftover
	again       env.Instant   // when the next scan is due
	retry       time.Duration // the backoff after the next failure
	owes        bool          // records may still have to be reingested
	err         error         // why they have not been
	quarantined []cluster.QuarantinedCopy
	partial     []metastore.PartitionEpoch // copies kept for a move to resume from
}

// summary is the result of a round.
type summary struct {
	state *metastore.State // nil before the first round
	work  cluster.Work
}

// outdated reports whether s may have leftovers that the round has not seen. Other changes must not
// count, or steady metadata traffic would block a decommission.
func (sum *summary) outdated(s *metastore.State) bool {
	if sum.state == nil {
		return true
	}
	return slices.ContainsFunc(s.ChangedTopics(sum.state), func(name string) bool {
		now := s.Placement(name)
		return now.EverMoved() && !now.Equal(sum.state.Placement(name))
	})
}

func newLeftovers(m *Mover) *leftovers {
	l := &leftovers{
		mover: m, node: m.node, loop: m.env.NewLoop(),
		topics: map[string]*visit{}, open: map[string]*visit{},
	}
	l.last.Store(&summary{})
	return l
}

// work reports the last round's result, and the directories that the engine has quarantined.
func (l *leftovers) work() cluster.Work {
	last := l.last.Load()
	w := last.work
	w.Owes = w.Owes || last.outdated(l.node.State())
	// Other callers share the summary, so an append must copy these slices.
	w.Quarantined = slices.Clip(w.Quarantined)
	w.Partial = slices.Clip(w.Partial)

	for _, k := range l.node.Engine.Quarantined() {
		kind := "topic_incarnation"
		if k.Partition >= 0 {
			kind = "partition"
		}
		w.Quarantined = append(w.Quarantined, cluster.QuarantinedCopy{
			Kind: kind, Topic: k.Topic, Partition: k.Partition,
			Dir: k.Path, Bytes: k.Bytes, ModTime: time.Unix(0, k.MTime).UTC(),
		})
	}
	return w
}

// round visits the topics that have a new epoch or a retry due, and publishes a summary.
func (l *leftovers) round() env.Instant {
	e, state := l.mover.env, l.node.State()
	for _, name := range state.ChangedTopics(l.last.Load().state) {
		l.follow(state, name)
	}

	next, sum := env.Forever, &summary{state: state}
	for _, name := range slices.Sorted(maps.Keys(l.open)) {
		v := l.open[name]
		if e.Now() >= v.again && !l.loop.Stopped() {
			l.visit(metastore.PartitionEpoch{Topic: name, Incarnation: v.incarnation}, v)
		}
		if v.again == env.Forever {
			delete(l.open, name)
		}
		next = min(next, v.again)

		sum.work.Owes = sum.work.Owes || v.owes
		sum.work.Quarantined = append(sum.work.Quarantined, v.quarantined...)
		sum.work.Partial = append(sum.work.Partial, v.partial...)
		if v.owes && v.err != nil {
			sum.work.OwesError = v.err.Error()
		}
	}
	l.last.Store(sum)
	return next
}

// follow makes a topic due for a scan if it is new or has a new epoch. It forgets a deleted one.
func (l *leftovers) follow(state *metastore.State, name string) {
	topic, exists := state.Topic(name)
	generation := state.Placement(name).Generation()
	switch v := l.topics[name]; {
	case !exists:
		delete(l.topics, name)
		delete(l.open, name)
	case v == nil || v.incarnation != topic.ID || v.generation != generation:
		v = &visit{
			incarnation: topic.ID, generation: generation,
			again: l.mover.env.Now(), retry: minLeftoverRetry, owes: true,
		}
		l.topics[name], l.open[name] = v, v
	}
}

// visit processes the copies in a topic's directory and schedules the next visit.
func (l *leftovers) visit(topic metastore.PartitionEpoch, v *visit) {
	copies, err := l.list(topic)
	view, _ := l.node.Engine.Describe(topic.Topic)
	v.quarantined, v.partial = nil, nil
	v.err = err
	// A directory that cannot be listed may hide a leftover, but only if a partition has moved.
	unlisted := err != nil && view.Refused == ""
	v.owes = unlisted && l.node.State().Placement(topic.Topic).EverMoved()

	for _, c := range copies {
		topic.Partition, topic.Epoch = c.Partition, c.Epoch
		left := &leftover{leftovers: l, Copy: c, at: topic}
		result := left.removeOrQuarantine()
		err = errors.Join(err, result)
		if left.owes {
			v.owes, v.err = true, result
		} else if result == errResumable {
			v.partial = append(v.partial, topic)
		}
		if left.Kind == topicdir.Quarantined {
			v.quarantined = append(v.quarantined, left.describe())
		}
	}
	switch now := l.mover.env.Now(); {
	case err != nil:
		v.again = now.Add(v.retry)
		v.retry = min(2*v.retry, maxLeftoverRetry)
	case len(v.quarantined) > 0:
		v.again = now.Add(quarantinePoll)
	default:
		v.again = env.Forever
	}
}

func (l *leftovers) list(topic metastore.PartitionEpoch) (copies []topicdir.Copy, err error) {
	err = l.node.Engine.InTopic(topic, func(dir vfs.Dir) error {
		entries, err := dir.List()
		for _, entry := range entries {
			if c, ok := topicdir.ParseCopy(entry.Name); ok && entry.Dir {
				copies = append(copies, c)
			}
		}
		return err
	})
	return copies, err
}

// leftover is one copy during a visit.
type leftover struct {
	*leftovers
	topicdir.Copy
	at   metastore.PartitionEpoch
	owes bool // reingesting has failed, and must be retried

	// Set by reingest.
	tail   *segment.Record // the last record of the copy, if it was read
	damage error           // why a record could not be reingested
}

func (l *leftover) path() string { return topicdir.Path(l.at.Topic) + "/" + l.Name() }

// in calls do on the copy's directory, without holding a lock.
func (l *leftover) in(do func(vfs.Dir) error) error {
	var dir vfs.Dir
	err := l.node.Engine.InTopic(l.at, func(topic vfs.Dir) (err error) {
		dir, err = topic.OpenDir(l.Name())
		return err
	})
	if err != nil {
		return err
	}
	defer dir.Close()
	return do(dir)
}

// removeOrQuarantine disposes of the copy, unless a move needs it (M8, M9). After an error the
// topic is visited again.
func (l *leftover) removeOrQuarantine() error {
	state := l.node.State() // read after the listing, so it is no older than the copy
	a, found := state.Assignment(l.at)
	switch me := l.node.Volume(); {
	case l.Kind == topicdir.Spare:
		return l.remove()
	case l.Kind == topicdir.Quarantined, !found:
		return nil
	case a.Replicated(): // the group has converged without this copy
		return l.discard()
	case l.Kind != topicdir.Incoming: // no move needs an old copy
	case a.MovingTo(me) && a.Epoch == l.Epoch: // the move is in progress
		return nil
	case a.HeldBy(me) && a.CopiedIn(l.Epoch): // the engine is about to install the copy
		return nil
	case l.resumable(state, a):
		return errResumable
	case l.mover.find(l.at) != nil:
		return errors.New("the move's task has not exited")
	}
	common := state.Common(l.at)
	if l.Epoch >= a.Epoch { // the metastore was recovered from an older replica
		common = 0
	}
	return l.reingestAndDispose(common, a)
}

// reingestAndDispose reingests the copy's records from offset common, below which the owner should
// have them all. It removes the copy if the owner confirms that, and otherwise quarantines it.
func (l *leftover) reingestAndDispose(common int64, a metastore.Assignment) error {
	end, err := l.reingest(common)
	if errors.Is(err, errUnverifiable) || errors.Is(err, statefile.ErrDamaged) || err == errOrdered {
		return l.quarantine(err)
	}
	l.owes = err != nil
	if err != nil {
		return err
	}

	ownerEnd, err := l.askOwner(a)
	if err != nil {
		return err
	}
	takenOver := common != metastore.NoEnd
	if takenOver && end > 0 {
		return l.quarantine(l.damage)
	}
	differs, err := l.ownerDiffers(a, end-1)
	if err != nil {
		return err
	}
	if differs || ownerEnd < end {
		// The owner lacks records although the metastore shows no takeover, so trust none of them.
		return l.reingestAndDispose(0, a)
	}
	return l.discard()
}

// discard removes the copy. It renames it first, so that a half-removed copy is not taken for a
// damaged one after a crash.
func (l *leftover) discard() error {
	if err := l.become(topicdir.Spare); err != nil {
		return err
	}
	return l.remove()
}

// ownerDiffers reports whether the owner has a different record at the copy's last offset. Epochs
// and lengths do not reveal this if the owner's directory was restored from a backup, or if a
// recovered cluster recreated the partition.
func (l *leftover) ownerDiffers(a metastore.Assignment, last int64) (bool, error) {
	if l.tail == nil {
		return false, nil
	}
	d, err := l.node.Replay(l.at.Topic, l.Partition, last)
	switch now, _ := l.node.State().Assignment(l.at); {
	case now.Epoch != a.Epoch:
		return false, metastore.ErrAssignmentChanged
	case errors.Is(err, engine.ErrOffsetGone), errors.Is(err, engine.ErrEmpty):
		return false, nil
	case err != nil:
		return false, err
	}
	samePayload := l.tail.IsTombstone() || bytes.Equal(d.Payload, l.tail.Payload)
	return d.Timestamp.UnixMilli() != l.tail.CommittedMs || !samePayload, nil
}

// askOwner returns the end of the owner's log. The metastore may name an owner that has lost it.
func (l *leftover) askOwner(a metastore.Assignment) (end int64, err error) {
	at := l.at
	at.Epoch = a.Epoch
	if a.HeldBy(l.node.Volume()) {
		m, _, err := l.node.Engine.Manifest(at)
		return m.End, err
	}
	var holds wire.Holds
	err = l.mover.call(rpc.Call{Peer: a.Owner, Op: wire.OpHolds, Body: new(wire.Place(at))}, &holds)
	return holds.End, err
}

func (m *Mover) serveHolds(r *rpc.Request) (wire.Message, error) {
	var at wire.Place
	if err := r.Decode(&at); err != nil {
		return nil, err
	}
	manifest, _, err := m.node.Engine.Manifest(metastore.PartitionEpoch(at))
	return &wire.Holds{End: manifest.End}, err
}

// become renames the copy's directory to another kind.
func (l *leftover) become(kind topicdir.Kind) error {
	return l.node.Engine.InTopic(l.at, func(topic vfs.Dir) error { return l.Become(topic, kind) })
}

func (l *leftover) quarantine(damage error) error {
	err := l.become(topicdir.Quarantined)
	if l.Kind == topicdir.Quarantined { // the rename may have succeeded despite an error
		l.node.Emit(CopyQuarantined{l.path(), damage})
	}
	return err
}

// remove deletes the copy. It deletes the files outside InTopic, which holds a lock, and stops
// early at shutdown.
func (l *leftover) remove() error {
	err := l.in(func(dir vfs.Dir) error {
		entries, err := dir.List()
		for _, entry := range entries {
			if err == nil && !l.loop.Stopped() {
				err = vfs.RemoveAll(dir, entry.Name)
			}
		}
		return err
	})
	if err == nil {
		err = l.node.Engine.InTopic(l.at, func(topic vfs.Dir) error { return topic.Remove(l.Name()) })
	}
	if err == nil {
		l.node.Emit(CopyRemoved{l.path()})
	}
	return err
}

// describe reports a quarantined copy. Its size is 0 if the directory cannot be read.
func (l *leftover) describe() cluster.QuarantinedCopy {
	a := cluster.QuarantinedCopy{Kind: "partition", Topic: l.at.Topic, Partition: l.Partition, Dir: l.path()}
	_ = l.in(func(dir vfs.Dir) error {
		entries, err := dir.List()
		for _, entry := range entries {
			a.Bytes += entry.Size
			if at := time.Unix(0, entry.MTime).UTC(); at.After(a.ModTime) {
				a.ModTime = at
			}
		}
		return err
	})
	return a
}
