package torture

import (
	"errors"
	"fmt"
	"net/http"

	"narad/client"
	"narad/sim/history"
	"narad/sim/traffic"
)

// node returns a server as the traffic sees it. An error that it may not return at that moment is a
// violation.
func (r *run) node(l *server) traffic.Node {
	return traffic.Node{Name: l.name, Client: l.client, Failed: func(op history.Op, err error) {
		e, ok := errors.AsType[*client.Error](err)
		if !ok || r.mayFail(l, op, e.Status) {
			return
		}
		if _, repeated := r.statuses.LoadOrStore(fmt.Sprint(op, e.Status), true); !repeated {
			r.traffic.Object("INV-31", "a request to %s failed without a cause: %v", op, err)
		}
	}}
}

// mayFail reports whether a server may now fail a request with a status, where 0 means no response.
// Produces and consumes must succeed whatever happens to other nodes (INV-31).
func (r *run) mayFail(l *server, op history.Op, status int) bool {
	settles := op != history.Produce && op != history.Deliver
	switch {
	case status == 0 && op == history.Produce && r.Nodes > 1 && !l.ending.Load():
		return l.noResponse.Add(1) <= 2 // a request can race with the closing of an idle connection
	case status == 0, status == http.StatusGone && settles:
		return true
	case status == http.StatusServiceUnavailable && l.ending.Load():
		return true
	case r.Nodes == 1:
		return status >= 500 && r.diskFailed.Load()
	case settles:
		return status == http.StatusServiceUnavailable || status == http.StatusBadGateway
	}
	// A replicated topic refuses no produce if its leaders only change gracefully (REP-03).
	failsOver := r.Replicated && (r.Plan == Wipe || r.Plan == Deploy)
	return failsOver && op == history.Produce &&
		(status == http.StatusInternalServerError || status == http.StatusServiceUnavailable)
}
