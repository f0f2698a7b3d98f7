package group

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim"
)

var points = []string{
	"group: appended, not acknowledged",
	"group: applied, not synced",
	"group: bases written, checkpoint not moved",
	"group: filled, not recorded",
}

// strike injects a fault that loses nothing durable.
func (r *rig) strike() {
	w := r.w
	m := r.members[w.Choose(len(names))]
	group := w.Choose(testGroups)
	if leader := r.leader(group); leader != nil && w.Chance(1, 2) {
		m = leader
	}
	other, kind := names[w.Choose(len(names))], sim.CrashKind(w.Choose(2))
	fault := w.Choose(15)
	w.Logf("EVENT fault %d strikes %s", fault, m.Name())
	switch fault {
	case 0:
		m.CrashProcess()
	case 1:
		m.PowerLoss()
	case 2:
		for _, m := range r.members {
			m.PowerLoss()
		}
	case 3:
		m.ArmCrash(kind, 1+w.Choose(40))
	case 4:
		m.ArmCrashAt(kind, points[w.Choose(len(points))], 1)
	case 5:
		w.Net().Isolate(m.Name())
	case 6:
		w.Net().Partition(m.Name(), other)
	case 7:
		w.Net().Break(m.Name(), other)
	case 8:
		m.freeze(w.Duration(0, 4*time.Second))
	case 9:
		const rate = 50_000
		m.SetFaults(sim.FaultPlan{
			WriteEIO: rate, ShortWrite: rate, NoSpace: rate, SyncEIO: rate, SyncLost: rate,
			Only: func(path string) bool { return strings.Contains(path, DirName) },
		})
	case 10:
		m.broken = true
	case 11:
		r.change(group, func(p *Placement) { p.Preferred = other })
	case 12:
		if m.up() {
			m.stop()
		}
	case 13:
		d := w.Duration(0, 2*stallTimeout)
		for _, m := range r.members {
			m.freeze(d)
		}
	case 14:
		m.full = !m.full
	}
}

// lose destroys, disables or moves one copy. The groups must be settled.
func (r *rig) lose() {
	w := r.w
	group := w.Choose(testGroups)
	m := r.members[w.Choose(len(names))]
	if w.Chance(1, 2) {
		m = r.leader(group)
	}
	loss := w.Choose(6)
	w.Logf("EVENT loss %d strikes %s", loss, m.Name())
	switch loss {
	case 0, 1:
		m.destroy(m.Wipe)
	case 2:
		m.toys[group].damaged = m.up() && m.node.ID(group) != 0
	case 3:
		r.move(group, w.Choose(3))
		if w.Chance(1, 2) {
			r.e.Sleep(w.Duration(0, electionTimeout))
			r.takeBack(group, w.Choose(3))
		}
	case 4: // as when a consume finds the damage
		if m.up() && m.node.ID(group) != 0 {
			m.toys[group].damaged = true
			m.node.RequestFill(group, ErrDamaged)
		}
	case 5:
		m.replicaFull[group] = m.up() && m.node.ID(group) != 0
	}
}

func storm(r *rig) {
	r.faulty = true
	r.produce()
	for range 20 {
		if r.settled() && r.w.Chance(2, 3) {
			r.lose()
		} else {
			r.strike()
		}
		r.e.Sleep(r.w.Duration(0, []time.Duration{tick, electionTimeout, 5 * electionTimeout}[r.w.Choose(3)]))
		if r.w.Chance(1, 2) {
			r.bootAll()
		}
		if r.w.Chance(1, 3) {
			r.heal()
			r.e.Sleep(r.w.Duration(0, 4*time.Second))
		}
	}
	r.faulty = false
}

func TestStorm(t *testing.T) {
	seeds := testsize.Pick[uint64](3, 30, 100, 10_000)
	events, committed := map[EventKind]int{}, 0
	for i := range seeds {
		seed := testsize.Seed() + i
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := simulate(t, seed, sim.Policy{Kind: sim.Swarm}, storm)
			for kind, count := range r.events { // order-free: sums
				events[kind] += count
			}
			committed += len(r.committed[0])
		})
	}
	t.Log(committed, "commits in group 0;", events)
}

// The library draws its election timeouts from crypto/rand. They must have no effect.
func TestSameSeedGivesSameRun(t *testing.T) {
	for i := range testsize.Pick[uint64](1, 2, 4, 200) {
		run := func() uint64 {
			return simulate(t, testsize.Seed()+i, sim.Policy{Kind: sim.Swarm}, storm).w.Hash()
		}
		require.Equal(t, run(), run())
	}
}
