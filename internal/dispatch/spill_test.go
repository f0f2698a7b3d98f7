package dispatch

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// ORD-02: the destination is much faster than the spill log and messages keep arriving, so a commit
// to the spill log is in flight when its reader reaches the end. That commit must not be left
// behind.
func TestSpillDrainWaitsForInFlightCommit(t *testing.T) {
	withRig(t, func(r *rig) {
		d := r.target(to(0))
		d.takes = time.Microsecond
		var sent []string
		send := func() {
			sent = append(sent, strconv.Itoa(len(sent)))
			r.send(to(0), sent[len(sent)-1])
		}
		for range 8 {
			d.failing = errors.New("broken")
			for send(); len(r.d.SpillLogs()) == 0; {
				r.env.Sleep(10 * time.Millisecond)
			}
			for d.failing = nil; len(r.d.SpillLogs()) > 0; {
				send()
			}
			require.True(t, r.d.Flush(r.env.Now().Add(time.Minute))) // the disk may stall
			require.Equal(t, sent, d.payloads())
		}
	})
}

func TestAddressNames(t *testing.T) {
	for _, a := range []Address{
		{},
		{"t", "0123456789abcdef", 3},
		{"a.b.p00001", "0123456789abcdef", 107},
		{"-._", "x", 123456},
	} {
		back, ok := parseAddress(a.dirName())
		require.True(t, ok, a)
		require.Equal(t, a, back)
	}
	for _, name := range []string{
		"", "t", "t.p1", "t.0.p1", "t.0.p-0001", ".0.p00001", "lost+found", "t.p00001", "t.0.p",
		"t.0.p9999999999", "../t.0.p00001",
	} {
		_, ok := parseAddress(name)
		require.False(t, ok, name)
	}

	_, ok := parseReroute("t.0.p00001.to00002")
	require.True(t, ok)
	for _, name := range []string{"t.0.p00001", "t.0.p00001.to2", ".0.p00001.to00002"} {
		_, ok := parseReroute(name)
		require.False(t, ok, name)
	}
}

// The next run would not find such a log, or would deliver it to another address.
func TestAddressWithoutANameStaysInTheWAL(t *testing.T) {
	for _, at := range []Address{{"a/b", "1", 0}, {"t", "1.2", 0}} {
		withRig(t, func(r *rig) {
			first := r.log.Next()
			r.send(at, "a")
			r.env.Sleep(time.Minute)
			require.Empty(t, r.d.SpillLogs())
			require.Equal(t, first, r.checkpoint())
		})
	}
}

// allEnded is an authority that knows no topic.
type allEnded struct{ successor }

func (allEnded) Ended(Address) (Address, bool) { return Address{}, true }

// E9: a record from a newer release names no topic, which must not pass for a deleted one.
func TestUndecodableRecordIsKept(t *testing.T) {
	for _, authority := range []Authority{nil, allEnded{}} {
		withRig(t, func(r *rig) {
			r.d.opts.Authority, r.deleted[""] = authority, true
			_, err := r.log.Append([]byte("\xffan unknown format"))
			require.NoError(t, err)
			r.env.Sleep(time.Minute)
			require.Equal(t, r.log.Next(), r.checkpoint())
			r.restart()
			logs := r.d.SpillLogs()
			require.Len(t, logs, 1)
			require.Equal(t, spillDir+"/"+unreadableName, logs[0].Dir)
		})
	}
}

// noneEnded is the authority of a node that has quarantined every topic that it lacks.
type noneEnded struct{ successor }

func (noneEnded) Ended(Address) (Address, bool) { return Address{}, false }

// The records of a retired destination and those read later are in two queues, but their address
// has only one spill log.
func TestRetiredDestinationSharesTheSpillLog(t *testing.T) {
	withRig(t, func(r *rig) {
		r.d.opts.Authority = noneEnded{}
		d := r.target(to(0))
		d.failing = errors.New("the topic is gone")
		r.send(to(0), "a")
		r.send(to(0), "b")
		r.env.Sleep(time.Second)
		delete(r.targets, to(0))
		r.d.Retire([]Destination{d})
		r.send(to(0), "c")
		r.env.Sleep(time.Minute)
		require.Equal(t, r.log.Next(), r.checkpoint())

		d = r.target(to(0))
		r.restart()
		r.env.Sleep(time.Minute)
		require.Equal(t, []string{"a", "b", "c"}, d.payloads())
	})
}

// withSpillLog runs a scenario in which a failing destination has "a" in its spill log.
func withSpillLog(t *testing.T, scenario func(r *rig, d *target, dir string)) {
	withRig(t, func(r *rig) {
		d := r.target(to(0))
		d.failing = errBroken
		r.send(to(0), "a")
		r.env.Sleep(10 * time.Second)
		scenario(r, d, r.d.SpillLogs()[0].Dir)
	})
}

// A corrupt spill log waits for the operator. Later messages bypass it, or they would pin the WAL.
func TestCorruptSpillLogIsBypassed(t *testing.T) {
	withSpillLog(t, func(r *rig, d *target, dir string) {
		f, err := r.d.opts.Root.Create(dir + "/misnamed.wal")
		require.NoError(t, err)
		require.NoError(t, f.Close())
		r.restart()
		d.failing = nil
		r.send(to(0), "b")
		r.env.Sleep(time.Minute)
		require.Equal(t, []string{"b"}, d.payloads())
		require.Equal(t, r.log.Next(), r.checkpoint())
		require.ErrorIs(t, r.d.SpillLogs()[0].Err, errSpillLost)
	})
}

// obstruct makes every removal of a directory fail.
func (r *rig) obstruct(dir string) {
	require.NoError(r.t, r.d.opts.Root.Mkdir(dir+"/not"))
	require.NoError(r.t, r.d.opts.Root.Mkdir(dir+"/not/empty"))
}

// A drained log that cannot be removed takes no more records, does not delay Stop, and need not
// exist at the next start.
func TestDrainedSpillLogCannotBeRemoved(t *testing.T) {
	withSpillLog(t, func(r *rig, d *target, dir string) {
		r.d.opts.Authority = noneEnded{}
		r.obstruct(dir)
		d.failing = nil
		r.env.Sleep(time.Minute)
		r.d.Retire([]Destination{d})

		d = r.target(to(0))
		d.failing = errBroken
		r.send(to(0), "b")
		r.env.Sleep(time.Minute)
		d.failing = nil
		r.env.Sleep(time.Minute)
		require.Equal(t, []string{"b"}, d.payloads())

		r.d.Stop()
		ends, err := r.d.SpillEnds()
		require.NoError(t, err)
		require.Empty(t, ends)
	})
}

func TestDiscardedSpillLogCannotBeRemoved(t *testing.T) {
	withSpillLog(t, func(r *rig, d *target, dir string) {
		r.obstruct(dir)
		clear(r.targets)
		r.deleted["1"] = true
		r.d.Retire([]Destination{d})
		r.env.Sleep(time.Minute)
		require.Zero(t, r.d.Backlog(nil))
		require.Empty(t, r.d.SpillFloors())
	})
}
