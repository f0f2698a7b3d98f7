package quorum_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/internal/metastore"
	"narad/internal/metastore/metastoretest"
	"narad/sim"
	"narad/sim/quorum"
)

// lab simulates three voters, the first of which is the leader.
type lab struct {
	*sim.World
	t        *testing.T
	q        *quorum.Quorum
	machines [3]*sim.Machine
	stores   [3]*quorum.Store
}

func run(t *testing.T, seed uint64, body func(*lab)) {
	l := &lab{World: sim.New(sim.Options{Seed: seed, Watchdog: -1}), t: t}
	for i := range l.machines {
		l.machines[i] = l.Machine(fmt.Sprint("n", i), sim.MachineConfig{})
	}
	l.q = quorum.New(l.World, l.machines[:]...)
	l.Go("test", func() {
		for i := range l.machines {
			l.boot(i)
		}
		require.NoError(t, l.stores[1].TransferLeadership())
		l.rest()
		body(l)
		l.Stop()
	})
	require.NoError(t, l.Run(time.Hour))
}

func (l *lab) rest() { l.Env().Sleep(5 * time.Second) }

func (l *lab) boot(i int) {
	l.machines[i].Boot(func(*env.Env) { l.stores[i] = l.q.Open(l.machines[i]) })
	l.rest()
}

func (l *lab) enrol(i int) {
	self := l.stores[i].Self()
	require.NoError(l.t, l.stores[i].Propose(func(*metastore.State) (metastore.Change, error) {
		return metastore.PutMember(metastore.Member{ID: self.Node, Volume: self.Volume}), nil
	}))
	l.rest()
	require.NoError(l.t, l.stores[i].Ready())
}

func (l *lab) create(i int, name string) error {
	return l.stores[i].Create(metastoretest.Topic(name, 1))
}

func (l *lab) shows(i int, name string) bool {
	_, found := l.stores[i].Get(name)
	return found
}

// bridge lets ordinary goroutines use a store that runs in the simulator.
type bridge struct {
	*metastore.Replica
	close func() error
}

func (b bridge) Close() error { return b.close() }

func TestContractAtAFollower(t *testing.T) {
	metastoretest.Run(t, func(t *testing.T) func() metastore.Store {
		jobs, ended := make(chan func(*lab)), make(chan bool)
		go func() {
			defer close(ended)
			run(t, 1, func(l *lab) {
				for job := range jobs {
					job(l)
				}
			})
		}()
		t.Cleanup(func() { close(jobs); <-ended })
		inWorld := func(job func(*lab) error) error {
			result := make(chan error)
			jobs <- func(l *lab) { result <- job(l) }
			return <-result
		}
		return func() metastore.Store {
			var s *quorum.Store
			replica := metastore.NewReplica(func(plan metastore.Plan) error {
				return inWorld(func(*lab) error { return s.Propose(plan) })
			})
			require.NoError(t, inWorld(func(l *lab) error {
				l.machines[1].CrashProcess()
				l.boot(1)
				s = l.stores[1]
				replica.Publish(s.State())
				s.Watch(func() { replica.Publish(s.State()) })
				return s.Ready()
			}))
			return bridge{replica, func() error { return inWorld(func(*lab) error { return s.Close() }) }}
		}
	})
}

func TestAMinorityKeepsItsOldState(t *testing.T) {
	run(t, 1, func(l *lab) {
		require.NoError(t, l.create(0, "old"))
		l.Net().Isolate("n0")
		require.NoError(t, l.create(1, "new"))
		require.ErrorIs(t, l.stores[0].Confirm(), metastore.ErrNoLeader)
		l.machines[0].PowerLoss()
		l.boot(0)
		require.Error(t, l.stores[0].Ready())
		require.True(t, l.shows(0, "old"))
		require.False(t, l.shows(0, "new"))
		l.Net().Heal()
		require.NoError(t, l.stores[0].Confirm())
		require.True(t, l.shows(0, "new"))
	})
}

func TestUncertainChangeCommitsLateOrNever(t *testing.T) {
	made := map[bool]int{}
	for seed := range uint64(20) {
		run(t, seed, func(l *lab) {
			l.q.Trip = sim.Range{Min: 100 * time.Millisecond}
			l.Go("cut", func() {
				l.Env().Sleep(150 * time.Millisecond)
				l.Net().Isolate("n0")
			})
			if errors.Is(l.create(0, "a"), metastore.ErrUncertain) {
				l.rest()
				made[l.shows(1, "a")]++
			}
		})
	}
	require.Len(t, made, 2)
}

func TestAnEmptyVolumeHasNoVote(t *testing.T) {
	run(t, 1, func(l *lab) {
		require.NoError(t, l.create(0, "a"))
		old := l.stores[1].Self()
		l.machines[0].CrashProcess()
		l.machines[1].CrashProcess()
		l.machines[1].Wipe()
		l.boot(1)
		require.Empty(t, l.q.Leader())
		require.False(t, l.shows(1, "a"))
		l.boot(0)
		require.True(t, l.shows(1, "a"))
		require.NotContains(t, l.q.Servers(), old)
		require.False(t, l.stores[1].Self().Voter)
		l.enrol(1)
		require.True(t, l.stores[1].Self().Voter)
	})
}

func TestTheLeaderLeaves(t *testing.T) {
	run(t, 1, func(l *lab) {
		require.ErrorIs(t, l.stores[1].RemoveServer("n0"), metastore.ErrNoLeader)
		require.NoError(t, l.stores[0].TransferLeadership())
		require.Equal(t, "n1", l.q.Leader())
		require.NoError(t, l.stores[1].RemoveServer("n0"))
		require.Len(t, l.stores[2].Servers(), 2)
		l.rest()
		require.False(t, l.stores[0].Self().Voter, "it joins again, and has no member record")
	})
}
