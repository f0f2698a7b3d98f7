package dispatch

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"time"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/statefile"
)

// rerouteIdle is how long a reroute is remembered after its last use.
const rerouteIdle = 5 * time.Second

// errOwnerDead is the cause of a reroute that no failed commit preceded.
var errOwnerDead = errors.New("the owner of the partition is marked dead")

// reroute records that a partition's messages were sent to a sibling. Its marker file is durable
// before the first message is sent and remains until no restart can replay any of them, so the
// dispatcher always knows which siblings to check before it stores a message. The fields are
// guarded by Dispatcher.mu.
type reroute struct {
	from, to   Address
	marked     bool        // the marker is durable
	usedAt     env.Instant // time of the last attempt
	sentBelow  uint64      // exclusive bound on the sequence numbers sent
	doubtBelow uint64      // exclusive bound on those it may have, although they may be resent
}

// reroute commits a batch to a sibling partition.
func (d *Dispatcher) reroute(from Address, to Destination, s *commitBatch) error {
	_, next := s.span()
	t, err := d.openReroute(from, to.Address(), next)
	if err != nil {
		return fmt.Errorf("write reroute marker in %s: %w", rerouteDir, err)
	}
	d.emit(Rerouted{from, t.to, s.seqs()})
	err = d.commitAt(to, s)
	// After a failed append or a crash, a drained record may still be in its queue too. One beyond
	// the end of the WAL is from an earlier WAL, and would put all later messages in doubt.
	mayBeQueued := s.queue == nil && next <= d.log.Next()
	if err == nil && mayBeQueued || mayBeStored(err) {
		d.mu.Lock()
		t.doubtBelow = max(t.doubtBelow, next)
		d.mu.Unlock()
	}
	return err
}

// openReroute returns a reroute with a durable marker that covers the records below next.
func (d *Dispatcher) openReroute(from, to Address, next uint64) (*reroute, error) {
	t, marked := d.useReroute(from, to, next)
	if marked {
		return t, nil
	}
	d.markers.names.Lock()
	defer d.markers.names.Unlock()
	if err := d.markers.write(t); err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	t.marked = true
	d.emit(RerouteBegan{from.key(), to.Partition, d.whyRerouted(from)})
	return t, nil
}

// whyRerouted returns why a partition is unavailable. d.mu must be held.
func (d *Dispatcher) whyRerouted(at Address) error {
	if o := d.outages[at]; o != nil {
		return o.why
	}
	return errOwnerDead
}

// useReroute finds or creates a reroute and extends it to the records below next. It reports
// whether the reroute's marker is already durable.
func (d *Dispatcher) useReroute(from, to Address, next uint64) (t *reroute, marked bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	i := slices.IndexFunc(d.reroutes[from], func(t *reroute) bool { return t.to == to })
	if i >= 0 {
		t = d.reroutes[from][i]
	} else {
		t = &reroute{from: from, to: to}
		d.addReroute(t)
	}
	t.usedAt = d.now()
	t.sentBelow = max(t.sentBelow, next)
	return t, t.marked
}

// addReroute registers t and starts the task that expires it. d.mu must be held.
func (d *Dispatcher) addReroute(t *reroute) {
	d.reroutes[t.from] = append(d.reroutes[t.from], t)
	d.tasks.Go("reroute", func() {
		for !d.halted.WaitUntil(d.now().Add(rerouteIdle)) {
			if d.closeReroute(t) {
				return
			}
		}
	})
}

// startReroutes adopts the reroutes of previous runs. Any record from those runs may have used
// them.
func (d *Dispatcher) startReroutes() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, t := range d.markers.found {
		t.usedAt = d.now()
		t.sentBelow = d.startSeq
		t.doubtBelow = d.startSeq
		d.addReroute(t)
	}
	d.markers.found = nil
}

// closeReroute removes t if it is no longer needed, and reports whether it did.
func (d *Dispatcher) closeReroute(t *reroute) bool {
	d.markers.names.Lock()
	defer d.markers.names.Unlock()
	if !d.forgetReroute(t) {
		return false
	}
	d.markers.remove(t)
	return true
}

// forgetReroute unregisters t if it is idle and none of its records can be sent again, even after a
// crash. It reports whether it did.
func (d *Dispatcher) forgetReroute(t *reroute) bool {
	_, durable := d.log.Checkpoint()
	d.mu.Lock()
	defer d.mu.Unlock()
	// A spill log sends records from below the checkpoint.
	mayResend := d.isSpilling(t.from) || durable < t.sentBelow
	if mayResend || d.now() < t.usedAt.Add(rerouteIdle) {
		return false
	}

	d.reroutes[t.from] = slices.DeleteFunc(d.reroutes[t.from], func(o *reroute) bool { return o == t })
	if len(d.reroutes[t.from]) == 0 {
		delete(d.reroutes, t.from)
	}
	if t.marked {
		d.emit(RerouteEnded{t.from.key(), t.to.Partition})
	}
	return true
}

// inDoubt returns the partitions, other than to, that may already hold records of a batch for home.
// Unavailable remote partitions are omitted. d.mu must be held.
//
// It returns [ErrDiscard] if home has reroutes and its topic has been deleted or purged. The
// siblings can then no longer be asked, while home may still take a second copy.
func (d *Dispatcher) inDoubt(home, to Destination, s *commitBatch) ([]Destination, error) {
	at := home.Address()
	if to == home && len(d.reroutes[at]) == 0 {
		return nil, nil
	}

	var all []Destination
	lowest, _ := s.span()
	if o := d.outages[at]; o != nil && lowest < o.doubtBelow {
		all = append(all, home)
	}
	for _, t := range d.reroutes[at] {
		sibling, err := d.route(t.to)
		if errors.Is(err, ErrDiscard) {
			if _, isUnplaced := to.(unplaced); isUnplaced {
				return nil, nil // its commit stores nothing, and retires the queue and its spill log
			}
			return nil, err
		}
		if err == nil && lowest < t.doubtBelow {
			all = append(all, sibling)
		}
	}

	return slices.DeleteFunc(all, func(dest Destination) bool {
		if dest == to {
			return true // Commit itself skips the records that it already has
		}
		return dest.Reach() != Here && d.isUnavailable(dest)
	}), nil
}

// rerouteDir holds an empty marker file per reroute, named
// <topic>.<incarnation>.p<partition>.to<sibling>. It is created on first use.
const rerouteDir = statefile.RerouteDir

func (t *reroute) fileName() string {
	return fmt.Sprintf("%s.to%05d", t.from.dirName(), t.to.Partition)
}

// parseReroute parses the name of a marker file.
func parseReroute(name string) (*reroute, bool) {
	home, number := cutLast(name, ".to")
	from, ok := parseAddress(home)
	n, _ := strconv.ParseUint(number, 10, 31) // a malformed number is not spelled the same again
	t := &reroute{from: from, to: Address{from.Topic, from.Incarnation, int32(n)}}
	return t, ok && t.fileName() == name
}

// rerouteMarkers manages the marker files.
type rerouteMarkers struct {
	root  vfs.Dir    // the data directory
	names *env.Mutex // held across I/O; required by write and remove; taken before Dispatcher.mu
	found []*reroute // set by find, consumed when the dispatcher starts
}

// find loads the markers left by previous runs.
func (s *rerouteMarkers) find() error {
	entries, err := listDir(s.root, rerouteDir)
	for _, entry := range entries {
		if t, ok := parseReroute(entry.Name); ok {
			s.found = append(s.found, t)
		}
	}
	return err
}

// write durably creates t's marker.
func (s *rerouteMarkers) write(t *reroute) error {
	if err := makeDurably(s.root, rerouteDir); err != nil {
		return err
	}
	dir, err := s.root.OpenDir(rerouteDir)
	if err != nil {
		return err
	}
	defer dir.Close()
	file, err := dir.Create(t.fileName())
	if errors.Is(err, fs.ErrExist) {
		return dir.Sync()
	}
	if err != nil {
		return err
	}
	err = errors.Join(file.Sync(), file.Close(), dir.Sync())
	if err != nil {
		dir.Remove(t.fileName()) // a retry must create it anew, or its sync may skip it (D4)
	}
	return err
}

// remove deletes a marker without syncing. A leftover marker only costs the next run one lookup.
func (s *rerouteMarkers) remove(t *reroute) {
	if dir, err := s.root.OpenDir(rerouteDir); err == nil {
		dir.Remove(t.fileName())
		dir.Close()
	}
}
