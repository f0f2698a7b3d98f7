package ledger

import (
	"maps"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
	"narad/internal/pace"
	"narad/sim/disk"
)

// fairRig drives a ledger as the engine does, over a log that has only keys and delays.
type fairRig struct {
	t      require.TestingT
	dir    vfs.Dir
	now    env.Instant
	log    []Arrival
	policy Policy
	maxDue int
	opens  byte

	*Ledger
	failSpills bool
}

func newFairRig(t require.TestingT, f *Fairness, maxDue int) *fairRig {
	dir, err := disk.FS(disk.New(disk.Adversarial)).OpenRoot("p", true)
	require.NoError(t, err)
	r := &fairRig{t: t, dir: dir, policy: Policy{Fair: f}, maxDue: maxDue}
	r.start(State{})
	return r
}

func (r *fairRig) wallMs() int64 { return 1e12 + r.now.Sub(0).Milliseconds() }

func (r *fairRig) start(s State) {
	r.opens++
	r.Ledger = New(Options{
		Policy: r.policy, Capacity: max(r.maxDue/16, MinCapacity), MaxDue: r.maxDue,
		Now: r.now, ServedSince: r.now, WallMs: r.wallMs(), Seed: [32]byte{r.opens},
	}, s, inflight.State{Committed: -1})
}

// reopen passes the state through the journal's format.
func (r *fairRig) reopen() {
	s, _, err := Decode(identity, Encode(identity, r.Snapshot(r.now, r.wallMs())))
	require.NoError(r.t, err)
	r.start(s)
}

func (r *fairRig) produce(key Key, n int, delayMs int64) {
	r.log = append(r.log, slices.Repeat([]Arrival{{Line: key, DelayMs: delayMs}}, n)...)
}

func (r *fairRig) hw() int64 { return int64(len(r.log)) }

func (r *fairRig) wait(d time.Duration) {
	r.now = r.now.Add(d)
	r.Advance(r.now)
}

func (r *fairRig) finish(s *Spill) {
	var runs []Run
	if !r.failSpills {
		var err error
		runs, err = WriteRuns(r.dir, new(sync.Mutex), s)
		require.NoError(r.t, err)
	}
	r.EndSpill(runs)
}

// catchUp does all the work that needs no consumer.
func (r *fairRig) catchUp() {
	for {
		if s := r.BeginSpill(); s != nil {
			r.finish(s)
			if !r.failSpills {
				continue
			}
		}
		switch refill, needed := r.NextRefill(r.hw(), true); {
		case !needed:
			return
		case refill.Keys:
			keys := map[int64]Key{}
			for _, offset := range r.Unkeyed(refill) {
				keys[offset] = r.log[offset].Line
			}
			r.SetKeys(keys)
		case refill.FromLog():
			arrivals := slices.Clone(r.log[refill.From:][:refill.Limit])
			for i := range arrivals {
				if !r.IsFair() {
					arrivals[i].Line = 0
				}
			}
			r.Intake(refill, arrivals)
		default:
			entries, err := ReadRun(r.dir, refill.Run, refill.Limit)
			require.NoError(r.t, err)
			r.Load(refill, entries)
		}
	}
}

// ackNext takes and settles n messages, and returns their keys.
func (r *fairRig) ackNext(n int) (keys []Key) {
	for range n {
		r.catchUp()
		offset, ok := r.Take()
		require.True(r.t, ok)
		r.Settle(offset)
		keys = append(keys, r.log[offset].Line)
	}
	return keys
}

// fairModel states the promises of a fair ledger. It knows which messages are open and leased, and
// asks the ledger only which keys have one in memory.
type fairModel struct {
	*fairRig
	rt *rapid.T

	open         map[int64]bool
	removedBelow int64         // by retention
	leases       []int64       // in the order of their takes
	counted      map[int64]Key // the leases that count for a key
	since        env.Instant
	pacers       map[Key]pace.Pacer
	undo         func()              // restores the pacer of the last take
	overtook     map[Key]map[Key]int // by waiting key: the leases of each other key since it has waited
}

// LIM-01 to LIM-04, LIM-07: under any sequence of operations, no message is lost or repeated, each
// key keeps its limits and gets its turns, and the intake stops only at its bounds.
func TestFairAgainstModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := &fairModel{fairRig: newFairRig(t, &Fairness{}, 64), rt: t, open: map[int64]bool{}}
		m.forgetKeys()
		m.setPolicy()
		actions := map[string]func(*rapid.T){"": func(*rapid.T) { m.check() }}
		for name, do := range map[string]func(){
			"flood": m.flood, "take": m.takeSome, "take more": m.takeSome, "end": m.endLeases,
			"wait": func() { m.wait(time.Duration(m.draw("ms", 1, 300)) * time.Millisecond) },
			"cut":  m.cut, "rare": m.rare,
		} {
			actions[name] = func(t *rapid.T) { m.rt, m.t = t, t; do() }
		}
		for range 3 {
			t.Repeat(actions)
		}
		m.rt, m.t = t, t
		m.drain()
	})
}

func (m *fairModel) draw(name string, low, high int) int {
	return rapid.IntRange(low, high).Draw(m.rt, name)
}

// forgetKeys starts a new round, with no lease counted.
func (m *fairModel) forgetKeys() {
	m.counted, m.pacers, m.overtook = map[int64]Key{}, map[Key]pace.Pacer{}, map[Key]map[Key]int{}
}

func (m *fairModel) setPolicy() {
	was := m.policy.Fair
	m.policy.Fair = &Fairness{
		Concurrency: m.draw("concurrency", 0, 3),
		Weights:     map[Key]int{1: m.draw("weight", 1, 7)},
	}
	if was != nil && (len(m.log) > 0 || m.draw("rate", 0, 1) == 0) {
		// A line that was dropped with a full pacer is full under any rate, which the model ignores.
		m.policy.Fair.Interval, m.policy.Fair.Burst = was.Interval, was.Burst
	} else {
		m.policy.Fair.Interval, m.policy.Fair.Burst = 70*time.Millisecond, 100*time.Millisecond
	}
	m.SetPolicy(m.policy)
	clear(m.overtook)
}

func (m *fairModel) flood() {
	key := []Key{1, 1, 2, 3, Keyless, Key(m.draw("key", 4, 40))}[m.draw("kind", 0, 5)]
	from := m.hw()
	m.produce(key, []int{1, 3, 20, 150}[m.draw("size", 0, 3)], int64(max(m.draw("delay", -600, 200), 0)))
	for offset := from; offset < m.hw(); offset++ {
		m.open[offset] = true
	}
}

func (m *fairModel) rate(key Key) pace.Limit {
	if key == Keyless {
		return pace.Limit{}
	}
	return pace.Limit{Interval: m.policy.Fair.Interval, Burst: m.policy.Fair.Burst}
}

func (m *fairModel) pacer(key Key) pace.Pacer {
	if p, used := m.pacers[key]; used {
		return p
	}
	return pace.Empty(m.since)
}

// allowed returns how many leases each eligible key may get now.
func (m *fairModel) allowed() map[Key]int {
	leased, allowed := map[Key]int{}, map[Key]int{}
	for _, key := range m.counted {
		leased[key]++
	}
	for key, ln := range m.lines.byKey {
		n := min(len(ln.due), m.pacer(key).Tokens(m.rate(key), m.now))
		if limit := m.policy.Fair.Concurrency; limit > 0 && key != Keyless {
			n = min(n, limit-leased[key])
		}
		if n > 0 {
			allowed[key] = n
		}
	}
	return allowed
}

func (m *fairModel) takeSome() {
	for n := m.draw("takes", 1, 30); n > 0 && m.take(); n-- {
	}
}

func (m *fairModel) take() bool {
	m.catchUp()
	if !m.IsFair() {
		return m.takeAny()
	}
	allowed, sum := m.allowed(), 0
	for _, n := range allowed {
		sum += n
	}
	require.EqualValues(m.t, sum, m.Available())
	next, _ := m.Next()
	if !m.takeAny() {
		require.Empty(m.t, allowed)
		return false
	}
	offset := m.leases[len(m.leases)-1]
	key := m.log[offset].Line
	require.Equal(m.t, next.Offset, offset)
	require.Contains(m.t, allowed, key)
	for e, err := range (State{Runs: m.Snapshot(m.now, 0).Runs}).All(m.dir) {
		require.NoError(m.t, err)
		require.False(m.t, e.Line == key && slot{e.DueMs, e.Offset}.before(slot{next.DueMs, offset}),
			"a keyed run has an older message")
	}

	m.counted[offset] = key
	before := m.pacer(key)
	after := before
	after.Take(m.rate(key), m.now)
	m.pacers[key], m.undo = after, func() { m.pacers[key] = before }

	delete(m.overtook, key)
	for waiting := range allowed {
		if waiting == key {
			continue
		}
		if m.overtook[waiting] == nil {
			m.overtook[waiting] = map[Key]int{}
		}
		m.overtook[waiting][key]++
		require.LessOrEqual(m.t, m.overtook[waiting][key], max(m.policy.Fair.Weights[key], 1),
			"key %d has overtaken key %d", key, waiting)
	}
	return true
}

func (m *fairModel) takeAny() bool {
	offset, ok := m.Take()
	if ok {
		require.True(m.t, m.open[offset] && !slices.Contains(m.leases, offset), "offset %d", offset)
		m.leases = append(m.leases, offset)
	}
	return ok
}

func (m *fairModel) forgetLease(i int) (offset int64) {
	offset = m.leases[i]
	m.leases = slices.Delete(m.leases, i, i+1)
	delete(m.counted, offset)
	return offset
}

func (m *fairModel) endLeases() {
	for n := m.draw("ends", 1, 20); n > 0 && len(m.leases) > 0; n-- {
		switch offset := m.forgetLease(m.draw("lease", 0, len(m.leases)-1)); m.draw("end", 0, 5) {
		case 0:
			m.Release(offset)
		case 1:
			m.Fail(offset, inflight.Retry{HasDelay: true, Delay: time.Duration(m.draw("backoff", 0, 2)) * 1e8})
		default:
			m.Settle(offset)
			delete(m.open, offset)
		}
	}
}

// cut takes a message and gives it back, which must leave it the next one.
func (m *fairModel) cut() {
	overtook := map[Key]map[Key]int{}
	for key, by := range m.overtook {
		overtook[key] = maps.Clone(by)
	}
	if !m.IsFair() || !m.take() {
		return
	}
	offset := m.forgetLease(len(m.leases) - 1)
	m.Release(offset)
	m.Refund(offset)
	m.undo()
	m.overtook = overtook
	next, _ := m.Next()
	require.Equal(m.t, offset, next.Offset)
}

func (m *fairModel) rare() {
	switch m.draw("rare", 0, 6) {
	case 0:
		m.restart()
	case 1:
		if m.policy.Fair == nil || m.draw("off", 0, 1) == 0 {
			m.setPolicy()
			return
		}
		m.policy.Fair = nil
		m.SetPolicy(m.policy)
		m.forgetKeys()
	case 2:
		m.failSpills = !m.failSpills
	case 3:
		m.dropOldest()
	case 4:
		m.SetShare(Share{Capacity: m.capacity, Due: m.draw("share", 32, 200)})
	default:
		m.remove()
	}
}

// restart keeps every other lease, as if those were durable.
func (m *fairModel) restart() {
	var kept []int64
	counted := map[int64]Key{}
	for i, offset := range m.leases {
		if i%2 == 0 {
			m.Offer(offset, true)
			m.SetVisibility(offset, time.Hour)
			m.Hold(inflight.Lease{Offset: offset, Nonce: 1, Expiry: m.now.Add(time.Hour)}, m.wallMs())
			kept = append(kept, offset)
			if key := m.entry(offset).Line; key != 0 && m.IsFair() {
				counted[offset] = key
			}
		} else {
			m.Release(offset)
		}
	}
	m.reopen()
	m.DropBelow(m.removedBelow)
	m.forgetKeys()
	m.leases, m.counted, m.since = kept, counted, m.now
}

func (m *fairModel) dropOldest() {
	oldest := int64(m.draw("oldest", 0, len(m.log)/2))
	m.DropBelow(oldest)
	maps.DeleteFunc(m.open, func(offset int64, _ bool) bool { return offset < oldest })
	maps.DeleteFunc(m.counted, func(offset int64, _ Key) bool { return offset < oldest })
	m.leases = slices.DeleteFunc(m.leases, func(offset int64) bool { return offset < oldest })
	clear(m.overtook)
	m.removedBelow = max(m.removedBelow, oldest)
}

// remove deletes a message as an operator would, from memory or from its run.
func (m *fairModel) remove() {
	offset := int64(m.draw("offset", 0, len(m.log)))
	if !m.open[offset] || slices.Contains(m.leases, offset) || offset >= m.Mark() || m.failSpills {
		return
	}
	for _, r := range m.RunsOver(offset, offset+1) {
		found, err := r.Find(m.dir, []int64{offset})
		require.NoError(m.t, err)
		if len(found) > 0 {
			m.finish(m.BeginRecall(r.ID, offset))
			require.True(m.t, slices.ContainsFunc(m.runs, func(after *openRun) bool { return after.Key == r.Key }) ||
				r.Count-r.Cursor == 1, "a recall keeps its run's key")
		}
	}
	require.True(m.t, m.Seize(offset))
	m.Settle(offset)
	delete(m.open, offset)
	clear(m.overtook)
}

func (m *fairModel) check() {
	m.catchUp()
	m.verify()
	require.Len(m.t, m.leases, m.Taken())
	if !m.IsFair() {
		return
	}
	allowed := m.allowed()
	maps.DeleteFunc(m.overtook, func(key Key, _ map[Key]int) bool { return allowed[key] == 0 })

	ls, load, cost := m.lines, 0, 0
	for _, ln := range ls.byKey {
		load += min(max(len(ln.due), 1), ls.bounds.long)
		cost += min(len(ln.due), ls.bounds.long) + lineCost
		require.True(m.t, len(ln.due) > 0 || ln.inRuns == 0, "an empty line loads from its run")
	}
	keyed := len(m.runs) - m.ordinaryRuns()
	atBound := load >= ls.bounds.due || cost >= ls.bounds.share || keyed >= ls.bounds.runs ||
		len(allowed) >= ls.bounds.turns
	require.True(m.t, m.Mark() >= m.hw() || atBound || m.failSpills, "the intake has stopped early")
}

func (m *fairModel) drain() {
	m.failSpills = false
	for range 10 * len(m.log) {
		for len(m.leases) > 0 {
			offset := m.forgetLease(0)
			m.Settle(offset)
			delete(m.open, offset)
		}
		if len(m.open) > 0 && !m.take() {
			m.wait(time.Second)
		}
	}
	require.Empty(m.t, m.open)
	m.wait(time.Second)
	m.catchUp()
	require.Equal(m.t, m.hw()-1, m.Frontier())
	require.True(m.t, !m.IsFair() || len(m.lines.byKey) == 0, "a drained ledger has no lines")
}

// LIM-04, at the real bounds.
func TestFloodsHideNobody(t *testing.T) {
	const late = Key(1_000_000)
	type floods struct{ keys, rounds, each int } // in each round, each key sends that many
	for _, f := range []floods{{50, 1, 3000}, {50, 100, 60}, {500, 1, 500}, {500, 50, 10}} {
		r := newFairRig(t, &Fairness{Concurrency: 1}, MaxDue)
		for range f.rounds {
			for key := range Key(f.keys) {
				r.produce(key+1, f.each, 0)
			}
		}
		r.produce(late, 1, 0)
		r.catchUp()
		require.Equal(t, r.hw(), r.Mark(), "%+v", f)
		require.Empty(t, r.AtLimit(r.hw()))
		require.LessOrEqual(t, r.InMemory(), MaxDue+r.step())
		require.Contains(t, r.ackNext(f.keys+1), late)
	}
}

// LIM-04: a ledger says so when too many keys have a backlog.
func TestTooManyFloodsAreReported(t *testing.T) {
	r := newFairRig(t, &Fairness{Concurrency: 1}, MaxDue)
	for key := range Key(1000) {
		r.produce(key+1, 200, 0)
	}
	r.catchUp()
	require.Equal(t, LimitLines, r.AtLimit(r.hw()))
}

// LIM-04: the fair ledgers of a node stay within one budget, although those with unique keys can
// give nothing back. Beside them, a flood still hides nobody.
func TestLinesShareABudget(t *testing.T) {
	const budget, late = 10_000, Key(7)
	var rigs []*fairRig
	open := func(f *Fairness, produce func(*fairRig)) *fairRig {
		r := newFairRig(t, f, MaxDue)
		rigs = append(rigs, r)
		produce(r)
		for range 2 {
			var demands []Demand
			for _, r := range rigs {
				demands = append(demands, r.Demand())
			}
			for i, share := range Divide(demands, budget) {
				rigs[i].SetShare(share)
				rigs[i].catchUp()
			}
		}
		return r
	}
	for range 20 {
		r := open(&Fairness{Interval: time.Minute}, func(r *fairRig) {
			for key := range Key(10_000) {
				r.produce(key+1, 1, 0)
			}
		})
		require.Equal(t, LimitLines, r.AtLimit(r.hw()))
	}
	flooded := open(&Fairness{}, func(r *fairRig) {
		r.produce(1, 100_000, 0)
		r.produce(late, 1, 0)
	})
	require.Contains(t, flooded.ackNext(2), late)

	held := 0
	for _, r := range rigs {
		held += r.InMemory() + lineCost*len(r.lines.byKey)
	}
	require.Less(t, held, 2*dueFactor*budget+len(rigs)*minDue)
}

func TestReopeningLoadsNoMoreOfAKeyedRun(t *testing.T) {
	r := newFairRig(t, &Fairness{}, 64)
	r.produce(1, 150, 0)
	r.ackNext(1) // no entry seems to come before offset 0
	r.catchUp()
	held := r.InMemory()
	for range 3 {
		r.reopen()
		r.catchUp()
		require.Equal(t, held, r.InMemory())
	}
}

// LIM-04: a merge would make the flood's entries ordinary ones, to be loaded before all later keys.
func TestKeyedRunsAreNotMerged(t *testing.T) {
	r := newFairRig(t, &Fairness{}, 64)
	r.produce(1, 150, 0)
	r.catchUp()
	keyed := r.Snapshot(0, 0).Runs
	require.NotEmpty(t, keyed)
	r.produce(2, 1000, time.Hour.Milliseconds())
	r.catchUp()
	require.Subset(t, r.Snapshot(0, 0).Runs, keyed)
}

// LIM-03: a turn is not cut short where a line continues in a run.
func TestWeightsHoldAcrossLoads(t *testing.T) {
	r := newFairRig(t, &Fairness{Weights: map[Key]int{1: 20}}, 128)
	r.produce(1, 300, 0)
	r.produce(2, 20, 0)
	turn := append(slices.Repeat([]Key{1}, 20), 2)
	require.Equal(t, slices.Repeat(turn, 10), r.ackNext(10*len(turn)))
}

// LIM-03
func TestExpediteStaysWithinItsKey(t *testing.T) {
	r := newFairRig(t, &Fairness{}, 64)
	r.produce(1, 3, 0)
	r.produce(2, 3, 0)
	r.catchUp()
	require.True(t, r.Seize(5))
	r.Expedite(5, r.hw())
	var order []int64
	for offset, ok := r.Take(); ok; offset, ok = r.Take() {
		order = append(order, offset)
	}
	require.Equal(t, []int64{0, 5, 1, 3, 2, 4}, order)
}

func TestAgeOfFairBacklog(t *testing.T) {
	r := newFairRig(t, &Fairness{}, math.MaxInt16)
	r.produce(1, 3, 0)
	r.catchUp()
	r.wait(time.Minute)
	r.ackNext(1)
	require.Zero(t, r.Overdue(), "the key has just had its turn")
	require.EqualValues(t, 60_000, r.Stats(r.hw()).OverdueMs)
}
