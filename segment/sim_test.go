package segment

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/disk"
)

// seen is an outside observer's view of one log across crashes.
type seen struct {
	hw        int64            // highest watermark ever observed
	at        map[int64]string // what an offset held when it was read or confirmed
	attempts  map[string]bool  // every payload ever committed, confirmed or not
	confirmed int
	failed    int
	poisoned  int
	next      int
}

// simulate runs committers and readers on a machine with crashes and disk errors, checking the log
// at every step.
func simulate(seed uint64) (*seen, uint64, error) {
	w := sim.New(sim.Options{Seed: seed, MaxSteps: 2_000_000})
	known := &seen{at: map[int64]string{}, attempts: map[string]bool{}}
	m := w.Machine("m", sim.MachineConfig{
		Personality: disk.Personality(seed % 2),
		Writeback:   100_000,
		Evict:       50_000,
		Faults: sim.FaultPlan{
			ReadEIO: 3000, WriteEIO: 8000, ShortWrite: 8000, NoSpace: 3000,
			SyncLost: 4000, SyncVisible: 8000, SyncDirEIO: 10000, MetaEIO: 10000,
		},
	})
	o := Options{SegmentBytes: 1500, FrameBytes: 700}
	w.Go("driver", func() {
		for run := range 12 {
			if run < 11 {
				m.ArmCrash(sim.CrashKind(w.Choose(2)), 1+w.Choose(120))
			} else {
				m.ClearFaults()
			}
			var quiet bool
			p := m.Boot(func(e *env.Env) { quiet = live(w, e, o, known, run == 11) })
			p.WaitUntil(w.Now().Add(time.Minute))
			if run == 11 && !quiet {
				w.Fail(fmt.Errorf("the final run did not finish"))
			}
			m.Disarm()
			if p.Alive() {
				m.CrashProcess()
			}
		}
	})
	err := w.Run(time.Hour)
	return known, w.Hash(), err
}

// live is one run of the process: it opens the log, works in several tasks, and reopens it when
// poisoned.
func live(w *sim.World, e *env.Env, o Options, known *seen, last bool) bool {
	dir, err := e.FS().OpenRoot("p", true)
	if err != nil {
		return false
	}
	for round := range 3 {
		l, err := Open(e, dir, o)
		if err != nil {
			continue
		}
		if l.HighWatermark() < known.hw {
			w.Fail(fmt.Errorf("watermark %d after an open, was %d", l.HighWatermark(), known.hw))
		}
		known.hw = l.HighWatermark()
		g := e.NewGroup()
		for c := range 3 {
			g.Go("committer", func() { known.committer(w, l, c) })
		}
		g.Go("reader", func() { known.reader(w, l) })
		if round == 0 {
			g.Go("closer", func() {
				e.Sleep(time.Duration(w.Choose(40)) * time.Millisecond)
				l.Close()
				if _, err := l.Read(0); err != ErrClosed {
					w.Fail(fmt.Errorf("a closed log returned %v", err))
				}
			})
		}
		g.Wait()
		if l.Err() != nil {
			known.poisoned++
		}
		l.Close()
	}
	if !last {
		return true
	}
	l, err := Open(e, dir, o)
	if err != nil {
		w.Fail(err)
		return false
	}
	for off := range l.HighWatermark() {
		known.read(w, l, off)
	}
	return true
}

func (k *seen) committer(w *sim.World, l *Log, c int) {
	for range 8 {
		var r []Record
		for range 1 + w.Choose(4) {
			x := rec(k.next, 20+w.Choose(300))
			k.next++
			k.attempts[string(x.Payload)] = true
			r = append(r, x)
		}
		base, err := l.Commit(r)
		if hw := l.HighWatermark(); hw > k.hw {
			k.hw = hw
		}
		if err != nil {
			k.failed++
			continue
		}
		k.confirmed += len(r)
		for i, x := range r {
			k.holds(w, base+int64(i), string(x.Payload))
		}
	}
}

func (k *seen) reader(w *sim.World, l *Log) {
	for range 30 {
		if hw := l.HighWatermark(); hw > 0 {
			k.hw = max(k.hw, hw)
			k.read(w, l, int64(w.Choose(int(hw))))
		}
	}
}

func (k *seen) read(w *sim.World, l *Log, off int64) {
	r, err := l.Read(off)
	if err == nil {
		k.holds(w, off, string(r.Payload))
	} else if isCorrupt(err) || err == ErrAboveHW {
		// None of the injected faults corrupts data.
		w.Fail(fmt.Errorf("offset %d of %d: %w", off, l.HighWatermark(), err))
	}
}

// holds records an offset's payload, and checks that it never changes and that a caller committed
// it.
func (k *seen) holds(w *sim.World, off int64, payload string) {
	if was, ok := k.at[off]; ok && was != payload {
		w.Fail(fmt.Errorf("offset %d holds %.12q, was %.12q", off, payload, was))
	}
	if !k.attempts[payload] {
		w.Fail(fmt.Errorf("offset %d holds %.12q, which was never committed", off, payload))
	}
	k.at[off] = payload
}

// LOG-02, LOG-07, LOG-08, LOG-09, LOG-14, LOG-24, LOG-25, INV-04: the record at an offset never
// changes and the watermark never decreases, under committers, readers, closes, process crashes,
// power losses, failing calls, and pages that vanish after a failed sync.
func TestInTheSimulator(t *testing.T) {
	seeds := testsize.Pick[uint64](8, 40, 150, 20_000)
	var sum seen
	for seed := range seeds {
		known, _, err := simulate(seed)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		sum.confirmed += known.confirmed
		sum.failed += known.failed
		sum.poisoned += known.poisoned
	}
	t.Logf("confirmed %d, failed %d commits, poisoned %d times", sum.confirmed, sum.failed, sum.poisoned)
	quiet := sum.confirmed < int(seeds)*50 || sum.failed < int(seeds) || sum.poisoned < int(seeds)/10
	if quiet && testsize.AtLeast(testsize.Long) {
		t.Fatal("the worlds were too quiet to prove anything")
	}
}

// The same seed produces the same run.
func TestSimulatedRunsRepeat(t *testing.T) {
	for seed := range uint64(5) {
		_, a, _ := simulate(seed)
		_, b, _ := simulate(seed)
		if a != b {
			t.Fatalf("seed %d: %x and %x", seed, a, b)
		}
	}
}

// rollsBesideRetention rolls and removes segments concurrently, on a disk whose directory syncs
// sometimes fail. It then cuts the power, and returns how many records were confirmed.
func rollsBesideRetention(seed uint64) (confirmed int, err error) {
	w := sim.New(sim.Options{Seed: seed, MaxSteps: 2_000_000})
	m := w.Machine("m", sim.MachineConfig{Personality: disk.Personality(seed % 2), Faults: sim.FaultPlan{SyncDirEIO: 150_000}})
	o := Options{SegmentBytes: 600, FrameBytes: 500}
	kept := map[int64]string{}
	var oldest int64
	w.Go("driver", func() {
		m.Boot(func(e *env.Env) {
			dir, err := e.FS().OpenRoot("p", true)
			if err != nil {
				return
			}
			l, err := Open(e, dir, o)
			if err != nil {
				return
			}
			g := e.NewGroup()
			g.Go("committer", func() {
				for n := range 40 {
					r := rec(n, 300)
					if base, err := l.Commit([]Record{r}); err == nil {
						kept[base] = string(r.Payload)
					}
				}
			})
			g.Go("retention", func() {
				for range 40 {
					l.Retain(e.Wall().UnixMilli() - int64(w.Choose(10)))
					e.Sleep(w.Duration(0, 5*time.Millisecond))
				}
			})
			g.Wait()
			oldest = l.Oldest()
		}).Wait()
		m.PowerLoss()
		m.ClearFaults()
		m.Boot(func(e *env.Env) {
			dir, err := e.FS().OpenRoot("p", true)
			if err != nil {
				w.Fail(err)
				return
			}
			l, err := Open(e, dir, o)
			if err != nil {
				w.Fail(err)
				return
			}
			for off, want := range kept { // order-free: each on its own
				if off < oldest {
					continue
				}
				if got, err := l.Read(off); err != nil || string(got.Payload) != want {
					w.Fail(fmt.Errorf("confirmed record %d is gone (%v); oldest %d, watermark %d", off, err, l.Oldest(), l.HighWatermark()))
				}
			}
			l.Close()
		}).Wait()
		w.Stop()
	})
	err = w.Run(time.Hour)
	return len(kept), err
}

// LOG-02, RET-04, INV-04: a failed directory sync during a removal does not lose a segment that is
// being created concurrently.
func TestRollDuringFailedRemoval(t *testing.T) {
	total := 0
	for seed := range testsize.Pick[uint64](40, 200, 1200) {
		n, err := rollsBesideRetention(seed)
		require.NoError(t, err, "seed %d", seed)
		total += n
	}
	if testsize.AtLeast(testsize.Long) {
		require.Greater(t, total, 10_000)
	}
}
