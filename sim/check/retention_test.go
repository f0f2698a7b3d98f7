package check

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/env"
	"narad/inflight"
	"narad/internal/metastore"
	"narad/segment"
	"narad/sim"
	"narad/sim/disk"
	"narad/wal"
)

// aging is like watched, for a topic with a one-hour retention in a simulation that lasts hours.
// Each record's commit time is the time of its event.
func aging(t *testing.T, feed func(a *ages)) error {
	w := sim.New(sim.Options{Seed: 1})
	m := w.Machine("n1", sim.MachineConfig{})
	a := &ages{Node: New(Config{World: w, Machine: m, Interval: time.Second, Messages: &Messages{}})}
	a.topic = metastore.Topic{Name: "t", Partitions: 1, VisibilityMs: 1000, MaxInFlight: 10, MaxAckedAhead: 10, RetentionMs: 3_600_000}
	a.Topic(a.topic)
	w.Go("feed", func() {
		a.boot()
		feed(a)
	})
	return w.Run(100 * time.Hour)
}

type ages struct {
	*Node
	topic metastore.Topic
	emit  func(engine.Event)
}

func (a *ages) boot() {
	a.emit = a.Listen()
	a.emit(event.TopicOpened{Topic: a.topic})
	a.emit(event.Opened{})
}

func (a *ages) log(v segment.Event) { a.emit(event.Log{Key: key, Event: v}) }

func (a *ages) commit(base, next int64) {
	a.log(segment.Committed{Base: base, Next: next, StampMs: int64(a.Machine.Wall()) / int64(time.Millisecond)})
}

func (a *ages) confirm(next int64) {
	for o := range next {
		a.emit(dispatch.Dispatched{Key: key, Seq: uint64(o) + 1, Offset: o})
	}
}

func (a *ages) remove(oldest int64) {
	a.log(segment.Removed{Oldest: oldest})
	a.emit(event.RetentionRemoved{Key: key, Segments: 1, Records: 1, Oldest: oldest})
}

func (a *ages) pass(d time.Duration) { a.World.Env().Sleep(d) }

// slowCommit commits a first record, whose timestamp is already old.
func (a *ages) slowCommit(age, took time.Duration) {
	stampMs := (int64(a.Machine.Wall()) - int64(age)) / int64(time.Millisecond)
	a.log(segment.Committed{Next: 1, StampMs: stampMs, Took: took})
}

// The time for which a write hangs is part of its record's age.
func TestAgeCountsFromTheStartOfTheWrite(t *testing.T) {
	require.NoError(t, aging(t, func(a *ages) {
		a.slowCommit(3*time.Minute, 3*time.Minute)
		a.pass(57 * time.Minute)
		a.remove(1)
	}))
}

// Every rule of INV-29 can be violated.
func TestRetentionViolations(t *testing.T) {
	for name, feed := range map[string]func(a *ages){
		"removed early": func(a *ages) {
			a.commit(0, 1)
			a.pass(59 * time.Minute)
			a.remove(1)
		},
		"removed by a timestamp from before its write": func(a *ages) {
			a.slowCommit(30*time.Second, time.Second)
			a.pass(time.Hour - 30*time.Second)
			a.remove(1)
		},
		"removed with a younger one": func(a *ages) {
			a.commit(0, 1)
			a.pass(30 * time.Minute)
			a.commit(1, 2)
			a.pass(40 * time.Minute)
			a.remove(2)
		},
		"removed early after a clock jump": func(a *ages) {
			a.commit(0, 1)
			a.pass(30 * time.Minute)
			a.Machine.JumpWall(time.Hour)
			a.remove(1)
		},
		"kept for too long": func(a *ages) {
			a.commit(0, 1)
			a.pass(2*time.Hour + 16*time.Minute)
			a.Kept()
		},
		"a jump without a gap": func(a *ages) {
			a.commit(0, 3)
			a.emit(open(-1))
			a.emit(event.FrontierJumped{Key: key, From: -1, Oldest: 2})
		},
		"a jump to somewhere else": func(a *ages) {
			a.gap()
			a.emit(event.FrontierJumped{Key: key, From: -1, Oldest: 1})
		},
		"a jump past the oldest": func(a *ages) {
			a.gap()
			a.emit(event.FrontierJumped{Key: key, From: -1, Oldest: 3})
		},
		"a jump from somewhere else": func(a *ages) {
			a.gap()
			a.emit(event.FrontierJumped{Key: key, From: 0, Oldest: 2})
		},
		"a jump twice": func(a *ages) {
			a.gap()
			a.emit(event.FrontierJumped{Key: key, From: -1, Oldest: 2})
			a.emit(event.FrontierJumped{Key: key, From: 1, Oldest: 2})
		},
		"a jump that a graceful stop lost": func(a *ages) {
			a.gap()
			a.confirm(3)
			a.emit(event.FrontierJumped{Key: key, From: -1, Oldest: 2})
			a.Stopped()
			a.boot()
			a.log(segment.Recovered{Oldest: 2, Next: 3})
			a.emit(open(0))
		},
		"a completed removal undone": func(a *ages) {
			a.gap()
			a.Crashed(sim.PowerFailure, disk.Report{})
			a.boot()
			a.log(segment.Recovered{Oldest: 0, Next: 3})
		},
		"more gone than was removed": func(a *ages) {
			a.gap()
			a.Crashed(sim.PowerFailure, disk.Report{})
			a.boot()
			a.log(segment.Recovered{Oldest: 3, Next: 3})
		},
	} {
		t.Run(name, func(t *testing.T) {
			require.Regexp(t, "INV-29|COM-60", aging(t, feed))
		})
	}
}

// gap creates a three-record log with the first two removed, and a lease table with nothing
// settled.
func (a *ages) gap() {
	a.commit(0, 2)
	a.pass(61 * time.Minute)
	a.commit(2, 3)
	a.emit(open(-1))
	a.remove(2)
}

// Legal events pass: the frontier jumps once over the gap, the leases in it end, and the messages
// are excused.
func TestRetentionIsAllowed(t *testing.T) {
	require.NoError(t, aging(t, func(a *ages) {
		id, _ := a.Messages.New("n1", "t", 10)
		second, _ := a.Messages.New("n1", "t", 10)
		other, _ := a.Messages.New("n1", "t", 10)
		a.emit(log(wal.BatchSynced{First: 1, Next: 4}))
		for i, m := range []int{id, second, other} {
			a.Messages.list[m].accepted = true
			a.emit(event.Accepted{Key: key, Seq: uint64(i) + 1})
			a.AcceptedAs("t", []int{m})
		}
		a.log(segment.Committed{Next: 2, StampMs: int64(a.Machine.Wall()) / int64(time.Millisecond)})
		a.emit(dispatch.Dispatched{Key: key, Seq: 1, Offset: 0})
		a.emit(dispatch.Dispatched{Key: key, Seq: 2, Offset: 1})
		a.emit(open(-1))
		a.emit(event.Leased{Key: key, Lease: inflight.Lease{Nonce: spread(1), Expiry: env.Instant(time.Second)}, HW: 2})
		a.pass(61 * time.Minute)
		a.Kept()
		a.log(segment.Committed{Base: 2, Next: 3, StampMs: int64(a.Machine.Wall()) / int64(time.Millisecond)})
		a.emit(dispatch.Dispatched{Key: key, Seq: 3, Offset: 2})
		a.remove(2)
		a.emit(event.FrontierJumped{Key: key, From: -1, Oldest: 2})
		now := a.World.Now()
		a.emit(event.Leased{Key: key, Lease: inflight.Lease{Offset: 2, Nonce: spread(2), Expiry: now.Add(time.Second)}, At: now, HW: 3, Oldest: 2})
		a.emit(event.Acked{Key: key, Offset: 2, Nonce: spread(2), Committed: 2, At: now})
		a.pass(time.Second)
		a.Stopped()
		a.boot()
		a.log(segment.Recovered{Oldest: 2, Next: 3})
		a.emit(open(2))
		require.Equal(t, RetentionStats{Segments: 1, Records: 1, Jumps: 1}, a.Removed)
	}))
}
