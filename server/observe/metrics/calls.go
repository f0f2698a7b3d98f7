package metrics

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
)

var (
	descCalls = describe("cluster_rpc_requests_total", "Calls to other nodes.", "op", "outcome")
	descCall  = describe("cluster_rpc_request_seconds", "Duration of a call to another node.", "op")
)

// The outcomes of a call.
const (
	callOK       = iota
	callRejected // the peer responded with 4xx
	callFailed   // the peer responded with 5xx
	callTimeout
	callCancelled
	callError // the session failed, or there was none
)

var callOutcomes = [...]string{"ok", "rejected", "failed", "timeout", "cancelled", "error"}

// ackOps are the operations that forward an ack, an extend or a nack to a partition's owner.
var ackOps = []wire.Op{
	wire.OpAck, wire.OpExtend, wire.OpNack, wire.OpApply, wire.OpFail, wire.OpAckBatch,
}

// callTable holds the series for each RPC operation that this node has called, indexed by wire.Op.
// It is lock-free: the first call of an operation installs its series.
type callTable [256]atomic.Pointer[callSeries]

type callSeries struct {
	outcomes [len(callOutcomes)]atomic.Uint64
	seconds  *hist
}

// Called is an [rpc.Observer].
func (m *Metrics) Called(op wire.Op, took time.Duration, err error) {
	slot := &m.peers.calls[op]
	if slot.Load() == nil {
		slot.CompareAndSwap(nil, &callSeries{seconds: newSeconds(diskBounds)})
	}
	series := slot.Load()
	series.outcomes[outcomeOf(err)].Add(1)
	series.seconds.took(took)

	if !slices.Contains(ackOps, op) {
		return
	}
	switch {
	case errors.Is(err, rpc.ErrNotSent):
		m.peers.ackFailures.WithLabelValues(op.String(), "not_sent").Inc()
	case errors.Is(err, rpc.ErrUnknown):
		m.peers.ackFailures.WithLabelValues(op.String(), "unknown").Inc()
	}
}

// outcomeOf classifies the result of a call. An error without a status means that no response came.
func outcomeOf(err error) int {
	status := wire.StatusOf(err)
	switch {
	case status == wire.OK:
		return callOK
	case status >= wire.Failed:
		return callFailed
	case status != 0:
		return callRejected
	case errors.Is(err, rpc.ErrTimeout):
		return callTimeout
	case errors.Is(err, rpc.ErrCancelled):
		return callCancelled
	}
	return callError
}

func (t *callTable) collect(to chan<- prometheus.Metric) {
	for op := range t {
		series := t[op].Load()
		if series == nil {
			continue
		}
		name := wire.Op(op).String()
		for i, outcome := range callOutcomes {
			count(to, descCalls, series.outcomes[i].Load(), name, outcome)
		}
		histogram(to, descCall, series.seconds, name)
	}
}
