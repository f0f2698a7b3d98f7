package ledger

import (
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
	"narad/internal/testutil/testsize"
	"narad/sim/disk"
)

const identity = 7

// message is what the model knows about an open message.
type message struct {
	failures  int32
	notBefore int64 // true time in milliseconds
	dying     bool
	expired   bool
}

// world is the model: the open messages of a log, all of them, with no mark and no runs.
type world map[int64]message

// logged is a record in the model's log.
type logged struct{ atMs, delayMs int64 }

// machine drives a ledger, its lease table and its files as the engine does, next to the model.
type machine struct {
	t    *rapid.T
	disk *disk.Disk
	dir  vfs.Dir

	nowMs  int64
	log    []logged
	oldest int64
	open   world
	leases []inflight.Lease
	policy Policy

	ledger  *Ledger
	table   *inflight.Table
	journal Journal
	failed  bool // the last journal write
	spill   *Spill
	refill  *Refill

	// history holds the states that a power loss may return to: the last durable one, and those
	// written since. Each covers the offsets below its mark.
	history []moment
	failIn  int // disk operations until one fails, or 0
	probing bool
}

type moment struct {
	open world
	mark int64
}

// RTY-03, RTY-05…RTY-09, RTY-13, RTY-14: under any sequence of operations, failed writes and
// crashes, the ledger holds exactly the model's open messages, and every crash image at every disk
// operation recovers to a state that it once had.
func TestLedgerAgainstModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := &machine{t: t, disk: disk.New(disk.Adversarial), open: world{}, history: []moment{{}}}
		m.start()
		actions := map[string]func(*rapid.T){"": m.check}
		for name, do := range map[string]func(){
			"commit": m.commit, "wait": m.wait, "consume": m.consume, "consume more": m.consume,
			"end lease": m.endLease, "end another": m.endLease, "refill": m.splitRefill,
			"spill": m.splitSpill, "catch up": m.catchUp, "write": m.write, "forward": m.forward,
			"rare": m.rare,
		} {
			actions[name] = func(t *rapid.T) { m.t = t; do() }
		}
		for range 3 {
			t.Repeat(actions)
		}
		m.t = t
		m.drain()
	})
}

func (m *machine) draw(name string, low, high int) int {
	return rapid.IntRange(low, high).Draw(m.t, name)
}

func (m *machine) now() env.Instant { return env.Instant(m.nowMs * int64(time.Millisecond)) }

func (m *machine) hw() int64 { return int64(len(m.log)) }

// start opens the files in a new process.
func (m *machine) start() {
	var err error
	m.dir, err = disk.FS(m.disk, m.hook).OpenRoot("p", true)
	require.NoError(m.t, err)
	state, _, err := Read(m.dir, identity)
	require.NoError(m.t, err)
	m.table = inflight.New(inflight.Options{Visibility: time.Second})
	m.ledger = New(Options{
		Policy: m.policy, Capacity: MinCapacity, Now: m.now(), WallMs: 1e12 + m.nowMs,
		Seed: [32]byte{byte(m.disk.Generation()), 1},
	}, state, m.table.Snapshot(nil))
	m.table.Track(m.ledger, math.MaxInt64)
	m.table.JumpTo(m.oldest)
	m.journal, m.leases, m.spill, m.refill = Journal{Identity: identity}, nil, nil, nil
}

// hook checks the images that a power loss could leave before each change, and injects failures.
func (m *machine) hook(op disk.Op) error {
	if !m.probing || !op.Kind.Changes() {
		return nil
	}
	for image := range m.disk.Crashes(testsize.Pick(2, 4, 32)) {
		m.recovered(image)
	}
	if m.failIn--; m.failIn != 0 {
		return nil
	}
	switch op.Kind {
	case disk.OpSync:
		m.disk.SyncFails(op.Ino, true)
	case disk.OpWrite:
		return &disk.Short{N: int(op.Len / 2), Err: syscall.ENOSPC}
	}
	return syscall.EIO
}

// onDisk runs do with crash checks, and sometimes a failure.
func (m *machine) onDisk(do func() error) error {
	m.probing, m.failIn = true, max(m.draw("failing operation", -20, 5), 0)
	defer func() { m.probing = false }()
	return do()
}

// recovered returns the moment that a disk's files describe, and fails if there is none.
func (m *machine) recovered(d *disk.Disk) moment {
	dir, err := disk.FS(d).OpenRoot("p", false)
	require.NoError(m.t, err)
	defer dir.Close()
	state, _, err := Read(dir, identity)
	require.NoError(m.t, err)
	entries := m.entries(dir, state)
	for _, h := range slices.Backward(m.history) {
		if h.mark == state.Mark && m.compare(entries, h) == nil {
			return h
		}
	}
	m.t.Fatalf("recovered %+v with %+v, which is none of %+v", state, entries, m.history)
	return moment{}
}

func (m *machine) entries(dir vfs.Dir, s State) map[int64]Entry {
	entries := map[int64]Entry{}
	for e, err := range s.All(dir) {
		require.NoError(m.t, err)
		require.NotContains(m.t, entries, e.Offset, "L1")
		if e.Offset >= m.oldest {
			entries[e.Offset] = e
		}
	}
	return entries
}

func (m *machine) compare(entries map[int64]Entry, h moment) error {
	want := 0
	for offset, msg := range h.open {
		if offset >= h.mark || offset < m.oldest {
			continue
		}
		if e, found := entries[offset]; !found || e.Failures != msg.failures || e.Expired != msg.expired {
			return errors.New("an entry is missing or has the wrong count")
		}
		want++
	}
	if want != len(entries) {
		return errors.New("a settled message has an entry")
	}
	return nil
}

func (m *machine) check(t *rapid.T) {
	m.t = t
	m.table.Expire(m.now())
	state := m.ledger.Snapshot(m.now(), 0)
	entries := m.entries(m.dir, state)
	require.NoError(t, m.compare(entries, moment{m.open, state.Mark}), "%+v\n%+v", entries, m.open)
	for offset := range m.open {
		require.Greater(t, offset, m.table.Committed(), "the frontier has passed an open message")
	}
	require.LessOrEqual(t, m.ledger.waiting(), 2*MinCapacity+1+m.returned(), "L6")
	require.LessOrEqual(t, len(state.Runs), m.ledger.maxRuns())
}

// returned bounds the entries that came back from a lease or from dying, which L6 does not limit.
func (m *machine) returned() (n int) {
	for _, msg := range m.open {
		if msg.notBefore < 0 || msg.failures > 0 {
			n++
		}
	}
	return n
}

func (m *machine) commit() {
	for range m.draw("records", 1, 12) {
		r := logged{m.nowMs, rapid.SampledFrom([]int64{0, 0, 500, 3000, 20_000, 1e9}).Draw(m.t, "delay")}
		m.open[m.hw()] = message{notBefore: r.atMs + r.delayMs}
		m.log = append(m.log, r)
	}
}

func (m *machine) wait() { m.advance(rapid.SampledFrom([]int64{1, 400, 1000, 5000}).Draw(m.t, "ms")) }

func (m *machine) advance(ms int64) {
	m.nowMs += ms
	m.leases = slices.DeleteFunc(m.leases, func(l inflight.Lease) bool {
		if l.Expiry > m.now() {
			return false
		}
		if m.ledger.Visibility(l.Offset) > 0 {
			msg := m.open[l.Offset]
			msg.expired = msg.expired || msg.failures > 0 || m.policy.MaxDeliveries != 2
			m.open[l.Offset] = msg
			m.fail(l.Offset, inflight.Retry{})
		}
		return true
	})
	m.table.Expire(m.now())
}

func (m *machine) fail(offset int64, r inflight.Retry) {
	msg := m.open[offset]
	msg.failures++
	backoff := r.Delay.Milliseconds()
	if n := len(m.policy.BackoffMs); !r.HasDelay && n > 0 {
		backoff = m.policy.BackoffMs[min(int(msg.failures), n)-1]
	}
	msg.notBefore, msg.dying = m.nowMs+backoff, r.Reject
	if limit := m.policy.MaxDeliveries; r.Reject || limit > 0 && msg.failures >= limit {
		msg.notBefore = -1 // it is due at once if it is revived
	}
	m.open[offset] = msg
}

// apply does the I/O for a refill and hands over the result.
func (m *machine) apply(r Refill) {
	if !r.FromLog() {
		if entries, err := ReadRun(m.dir, r.Run, r.Limit); !m.ledger.Obsolete(r) {
			require.NoError(m.t, err)
			m.ledger.Load(r, entries)
		}
		return
	}
	var arrivals []Arrival
	for _, rec := range m.log[r.From:][:r.Limit] {
		arrivals = append(arrivals, Arrival{AgeMs: m.nowMs - rec.atMs, DelayMs: rec.delayMs})
	}
	m.ledger.Intake(r, arrivals)
}

// splitRefill lets other actions happen during a refill's I/O.
func (m *machine) splitRefill() {
	if m.refill != nil {
		m.apply(*m.refill)
		m.refill = nil
	} else if r, needed := m.ledger.NextRefill(m.hw(), true); needed {
		m.refill = &r
	}
}

func (m *machine) splitSpill() {
	if m.spill == nil {
		if m.spill = m.ledger.BeginSpill(); m.spill == nil && len(m.ledger.runs) > 0 {
			m.spill = m.ledger.BeginRegroup(m.ledger.runs[0].High - 1)
		}
		return
	}
	var runs []Run
	m.onDisk(func() (err error) {
		runs, err = WriteRuns(m.dir, new(sync.Mutex), m.spill)
		return err
	})
	m.ledger.EndSpill(runs)
	m.spill = nil
}

// catchUp refills and spills until the ledger needs nothing before a Take.
func (m *machine) catchUp() {
	m.table.Expire(m.now())
	for m.refill = nil; ; {
		if m.spill != nil || m.ledger.NeedsSpill() {
			m.splitSpill()
		} else if r, needed := m.ledger.NextRefill(m.hw(), false); needed {
			m.apply(r)
		} else {
			return
		}
	}
}

func (m *machine) exhausted(msg message) bool {
	limit := m.policy.MaxDeliveries
	return limit > 0 && (msg.dying || msg.failures >= limit)
}

func (m *machine) consume() {
	m.catchUp()
	lease, outcome, _ := m.table.Reserve(m.now(), m.hw())
	if outcome != inflight.Reserved {
		for offset, msg := range m.open {
			_, leased := m.table.Lookup(offset)
			// A tenth of the longest backoff, and a little rounding for each restart.
			if !leased && !m.exhausted(msg) && m.nowMs > msg.notBefore+400 && !slices.Contains(m.ledger.dying, offset) {
				m.t.Fatalf("offset %d is withheld: %+v at %d", offset, msg, m.nowMs)
			}
		}
		return
	}
	msg, open := m.open[lease.Offset]
	require.True(m.t, open, "a settled message was delivered")
	require.False(m.t, m.exhausted(msg), "a dying message was delivered")
	require.GreaterOrEqual(m.t, m.nowMs, msg.notBefore, "it was delivered early")
	count, _ := m.ledger.Delivery(lease.Offset)
	require.Equal(m.t, int(msg.failures)+1, count)
	msg.notBefore = -1
	m.open[lease.Offset], m.leases = msg, append(m.leases, lease)
	if m.draw("reaches its consumer", 0, 4) > 0 {
		m.ledger.SetVisibility(lease.Offset, time.Second)
		m.ledger.Offer(lease.Offset, true)
		m.ledger.Confirm(lease.Offset)
	}
}

func (m *machine) endLease() {
	if len(m.leases) == 0 {
		return
	}
	i := m.draw("lease", 0, len(m.leases)-1)
	l := m.leases[i]
	m.leases = slices.Delete(m.leases, i, i+1)
	var ok bool
	switch how := m.draw("how", 0, 5); how {
	case 0, 1:
		ok, _ = m.table.Ack(m.now(), l.Offset, l.Nonce)
		delete(m.open, l.Offset)
	case 2:
		ok, _ = m.table.Release(l.Offset, l.Nonce)
	default:
		r := inflight.Retry{Reject: how == 5 && m.policy.MaxDeliveries > 0}
		if how == 4 {
			r = inflight.Retry{HasDelay: true, Delay: 2 * time.Second}
		}
		ok, _ = m.table.NackWith(m.now(), l.Offset, l.Nonce, r)
		m.fail(l.Offset, r)
	}
	require.True(m.t, ok)
}

func (m *machine) forward() {
	var offsets []int64
	for _, e := range m.ledger.Dying(3) {
		require.Positive(m.t, m.open[e.Offset].failures, "a message died without failing")
		offsets = append(offsets, e.Offset)
		delete(m.open, e.Offset)
	}
	slices.Sort(offsets)
	require.Len(m.t, m.ledger.Forwarded(offsets), len(offsets))
}

func (m *machine) write() {
	m.advance(1) // the end file relies on successive checkpoints having different times
	sync := m.draw("sync", 0, 2) == 0
	m.history = append(m.history, moment{maps.Clone(m.open), m.ledger.mark})
	err := m.onDisk(func() error {
		if !m.failed && m.journal.CanAppend() && !m.ledger.NeedsCheckpoint() {
			if err := m.journal.Append(m.dir, m.ledger.Batch(m.now(), 1e12+m.nowMs)); err != nil || !sync {
				return err
			}
			return m.journal.End().Sync(m.dir)
		}
		sync = true
		if err := m.journal.Checkpoint(m.dir, m.ledger.Checkpoint(m.now(), 1e12+m.nowMs)); err != nil {
			return err
		}
		m.history = m.history[len(m.history)-1:]
		RemoveRuns(m.dir, m.ledger.Uses)
		return nil
	})
	if m.failed = err != nil; m.failed {
		return
	}
	require.False(m.t, m.ledger.Changed())
	last := m.history[len(m.history)-1]
	require.Equal(m.t, last, m.recovered(m.disk), "a process crash would lose this batch")
	if sync {
		m.history = []moment{last}
	}
}

func (m *machine) rare() {
	switch m.draw("event", 0, 4) {
	case 0, 1:
		m.policy = Policy{MaxDeliveries: int32(m.draw("max deliveries", 0, 3)), BackoffMs: []int64{0, 1000, 3000}[:m.draw("backoffs", 0, 3)]}
		m.ledger.SetPolicy(m.policy)
		m.revive()
	case 2:
		m.oldest = min(m.oldest+int64(m.draw("removed", 1, 9)), m.hw())
		m.table.JumpTo(m.oldest)
		maps.DeleteFunc(m.open, func(offset int64, _ message) bool { return offset < m.oldest })
		m.leases = slices.DeleteFunc(m.leases, func(l inflight.Lease) bool { return l.Offset < m.oldest })
	default:
		m.crash()
	}
}

func (m *machine) revive() {
	for offset, msg := range m.open {
		msg.dying = msg.dying && m.policy.MaxDeliveries > 0
		m.open[offset] = msg
	}
}

// crash restarts after a crash or a power loss, sometimes with the end of the log lost as well.
func (m *machine) crash() {
	if m.draw("power loss", 0, 1) == 1 {
		images := slices.Collect(m.disk.Crashes(8))
		m.disk = images[m.draw("image", 0, len(images)-1)]
	}
	generation := m.disk.Generation()
	m.disk.ProcessCrash()
	require.NotEqual(m.t, generation, m.disk.Generation())
	h := m.recovered(m.disk)
	if lost := int64(m.draw("records lost", -20, 20)); lost > 0 {
		m.log = m.log[:max(m.hw()-lost, m.oldest)]
		h = m.cut(h)
	}
	m.open = world{}
	for offset := m.oldest; offset < m.hw(); offset++ {
		if msg, open := h.open[offset]; offset >= h.mark {
			m.open[offset] = message{notBefore: m.log[offset].atMs + m.log[offset].delayMs}
		} else if open {
			m.open[offset] = msg
		}
	}
	m.revive()
	m.start()
}

// cut does what the engine does when it finds a log that ends below the mark.
func (m *machine) cut(h moment) moment {
	dir, err := disk.FS(m.disk).OpenRoot("p", false)
	require.NoError(m.t, err)
	defer dir.Close()
	state, _, err := Read(dir, identity)
	require.NoError(m.t, err)
	require.NoError(m.t, (&Journal{Identity: identity}).Checkpoint(dir, state.Cut(m.hw())))
	h.mark = min(h.mark, m.hw())
	m.history = []moment{h}
	return h
}

// drain requires that everything is delivered in the end, and that nothing is left.
func (m *machine) drain() {
	m.wait()
	m.nowMs += 2e9
	m.wait()
	for len(m.open) > 0 {
		before := len(m.open)
		m.consume()
		for _, l := range m.leases {
			m.table.Ack(m.now(), l.Offset, l.Nonce)
			delete(m.open, l.Offset)
		}
		m.leases = nil
		if m.forward(); len(m.open) == before {
			m.nowMs += 5000 // a backoff that began with the last expiry
			require.Less(m.t, m.nowMs, int64(2.1e9), "%+v are never delivered", m.open)
		}
	}
	m.catchUp()
	m.table.Expire(m.now())
	require.Equal(m.t, m.hw()-1, m.table.Committed())
	require.Equal(m.t, Stats{}, m.ledger.Stats(m.hw()))
}
