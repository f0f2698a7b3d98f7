package dispatch

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/record"
	"narad/segment"
	"narad/sim"
)

func (r *rig) sendHashed(at Address, payload string) {
	p := at.produce()
	p.Payload, p.Fields = []byte(payload), (&record.Attributes{Hash: record.HashID("", payload)}).Append(nil)
	_, err := r.log.Append(record.AppendProduce(nil, p))
	require.NoError(r.t, err)
}

func (r *rig) restart() {
	r.d.Stop()
	require.NoError(r.t, r.log.Close())
	r.start()
}

// RTY-12: a hashed record waits for its partition, and holds back neither the checkpoint nor the
// records around it.
func TestHashedRecordsAreNotRerouted(t *testing.T) {
	for _, viaSpill := range []bool{false, true} {
		withSiblings(t, func(r *rig, p []*target) {
			p[0].reach, p[0].failing = Dead, ErrNotStored
			if viaSpill {
				p[1].reach, p[2].reach, p[3].reach = Unreachable, Unreachable, Unreachable
			}
			r.sendHashed(to(0), "A")
			r.send(to(0), "b")
			r.sendHashed(to(0), "C")
			require.True(t, r.d.Flush(r.env.Now().Add(10*time.Second)))
			p[1].reach = Remote
			r.env.Sleep(10 * time.Second)
			require.EqualValues(t, 2, r.d.Backlog(nil))
			r.restart()
			r.sendHashed(to(0), "D")
			r.send(to(0), "e")
			require.True(t, r.d.Flush(r.env.Now().Add(time.Second)))
			r.env.Sleep(time.Minute)
			require.Equal(t, []string{"b", "e"}, p[1].payloads())
			require.EqualValues(t, 3, r.d.Backlog(nil))
			require.EqualValues(t, 1+3, r.d.spills[0].end, "the log must not spill into itself")

			p[0].reach, p[0].failing = Remote, nil
			r.env.Sleep(2 * time.Second)
			require.Equal(t, []string{"A", "C", "D"}, p[0].payloads())
			require.Zero(t, r.d.Backlog(nil))
			logs, err := r.d.dirs.list()
			require.NoError(t, err)
			require.Empty(t, logs)
		})
	}
}

// INV-02: a dedup log that is drained while it is being written keeps the write in progress.
func TestDedupLogWaitsForItsWriter(t *testing.T) {
	for recovery := time.Duration(0); recovery < 8*time.Second; recovery += 200 * time.Millisecond {
		withSiblings(t, func(r *rig, p []*target) {
			p[0].reach, p[0].failing = Dead, ErrNotStored
			r.sendHashed(to(0), "A")
			r.env.Sleep(time.Second)
			r.machine.SetLatency(sim.Latency{
				Sync: sim.Range{Min: time.Second, Max: time.Second}, Waits: 1_000_000,
			})
			// The partition takes a while to accept A, and is then believed dead again.
			p[0].reach, p[0].failing, p[0].takes = Remote, nil, 2*time.Second
			r.env.Sleep(recovery)
			p[0].reach = Dead
			r.sendHashed(to(0), "B")
			r.env.Sleep(5 * time.Second)
			p[0].reach = Remote
			r.env.Sleep(time.Minute)
			require.ElementsMatch(t, []string{"A", "B"}, p[0].payloads(), "recovery after %v", recovery)
		})
	}
}

// E11: while a partition works, hashed records keep their place.
func TestHashedRecordsKeepTheirOrder(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		p[0].failing = errBroken
		r.send(to(0), "a")
		r.sendHashed(to(0), "B")
		r.send(to(0), "c")
		r.env.Sleep(time.Second)
		p[0].failing = nil
		r.env.Sleep(2 * time.Second)
		require.Equal(t, []string{"a", "B", "c"}, p[0].payloads())
	})
}

// E12: the sibling has stored its part of a batch whose spill then fails.
func TestFailedDedupSpillRepeatsNothing(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		r.d.opts.WithSpace = func([]segment.Record, func() error) error {
			p[0].reach = Remote
			return errBroken
		}
		p[0].takes = 500 * time.Millisecond // so that the next two records share a batch
		r.send(to(0), "first")
		r.env.Sleep(100 * time.Millisecond)
		r.send(to(0), "a")
		r.sendHashed(to(0), "B")
		p[0].reach = Dead
		r.env.Sleep(10 * time.Second)
		require.Equal(t, []string{"first", "B"}, p[0].payloads())
		require.Equal(t, []string{"a"}, p[1].payloads())
		require.Zero(t, r.d.Backlog(nil))
	})
}

// The caller reports the whole batch as discarded if the topic turns out to be gone.
func TestFailedRerouteKeepsHashedRecords(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		p[1].failing = errBroken
		hashed := (&record.Attributes{Hash: record.HashID("", "A")}).Append(nil)
		s := commitBatch{records: []segment.Record{{Fields: hashed}, {}}}
		require.ErrorIs(t, r.d.splitHashed(p[0], p[1], &s), errBroken)
		require.Len(t, s.records, 2)
	})
}

// E9
func TestDedupLogEndsWithItsTopic(t *testing.T) {
	for _, restart := range []bool{false, true} {
		withSiblings(t, func(r *rig, p []*target) {
			p[0].reach, p[0].failing = Dead, ErrNotStored
			r.sendHashed(to(0), "A")
			r.env.Sleep(time.Second)
			require.True(t, r.d.SpillLogs()[0].Dedup)
			clear(r.targets)
			if r.deleted["1"] = true; restart {
				r.restart()
			} else {
				r.d.Retire([]Destination{p[0]})
			}
			r.env.Sleep(2 * time.Second)
			logs, err := r.d.dirs.list()
			require.NoError(t, err)
			require.Empty(t, logs)
		})
	}
}

// successor is an authority for which incarnation 0 has been replaced by incarnation 1.
type successor struct{ tracked bool }

func (successor) Confirm() error         { return nil }
func (s successor) Tracked(Address) bool { return s.tracked }

func (successor) Ended(at Address) (Address, bool) {
	if at.Incarnation != "0" {
		return Address{}, false
	}
	return to(at.Partition), true
}

func TestOnlyATrackedSuccessorGetsFields(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		withSiblings(t, func(r *rig, p []*target) {
			r.d.opts.Authority = successor{tracked}
			_, err := r.log.Append(record.AppendProduce(nil, record.Produce{
				Topic: "t", Incarnation: "0", Payload: []byte("a"), Provisional: true,
				Fields: (&record.Attributes{ID: "a"}).Append(nil),
			}))
			require.NoError(t, err)
			r.env.Sleep(time.Second)
			require.Equal(t, []string{"a"}, p[0].payloads())
			require.Equal(t, tracked, len(p[0].got[0].Fields) > 0)
		})
	}
}

// A member's WAL may be opened by a single node, which has no leader to ask.
func TestProvisionalRecordWithoutAnAuthority(t *testing.T) {
	withRig(t, func(r *rig) {
		d, p := r.target(to(0)), to(0).produce()
		p.Payload, p.Provisional = []byte("a"), true
		_, err := r.log.Append(record.AppendProduce(nil, p))
		require.NoError(t, err)
		r.env.Sleep(time.Second)
		require.Equal(t, []string{"a"}, d.payloads())
		require.Equal(t, r.log.Next(), r.checkpoint())
	})
}

// A dedup log that had no destination at startup retries as often as any other once it has one.
func TestDedupLogIsPlaced(t *testing.T) {
	withSiblings(t, func(r *rig, p []*target) {
		p[0].reach, p[0].failing = Dead, ErrNotStored
		r.sendHashed(to(0), "A")
		r.env.Sleep(time.Second)
		delete(r.targets, to(0))
		r.restart()
		r.targets[to(0)] = p[0]
		r.env.Sleep(time.Minute)
		p[0].reach, p[0].failing = Remote, nil
		r.env.Sleep(2 * probeEvery)
		require.Equal(t, []string{"A"}, p[0].payloads())
	})
}
