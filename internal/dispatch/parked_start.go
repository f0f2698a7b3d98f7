package dispatch

import (
	"errors"
	"slices"
	"strings"

	"narad/internal/base"
	"narad/internal/statefile"
)

// FindSpillLogs discovers the spill logs and reroute markers left by a previous run. Call it before
// Start. After a graceful stop, ends is the result of [Dispatcher.SpillEnds]: those logs must exist
// and be at least that long. No log is opened here, so a corrupt one affects only its own
// partition.
func (d *Dispatcher) FindParked(ends []statefile.Parked) error {
	names, err := d.dirs.list()
	if err != nil {
		return err
	}
	next := make(map[string]uint64)
	for _, p := range ends {
		next[p.Log] = p.Next
		names = append(names, p.Log)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if at, ok := parseAddress(name); ok { // other names are not ours
			d.addParked(at, next[name])
		}
	}
	return d.notes.find()
}

// list returns the names of all spill log directories.
func (s parkedDirs) list() (names []string, err error) {
	entries, err := listDir(s.root, parkedDir)
	for _, entry := range entries {
		if entry.Dir {
			names = append(names, entry.Name)
		}
	}
	return names, err
}

// addSpill creates the queue for a spill log left by a previous run.
func (d *Dispatcher) addParked(at Address, end uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var dest Destination = unplaced{d, at}
	if found, err := d.route(at); err == nil {
		dest = found
	}
	q := d.queueFor(at.key(), dest)
	q.parked = newParkedLog(d, q, at)
	q.parked.used, q.parked.end = true, end
	d.parked = append(d.parked, q.parked)
}

// startSpills starts the tasks of the logs that FindSpillLogs discovered.
func (d *Dispatcher) startParked() {
	d.mu.Lock()
	defer d.mu.Unlock()
	found := d.parked
	d.parked = nil
	for _, p := range found {
		d.park(p, 0)
	}
}

// SpillEnds returns the end of each non-empty spill log, and any errors from closing them. Call it
// after Stop.
func (d *Dispatcher) ParkedEnds() (ends []statefile.Parked, err error) {
	for _, p := range d.parked {
		err = errors.Join(err, p.closed)
		if p.queue.parked == p && p.end > 0 {
			ends = append(ends, statefile.Parked{Log: p.at.dirName(), Next: p.end})
		}
	}
	return ends, err
}

// SpillLog describes the messages that are spilled because their partition is unavailable.
type ParkedLog struct {
	Topic       string // empty for messages that this binary cannot decode
	Incarnation base.Incarnation
	Partition   int32
	Dir         string // relative to the data directory
	Messages    int64
	SinceMs     int64 // when the oldest was spilled, in Unix milliseconds; 0 if not known yet
	Err         error // why the partition or the spill log is failing
}

// SpillLogs describes all spill logs, sorted by directory. It does no I/O, so the size of a log
// from a previous run is unknown until its partition has been probed once.
func (d *Dispatcher) Parked() (all []ParkedLog) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, p := range d.parked {
		if p.queue.parked == p && !p.queue.retired {
			all = append(all, p.view())
		}
	}
	slices.SortFunc(all, func(a, b ParkedLog) int { return strings.Compare(a.Dir, b.Dir) })
	return all
}

func (p *parkedLog) view() ParkedLog {
	p.mu.Lock()
	defer p.mu.Unlock()
	return ParkedLog{
		Topic: p.at.Topic, Incarnation: p.at.Incarnation, Partition: p.at.Partition,
		Dir: p.at.path(), Messages: int64(p.end - p.done), SinceMs: p.sinceMs, Err: p.why,
	}
}
