package dispatch

import (
	"sync"
	"sync/atomic"
	"time"

	"narad/env"
	"narad/env/vfs"
	"narad/segment"
	"narad/wal"
)

const (
	commitHung   = time.Second           // a commit that takes longer loses its slot
	pollInterval = 10 * time.Millisecond // while polling
	walRetry     = time.Second           // pause after a failure of the ingress log
)

// Options configure a dispatcher. Env, Root, Router, Bytes and SegmentBytes are required.
type Options struct {
	Env    *env.Env
	Root   vfs.Dir // the data directory; parked logs are below it
	Router Router
	// Authority is set on a node of a cluster. There it alone lets the dispatcher discard a
	// message: the router never returns [ErrDiscard].
	Authority Authority
	// Window is how many records may be queued. 0: it grows with the number of destinations.
	Window int
	// Bytes bounds the keys and payloads of queued records. Each destination gets a quarter of it.
	Bytes int
	// SegmentBytes is the size of the segments of parked logs.
	SegmentBytes int64
	// Files is how many files parked logs may hold open, 0 for no limit.
	Files int
	// WithSpace, if set, wraps each write to a parked log, and may refuse it for lack of space.
	WithSpace func(records []segment.Record, write func() error) error
	// Event, if set, receives all events, in their order. It is called under locks: it must not
	// block, and must not call the dispatcher.
	Event func(Event)
	// Coarse leaves out Dispatched and Recognised, the events of single messages.
	Coarse bool
}

// Dispatcher moves accepted messages from the ingress log to their destinations. See the package's
// documentation. All methods may be called from any number of tasks at once, from Start on.
type Dispatcher struct {
	opts   Options
	env    *env.Env
	log    *wal.Log // the ingress log
	dirs   parkedDirs
	wake   *env.Waiter // unparks run: records became durable, a commit ended, or Stop
	tasks  *env.Group
	notes  detourNotes
	halted *env.Event // set by Stop
	// inherited is the end of the ingress log at the start. An earlier life may have sent any
	// record below it.
	inherited uint64
	// polling: run looks at the ingress log every pollInterval, so records that become durable need
	// not wake it.
	polling atomic.Bool

	mu       sync.Mutex // guards the fields below; taken before the locks that a Router takes
	stopping bool
	queues   map[Destination]*sendQueue
	all      []*sendQueue
	waiting  []*sendQueue // with records and no commit in flight
	inFlight []*sendQueue // with a commit in flight
	pacing   pacing
	behind   int          // queues that have passed over records
	unplaced int          // queues of addresses without a destination
	parked   []*parkedLog // of queues, and those that are being removed
	emptying int          // parked logs that have a commit in memory
	unsure   unsureRecords
	outages  map[Address]*outage
	detours  map[Address][]*detour // by the partition that the messages were accepted for
	window   window
	queued   int // records in queues, except those of hung commits
	bytes    int // of these records

	reader logReader // used by run only
}

// New returns a dispatcher that does nothing until Start. Between the two, Durable, Wake and
// Polling may be called.
func New(o Options) *Dispatcher {
	return &Dispatcher{
		opts: o, env: o.Env, wake: o.Env.NewWaiter(), tasks: o.Env.NewGroup(),
		dirs:  parkedDirs{o.Root, o.Env.NewMutex()},
		notes: detourNotes{root: o.Root, names: o.Env.NewMutex()}, halted: o.Env.NewEvent(),
		outages: make(map[Address]*outage), detours: make(map[Address][]*detour),
		queues: make(map[Destination]*sendQueue), pacing: pacing{ended: always},
	}
}

// Start begins to dispatch the records of an ingress log from its checkpoint on.
func (d *Dispatcher) Start(ingress *wal.Log) {
	d.log, d.inherited = ingress, ingress.Next()
	stored, _ := ingress.Checkpoint()
	d.window.base = stored
	d.reader.open(ingress, stored)
	d.startDetours()
	d.startParked()
	d.tasks.Go("dispatcher", d.run)
}

// Wake makes the dispatcher look for work: new records, and queues whose destination is awaited
// now. It never blocks.
func (d *Dispatcher) Wake() { d.wake.Unpark() }

// Polling reports whether the dispatcher ignores Durable for a moment, because no consumer waits
// for anything that is queued. Call Wake when a consumer does.
func (d *Dispatcher) Polling() bool { return d.polling.Load() }

// Durable notes that records of the ingress log became durable. It never blocks.
func (d *Dispatcher) Durable() {
	if !d.Polling() {
		d.Wake()
	}
}

// Stop ends all tasks. Commits in flight end first. Records in queues stay in the ingress log.
func (d *Dispatcher) Stop() {
	d.mu.Lock()
	d.stopping = true
	for _, p := range d.parked {
		p.wake.Unpark()
	}
	d.mu.Unlock()
	d.halted.Set()
	d.Wake()
	d.tasks.Wait()
	d.storeCheckpoint()
}

func (d *Dispatcher) run() {
	defer d.reader.close()
	failedUntil := always
	for !d.stopped() {
		more := false
		if d.now() >= failedUntil {
			var err error
			more, err = d.read()
			if cerr := d.storeCheckpoint(); err == nil {
				err = cerr
			}
			if err != nil { // of the ingress log: nothing can go on
				d.emit(DispatchStalled{err})
				failedUntil = d.now().Add(walRetry)
			}
		}
		d.findHung()
		d.launch()
		if !more {
			d.wake.ParkUntil(d.nextDeadline(failedUntil))
			d.polling.Store(false)
		}
	}
}

// nextDeadline returns when run has something to do although nothing wakes it: never, when the
// dispatcher is idle. It turns polling on when no consumer waits for any of the queues.
func (d *Dispatcher) nextDeadline(failedUntil env.Instant) env.Instant {
	d.mu.Lock()
	defer d.mu.Unlock()
	next, now := env.Forever, d.now()
	if now < failedUntil {
		next = failedUntil
	}
	for _, q := range d.inFlight {
		next = min(next, q.lookAt)
	}
	awaited := len(d.waiting) == 0
	for _, q := range d.waiting {
		next = min(next, d.dueAt(q, now))
		awaited = awaited || q.dest.Awaited(now)
	}
	if !awaited {
		d.polling.Store(true)
		next = min(next, now.Add(pollInterval))
	}
	return next
}

func (d *Dispatcher) now() env.Instant { return d.env.Now() }

func (d *Dispatcher) stopped() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.stopping
}

// checkpoint returns the lowest sequence number that is not done.
func (d *Dispatcher) checkpoint() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.window.base
}

// storeCheckpoint moves the checkpoint of the ingress log up to the lowest record that is needed.
func (d *Dispatcher) storeCheckpoint() error {
	seq := d.needed()
	if stored, _ := d.log.Checkpoint(); seq == stored {
		return nil
	}
	if err := d.log.SetCheckpoint(seq); err != nil {
		return err
	}
	d.emit(Checkpointed{seq})
	return nil
}

func (d *Dispatcher) emit(v Event) {
	if d.opts.Event != nil {
		d.opts.Event(v)
	}
}

// listening reports whether building an event is worth its cost.
func (d *Dispatcher) listening() bool { return d.opts.Event != nil }

// detailed reports whether the listener receives the events that Options.Coarse leaves out.
func (d *Dispatcher) detailed() bool { return d.listening() && !d.opts.Coarse }

// State describes a dispatcher at one moment.
type State struct {
	Checkpoint uint64 // the lowest record that is not done
	Next       uint64 // the next record that is read for the first time
	Queues     int    // addresses that have a queue
	Unplaced   int    // of these, how many have no destination
	Queued     int    // records in queues
	Running    int    // commits that hold a slot
}

// State returns the state now. It never blocks on I/O.
func (d *Dispatcher) State() State {
	d.mu.Lock()
	defer d.mu.Unlock()
	return State{
		Checkpoint: d.window.base, Next: d.window.base + uint64(d.window.size()),
		Queues: len(d.all), Unplaced: d.unplaced, Queued: d.queued, Running: d.pacing.running,
	}
}
