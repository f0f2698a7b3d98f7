package remote_test

import (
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
		remote.RejectedRecord: respond(400, "message 0: no"), remote.Unavailable: respond(503, "away"),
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
