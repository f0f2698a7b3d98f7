package dispatch

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"narad/env"
)

// rerouteIdle is how long a reroute is remembered after its last use.
const detourIdle = 5 * time.Second

// errOwnerDead is the cause of a reroute that no failed commit preceded.
var errOwnerDead = errors.New("the owner of the partition is marked dead")

// reroute records that a partition's messages were sent to a sibling. Its marker file is durable
// before the first message is sent and remains until no restart can replay any of them, so the
// dispatcher always knows which siblings to check before it stores a message. The fields are
// guarded by Dispatcher.mu.
type detour struct {
	from, to   Address
	noted      bool        // the marker is durable
	usedAt     env.Instant // time of the last attempt
	sentBelow  uint64      // exclusive bound on the sequence numbers sent
	doubtBelow uint64      // exclusive bound on those the sibling may have stored unconfirmed
}

// reroute commits a batch to a sibling partition.
func (d *Dispatcher) reroute(from Address, to Destination, s *shipment) error {
	_, next := s.span()
	t, err := d.openDetour(from, to.Address(), next)
	if err != nil {
		return fmt.Errorf("write reroute marker in %s: %w", detourDir, err)
	}
	d.emit(Rerouted{from, t.to, s.seqs()})
	if err = d.commitAt(to, s); mayBeStored(err) {
		d.mu.Lock()
		t.doubtBelow = max(t.doubtBelow, next)
		d.mu.Unlock()
	}
	return err
}

// openReroute returns a reroute with a durable marker that covers the records below next.
func (d *Dispatcher) openDetour(from, to Address, next uint64) (*detour, error) {
	t, noted := d.useDetour(from, to, next)
	if noted {
		return t, nil
	}
	d.notes.names.Lock()
	defer d.notes.names.Unlock()
	if err := d.notes.write(t); err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	t.noted = true
	why := errOwnerDead
	if o := d.outages[from]; o != nil {
		why = o.why
	}
	d.emit(DetourBegan{from.key(), to.Partition, why})
	return t, nil
}

func (d *Dispatcher) useDetour(from, to Address, next uint64) (t *detour, noted bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if i := slices.IndexFunc(d.detours[from], func(t *detour) bool { return t.to == to }); i >= 0 {
		t = d.detours[from][i]
	} else {
		t = &detour{from: from, to: to}
		d.addDetour(t)
	}
	t.usedAt, t.sentBelow = d.now(), max(t.sentBelow, next)
	return t, t.noted
}

// addReroute registers t and starts the task that expires it. It needs d.mu.
func (d *Dispatcher) addDetour(t *detour) {
	d.detours[t.from] = append(d.detours[t.from], t)
	d.tasks.Go("detour", func() {
		for !d.halted.WaitUntil(d.now().Add(detourIdle)) && !d.closeDetour(t) {
		}
	})
}

// startReroutes adopts the reroutes of previous runs. Any record from those runs may have used
// them.
func (d *Dispatcher) startDetours() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, t := range d.notes.found {
		t.usedAt, t.sentBelow, t.doubtBelow = d.now(), d.inherited, d.inherited
		d.addDetour(t)
	}
	d.notes.found = nil
}

// closeReroute removes t if it is no longer needed, and reports whether it did.
func (d *Dispatcher) closeDetour(t *detour) bool {
	d.notes.names.Lock()
	defer d.notes.names.Unlock()
	if !d.forgetDetour(t) {
		return false
	}
	d.notes.remove(t)
	return true
}

func (d *Dispatcher) forgetDetour(t *detour) bool {
	_, durable := d.log.Checkpoint()
	d.mu.Lock()
	defer d.mu.Unlock()
	parked := d.isParked(t.from) // a spill log sends records from below the checkpoint
	if parked || durable < t.sentBelow || d.now() < t.usedAt.Add(detourIdle) {
		return false
	}
	d.detours[t.from] = slices.DeleteFunc(d.detours[t.from], func(o *detour) bool { return o == t })
	if len(d.detours[t.from]) == 0 {
		delete(d.detours, t.from)
	}
	if t.noted {
		d.emit(DetourEnded{t.from.key(), t.to.Partition})
	}
	return true
}

// inDoubt returns the partitions, other than to, that may already hold records of a batch for home.
// Unavailable remote partitions are omitted. It needs d.mu.
func (d *Dispatcher) doubted(home, to Destination, s *shipment) (all []Destination) {
	at := home.Address()
	if to == home && len(d.detours[at]) == 0 {
		return nil
	}
	lowest, _ := s.span()
	if o := d.outages[at]; o != nil && lowest < o.doubtBelow {
		all = append(all, home)
	}
	for _, t := range d.detours[at] {
		if sibling, err := d.route(t.to); err == nil && lowest < t.doubtBelow {
			all = append(all, sibling)
		}
	}
	return slices.DeleteFunc(all, func(dest Destination) bool {
		return dest == to || dest.Reach() != Here && d.isAway(dest)
	})
}
