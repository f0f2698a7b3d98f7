package move_test

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/move"
	"narad/cluster/node"
	"narad/engine"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
	"narad/sim"
)

// stride returns the distance between tested steps, given the distance at size Long.
func stride(n int) int { return testsize.Pick(6*n, 3*n, n, 1) }

// A step is a file operation, on the source or target, that modifies a path matching ofAMove.
var ofAMove = regexp.MustCompile(`owned|\.(incoming|old|spare|aside)-|topics/t$|p00000$`)

// atStep crashes the victim, if any, at the n-th step from now, and runs also, if set, at that
// step. The returned function stops counting and reports whether the step was reached.
func (s *stage) atStep(n int, victim *member, kind sim.CrashKind, also func(at *member)) (injected func() bool) {
	over := false
	for _, m := range []*member{s.source, s.target} {
		for _, op := range []sim.Op{sim.OpCreate, sim.OpWrite, sim.OpSync, sim.OpSyncDir, sim.OpRename, sim.OpRemove} {
			m.Machine.AimCrash(kind, op, func(path string) bool {
				if over || n == 0 || !ofAMove.MatchString(path) {
					return false
				}
				switch n--; {
				case n > 0:
					return false
				case also != nil:
					also(m)
				case victim != m && kind == sim.PowerFailure:
					victim.Machine.PowerLoss()
				case victim != m:
					victim.Machine.CrashProcess()
				}
				return victim == m
			})
		}
	}
	return func() bool { over = true; return n == 0 }
}

// load produces and consumes on a node until stop is called. stands reports whether an ack that
// just succeeded must be durable.
func (s *stage) load(m *member, stands func() bool) (stop func()) {
	stopped, clients := false, s.World.Env().NewGroup()
	clients.Go("producer", func() {
		for ; !stopped; s.Sleep(15 * time.Millisecond) {
			s.produce(m, 1)
		}
	})
	clients.Go("consumer", func() {
		for ; !stopped; s.Sleep(15 * time.Millisecond) {
			if d := s.take(m, 50*time.Millisecond); d != nil && s.ack(m, d) == nil && stands() {
				s.final[nameOf(d)] = true
			}
		}
	})
	return func() { stopped = true; clients.Wait() }
}

// fault is the failure injected at one step.
type fault struct {
	victim  string // source, target or leader
	failure string // kill, power, cut, or disk (the active machine's next file operation fails)
	away    time.Duration
}

const (
	brief   = time.Second
	long    = cluster.DeadAfter + move.PromoteAfter + 20*time.Second
	forever = long + time.Second
)

// INV-30, S-44: the source, target or leader fails at each step of a move under load, and returns
// soon, late or never.
func TestFailureAtEveryStep(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	faults := []fault{{"target", "disk", brief}}
	for _, victim := range []string{"source", "target", "leader"} {
		faults = append(faults, fault{victim, "kill", brief}, fault{victim, "power", brief}, fault{victim, "cut", 8 * brief},
			fault{victim, "power", forever})
	}
	faults = append(faults, fault{"source", "power", long}, fault{"source", "cut", long}, fault{"target", "power", long})
	outcomes := map[string]int{}
	for i, b := range faults {
		every := stride(7)
		if b.away >= long {
			every = stride(17)
		}
		for step, outcome := 1+i%every, ""; outcome != "not struck" && !t.Failed(); step += every {
			outcome = "not struck" // in case -run filters the subtest out
			t.Run(fmt.Sprintf("%s_%s_%v/%d", b.victim, b.failure, b.away, step), func(t *testing.T) {
				run(t, uint64(i), func(s *stage) { outcome = s.injectFault(b, step) })
			})
			outcomes[outcome]++
		}
	}
	t.Log(outcomes)
	if !testsize.AtLeast(testsize.Long) {
		return // a sparser sample may miss an outcome
	}
	for _, outcome := range []string{"flipped", "called off", "promoted", "promoted for ever", "the owner is away"} {
		require.Positive(t, outcomes[outcome], outcome)
	}
}

func (s *stage) injectFault(b fault, step int) (outcome string) {
	victim := map[string]*member{"source": s.source, "target": s.target, "leader": s.leader}[b.victim]
	client := s.Others(victim, s.source)[0]
	s.store(10)
	s.settle(s.source, 2)
	s.Sleep(2 * time.Second) // these acks are durable
	injected := s.arm(b, victim, step)
	s.source.Go(func(n *node.Node) { n.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0)}) })() // a lease stays open
	stop := s.load(client, func() bool { return victim != s.source && s.owner() == s.source && b.failure != "disk" })
	s.leader.Go(func(n *node.Node) {
		n.Store().Propose(func(*metastore.State) (metastore.Change, error) {
			return metastore.SetTarget(s.place(), s.target.ID), nil
		})
	})
	s.Sleep(400 * time.Millisecond)
	stop()
	if s.Sleep(time.Second); !injected() {
		return "not struck"
	}
	s.Sleep(b.away)
	if b.away == forever {
		return s.continueWithout(victim)
	}
	if s.World.Net().Heal(); !victim.Machine.Process().Alive() {
		victim.Start()
	}
	s.end()
	s.Sleep(3 * time.Second)
	powerOff(s.owner()) // nothing may depend on unsynced data
	s.owner().Start()
	s.produce(client, 2)
	s.drain()
	return s.requireOrder()
}

func (s *stage) arm(b fault, victim *member, step int) (injected func() bool) {
	switch b.failure {
	case "kill":
		return s.atStep(step, victim, sim.ProcessCrash, nil)
	case "power":
		return s.atStep(step, victim, sim.PowerFailure, nil)
	case "cut":
		return s.atStep(step, nil, 0, func(*member) { s.World.Net().Isolate(victim.ID) })
	}
	return s.atStep(step, nil, 0, func(at *member) { at.Machine.AimFault(sim.FailRetryable, sim.OpAny, ofAMove.MatchString) })
}

// requireOrder requires that only the owner has the partition, and returns the move's outcome.
func (s *stage) requireOrder() (outcome string) {
	s.awaitDirs(s.owner(), "p00000")
	switch a := s.assignment(); {
	case !a.Copied:
		s.awaitDirs(s.target)
		return "called off"
	case a.TruncatedIn == 0:
		s.awaitDirs(s.source)
		return "flipped"
	}
	s.awaitDirs(s.source, "p00000.aside-0")
	return "promoted"
}

func (s *stage) continueWithout(victim *member) (outcome string) {
	if s.owner() == victim {
		if victim == s.source {
			require.Equal(s.T, "source_dead_copy_behind", work(s.target).Moves[0].Blocked)
		}
		return "the owner is away"
	}
	require.Empty(s.T, s.assignment().Target)
	outcome = "done without it"
	if s.assignment().TruncatedIn > 0 { // FAIL-27: only records past the end of the copy are lost
		end := s.Quorum.State().Common(metastore.PartitionEpoch{Topic: "t"})
		require.GreaterOrEqual(s.T, end, int64(10))
		s.accepted, outcome = s.accepted[:end], "promoted for ever"
	}
	s.produce(s.owner(), 2)
	s.drain()
	return outcome
}
