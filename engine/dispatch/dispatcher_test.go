package dispatch

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/record"
	"narad/internal/statefile"
	"narad/segment"
	"narad/sim"
	"narad/wal"
)

// The window grows with the number of destinations, and always has room for four full queues.
func TestLimits(t *testing.T) {
	for _, c := range []struct{ option, queues, window, each int }{
		{0, 1, 16384, 4096},
		{0, 256, 16384, 4096},
		{0, 512, 32768, 8192},
		{0, 5000, 65536, 16384},
		{100, 5000, 100, 25},
		{1, 1, 1, 1},
	} {
		d := &Dispatcher{opts: Options{Window: c.option}, all: make([]*sendQueue, c.queues)}
		window, each := d.limits()
		require.Equal(t, []int{c.window, c.each}, []int{window, each}, "%+v", c)
	}
}

// target is an in-memory destination.
type target struct {
	rig       *rig
	at        Address
	awaited   bool
	takes     time.Duration // commit latency
	failing   error
	mute      bool   // commits store their records but return an error
	responded func() // if set, runs after each successful commit
	reach     Reach
	owner     string
	offered   int // records across all attempts
	gathering int
	batches   []int // the sizes of all commits but probes
	got       []segment.Record
}

func (d *target) Address() Address         { return d.at }
func (d *target) Awaited(env.Instant) bool { return d.awaited }
func (d *target) Gathering(by int)         { d.gathering += by }
func (d *target) Owner() string            { return d.owner }
func (d *target) Reach() Reach             { return d.reach }

func (d *target) Find(records []segment.Record) (had []segment.Stored, err error) {
	for _, r := range records {
		same := func(got segment.Record) bool { return got.Origin == r.Origin }
		if i := slices.IndexFunc(d.got, same); i >= 0 {
			had = append(had, segment.Stored{Origin: r.Origin, Offset: int64(i)})
		}
	}
	return had, d.failing
}

func (d *target) Commit(records []segment.Record) (segment.CommitResult, error) {
	d.offered += len(records)
	if len(records) > 0 {
		d.batches = append(d.batches, len(records))
	}
	d.rig.inside++
	d.rig.peak = max(d.rig.peak, d.rig.inside)
	d.rig.env.Sleep(d.takes)
	d.rig.inside--
	had, err := d.Find(records)
	if err != nil {
		return segment.CommitResult{}, err
	}
	receipt := segment.CommitResult{Had: had, Base: int64(len(d.got))}
	for _, r := range segment.Without(records, had) {
		r.Payload = slices.Clone(r.Payload)
		d.got = append(d.got, r)
	}
	if d.mute {
		return segment.CommitResult{}, errors.New("no response")
	}
	if d.responded != nil {
		d.responded()
	}
	return receipt, nil
}

func (d *target) payloads() (got []string) {
	for _, r := range d.got {
		got = append(got, string(r.Payload))
	}
	return got
}

// rig is a dispatcher between a real WAL on a simulated disk and in-memory destinations.
type rig struct {
	t       *testing.T
	env     *env.Env
	machine *sim.Machine
	log     *wal.Log
	d       *Dispatcher
	targets map[Address]*target
	deleted map[string]bool // incarnations
	inside  int             // running commits, and their peak
	peak    int
	// partitions is the count that the router reports. Zero disables rerouting.
	partitions int32
	files      int         // Options.Files at the next start
	event      func(Event) // Options.Event at the next start
	// ends is the clean mark's list of spill logs at the next start.
	ends []statefile.SpillEnd
}

func (r *rig) Partitions(Address) int32 { return r.partitions }

func (r *rig) Route(a Address) (Destination, error) {
	if d := r.targets[a]; d != nil {
		return d, nil
	}
	if r.deleted[string(a.Incarnation)] {
		return nil, fmt.Errorf("%w: %s", ErrDiscard, a.Incarnation)
	}
	if a.Topic == "later" {
		return nil, ErrLater
	}
	return nil, errors.New("nothing is there yet")
}

func withRig(t *testing.T, script func(r *rig)) {
	w := sim.New(sim.Options{Seed: 1})
	m := w.Machine("n1", sim.MachineConfig{})
	w.Go("script", func() {
		ended := w.Env().NewEvent()
		m.Boot(func(e *env.Env) {
			r := &rig{t: t, env: e, machine: m, targets: map[Address]*target{}, deleted: map[string]bool{}}
			r.start()
			script(r)
			r.d.Stop()
			require.NoError(t, r.log.Close())
			ended.Set()
		})
		ended.Wait()
		w.Stop()
	})
	require.NoError(t, w.Run(time.Hour))
}

func (r *rig) start() {
	root, err := r.env.FS().OpenRoot("data", true)
	require.NoError(r.t, err)
	if r.log == nil {
		require.NoError(r.t, errors.Join(root.Mkdir("ingress"), root.Mkdir("ingress/produce")))
		r.machine.Disk().SyncAll()
	}
	dir, err := root.OpenDir("ingress/produce")
	require.NoError(r.t, err)
	o := Options{Env: r.env, Root: root, Router: r, Bytes: 64 << 20, SegmentBytes: 1 << 20}
	o.Files, o.Event = r.files, r.event
	if r.d = New(o); r.d.FindSpillLogs(r.ends) != nil { // a test may fail one call
		r.d = New(o)
		require.NoError(r.t, r.d.FindSpillLogs(r.ends))
	}
	r.log, err = wal.Open(r.env, dir, wal.Options{OnDurable: r.d.Durable})
	require.NoError(r.t, err)
	r.d.Start(r.log)
}

func to(partition int32) Address { return Address{"t", "1", partition} }

func (r *rig) target(at Address) *target {
	d := &target{rig: r, at: at, awaited: true, takes: time.Millisecond}
	r.targets[at] = d
	return d
}

func (r *rig) send(at Address, payload string) { r.sendMany(at, payload, 1) }

func (r *rig) sendMany(at Address, payload string, n int) {
	p := at.produce()
	p.Payload = []byte(payload)
	_, err := r.log.Append(slices.Repeat([][]byte{record.AppendProduce(nil, p)}, n)...)
	require.NoError(r.t, err)
}

// steadyDisk makes each sync take a millisecond, and other file calls no time.
func (r *rig) steadyDisk() {
	r.machine.SetLatency(sim.Latency{Sync: sim.Range{Min: time.Millisecond, Max: time.Millisecond}})
}

// collect gathers the running dispatcher's events of type E.
func collect[E Event](r *rig) *[]E {
	var all []E
	others := r.d.opts.Event
	r.d.opts.Event = func(v Event) {
		if others != nil {
			others(v)
		}
		if v, ok := v.(E); ok {
			all = append(all, v)
		}
	}
	return &all
}

func (r *rig) checkpoint() uint64 {
	seq, _ := r.log.Checkpoint()
	return seq
}

// At most 16 commits run at a time, and at most one per destination.
func TestCommitSlots(t *testing.T) {
	withRig(t, func(r *rig) {
		retried := r.target(to(40)) // its retry waits for a slot too
		retried.failing = errBroken
		r.sendMany(retried.at, "x", 3)
		for i := range int32(40) {
			r.target(to(i)).takes = 100 * time.Millisecond
		}
		for i := range int32(120) {
			r.send(to(i%40), "x")
		}
		retried.failing = nil
		r.env.Sleep(3 * time.Second)
		require.Equal(t, commitSlots, r.peak)
		for _, d := range r.targets {
			require.Len(t, d.got, 3)
			require.Zero(t, d.gathering)
		}
		require.Equal(t, r.log.Next(), r.checkpoint())
		require.Zero(t, r.d.State().Queued)
	})
}

// Messages for an address with no destination are held, and sent first once it has one. Messages
// for a deleted topic are discarded (WAL-19, WAL-27).
func TestRouting(t *testing.T) {
	withRig(t, func(r *rig) {
		first, held := r.log.Next(), collect[RecordHeld](r)
		r.deleted["0"] = true
		r.send(Address{"t", "0", 0}, "old")
		r.send(to(0), "early")
		r.env.Sleep(time.Second)
		require.Equal(t, first+1, r.checkpoint(), "the first is discarded, the second is kept")
		r.target(to(1))
		for range 2 {
			r.send(to(1), "x")
			r.env.Sleep(maxLinger)
		}
		require.Equal(t, 1, r.d.State().Unplaced)
		d := r.target(to(0))
		r.send(to(0), "late")
		r.env.Sleep(2 * time.Second)
		require.Equal(t, []string{"early", "late"}, d.payloads())
		require.Zero(t, r.d.State().Unplaced)
		require.Equal(t, 2, r.d.State().Queues)
		require.Equal(t, r.log.Next(), r.checkpoint())

		r.send(Address{"later", "1", 0}, "x")
		r.env.Sleep(time.Second)
		require.Equal(t, []RecordHeld{{first + 1, to(0), errors.New("nothing is there yet")}}, *held)
	})
}

// WAL-19, ORD-02: a failing destination blocks no other, but holds back the checkpoint until its
// messages are spilled. It receives them once, in order.
func TestFailingTarget(t *testing.T) {
	withRig(t, func(r *rig) {
		first, bad, good := r.log.Next(), r.target(to(0)), r.target(to(1))
		bad.failing = errors.New("broken")
		r.send(to(0), "a")
		r.send(to(1), "x")
		r.env.Sleep(time.Second)
		require.Equal(t, []string{"x"}, good.payloads())
		require.Equal(t, first, r.checkpoint())
		r.env.Sleep(SpillAfter + time.Second)
		require.Equal(t, r.log.Next(), r.checkpoint())
		require.EqualValues(t, 1, r.d.SpillLogs()[0].Messages)
		offered := bad.offered
		r.env.Sleep(time.Minute)
		require.Equal(t, offered, bad.offered, "probes carry no message")
		r.send(to(0), "b")
		bad.failing = nil
		r.env.Sleep(MaxDrainRetry + time.Second)
		r.send(to(0), "c")
		r.env.Sleep(time.Second)
		require.Equal(t, []string{"a", "b", "c"}, bad.payloads())
		require.Empty(t, r.d.SpillLogs())
	})
}

// A deleted topic leaves no state behind, and its messages do not hold back the checkpoint.
func TestRetire(t *testing.T) {
	withRig(t, func(r *rig) {
		d := r.target(to(0))
		d.failing = errors.New("broken")
		r.send(to(0), "a")
		r.env.Sleep(time.Second)
		require.Equal(t, 1, r.d.State().Queues)
		delete(r.targets, to(0))
		r.deleted["1"] = true
		r.d.Retire([]Destination{d})
		r.env.Sleep(pollInterval)
		require.Zero(t, r.d.State().Queues)
		require.Zero(t, d.gathering)
		require.Equal(t, r.log.Next(), r.checkpoint())
	})
}

// E9: whenever a topic is deleted, a commit in flight starts no spill log that would outlive it.
func TestRetireDuringACommit(t *testing.T) {
	for _, partitions := range []int32{0, 2} {
		for after := time.Duration(0); after < 3*SpillAfter; after += 200 * time.Millisecond {
			withRig(t, func(r *rig) {
				r.partitions = partitions
				home, other := r.target(to(0)), r.target(to(1))
				home.failing, home.takes, other.takes = ErrNotStored, commitHung/2, commitHung/2
				r.send(to(0), "a")
				r.send(to(0), "b")
				r.sendHashed(to(0), "C")
				r.env.Sleep(after)
				clear(r.targets)
				r.deleted["1"] = true
				spills := collect[SpillBegan](r)
				r.d.Retire([]Destination{home, other})
				r.env.Sleep(time.Minute)
				require.Empty(t, *spills, "after %v", after)
				require.Zero(t, r.d.Backlog(nil))
			})
		}
	}
}

// E9: a member discards only what it failed to commit, and asks the leader only about a topic that
// seems to be gone.
func TestMemberDiscards(t *testing.T) {
	for _, c := range []struct {
		at        Address
		failing   error
		discarded int
	}{
		{Address{"t", "0", 0}, errBroken, 1},
		{Address{"t", "0", 0}, nil, 0},
		{to(0), errBroken, 0},
	} {
		withRig(t, func(r *rig) {
			asked, discarded := 0, collect[RecordDiscarded](r)
			r.d.opts.Authority = &slowLeader{responds: true, asked: func() { asked++ }}
			r.target(c.at).failing = c.failing
			r.send(c.at, "a")
			r.env.Sleep(time.Second)
			require.Len(t, *discarded, c.discarded, "%+v", c)
			require.Equal(t, c.discarded, asked, "%+v", c)
			require.Equal(t, 1-c.discarded, r.d.State().Queues, "%+v", c)
		})
	}
}

func TestUnplacedRecordsEndWithTheirTopic(t *testing.T) {
	withRig(t, func(r *rig) {
		r.send(to(0), "a")
		r.env.Sleep(time.Second)
		r.deleted["1"] = true
		r.env.Sleep(time.Minute)
		require.Zero(t, r.d.Backlog(nil))
		require.Zero(t, r.d.State().Queues)
	})
}

// The spill log's probe finds the destination, while the queue is waiting to retry its spill.
func TestWaitingQueueIsPlaced(t *testing.T) {
	withRig(t, func(r *rig) {
		r.d.opts.WithSpace = func([]segment.Record, func() error) error {
			r.env.Sleep(time.Millisecond) // so that retries and probes do not coincide
			return vfs.ErrNoSpace
		}
		r.send(to(0), "a")
		r.env.Sleep(10 * time.Second)
		d := r.target(to(0))
		r.env.Sleep(time.Minute)
		require.Equal(t, []string{"a"}, d.payloads())
		require.Zero(t, d.gathering)
	})
}

func TestStopEndsAFlush(t *testing.T) {
	withRig(t, func(r *rig) {
		r.send(to(0), "a")
		r.d.Stop()
		require.False(t, r.d.Flush(env.Forever))
	})
}

func TestStopStartsNoCommit(t *testing.T) {
	withRig(t, func(r *rig) {
		d := r.target(to(0))
		d.takes = commitHung / 2
		for _, payload := range []string{"in flight", "queued"} {
			r.send(to(0), payload)
			r.env.Sleep(100 * time.Millisecond)
		}
		r.d.Stop()
		require.Equal(t, []string{"in flight"}, d.payloads())
	})
}

// WAL-19: queues stay within their limits, and one destination gets a quarter of them. That also
// holds while skipped records are reread.
func TestQueuesAreBounded(t *testing.T) {
	for _, c := range []struct{ window, bytes, targets, queued int }{
		{16, 1 << 20, 1, 4},
		{16, 1 << 20, 6, 16},
		{100, 1600, 1, 4},
		{100, 1600, 6, 16},
	} {
		withRig(t, func(r *rig) {
			r.d.opts.Window, r.d.opts.Bytes = c.window, c.bytes
			for i := range int32(c.targets) {
				d := r.target(to(i))
				d.takes, d.failing = commitHung/2, errBroken
				r.env.Go("repair", func() { r.env.Sleep(2 * time.Second); d.failing = nil })
				r.sendMany(to(i), strings.Repeat("x", 100), 10)
			}
			peak := 0
			for ; r.d.Backlog(nil) > 0; r.env.Sleep(50 * time.Millisecond) {
				peak = max(peak, r.d.State().Queued)
			}
			require.Equal(t, c.queued, peak, "%+v", c)
		})
	}
}

// Slow partitions that would fill the queues leave room for others: remote ones at once, and local
// ones when their commits count as hung. Those then take no more records.
func TestSlowPartitionsLeaveRoom(t *testing.T) {
	for reach, within := range []time.Duration{Here: commitHung, Remote: 0} {
		withRig(t, func(r *rig) {
			r.machine.SetLatency(sim.Latency{}) // so that the commits all hang at one instant
			r.d.opts.Bytes = 1600
			for i := range int32(8) {
				d := r.target(to(i))
				d.reach, d.takes = Reach(reach), time.Minute
				r.sendMany(d.at, strings.Repeat("x", 100), 2)
			}
			healthy := r.target(to(8))
			r.send(healthy.at, "x")
			r.env.Sleep(within + maxLinger)
			require.Len(t, healthy.got, 1)

			r.env.Sleep(commitHung)
			behind, first := collect[DestinationBehind](r), r.log.Next()
			r.send(to(0), "x")
			r.env.Sleep(maxLinger)
			require.Equal(t, []DestinationBehind{{to(0).key(), first}}, *behind)
		})
	}
}

// No commit wakes the dispatcher while it reads past discarded records.
func TestLongRunOfDiscardedRecords(t *testing.T) {
	withRig(t, func(r *rig) {
		r.deleted["1"] = true
		r.sendMany(to(0), "x", 3*readChunk)
		require.True(t, r.d.Flush(r.env.Now().Add(time.Minute)))
	})
}

// E9: a member discards a retired destination's records only on the leader's word.
func TestRetireKeepsUnconfirmedRecords(t *testing.T) {
	for _, n := range []int{1, 3} {
		withRig(t, func(r *rig) {
			r.d.opts.Authority = &slowLeader{}
			d := r.target(Address{"t", "0", 0})
			d.failing = errBroken
			r.sendMany(d.at, "x", n)
			r.env.Sleep(time.Second)
			clear(r.targets)
			r.d.Retire([]Destination{d})
			r.env.Sleep(time.Second)
			d.failing = nil
			r.env.Sleep(time.Minute)
			require.Len(t, d.got, n)
			require.Zero(t, r.d.State().Queues)
		})
	}
}
