package dispatch

import (
	"errors"
	"slices"
	"strings"

	"narad/internal/base"
	"narad/internal/statefile"
)

// FindParked looks for the parked logs that an earlier life left. Call it before Start. ends is the
// result of [Dispatcher.ParkedEnds] if the last stop was graceful: these logs must exist and go as
// far. FindParked opens none of them, so a damaged one affects only its partition. It also
// reads the notes of detours.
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
		if at, ok := parseAddress(name); ok { // nothing else is ever made there
			d.addParked(at, next[name])
		}
	}
	return d.notes.find()
}

// list returns the names of all directories of parked logs.
func (s parkedDirs) list() (names []string, err error) {
	entries, err := listDir(s.root, parkedDir)
	for _, entry := range entries {
		if entry.Dir {
			names = append(names, entry.Name)
		}
	}
	return names, err
}

// addParked makes the queue of a parked log that an earlier life left.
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

// startParked starts the tasks of the parked logs that were found.
func (d *Dispatcher) startParked() {
	d.mu.Lock()
	defer d.mu.Unlock()
	found := d.parked
	d.parked = nil
	for _, p := range found {
		d.park(p, 0)
	}
}

// ParkedEnds returns how far the parked logs go that hold messages, and an error if one of them
// could not be closed. Call it after Stop.
func (d *Dispatcher) ParkedEnds() (ends []statefile.Parked, err error) {
	for _, p := range d.parked {
		err = errors.Join(err, p.closed)
		if p.queue.parked == p && p.end > 0 {
			ends = append(ends, statefile.Parked{Log: p.at.dirName(), Next: p.end})
		}
	}
	return ends, err
}

// ParkedLog describes the messages that wait in a parked log because their partition takes none.
type ParkedLog struct {
	Topic       string // empty: for messages that this program cannot read
	Incarnation base.Incarnation
	Partition   int32
	Dir         string // below the data directory
	Messages    int64
	SinceMs     int64 // when the oldest was parked, in unix milliseconds; 0: not known yet
	Err         error // why the partition, or the parked log, fails
}

// Parked describes all parked logs, ordered by the names of their directories. It does no I/O. So
// the size of a log from an earlier life is known only when its partition has been asked once.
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
