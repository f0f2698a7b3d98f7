package ledger

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/inflight"
	"narad/internal/record"
)

var noAcks = inflight.State{Committed: -1}

// RTY-03, RTY-09: what a nack makes of a message that arrived at 1 and fell due at 2000.
func TestOutcomesOfANack(t *testing.T) {
	const nowMs = 3000
	backoff := inflight.Retry{HasDelay: true, Delay: time.Second}
	failed, died := []Kind{Failed}, []Kind{Failed, Died}
	for name, c := range map[string]struct {
		policy  Policy
		retry   inflight.Retry
		want    Entry
		changes []Kind
	}{
		"requeue": {
			Policy{}, inflight.Retry{Requeue: true},
			Entry{ArrivedMs: 1, DueMs: nowMs}, nil,
		},
		"failure with deliveries left": {
			Policy{MaxDeliveries: 5}, inflight.Retry{},
			Entry{ArrivedMs: 1, DueMs: 2000, Failures: 1}, failed,
		},
		"last delivery": {
			Policy{MaxDeliveries: 1}, backoff,
			Entry{ArrivedMs: 1, DueMs: nowMs, Failures: 1, Dying: record.MaxDeliveries}, died,
		},
		"last delivery is rejected": {
			Policy{MaxDeliveries: 1, BackoffMs: []int64{500}}, inflight.Retry{Reject: true},
			Entry{ArrivedMs: 1, DueMs: 2000, Failures: 1, Dying: record.Rejected}, died,
		},
	} {
		var changes []Kind
		o := Options{Policy: c.policy, Observe: func(c Change) { changes = append(changes, c.Kind) }}
		s := State{Mark: 1, ClockMs: nowMs, Entries: []Entry{{ArrivedMs: 1, DueMs: 2000}}}
		l := New(o, s, noAcks)
		require.EqualValues(t, nowMs-2000, l.Stats(1).OverdueMs)
		offset, _ := l.Take()
		l.Fail(offset, c.retry)
		require.Equal(t, []Entry{c.want}, l.Snapshot(0, 0).Entries, name)
		require.Equal(t, c.changes, changes, name)
	}
}

// RTY-09: only a last delivery is isolated, and only if a consumer has let a lease expire. A restart
// changes nothing about that, unless the files are written for an older release.
func TestIsolation(t *testing.T) {
	for _, c := range []struct {
		maxDeliveries int32
		// How the earlier leases ended: by an expiry, a nack, a requeue, an expiry without a
		// confirmation, or one in a stalled owner.
		ends     string
		isolated bool
	}{
		{3, "en", true}, {3, "enr", true}, {3, "nn", false}, {3, "e", false}, {2, "e", false},
		{2, "eu", true}, {2, "n", false}, {1, "u", false},
		{3, "nnu", true}, {3, "nun", false}, {3, "nsn", false}, {3, "nns", false},
	} {
		for _, mode := range []string{"running", "restarting"} {
			o := Options{Policy: Policy{MaxDeliveries: c.maxDeliveries}}
			l := New(o, State{Mark: 1, Entries: []Entry{{}}}, noAcks)
			for _, end := range c.ends {
				l.Take()
				l.Offer(0, true)
				if end != 'u' {
					l.Confirm(0)
				}
				require.Empty(t, l.Leases(), "none is durable")
				l.SetStalled(end == 's')
				if end == 'n' || end == 'r' {
					l.Fail(0, inflight.Retry{Requeue: end == 'r'})
				} else {
					l.Expire(0)
				}
				if mode != "running" {
					require.True(t, l.Changed() || !c.isolated)
					s, _, err := Decode(identity, Encode(identity, l.Checkpoint(0, 0)))
					require.NoError(t, err)
					l = New(o, s, noAcks)
				}
			}
			l.Take()
			_, isolated := l.Delivery(0)
			require.Equal(t, c.isolated, isolated, "%+v, %s", c, mode)
		}
	}
}

// RTY-08: a durable lease lasts until its ack, or until it runs out while the ledger is closed.
func TestEndOfADurableLease(t *testing.T) {
	l := New(Options{}, received, noAcks)
	want := inflight.Lease{Nonce: 1 << 62, Expiry: env.Instant(30 * time.Second)}
	require.Equal(t, []inflight.Lease{want}, l.Leases())
	l.Confirm(0)
	require.False(t, l.Changed(), "it was confirmed already")
	l.Settle(0)
	require.Empty(t, l.Leases())

	l = New(Options{WallMs: received.WallMs + 30_001}, received, noAcks)
	require.Empty(t, l.Leases())
	offset, _ := l.Take()
	count, _ := l.Delivery(offset)
	require.Equal(t, 1, count)
}

// A receipt reaches its message wherever that waits in memory.
func TestSeize(t *testing.T) {
	s := State{Mark: 4, Entries: []Entry{
		{Offset: 0},
		{Offset: 1, DueMs: 9},
		{Offset: 2, DueMs: 9, FirstMs: 1},
		{Offset: 3, Dying: record.Rejected},
	}}
	l := New(Options{Policy: Policy{MaxDeliveries: 1}}, s, noAcks)
	require.EqualValues(t, 1, l.Hidden())
	for offset := range s.Mark {
		require.True(t, l.Seize(offset))
		l.Settle(offset)
		require.False(t, l.Seize(offset))
	}
	require.Equal(t, Stats{}, l.Stats(s.Mark))
}

func TestWhereAnOffsetMayBe(t *testing.T) {
	s := State{Mark: 9, Entries: []Entry{{Offset: 2}}, Runs: []Run{{Count: 3, Low: 4, High: 7}}}
	l := New(Options{}, s, inflight.State{Committed: -1, Ahead: []int64{5, 10}})
	var open, spanned []int64
	for offset := range int64(12) {
		if l.MayBeOpen(offset) {
			open = append(open, offset)
		}
		if len(l.RunsOver(offset, offset+1)) > 0 {
			spanned = append(spanned, offset)
		}
	}
	require.Equal(t, []int64{2, 4, 6, 9, 11}, open)
	require.Equal(t, []int64{4, 5, 6}, spanned)
}
