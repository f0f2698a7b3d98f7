package partition

import (
	"errors"
	"fmt"
	"time"

	"narad/engine/internal/entry"
	"narad/engine/internal/skew"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env/vfs"
)

// A fill is this state machine's snapshot transfer. A replica that needs entries which the group's
// log has dropped, or that is damaged, copies the partitions from another replica, the source, one
// at a time. For each partition it first fetches the source's consumer state, then copies the runs
// and the records that this state refers to, and installs the state last (R3).
//
// The source keeps working meanwhile, and preserves nothing for the fill:
//
//   - If retention removes records that have not been copied yet, the copy starts again at the
//     source's oldest offset.
//   - If a run is merged into another and removed, the fill fails. The next fill keeps what has
//     been copied.
//   - If the topic is purged or deleted, the partition is left out. All entries for its successor
//     are later than the start of the fill, so the group's log will bring them.
//   - If the source's copy is damaged, the partition is left out, and the fill reports that.
//
// The partitions thus reflect different indexes of the group's log when the fill ends. Replaying
// the log from the index at which the fill began makes them consistent (R4).

const (
	// fillMark names a file that marks a copy as incomplete. It is in the partition's directory
	// from before anything is removed until the fill ends. The group's log may be intact during a
	// fill, so after a crash nothing else would keep the replica from leading with a short copy.
	fillMark = "filling"
	// fillMetastoreTimeout is how long a fill waits for the source's metastore version.
	fillMetastoreTimeout = time.Second
)

var errPartial = errors.New("a fill has not finished")

// fillSource sends a request to the source of a fill, and returns the entries of the reply, of
// which there is at least one. The source may reply with only its metastore version, either because
// that was the request or because the incarnation has ended. fillSource then waits until this node
// has applied that version, and returns ErrRetired.
type fillSource func(request entry.Entry) ([]entry.Entry, error)

func (sh *Shared) fillSource(fetch routing.Fetch) fillSource {
	return func(request entry.Entry) ([]entry.Entry, error) {
		if sh.gate.IsClosed() {
			return nil, topicdir.ErrClosed
		}
		b, err := fetch(request.Encode(0))
		if err != nil {
			return nil, err
		}
		reply, err := entry.ParseAll(b)
		if err != nil || reply[0].Kind != entry.ReplyVersion {
			return reply, err
		}
		if !sh.host.AwaitApplied(reply[0].Version, sh.env.Now().Add(fillMetastoreTimeout)) {
			return nil, fmt.Errorf("%w: the metastore is behind the source's", routing.ErrNotReady)
		}
		return nil, ErrRetired
	}
}

// Fill implements [routing.Replica].
func (g *replicaGroup) Fill(fetch routing.Fetch) error {
	sh := g.shared
	if !sh.gate.Enter() {
		return topicdir.ErrClosed
	}
	defer sh.gate.Leave()
	source := sh.fillSource(fetch)

	// First catch up with the source's metastore version, or g.all could miss partitions that the
	// source has entries for.
	if _, err := source(entry.Entry{Kind: entry.AskVersion}); err != ErrRetired {
		return errors.Join(err, routing.ErrNotReady)
	}
	var leftOut, unrepaired error
	for _, r := range g.all() {
		switch err := r.fill(source); {
		case err == nil || err == ErrRetired:
		case !errors.Is(err, routing.ErrSourceDamaged):
			return err
		case r.locked(r.keepOwnCopy) == nil:
			leftOut = err
		default: // both copies are damaged; fill the other partitions before trying another source
			unrepaired = err
		}
	}
	if unrepaired == nil && leftOut != nil {
		return fmt.Errorf("%w: %w", routing.ErrPartlyFilled, leftOut)
	}
	return unrepaired
}

// keepOwnCopy abandons the partition's fill and keeps the local copy. It fails if that copy is
// damaged or incomplete. It requires openMu.
func (r *replica) keepOwnCopy() error {
	if _, _, err := r.open(); err != nil {
		return err
	}
	r.fetched = nil
	return r.verifyRuns() // an earlier fill may have installed a ledger, and then failed
}

// all returns the group's partitions, whether or not they have a directory here.
func (g *replicaGroup) all() (all []*replica) {
	for t := range g.shared.host.Topics() {
		for _, p := range t.Partitions() {
			if p.replica != nil && p.replica.group.Load() == g {
				all = append(all, p.replica)
			}
		}
	}
	return all
}

// fill brings one partition up to the source's.
func (r *replica) fill(source fillSource) error {
	state, err := r.fetchState(source)
	if err != nil {
		return err
	}
	next, err := r.beginFill()
	if err != nil {
		return err
	}
	if common := min(next, state.end); common > 0 {
		if err := r.compareRecord(source, common-1); err != nil {
			return err
		}
	}

	// The runs come first, because the source may soon merge them away.
	if err := r.fillRuns(source, state.runs); err != nil {
		return err
	}
	for next < state.end {
		if next, err = r.fillRecords(source, next); err != nil {
			return err
		}
	}
	// If retention has overtaken the fill, the copy has started over in a new directory, which
	// lacks the runs.
	if err := r.fillRuns(source, state.runs); err != nil {
		return err
	}

	r.p.shared.env.Point("engine: records filled, consumer state not")
	return r.locked(func() error { return r.endFill(state) })
}

// sourceState is a partition of the source at the start of a fill.
type sourceState struct {
	end      int64         // the high watermark
	consumer []entry.Entry // the entries that install its consumer state
	runs     []entry.Entry // the ID and size of each run that this state needs
	clocks   skew.Bounds
}

func (r *replica) fetchState(source fillSource) (sourceState, error) {
	reply, err := source(r.entry(entry.AskState, 0))
	if err != nil {
		return sourceState{}, err
	}
	if reply[0].Kind != entry.ReplyEnd {
		return sourceState{}, entry.ErrMalformed
	}
	// The source reports each former leader's clock as the time that it would show now. The
	// difference from this node's clock is the skew.
	sh := r.p.shared
	nowMs := sh.env.Wall().UnixMilli()
	state := sourceState{
		end: reply[0].Offset,
		clocks: skew.Bounds{
			SlowestMs: max(nowMs-reply[0].StampMs, 0), Own: sh.replicas.clock.Reference(),
		},
	}
	for _, x := range reply[1:] {
		if x.Kind == entry.ReplyRunSize {
			state.runs = append(state.runs, x)
			continue
		}
		if x.Kind == entry.Checkpoint {
			state.clocks.Journal.AheadMs = nowMs - x.StampMs
		}
		state.consumer = append(state.consumer, x)
	}
	return state, nil
}

// beginFill returns the offset of the first record to copy. It replaces a damaged copy with an
// empty one, so it must be called only after the source has shown that it can supply the partition.
func (r *replica) beginFill() (next int64, _ error) {
	err := r.locked(func() error {
		log, _, err := r.openPartial()
		if errors.Is(r.check(err), routing.ErrReplicaDamaged) {
			return r.replaceDamaged()
		}
		if err == nil {
			next = log.HighWatermark()
		}
		return err
	})
	return next, err
}

// compareRecord checks that the source has the same record at an offset, unless either has removed
// it. A fill would otherwise append to a copy that has diverged, and hide that for good (R8).
func (r *replica) compareRecord(source fillSource, offset int64) error {
	request := r.entry(entry.AskRecords, offset)
	request.ID = 1
	reply, err := source(request)
	if err != nil {
		return err
	}
	if reply[0].Kind != entry.Records {
		return entry.ErrMalformed
	}
	records, err := reply[0].AppendRecords(nil)
	if err != nil {
		return err
	}
	return r.locked(func() error {
		log, _, err := r.openPartial()
		if err != nil {
			return err
		}
		return r.checkSkipped(log, reply[0].Offset, records)
	})
}

// endFill installs the consumer state, and durably marks the copy as complete. It requires
// openMu.
func (r *replica) endFill(state sourceState) error {
	if err := r.apply(state.consumer, routing.UnknownClock); err != nil {
		return err
	}
	if _, _, err := r.openPartial(); err != nil { // a reader may have found damage meanwhile
		return err
	}
	// Do not wrap the error. The damage may be the source's, and check would then mark this copy as
	// damaged.
	if err := r.verifyRuns(); err != nil {
		r.fetched = nil
		return fmt.Errorf("%w: %s: a copied run: %s", routing.ErrNotReady, r.p.key, err.Error())
	}
	// Probe must not look for runs now. The replay that follows may apply older checkpoints, whose
	// runs the source no longer had.
	r.probed.Store(true)

	s := r.state
	s.arriving, r.fetched = nil, nil
	for _, run := range state.runs {
		if isJournal := s.journal.Prefix(run.ID) != nil; !isJournal {
			s.arriving = append(s.arriving, run.ID)
		}
	}
	s.clocks, s.clocksChanged = state.clocks, true
	if err := r.save(); err != nil {
		return err
	}
	if err := r.inDir(removeFillMark); err != nil {
		return err
	}
	r.partial = false
	return nil
}

func removeFillMark(dir vfs.Dir) error { return removeMark(dir, fillMark) }

// errNoRoomToFill stops a fill before it takes the space that is reserved for accepted entries.
var errNoRoomToFill = fmt.Errorf("%w: there is no room for a copy", private.ErrDiskFull)

// fillRecords copies some records from next on, and returns the new end of the log.
func (r *replica) fillRecords(source fillSource, next int64) (int64, error) {
	if r.p.shared.space.Overdrawn() {
		return 0, errNoRoomToFill
	}
	reply, err := source(r.entry(entry.AskRecords, next))
	if err != nil {
		return 0, err
	}
	x := reply[0]
	end := x.Offset + int64(x.ID)
	if x.Kind != entry.Records || end <= next {
		return 0, fmt.Errorf("%w: the source has no records from offset %d", routing.ErrNotReady, next)
	}
	return end, r.locked(func() error {
		if x.Offset > next { // the records in between have expired, and so have all earlier ones
			if err := r.replaceExpired(x.Offset); err != nil {
				return err
			}
		}
		return r.apply(reply[:1], routing.UnknownClock)
	})
}

// fillRuns copies what is missing of the given runs.
func (r *replica) fillRuns(source fillSource, runs []entry.Entry) error {
	for _, run := range runs {
		var at int64 // an arriving run may have grown since an earlier fill
		err := r.locked(func() error {
			at = r.fetched[run.ID]
			return nil
		})
		if err != nil {
			return err
		}
		for size := run.Offset; at < size; at += r.chunkSize() {
			if err := r.fillChunk(source, run, at); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *replica) fillChunk(source fillSource, run entry.Entry, at int64) error {
	if r.p.shared.space.Overdrawn() {
		return errNoRoomToFill
	}
	request := r.entry(entry.AskRun, at)
	request.ID = run.ID
	reply, err := source(request)
	if err != nil {
		return err
	}
	x := reply[0]
	size := min(r.chunkSize(), run.Offset-at)
	if x.Kind != entry.Run || x.ID != run.ID || x.Offset != at || int64(len(x.Body)) < size {
		return entry.ErrMalformed
	}
	return r.locked(func() error {
		if err := r.writeChunk(x); err != nil {
			return err
		}
		if r.fetched == nil {
			r.fetched = map[uint64]int64{}
		}
		r.fetched[run.ID] = at + size
		return nil
	})
}
