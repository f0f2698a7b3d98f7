package remote_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/node"
	"narad/cluster/remote"
	"narad/internal/metastore"
)

func (r *rig) requireStalled(state remote.Class, stuck bool) {
	r.T.Helper()
	want := []cluster.StalledChild{{Parent: "orders", Child: "stub", Remote: "far", State: string(state), Stuck: stuck}}
	if state == remote.Running {
		want = nil
	}
	r.first.Do(func(n *node.Node) { require.Equal(r.T, want, n.Status().StalledChildren) })
}

// A node's status names a child that needs an operator at once, and one whose remote may come back
// once the outage has lasted. It does so for as long as nothing is shipped.
func TestStatusNamesStuckChildren(t *testing.T) {
	for class, response := range map[remote.Class]remote.Response{
		remote.TargetMissing: respond(404, "no"), remote.AuthFailed: {Status: 401},
		remote.RejectedRecord: blame(400, 0), remote.Unavailable: respond(503, "away"),
		remote.Throttled: {Status: 429},
	} {
		for _, passesChecks := range []bool{false, true} {
			if class == remote.RejectedRecord && !passesChecks {
				continue
			}
			run(t, one, func(r *rig) {
				r.attach(1)
				r.requireStalled(remote.Running, false)
				r.intercept = func(q remote.Request, serve func() remote.Response) remote.Response {
					if passesChecks && len(messagesOf(q)) == 0 {
						return serve()
					}
					return response
				}
				r.produce(9, 0)
				r.awaitState(class)
				r.requireStalled(class, class != remote.Unavailable && class != remote.Throttled)
				r.Sleep(10 * time.Second)
				for range 20 {
					r.Sleep(7 * time.Second)
					r.requireStalled(class, true)
				}
				r.intercept = nil
				r.catchUp()
				r.requireStalled(remote.Running, false)
			})
		}
	}
}

func TestPausedChildIsNotStuck(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		r.must(func(m *remote.Remotes) error { return m.Pause(r.tie, metastore.Pause{Paused: true}) })
		r.produce(9, 0)
		r.Sleep(time.Minute)
		r.requireStalled(remote.Paused, false)
	})
}

// A link without records is checked too, so an outage shows before it costs anything.
func TestIdleChildOfAFailingRemote(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		r.always(remote.Response{})
		r.restart(r.first)
		r.Sleep(time.Second)
		_, s := r.status()
		require.Equal(t, remote.Unknown, s.State, "no check has ended yet")
		r.Sleep(2 * time.Minute)
		r.requireStalled(remote.Unavailable, true)
	})
}

func TestPausedChildForgetsTheFailureOfItsTarget(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		r.always(respond(404, "no"))
		r.produce(9, 0)
		r.awaitState(remote.TargetMissing)
		r.pause(true)
		r.intercept = nil
		r.awaitState(remote.Paused)
	})
}

// An outage begins only with a failure of the remote that lets no record pass.
func TestSlowChildIsNotStuck(t *testing.T) {
	for _, interruption := range []string{"pause", "edit", "second record"} {
		run(t, one, func(r *rig) {
			require.NoError(t, r.update(remote.Edit{Limits: []byte(`{"max_in_flight":1}`)}))
			r.attach(1)
			fails := interruption == "second record"
			r.onRecords(func(q remote.Request, serve func() remote.Response) remote.Response {
				if fails && strings.Contains(string(q.Body), `{"N":3`) {
					fails = false
					return respond(503, "busy")
				}
				r.env.Sleep(12 * time.Second)
				return serve()
			})
			r.produce(4, 500<<10) // a request has room for one of them
			r.Sleep(time.Second)
			switch interruption {
			case "pause":
				r.pause(true)
				r.Sleep(15 * time.Second)
				r.pause(false)
			case "edit":
				require.NoError(t, r.update(remote.Edit{}))
			}
			r.Await("all records", 2*time.Minute, func() bool {
				r.Sleep(time.Second)
				for _, c := range r.first.Node.Remotes.Stalled() {
					require.False(t, c.Stuck, interruption)
				}
				return len(r.stored) == 4
			})
		})
	}
}

// Its last request may still be in flight.
func TestDetachedChildIsNotStalled(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		r.onRecords(func(remote.Request, func() remote.Response) remote.Response {
			r.always(remote.Response{})
			return respond(503, "busy")
		})
		r.produce(1, 0)
		r.Sleep(time.Second)
		r.requireStalled(remote.Unavailable, false)
		r.forceDetach()
		r.requireStalled(remote.Running, false)
	})
}
