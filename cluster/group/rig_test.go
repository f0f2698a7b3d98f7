package group

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/raft/v3/raftpb"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/env"
	"narad/sim"
	"narad/wal"
)

const testGroups = 2

var names = []string{"a", "b", "c", "d"}

// rig is a simulated cluster with a toy metastore. Its checks run all the time.
type rig struct {
	w       *sim.World
	e       *env.Env // the outer world's
	members []*member
	tail    int
	faulty  bool // the state machines and the metastore misbehave too

	placements []Placement   // replaced, never modified
	history    [][]Placement // its earlier values
	events     map[EventKind]int
	terms      map[[3]uint64]*member
	lastTerm   [testGroups]uint64 // the highest in which a state machine has led

	messages  [testGroups][]byte // the longest log that any replica has applied
	proposed  int
	decided   map[string]bool // the messages that a leader has appended or rejected
	committed [testGroups][]int
	refused   []int // with an error that promises that they are in no log
	unknown   int
	producing bool
}

type member struct {
	*sim.Machine
	r      *rig
	node   *Node // nil until it has started
	calls  *rpc.Endpoint
	toys   [Count]*toy
	broken bool  // Apply, Fill and Discard fail
	cause  error // why Apply, Fill and Verify do; nil means errToy
	full   bool
	// As in Options. restored takes effect at the next boot.
	latched, restored bool
	before            *Node // the last run's, unless the disk has been tampered with

	cannotLead   bool
	unreadable   bool // only Probe fails
	onProbe      func(t *toy)
	untilFailure int    // see [toy.stumbles]
	owed         string // the method that has failed there, until it is called again

	// replicaFull marks those that can store nothing until they are trimmed or discarded.
	replicaFull [testGroups]bool
	// emptied is when a fill, a discard or the loss of the volume last took each copy away.
	emptied [testGroups]env.Instant
	// quarantined has the messages that were set aside, and have not been removed.
	quarantined [testGroups][]byte
	// slept is rig.lastTerm as of the end of the member's last long freeze.
	slept [testGroups]uint64
}

// simulate runs a test against founded groups on a, b and c, and then [rig.verify].
func simulate(t *testing.T, seed uint64, policy sim.Policy, test func(r *rig)) *rig {
	t.Helper()
	o := sim.Options{Seed: seed, Policy: policy, Watchdog: -1}
	if os.Getenv("NARAD_GROUP_LOG") != "" {
		o.Log = os.Stdout
	}
	w := sim.New(o)
	r := &rig{
		w: w, e: w.Env(), tail: []int{1, 2000, 1 << 20}[seed%3],
		events: map[EventKind]int{}, terms: map[[3]uint64]*member{}, decided: map[string]bool{},
	}
	for i, name := range names {
		machine := w.Machine(name, sim.MachineConfig{WallOffset: time.Duration(i) * time.Hour})
		r.members = append(r.members, &member{Machine: machine, r: r})
	}
	for range testGroups {
		wanted := []Replica{{Member: "a"}, {Member: "b"}, {Member: "c"}}
		r.placements = append(r.placements, Placement{Version: 1, Wanted: wanted})
	}
	finished := false
	w.Go("test", func() {
		r.awaitBoot()
		r.awaitConverged()
		test(r)
		r.verify()
		finished = true
		w.Stop()
	})
	require.NoError(t, w.Run(time.Hour), "seed %d", seed)
	require.True(t, finished, "seed %d", seed)
	return r
}

func (r *rig) check(ok bool, format string, args ...any) {
	if !ok {
		r.w.Fail(fmt.Errorf("at %v: %s", time.Duration(r.w.Now()), fmt.Sprintf(format, args...)))
	}
}

func (r *rig) member(name string) *member { return r.members[slices.Index(names, name)] }

func (m *member) up() bool { return m.node != nil && m.Process().Alive() }

func (r *rig) bootAll() {
	for _, m := range r.members {
		if m.Process() == nil || !m.Process().Alive() {
			m.node = nil
			m.Boot(m.main)
		}
	}
}

func (r *rig) awaitBoot() {
	r.await("all to boot", time.Minute, func() bool {
		r.bootAll()
		return !slices.ContainsFunc(r.members, func(m *member) bool { return !m.up() })
	})
}

// heldNet makes posts wait for a flush, as they do over TCP.
type heldNet struct{ env.Net }

type heldSession struct{ env.Session }

func (heldSession) Ready(int) bool { return false }

func (n heldNet) Dial(node, addr string, until env.Instant) (env.Session, error) {
	s, err := n.Net.Dial(node, addr, until)
	if err != nil {
		return nil, err
	}
	return heldSession{s}, nil
}

func (m *member) main(e *env.Env) {
	r := m.r
	dir, err := e.FS().OpenRoot("data", true)
	if err != nil {
		return
	}
	toys, err := e.FS().OpenRoot("toys", true) // apart, so that its syncs do not help the WAL
	for i := 0; i < Count && err == nil; i++ {
		m.toys[i] = &toy{m: m, dir: toys, group: i, hooks: map[string]func(){}, calls: map[string]int{}}
		err = m.toys[i].load()
	}
	if err != nil {
		return
	}
	m.calls = rpc.New(rpc.Options{Env: e, Net: heldNet{m.Net()}, Addr: func(name string) string {
		r.check(name != m.Name(), "%s dials itself", name)
		return name
	}})
	n := New(Options{
		Env: e, Dir: dir, Self: m.Name(), Calls: m.calls, TailBytes: r.tail,
		WAL:     wal.Options{SegmentBytes: 8 << 10},
		Machine: func(group int) StateMachine { return m.toys[group] },
		Full:    func() bool { return m.full || slices.Contains(m.replicaFull[:], true) },
		Latched: func() bool { return m.latched }, Restored: m.restored,
		Event: func(e Event) {
			r.events[e.Kind]++
			r.w.Logf("EVENT %+v", e)
			r.check(!r.faulty || !errors.Is(e.Err, errLogLost), "a log was damaged by no fault: %v", e.Err)
			routine := errors.Is(e.Err, ErrClosed) || errors.Is(e.Err, errMoved)
			r.check(!routine, "a stop or a move is reported as an error: %v", e.Err)
			if e.Kind == Filled || e.Kind == Founded { // the log cannot bring the state back
				r.check(!m.toys[e.Group].dirty, "%s relies on a state that is not durable", m.Name())
			}
			if e.Kind == Founded && e.Group == 0 {
				r.check(m.owed == "", "%s founds its group although %s has failed", m.Name(), m.owed)
			}
		},
	})
	m.calls.Serve()
	for n.Start() != nil {
		e.Sleep(time.Second)
	}
	m.checkRecovery(n)
	r.check(n.ID(0) == 0, "an ID is reported before the placement could show it to be obsolete")
	m.node, m.before = n, n
	if r.faulty && r.w.Chance(1, 4) { // the metastore's replica restarts behind what it had shown
		n.Place(names, r.history[r.w.Choose(len(r.history))])
		e.Sleep(r.w.Duration(0, 3*time.Second))
	}
	for !n.closed {
		placements := r.placements
		if r.faulty && r.w.Chance(1, 10) {
			e.Sleep(r.w.Duration(0, 3*time.Second))
		}
		n.Place(names, placements)
		for g := range testGroups {
			r.report(g, m.Name(), n.ID(g), n.Status(g))
		}
		e.Sleep(tick)
	}
}

// checkRecovery compares the replayed logs with what the last run took to be durable.
func (m *member) checkRecovery(n *Node) {
	for g := 0; g < testGroups && m.before != nil; g++ {
		old, l := m.before.groups[g].log, n.groups[g].log
		witnessed := bytes.Contains(m.toys[g].Messages, m.toys[g].expected)
		m.r.check(witnessed || l.state.NeedsFill, "a witness is ahead of an intact state (G4)")
		if old.state.ID != l.state.ID {
			m.r.check(old.state.ID == 0 || m.before.groups[g].obsolete() != nil, "a restart lost a replica")
			continue
		}
		m.r.check(l.state.Term >= old.state.Term, "a restart lost a term")
		if l.state.Term > old.state.Term {
			continue
		}
		m.r.check(old.state.Vote == 0 || l.state.Vote == old.state.Vote, "a restart lost a vote")
		was, _ := old.Term(old.last())
		is, _ := l.Term(old.last())
		kept := is == was || old.last() < l.start
		m.r.check(kept || was < old.state.Term, "a restart lost entry %d", old.last())
	}
}

// change edits a group's placement.
func (r *rig) change(group int, edit func(p *Placement)) {
	r.history = append(r.history, r.placements)
	r.placements = slices.Clone(r.placements)
	p := &r.placements[group]
	p.Version++
	p.Wanted, p.Leaving = slices.Clone(p.Wanted), slices.Clone(p.Leaving)
	edit(p)
	r.w.Logf("EVENT group %d is placed %+v", group, *p)
}

// report does the metastore's part: it records IDs, founds groups and releases leaving replicas.
func (r *rig) report(group int, name string, id uint64, s Status) {
	p := r.placements[group]
	if s.Converged && s.Version == p.Version && len(p.Leaving) > 0 {
		for _, w := range p.Wanted {
			votes := func(s ReplicaStatus) bool { return s.ID == w.ID && s.Voter }
			r.check(slices.ContainsFunc(s.Replicas, votes), "it is settled before %s votes", w.Member)
		}
		r.change(group, func(p *Placement) { p.Leaving = nil })
	}
	i := slices.IndexFunc(p.Wanted, func(w Replica) bool { return w.Member == name })
	if i < 0 || id == 0 || p.Wanted[i].ID == id {
		return
	}
	r.change(group, func(p *Placement) {
		p.Wanted[i].ID = id
		if p.Lineage == 0 && !p.Stranded && !hasID(p.Wanted, 0) {
			p.Lineage, p.Founders = 1, p.Wanted
		}
	})
}

// move gives the seat of a group's i-th replica to the member that has none.
func (r *rig) move(group, i int) {
	r.change(group, func(p *Placement) {
		for _, name := range names {
			if _, seated := p.seat(name); !seated {
				p.Leaving = append(p.Leaving, p.Wanted[i])
				p.Wanted[i] = Replica{Member: name, Since: p.Version}
				return
			}
		}
	})
}

// takeBack swaps a group's leaving replica, if it still has one, with the i-th wanted one.
func (r *rig) takeBack(group, i int) {
	p := r.placements[group]
	if len(p.Leaving) > 0 && !hasID(p.Wanted, 0) {
		r.change(group, func(p *Placement) { p.Wanted[i], p.Leaving[0] = p.Leaving[0], p.Wanted[i] })
	}
}

// leader returns the member that serves a group in the highest term, or nil.
func (r *rig) leader(group int) (leader *member) {
	term := uint64(0)
	for _, m := range r.members {
		if m.up() && m.toys[group].l != nil && m.toys[group].l.Term > term {
			leader, term = m, m.toys[group].l.Term
		}
	}
	return leader
}

func (r *rig) settled() bool {
	for g, p := range r.placements {
		m := r.leader(g)
		if m == nil || len(p.Leaving) > 0 {
			return false
		}
		if s := m.node.Status(g); !s.Converged || s.Version != p.Version || !s.Leader.Live {
			return false
		}
		for _, w := range p.Wanted { // a leader takes a second to notice a loss
			m := r.member(w.Member)
			if !m.up() || m.node.groups[g].log.state.ID != w.ID || m.toys[g].damaged || m.replicaFull[g] {
				return false
			}
		}
	}
	return true
}

func (r *rig) await(what string, limit time.Duration, condition func() bool) {
	for until := r.w.Now().Add(limit); !condition(); r.e.Sleep(tick / 4) {
		if r.w.Now() > until {
			for _, m := range r.members {
				for g := 0; g < testGroups && m.up(); g++ {
					what += fmt.Sprintf("\n%s %d: %+v", m.Name(), g, m.node.Status(g))
				}
			}
			r.check(false, "waited %v in vain for %s\n%+v", limit, what, r.placements)
		}
	}
}

func (r *rig) awaitConverged() { r.await("the groups to settle", 40*time.Second, r.settled) }

// agree checks a replica's messages against all others'.
func (r *rig) agree(t *toy) {
	short, long := t.Messages, r.messages[t.group]
	if len(short) > len(long) {
		short, long = long, slices.Clone(short)
	}
	r.check(bytes.HasPrefix(long, short), "%s disagrees with another replica", t.m.Name())
	r.messages[t.group] = long
}

var errDown = errors.New("the member is down")

// propose proposes a new message through a member, and records the result.
func (r *rig) propose(m *member, group int) error {
	if !m.up() {
		return errDown
	}
	r.proposed++
	id, began, n := r.proposed, r.w.Now(), m.node
	entry := toyEntry{Message: message(id)}
	if r.faulty && r.w.Chance(1, 2000) { // beyond the limits of a frame and of a call of Apply
		entry.Padding = make([]byte, r.w.Choose(applyBytes+frameBytes))
	}
	p := &Proposal{Group: group, Entry: wire.Append(nil, &entry)}
	if m.Process().Call("propose", env.Forever, func() { n.Propose(p) }) != sim.Done {
		return errDown
	}
	switch {
	case p.Err == nil:
		r.committed[group] = append(r.committed[group], id)
		r.check(r.copies(group, id, began) >= 2, "message %d is not on two disks", id)
	case errors.Is(p.Err, ErrUnknown):
		r.unknown++
	default:
		r.refused = append(r.refused, id)
	}
	return p.Err
}

// copies counts the disks on which a message would survive a power loss, and those that may have
// had it since it was proposed.
func (r *rig) copies(group, id int, proposed env.Instant) (count int) {
	for _, m := range r.members {
		paths := append(m.segments(), fmt.Sprint("toys/toy", group))
		if m.emptied[group] >= proposed || slices.ContainsFunc(paths, func(path string) bool {
			b, _ := m.Disk().DurableFile(path)
			return bytes.Contains(b, message(id))
		}) {
			count++
		}
	}
	return count
}

// segments returns the paths of the WAL's segments, oldest first.
func (m *member) segments() (paths []string) {
	_, dir, err := m.Disk().Lookup(m.Disk().Root(), "data/"+DirName)
	if err != nil {
		return nil
	}
	files, _ := m.Disk().List(dir)
	for _, f := range files {
		if _, ok := wal.ParseSegmentName(f.Name); ok {
			paths = append(paths, "data/"+DirName+"/"+f.Name)
		}
	}
	return paths
}

// produce proposes through random members in the background, until verify. The producers keep in
// step, so that one's entry is appended while another's is being committed.
func (r *rig) produce() {
	const period = 157 * time.Millisecond // out of step with the ticks
	r.producing = true
	for i := range 2 * testGroups {
		r.w.Go("producer", func() {
			for r.producing {
				_ = r.propose(r.members[r.w.Choose(len(names))], i%testGroups)
				r.e.Sleep(period - time.Duration(r.w.Now())%period + r.w.Duration(0, tick/20))
			}
		})
	}
}

func (r *rig) heal() {
	r.w.Net().Heal()
	for _, m := range r.members {
		m.ClearFaults()
		m.Disarm()
		m.broken, m.full, m.latched = false, false, false
	}
	r.bootAll()
}

// freeze is Pause with a note for [toy.checkDoubt].
func (m *member) freeze(d time.Duration) {
	const noticeable = 1200 * time.Millisecond // rule 12 of docs/internals/replication.md
	if r := m.r; d > noticeable {
		thaw := r.w.Now().Add(d)
		r.w.Go("thaw", func() {
			r.e.Sleep(thaw.Sub(r.w.Now()) - 1)
			m.slept = r.lastTerm
		})
	}
	m.Pause(d)
}

// sleep holds up the calling task of the member's process.
func (m *member) sleep(d time.Duration) { m.Process().Env().Sleep(d) }

// inspect runs do on the member's replica of group 0, under the node's mutex.
func (m *member) inspect(do func(v *replica)) {
	m.Process().Call("inspect", env.Forever, func() {
		m.node.mu.Lock()
		defer m.node.unlock()
		do(m.node.groups[0].replica)
	})
}

// hear gives a replica a Raft message of a term. It requires the node's mutex.
func (v *replica) hear(from *member, kind pb.MessageType, term uint64, m *pb.Message) {
	m.Type, m.From, m.To, m.Term = &kind, new(from.node.groups[0].log.state.ID), &v.id, &term
	v.receive(from.Name(), &item{Lineage: v.lineage, Message: m})
}

// traffic is what a member has received from another.
type traffic struct {
	frames   int
	messages map[pb.MessageType]int // of group 0
}

// tap counts what the member receives from another from now on.
func (m *member) tap(from *member) *traffic {
	t := &traffic{messages: map[pb.MessageType]int{}}
	class, receive := m.calls.Handler(wire.OpGroupFrame)
	m.calls.Handle(wire.OpGroupFrame, class, func(request *rpc.Request) (wire.Message, error) {
		if request.Peer == from.Name() {
			var f frame
			m.r.check(request.Decode(&f) == nil, "a frame is malformed")
			t.frames++
			for _, it := range f.Items {
				if it.Kind == itemRaft && it.Group == 0 {
					t.messages[it.Message.GetType()]++
				}
			}
		}
		return receive(request)
	})
	return t
}

// destroy stops a member and tampers with its disk.
func (m *member) destroy(tamper func()) {
	m.PowerLoss()
	m.before = nil
	for g := range testGroups {
		m.emptied[g] = m.r.w.Now()
	}
	tamper()
}

// stop stops a member gracefully, and reports whether it handed everything over.
func (m *member) stop() (resigned bool) {
	n, calls, p := m.node, m.calls, m.Process()
	p.Call("stop", env.Forever, func() {
		resigned = n.Resign(p.Env().Now().Add(3 * time.Second))
		_ = n.Close()
		calls.Close()
	})
	m.r.check(p.WaitUntil(m.r.w.Now().Add(time.Minute)), "a task outlives Close")
	return resigned
}

// verify heals the cluster. It must then settle, commit, and hold each message as promised.
func (r *rig) verify() {
	r.heal()
	r.awaitBoot()
	for g := range testGroups {
		r.await("a commit", time.Minute, func() bool { return r.propose(r.members[3], g) == nil })
	}
	r.producing = false
	r.e.Sleep(2 * proposeTimeout)
	r.await("the replicas to be equal", time.Minute, func() bool {
		for g, p := range r.placements {
			for _, m := range r.members {
				var want toyState
				if _, seated := p.seat(m.Name()); seated && r.leader(g) != nil {
					want = r.leader(g).toys[g].toyState
					want.Messages = r.messages[g]
				}
				if !bytes.Equal(wire.Append(nil, &want), wire.Append(nil, &m.toys[g].toyState)) {
					return false
				}
			}
		}
		return r.settled()
	})
	for g, messages := range r.messages {
		r.await("the leader's doubt to end", electionTimeout, func() bool {
			m := r.leader(g)
			return m != nil && !m.doubts(m.toys[g].l)
		})
		stored := map[string]bool{}
		for m := range slices.Chunk(messages, messageSize) {
			r.check(!stored[string(m)], "message %q is stored twice", m)
			stored[string(m)] = true
		}
		for _, id := range r.committed[g] {
			r.check(stored[string(message(id))], "message %d was committed and is lost", id)
		}
		for _, id := range r.refused {
			r.check(!stored[string(message(id))], "message %d was refused and is stored", id)
		}
	}
}
