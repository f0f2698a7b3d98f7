package move_test

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/node"
	"narad/engine"
	"narad/engine/event"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/simcluster"
)

type member = simcluster.Member

const visibility = 3 * time.Second

// stage is a cluster with a single-partition topic t. The leader is neither source nor target.
// Every script checks that only the owner grants leases (MOV-13, INV-30).
type stage struct {
	*simcluster.Cluster
	source, target, leader *member

	rate     int64           // for nodes started from now on
	segment  int64           // likewise; 0 means 4096 bytes
	made     int             // number of messages produced
	accepted []string        // names of the accepted messages
	acked    map[string]bool // the ack was sent
	final    map[string]bool // the ack must be durable
	onEvent  func(*member, engine.Event)
	doubtful bool // the target's changes are applied, but return an error
}

func run(t testing.TB, seed uint64, script func(s *stage)) {
	t.Helper()
	runAt(t, seed, 0, script)
}

func runAt(t testing.TB, seed uint64, rate int64, script func(s *stage)) {
	t.Helper()
	spec := engine.TopicSpec{Name: "t", Partitions: 1, Visibility: visibility, Retention: 61 * time.Minute}
	runWith(t, seed, rate, spec, script)
}

func runWith(t testing.TB, seed uint64, rate int64, spec engine.TopicSpec, script func(s *stage)) {
	t.Helper()
	s := &stage{rate: rate, acked: map[string]bool{}, final: map[string]bool{}}
	simcluster.Run(t, simcluster.Config{Seed: seed, Options: s.options}, func(c *simcluster.Cluster) {
		s.Cluster = c
		c.Members[0].Create(spec)
		for s.source = s.owner(); c.Leader() == s.source; c.Sleep(time.Second) {
			c.Quorum.Depose()
		}
		s.leader = c.Leader()
		s.target = c.Others(s.source, s.leader)[0]
		script(s)
	})
}

func (s *stage) options(m *member, o *node.Options) {
	o.Engine.SegmentBytes, o.Move.Rate = cmp.Or(s.segment, 4096), s.rate
	o.Engine.LedgerEntries = 8
	o.Store = doubtfulStore{o.Store, func() bool { return s.doubtful && m == s.target }}
	record := o.Engine.Listener
	o.Engine.Listener = func(v engine.Event) {
		record(v)
		if v, ok := v.(event.Leased); ok && v.Key.Topic == "t" && s.assignment().Volume != s.Quorum.Volume(m.Machine) {
			s.World.Fail(fmt.Errorf("%s gives a lease, and the owner is %s", m.ID, s.owner().ID))
		}
		if s.onEvent != nil {
			s.onEvent(m, v)
		}
	}
}

// doubtfulStore can lose the response to a change.
type doubtfulStore struct {
	metastore.Replicated
	doubts func() bool
}

func (s doubtfulStore) Propose(plan metastore.Plan) error {
	err := s.Replicated.Propose(plan)
	if err == nil && s.doubts() {
		return metastore.ErrUncertain
	}
	return err
}

func (s *stage) owner() *member { return s.Owner("t", 0) }

func (s *stage) assignment() metastore.Assignment { return s.Quorum.State().Placement("t").Of(0) }

func (s *stage) place() metastore.PartitionEpoch {
	t, _ := s.Quorum.State().Topic("t")
	return metastore.PartitionEpoch{Topic: "t", Incarnation: t.ID, Epoch: s.assignment().Epoch}
}

func (s *stage) propose(c metastore.Change) error {
	return s.Leader().Try(func(n *node.Node) error {
		return n.Store().Propose(func(*metastore.State) (metastore.Change, error) { return c, nil })
	})
}

func (s *stage) begin(to *member) {
	require.NoError(s.T, s.propose(metastore.SetTarget(s.place(), to.ID)))
}

// end waits for the move to end and returns how long that took.
func (s *stage) end() time.Duration {
	s.T.Helper()
	return s.Await("the end of the move", 5*time.Minute, func() bool { return s.assignment().Target == "" })
}

func (s *stage) moveTo(to *member) {
	s.T.Helper()
	s.begin(to)
	s.end()
	require.Equal(s.T, to.ID, s.owner().ID)
}

// once runs do at the next file operation of the given kind whose path has the given suffix.
func once(m *member, op sim.Op, ending string, do func()) {
	m.Machine.AimCrash(sim.ProcessCrash, op, func(path string) bool {
		if now := do; now != nil && strings.HasSuffix(path, ending) {
			do = nil
			now()
		}
		return false
	})
}

// beginUntil starts the move and returns once do has run at the given file operation on the target.
func (s *stage) beginUntil(op sim.Op, ending string, do func()) {
	s.T.Helper()
	done := false
	once(s.target, op, ending, func() { done = true; do() })
	s.begin(s.target)
	s.Await("a call to "+ending, time.Minute, func() bool { return done })
}

// whenCopied runs do when the target has a complete copy and the source is still serving.
func (s *stage) whenCopied(do func()) { s.beginUntil(sim.OpOpen, "bounds", do) }

// whenSealed runs do between the final read and the flip.
func (s *stage) whenSealed(do func()) { s.beginUntil(sim.OpCreate, "consumer.ahead.tmp", do) }

func (s *stage) isolate(m *member) func() { return func() { s.World.Net().Isolate(m.ID) } }

// produce produces count messages on m. Seven of them fill a segment.
func (s *stage) produce(m *member, count int) {
	for range count {
		s.made++
		name := fmt.Sprintf("m%d", s.made)
		m.Produce("t", 0, fmt.Sprintf("%-600s", name))
		s.accepted = append(s.accepted, name)
	}
}

// store produces messages on the owner and waits for them to reach the partition.
func (s *stage) store(count int) {
	for range count {
		s.produce(s.owner(), 1)
		s.Sleep(60 * time.Millisecond)
	}
}

func nameOf(d *engine.Delivery) string { return strings.TrimSpace(string(d.Payload)) }

// take consumes one message. It returns nil if there is none.
func (s *stage) take(m *member, wait time.Duration) *engine.Delivery {
	d, err := m.Consume("t", engine.AnyPartition, wait)
	if err != nil {
		return nil
	}
	require.False(s.T, s.final[nameOf(d)], "%s was redelivered after its ack", nameOf(d))
	return d
}

func (s *stage) ack(m *member, d *engine.Delivery) error {
	err := m.Ack(d)
	if !errors.Is(err, engine.ErrLeaseGone) && !errors.Is(err, private.ErrFrozen) {
		s.acked[nameOf(d)] = true
	}
	return err
}

// settle consumes and acks messages. The acks must be durable.
func (s *stage) settle(m *member, count int) {
	for range count {
		d := s.take(m, 5*time.Second)
		require.NotNil(s.T, d)
		require.NoError(s.T, s.ack(m, d))
		s.final[nameOf(d)] = true
	}
}

func (s *stage) missing() []string {
	return slices.DeleteFunc(slices.Clone(s.accepted), func(name string) bool { return s.acked[name] })
}

// drain consumes on the owner until every accepted message is acked and no more arrive. It returns
// the number of deliveries.
func (s *stage) drain() (count int) {
	s.T.Helper()
	for until := s.World.Now().Add(time.Minute); ; s.Sleep(time.Millisecond) {
		if d := s.take(s.owner(), visibility+2*time.Second); d != nil {
			count++
			_ = s.ack(s.owner(), d)
		} else if len(s.missing()) == 0 {
			return count
		}
		require.Less(s.T, s.World.Now(), until, "not delivered: %v", s.missing())
	}
}

// dirs lists the topic's subdirectories on a member.
func dirs(m *member) (names []string) {
	d := m.Machine.Disk()
	if _, dir, err := d.Lookup(d.Root(), "data/topics/t"); err == nil {
		entries, _ := d.List(dir)
		for _, e := range entries {
			if e.Dir {
				names = append(names, e.Name)
			}
		}
	}
	return names
}

// awaitDirs waits until the topic's subdirectories on a member are exactly want.
func (s *stage) awaitDirs(m *member, want ...string) {
	s.T.Helper()
	for until := s.World.Now().Add(time.Minute); s.World.Now() < until && !slices.Equal(dirs(m), want); {
		s.Sleep(100 * time.Millisecond)
	}
	require.Equal(s.T, want, dirs(m), m.ID)
}

func work(m *member) (w cluster.Work) {
	m.Do(func(n *node.Node) { w = n.Status().Work })
	return w
}

func powerOff(m *member) {
	m.Machine.PowerLoss()
	m.Machine.Process().Wait()
}

// entered counts the times that the partition entered a phase on a member.
func entered(m *member, phase event.Phase) (n int) {
	for _, v := range simcluster.EventsOf[event.PhaseChanged](m) {
		if v.To == phase {
			n++
		}
	}
	return n
}
