package dispatch

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/record"
	"narad/sim"
)

// withEnded runs a script in which one span of records was accepted for an ended incarnation. All
// are provisional, except those with the payload "old".
func withEnded(t *testing.T, payloads []string, script func(r *rig, next *target)) {
	withRig(t, func(r *rig) {
		leader := &slowLeader{}
		r.d.opts.Authority = leader
		old := r.target(Address{"t", "0", 0})
		for _, payload := range payloads {
			r.sendEnded(old.at, payload)
		}
		require.True(t, r.d.Flush(r.env.Now().Add(time.Minute)))
		next := r.target(to(0))
		leader.responds = true
		script(r, next)
	})
}

func (r *rig) sendEnded(at Address, payload string) {
	p := at.produce()
	p.Payload, p.Provisional = []byte(payload), payload != "old"
	_, err := r.log.Append(record.AppendProduce(nil, p))
	require.NoError(r.t, err)
}

type slowLeader struct {
	successor
	responds bool
	asked    func() // if set, runs during each Confirm
}

func (l *slowLeader) Confirm() error {
	if l.asked != nil {
		defer l.asked()
	}
	if !l.responds {
		return errBroken
	}
	return nil
}

// A message that was accepted with a valid membership lease ends with its topic.
func TestOnlyProvisionalRecordsAreRedirected(t *testing.T) {
	withEnded(t, []string{"a", "old", "b"}, func(r *rig, next *target) {
		r.env.Sleep(time.Second)
		require.Equal(t, []string{"a", "b"}, next.payloads())
	})
}

func TestRedirectSurvivesAReadError(t *testing.T) {
	large := strings.Repeat("x", 300<<10)
	for call := 1; call <= 4; call++ {
		withEnded(t, []string{"a", large, large, "b"}, func(r *rig, next *target) {
			r.machine.ArmFault(sim.FailEIO, sim.OpRead, "", call)
			r.env.Sleep(time.Minute)
			require.Equal(t, 4, len(next.got), "read %d failed", call)
			require.Zero(t, r.d.Backlog(nil))
		})
	}
}

// A redirect's batches are bounded in bytes, and never empty.
func TestRedirectBatches(t *testing.T) {
	large := strings.Repeat("x", drainBytes/2)
	withEnded(t, []string{large, large, large}, func(r *rig, next *target) {
		r.env.Sleep(time.Minute)
		require.Equal(t, []int{2, 1}, next.batches)
	})
	withEnded(t, []string{"rotten"}, func(r *rig, _ *target) {
		redirected := collect[Redirected](r)
		r.damageWAL("rotten")
		r.env.Sleep(time.Minute)
		require.Empty(t, *redirected)
		require.Zero(t, r.d.Backlog(nil))
	})
}

// A confirmation covers only the records that were accepted before it was requested.
func TestRedirectEndsWithItsConfirmation(t *testing.T) {
	withEnded(t, []string{"a", "rotten"}, func(r *rig, next *target) {
		r.damageWAL("rotten") // so that the reader passes the end of the span
		leader := r.d.opts.Authority.(*slowLeader)
		leader.asked = func() {
			leader.responds, leader.asked = false, nil
			r.sendEnded(Address{"t", "0", 0}, "b")
		}
		r.env.Sleep(time.Minute)
		require.Equal(t, []string{"a"}, next.payloads())
	})
}

// Stop waits for one commit of limited size. The other records stay in the WAL.
func TestStopInterruptsARedirect(t *testing.T) {
	withEnded(t, strings.Split(strings.Repeat("x", drainRecords+1), ""), func(r *rig, next *target) {
		next.takes = 10 * time.Second
		r.env.Sleep(5 * time.Second)
		r.d.Stop()
		require.Equal(t, drainRecords, len(next.got))
		require.Equal(t, r.log.Next()-1, r.checkpoint())
	})
}

// A redirect waits for its successor, and is repeated for records that come just or long after it.
func TestLaterProvisionalRecordsAreRedirected(t *testing.T) {
	withEnded(t, []string{"a"}, func(r *rig, next *target) {
		failures := collect[RedirectFailed](r)
		delete(r.targets, next.at)
		r.env.Sleep(time.Second)
		require.NotEmpty(t, *failures)
		for r.targets[next.at] = next; len(next.got) == 0; {
			r.env.Sleep(time.Millisecond)
		}
		for _, payload := range []string{"b", "c"} {
			r.sendEnded(Address{"t", "0", 0}, payload)
			r.env.Sleep(time.Minute)
		}
		require.Equal(t, []string{"a", "b", "c"}, next.payloads())
		require.Zero(t, r.d.Backlog(nil))
	})
}

func TestOrdinaryRecordsNeedNoLeader(t *testing.T) {
	withRig(t, func(r *rig) {
		r.d.opts.Authority = &slowLeader{}
		r.send(r.target(to(0)).at, "a")
		r.env.Sleep(time.Second)
		require.Zero(t, r.d.Backlog(nil))
	})
}

// E9: a record that has yet to be redirected is not reported as discarded.
func TestProvisionalRecordIsNotDiscarded(t *testing.T) {
	withRig(t, func(r *rig) {
		r.d.opts.Authority = successor{}
		discarded := collect[RecordDiscarded](r)
		r.sendEnded(Address{"t", "0", 0}, "a")
		r.env.Sleep(time.Second)
		require.Empty(t, *discarded)
	})
}
