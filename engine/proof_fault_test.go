package engine_test

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/private"
	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/enginetest"
	"narad/wal"
)

// tapFS reports each of a process's file operations before passing it to the machine's disk.
type tapFS struct {
	fs  vfs.FS
	tap func(op sim.Op, path string)
}

func (s tapFS) OpenRoot(path string, create bool) (vfs.Dir, error) {
	op := sim.OpOpen
	if create {
		op = sim.OpCreate
	}
	s.tap(op, path)
	d, err := s.fs.OpenRoot(path, create)
	if err != nil {
		return nil, err
	}
	return &tapDir{d, path, s.tap}, nil
}

type tapDir struct {
	vfs.Dir
	path string
	tap  func(op sim.Op, path string)
}

func (d *tapDir) at(name string) string { return d.path + "/" + name }

func (d *tapDir) OpenDir(name string) (vfs.Dir, error) {
	d.tap(sim.OpOpen, d.at(name))
	sub, err := d.Dir.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &tapDir{sub, d.at(name), d.tap}, nil
}

func (d *tapDir) Mkdir(name string) error {
	d.tap(sim.OpCreate, d.at(name))
	return d.Dir.Mkdir(name)
}

func (d *tapDir) file(f vfs.File, err error, name string) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &tapFile{f, d.at(name), d.tap}, nil
}

func (d *tapDir) Create(name string) (vfs.File, error) {
	d.tap(sim.OpCreate, d.at(name))
	f, err := d.Dir.Create(name)
	return d.file(f, err, name)
}

func (d *tapDir) Open(name string) (vfs.File, error) {
	d.tap(sim.OpOpen, d.at(name))
	f, err := d.Dir.Open(name)
	return d.file(f, err, name)
}

func (d *tapDir) Stat(name string) (vfs.Info, error) {
	d.tap(sim.OpOpen, d.at(name))
	return d.Dir.Stat(name)
}

func (d *tapDir) List() ([]vfs.Info, error) {
	d.tap(sim.OpOpen, d.path)
	return d.Dir.List()
}

func (d *tapDir) Rename(source, target string) error {
	d.tap(sim.OpRename, d.at(target))
	return d.Dir.Rename(source, target)
}

func (d *tapDir) Remove(name string) error {
	d.tap(sim.OpRemove, d.at(name))
	return d.Dir.Remove(name)
}

func (d *tapDir) Sync() error {
	d.tap(sim.OpSyncDir, d.path)
	return d.Dir.Sync()
}

func (d *tapDir) Lock(name string) (io.Closer, error) {
	d.tap(sim.OpCreate, d.at(name))
	return d.Dir.Lock(name)
}

type tapFile struct {
	vfs.File
	path string
	tap  func(op sim.Op, path string)
}

func (f *tapFile) ReadAt(p []byte, off int64) (int, error) {
	f.tap(sim.OpRead, f.path)
	return f.File.ReadAt(p, off)
}

func (f *tapFile) WriteAt(p []byte, off int64) (int, error) {
	f.tap(sim.OpWrite, f.path)
	return f.File.WriteAt(p, off)
}

func (f *tapFile) Sync() error {
	f.tap(sim.OpSync, f.path)
	return f.File.Sync()
}

func (f *tapFile) Truncate(size int64) error {
	f.tap(sim.OpResize, f.path)
	return f.File.Truncate(size)
}

func (f *tapFile) Preallocate(size int64) error {
	f.tap(sim.OpResize, f.path)
	return f.File.Preallocate(size)
}

// applicable lists the faults that each kind of call can fail with.
var applicable = map[sim.Op][]sim.Fault{
	sim.OpRead:    {sim.FailEIO},
	sim.OpWrite:   {sim.FailEIO, sim.ShortWrite, sim.FailNoSpace},
	sim.OpSync:    {sim.SyncLost, sim.SyncVisible},
	sim.OpSyncDir: {sim.FailEIO, sim.FailRetryable},
	sim.OpOpen:    {sim.FailEIO},
	sim.OpCreate:  {sim.FailEIO, sim.FailNoSpace},
	sim.OpRename:  {sim.FailEIO, sim.FailNoSpace},
	sim.OpRemove:  {sim.FailEIO},
	sim.OpResize:  {sim.FailEIO, sim.FailNoSpace},
}

// trial is one run of the script with one injected fault.
type trial struct {
	at         int // 1-based index of the call that fails, or 0 for none
	fault      sim.Fault
	persistent bool // later calls of the same kind also fail, until the repair
	ending     int  // how the second-to-last run ends: 0 process crash, 1 power loss, 2 graceful shutdown

	w      *sim.World
	m      *sim.Machine
	oracle *oracle
	calls  []call // the calls that were made
	kind   sim.Op // kind of the failed call; sim.OpAny until one fails
	healed bool
	next   int
	must   map[place]bool // acks that the next run must remember
	errs   []error

	// state of the current run
	env    *env.Env
	engine *engine.Core
	sticky error // the WAL has failed
	leases []*engine.Delivery
	// latched is set once a directory sync has failed (vfs D7). No file can be created then, so
	// messages may wait for the next run, and acks may not be stored.
	latched bool
}

type call struct {
	op   sim.Op
	path string
}

func (t *trial) String() string {
	how := "once"
	if t.persistent {
		how = "lasting"
	}
	what := "no call"
	if t.at > 0 && t.at <= len(t.calls) {
		what = fmt.Sprintf("call %d, %v %s", t.at, t.calls[t.at-1].op, t.calls[t.at-1].path)
	}
	return fmt.Sprintf("%s fails with %v, %s; ending %d", what, t.fault, how, t.ending)
}

// tap counts a call, and injects the fault if it is the chosen one.
func (t *trial) tap(op sim.Op, path string) {
	if t.healed {
		return
	}
	t.calls = append(t.calls, call{op, path})
	switch {
	case len(t.calls) == t.at:
		t.kind = op
	case t.kind == sim.OpAny || !t.persistent || t.kind != op:
		return
	}
	t.m.ArmFault(t.fault, op, "", 1)
}

func (t *trial) repair() {
	t.healed = true
	t.m.ClearFaults()
}

func (t *trial) failf(format string, args ...any) {
	t.errs = append(t.errs, fmt.Errorf(format, args...))
}

// ioError reports whether an error says that the disk failed.
func ioError(err error) bool { return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.ENOSPC) }

// expect records an error that no caller should see. I/O errors are allowed during a fault.
func (t *trial) expect(what string, err error, fine ...error) {
	if err == nil || slices.ContainsFunc(fine, func(f error) bool { return errors.Is(err, f) }) {
		return
	}
	if (t.latched || !t.healed) && t.kind != sim.OpAny && ioError(err) {
		return
	}
	t.failf("%s: %w", what, err)
}

// boot runs fn in a process. It reports whether the engine opened.
func (t *trial) boot(fn func()) (opened bool) {
	var err error
	p := t.m.Boot(func(e *env.Env) {
		t.env, t.sticky, t.leases, t.latched = e, nil, nil, false
		t.oracle.now = e.Now
		o := proofOptions()
		o.Env = e.WithFS(tapFS{e.FS(), t.tap})
		o.Listener = t.observe
		if t.engine, err = engine.OpenCore("data", o); err == nil {
			opened = true
			fn()
		}
	})
	if !p.WaitUntil(t.w.Now().Add(5 * time.Minute)) {
		t.failf("the process does not end; opened: %v", opened)
		t.m.CrashProcess()
	}
	t.expect("open", err)
	return opened
}

func (t *trial) observe(v engine.Event) {
	if _, failed := v.(event.DirSyncFailed); failed {
		t.latched = true
	}
	if s, ok := v.(event.LeaseTableOpened); ok {
		for at := range t.must { // order-free: each on its own
			if at.Key == s.Key && !isSettled(s.State, at.Offset) {
				t.failf("%v was acked, and is not settled any more after a restart", at)
			}
		}
	}
	t.oracle.observe(v)
}

func (t *trial) create() {
	_, err := t.engine.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2, Visibility: 20 * time.Second})
	t.expect("create topic", err, engine.ErrTopicExists)
}

// produce sends n messages one by one, alternating between the two partitions.
func (t *trial) produce(n, size int) {
	for range n {
		id := fmt.Sprintf("m%02d", t.next)
		t.next++
		t.oracle.trying([]string{id})
		err := t.engine.Produce(engine.Message{Topic: "t", Partition: engine.Pin(int32(t.next % 2)), Payload: payload(id, size)})
		t.oracle.produced([]string{id}, err)
		var failed *wal.FailedError
		switch {
		case t.sticky != nil && !errors.Is(err, engine.ErrProduceFailed):
			t.failf("produce after the WAL has failed: %v", err) // WAL-11
		case err == nil || errors.Is(err, engine.ErrTopicNotFound) && t.kind != sim.OpAny: // its creation failed
		case errors.Is(err, engine.ErrDiskFull) && ioError(err) && !t.healed: // it recovers on its own
		case !errors.Is(err, engine.ErrProduceFailed) || !ioError(err):
			t.failf("produce: %w", err)
		case errors.As(err, &failed):
			t.sticky = err
		}
	}
}

// consume leases up to n messages.
func (t *trial) consume(n int, wait time.Duration) {
	for range n {
		d, err := t.engine.Consume(&private.ConsumeRequest{Topic: "t", Wait: wait})
		if errors.Is(err, engine.ErrTopicNotFound) && t.kind != sim.OpAny && !t.healed {
			return
		}
		t.expect("consume", err, engine.ErrEmpty)
		if err != nil {
			continue
		}
		at := place{engine.Key{Topic: "t", Partition: d.Partition}, d.Offset}
		if _, again := t.oracle.settled[at]; again {
			t.failf("%v was redelivered after its ack", at)
		}
		if err := t.oracle.consumed(d); err != nil {
			t.failf("%w", err)
		}
		t.leases = append(t.leases, d)
	}
}

// settle acks the leases with these indexes and nacks the others.
func (t *trial) settle(which ...int) {
	for i, d := range t.leases {
		settle := t.engine.Nack
		if slices.Contains(which, i) {
			settle = t.engine.Ack
		}
		if err := settle("t", d.Handle); err != nil {
			t.failf("settle: %w", err)
		}
	}
	t.leases = nil
}

// close stops gracefully and reports whether that succeeded.
func (t *trial) close() {
	err := t.engine.Close()
	t.expect("close", err)
	if err == nil {
		t.oracle.confirm()
	}
	t.promised(err == nil || !t.persistent)
}

// promised records which acks the next run must remember: all that had time to be stored if the
// disk was healthy, and otherwise those covered by a graceful shutdown.
func (t *trial) promised(well bool) {
	if t.must = maps.Clone(t.oracle.durableAck); well && !t.latched {
		t.must = t.oracle.promise().cached
	}
}

// start boots until the engine opens, repairing the disk if it stays broken.
func (t *trial) start(fn func()) {
	for attempt := 0; ; attempt++ {
		if t.boot(fn) || len(t.errs) > 0 {
			return
		}
		switch {
		case t.healed:
			t.failf("the engine fails to open on the repaired disk")
			return
		case t.persistent && attempt == 1:
			t.repair()
		case !t.persistent && attempt == 1:
			t.failf("the engine fails to reopen after a single failed call")
			return
		}
	}
}

// script runs the script in a task outside the machine.
func (t *trial) script() {
	t.start(func() {
		t.create()
		t.produce(3, 30)
		t.produce(3, 1500)
		t.consume(5, time.Second)
		t.settle(0, 2, 3)
		t.env.Sleep(1500 * time.Millisecond)
		t.produce(3, 1400)
		t.consume(2, time.Second)
		t.settle(1)
		t.env.Sleep(400 * time.Millisecond)
		t.close()
	})
	t.start(func() {
		t.create() // in case it failed
		t.produce(2, 1300)
		t.consume(4, time.Second)
		t.settle(1, 2)
		t.env.Sleep(32 * time.Second)
		t.produce(2, 700)
		t.consume(2, time.Second)
		t.settle(0)
		t.env.Sleep(500 * time.Millisecond)
		t.repair()
		t.env.Sleep(5 * time.Second)
		if !t.latched {
			t.recovered()
		}
		t.promised(true)
		switch t.ending {
		case 0:
			t.m.CrashProcess()
		case 1:
			t.must = t.oracle.promise().durableAck
			t.m.PowerLoss()
		default:
			t.close()
		}
	})
	t.repair()
	t.must = nil // the last run does its own checks
	p := t.oracle.promise()
	if t.ending == 1 {
		p = p.afterPowerLoss()
	}
	if t.latched {
		p.cached = p.stopped
	}
	t.start(func() { t.finish(p) })
}

// recovered requires that once the disk is repaired, the engine serves everything it accepted
// without a restart. Only produces after a WAL failure and topic creation after a metastore failure
// may still fail.
func (t *trial) recovered() {
	if _, err := t.engine.Topic("t"); err != nil {
		if t.kind == sim.OpAny {
			t.failf("the topic is gone: %w", err)
		}
		return
	}
	t.consume(40, 200*time.Millisecond)
	there := map[string]bool{}
	for at, id := range t.oracle.holds { // order-free: into a set
		if _, acked := t.oracle.settled[at]; acked {
			there[id] = true
		}
	}
	for _, d := range t.leases {
		id, _ := idOf(d.Payload)
		there[id] = true
	}
	for id, ok := range t.oracle.accepted { // order-free: each on its own
		if ok && !there[id] {
			t.failf("%s was accepted but not delivered after the disk recovered", id)
		}
	}
	t.settle(0, 2, 3)
	t.env.Sleep(durableWindow + 100*time.Millisecond)
}

// finish checks the last run against all guarantees, and drains it.
func (t *trial) finish(p promise) {
	t.create()
	f := newFound()
	for n := range int32(2) {
		f.drain(t.engine, engine.Key{Topic: "t", Partition: n})
	}
	stats, err := t.engine.Stats("t")
	if err != nil {
		t.failf("stats: %w", err)
		return
	}
	for end := t.env.Now().Add(5 * time.Second); t.env.Now() < end; t.env.Sleep(5 * time.Millisecond) {
		if stored, _ := t.engine.WAL().Checkpoint(); stored == t.engine.WAL().Next() {
			break
		}
	}
	for n := range int32(2) {
		f.drain(t.engine, engine.Key{Topic: "t", Partition: n})
		k := engine.Key{Topic: "t", Partition: n}
		f.hw[k], f.ends[k] = stats[n].HighWatermark, stats[n].HighWatermark
		m, _, err := mustTopic(t.engine, "t").Partitions()[n].Manifest(0, t.engine.Retention().Clock())
		if err != nil {
			t.failf("the acks of %v: %w", k, err)
		}
		f.seeded[k] = inflight.State{Committed: m.Committed, Ahead: m.Ahead}
	}
	if err := f.check(p); err != nil {
		t.failf("final run: %w", err)
	}
	handles := t.acked(f)
	for i, err := range t.engine.AckBatch("t", handles, private.OpAck) {
		if err != nil {
			t.failf("ack of %v: %w", handles[i], err)
		}
	}
	t.produce(1, 100)
	t.consume(1, 10*time.Second)
	if len(t.leases) != 1 {
		t.failf("a message produced at the end is not delivered")
	}
	t.settle(0)
	if err := t.engine.Close(); err != nil {
		t.failf("the last close: %w", err)
	}
}

// acked returns the handles of everything that finish has leased.
func (t *trial) acked(f *found) (list []inflight.Handle) {
	for _, at := range sortedPlaces(f.delivered) {
		list = append(list, f.handles[at])
	}
	return list
}

// run runs the trial and returns all violations.
func (t *trial) run() error {
	t.w = sim.New(sim.Options{Seed: uint64(t.at)})
	latency := sim.DefaultLatency()
	latency.Stalls = 0
	t.m = t.w.Machine("n1", sim.MachineConfig{Latency: latency})
	t.oracle = newOracle()
	t.w.Go("script", func() {
		t.script()
		t.w.Stop()
	})
	err := t.w.Run(time.Hour)
	return errors.Join(append(t.errs, err)...)
}

// WAL-10, WAL-11, WAL-12, LOG-25, COM-62, FAIL-19, FAIL-20, INV-02, INV-10: when any file operation
// fails in any way, once or permanently, nothing panics or hangs, callers see only documented
// errors, the repaired disk opens, every accepted message is delivered, and no ack that had time to
// be stored is lost.
func TestProofEveryCallFails(t *testing.T) {
	whole := &trial{}
	require.NoError(t, whole.run())
	byKind := map[string]int{}
	cases, combinations, failures := 0, 0, 0
	for at := 1; at <= len(whole.calls); at++ {
		for _, fault := range applicable[whole.calls[at-1].op] {
			for mode, persistent := range []bool{false, true} {
				for ending := range 3 {
					if !testsize.AtLeast(testsize.Soak) && ending != (at+int(fault)+mode)%3 {
						continue
					}
					if cases++; !sampled(cases, 127, 19) {
						continue
					}
					trial := &trial{at: at, fault: fault, persistent: persistent, ending: ending}
					err := trial.run()
					combinations++
					byKind[fmt.Sprintf("%v: %v", whole.calls[at-1].op, fault)]++
					if err != nil {
						if failures++; failures <= 10 {
							t.Errorf("%v:\n%v", trial, err)
						}
					}
				}
			}
		}
	}
	t.Logf("%d calls, %d combinations of call, fault and duration, %d failed: %v", len(whole.calls), combinations, failures, byKind)
}

// LOG-25: a failed commit closes its log at an arbitrary point during the first consume of the same
// partition. The consume returns either ErrEmpty or the disk error.
func TestProofFailedCommitMeetsFirstConsume(t *testing.T) {
	met := 0
	for seed := range uint64(testsize.Pick(10, 100, 300, 5000)) {
		w := sim.New(sim.Options{Seed: seed})
		m := w.Machine("n1", sim.MachineConfig{})
		m.Boot(func(e *env.Env) {
			defer w.Stop()
			core, err := engine.OpenCore("data", engine.Options{Env: e, Listener: func(v engine.Event) {
				if _, ok := v.(dispatch.DispatchFailed); ok {
					met++
				}
			}})
			if err == nil {
				_, err = core.CreateTopic(enginetest.PlainSpec(0))
			}
			m.SetFaults(sim.FaultPlan{SyncLost: 1_000_000, Only: enginetest.HasSuffix(".log")})
			if err == nil {
				err = core.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("m")})
			}
			e.Sleep(time.Duration(seed%100) * 100 * time.Microsecond)
			for end := e.Now().Add(200 * time.Millisecond); err == nil && e.Now() < end; e.Sleep(time.Millisecond) {
				if _, err = core.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0)}); errors.Is(err, engine.ErrEmpty) || ioError(err) {
					err = nil
				}
			}
			if err != nil {
				w.Fail(fmt.Errorf("seed %d: %w", seed, err))
			}
		})
		require.NoError(t, w.Run(time.Minute))
	}
	require.Positive(t, met)
}
