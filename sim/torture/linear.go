package torture

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"narad/sim/model"
)

// copyBudget bounds the porcupine check of one stored copy.
const copyBudget = 5 * time.Second

// never is the return time of a request that got no response from a process that is still running.
const never = int64(1) << 62

var modelOps = [...]model.CopyOp{
	ack:      model.OpAck,
	nack:     model.OpNack,
	extend:   model.OpExtend,
	postpone: model.OpNack,
	reject:   model.OpNack,
	release:  model.OpNack,
}

// linear is porcupine's verdict on all stored copies.
type linear struct {
	checked int
	unknown int      // checks that timed out
	illegal []copyID // copies whose histories are not linearizable
	page    []byte   // porcupine's visualization of the first
	first   string   // its operations
}

// linearize checks the history of every stored copy against the sequential specification (INV-06).
// The queue was drained at end, so every copy must end settled.
func (h *history) linearize(end time.Duration) (v linear) {
	c := h.newChecker()
	byCopy := c.byCopy
	for _, copy := range sorted(byCopy) {
		spec := model.Copy()
		if copy.topic == QueueTopic {
			spec = model.QueueCopy()
		}
		ops := c.operations(byCopy[copy], end)
		switch verdict, info := porcupine.CheckOperationsVerbose(spec, ops, copyBudget); verdict {
		case porcupine.Ok:
			v.checked++
		case porcupine.Unknown:
			v.unknown++
		default:
			if h.evidence.diverged(byCopy[copy], "not linearizable") || h.evidence.twoLeaders(byCopy[copy]) {
				continue
			}
			v.illegal = append(v.illegal, copy)
			if len(v.illegal) == 1 {
				v.page, v.first = draw(spec, info), describe(spec, ops)
			}
		}
	}
	return v
}

// describe lists operations, because a run on real processes cannot be replayed.
func describe(spec porcupine.Model, ops []porcupine.Operation) (text string) {
	for _, op := range ops {
		text += fmt.Sprintf("\n    %v..%v %s", time.Duration(op.Call), time.Duration(op.Return),
			spec.DescribeOperation(op.Input, op.Output))
	}
	return text
}

func draw(spec porcupine.Model, info porcupine.LinearizationInfo) []byte {
	var page bytes.Buffer
	if err := porcupine.Visualize(spec, info, &page); err != nil {
		return []byte(err.Error())
	}
	return page.Bytes()
}

// operations returns one copy's history. It has a single crash between any two processes that
// touched the copy, because consecutive crashes are equivalent to one.
func (c *checker) operations(leases []*lease, end time.Duration) (ops []porcupine.Operation) {
	h, processes := c.history, map[int]bool{}
	add := func(in model.CopyInput, out model.CopyOutput) {
		ops = append(ops, porcupine.Operation{Input: in, Call: in.Call, Output: out, Return: in.Ret})
	}
	for _, l := range leases {
		d := l.delivery
		processes[d.process] = true
		in := h.input(model.OpReserve, d.handle, d.call, d.ret)
		add(c.carried(l, c.offered(d, in)), model.OK)
		for i, s := range l.settles {
			if i > 0 && s.repeatsUnknown(l.settles[i-1]) {
				continue
			}
			processes[s.process] = true
			in := h.input(modelOps[s.verb], s.handle, s.call, s.ret)
			// The operation took effect before the receiving process exited, or not at all.
			if s.outcome == unknown {
				in.Ret = never
				if s.process < len(h.deaths) {
					in.Ret = max(int64(h.deaths[s.process].over), in.Call)
				}
				in.ExpiryHigh = in.Ret + int64(h.visibility)
			}
			add(c.carried(l, c.offered(d, in)), [...]model.CopyOutput{
				unknown: model.Unknown,
				ok:      model.OK,
				refused: model.Gone,
			}[s.outcome])
		}
	}
	var stop *Fault // the last one that saved a lease
	for _, f := range h.evidence.leaseEnds(leases, time.Duration(latest(ops))) {
		if f.saves && leases[0].delivery.count > 0 {
			stop = &f
			continue
		}
		// A saved lease stays on disk for a while, so it may outlast a later kill too.
		onDisk := stop != nil && !slices.ContainsFunc(leases, func(l *lease) bool {
			return stop.To < l.delivery.call && l.delivery.ret < f.From
		})
		out := model.Unknown
		if f.certain && !onDisk {
			out = model.OK
		}
		add(model.CopyInput{Op: model.OpCrash, Call: int64(f.From), Ret: int64(f.To)}, out)
	}
	last := -1
	for _, process := range sortedProcesses(processes) {
		if last >= 0 {
			d, out := h.deaths[last], model.OK
			saved := func(l *lease) bool { return l.delivery.process <= last && c.isSaved(l) }
			if slices.ContainsFunc(leases, saved) {
				out = model.Unknown
			}
			add(model.CopyInput{
				Op:   model.OpCrash,
				Call: int64(d.at),
				Ret:  int64(max(d.over, d.at)),
			}, out)
		}
		last = process
	}
	if !c.mayLeaveUnacked(leases, end) {
		add(model.CopyInput{
			Op:   model.OpFinal,
			Call: max(int64(end), latest(ops)+1),
			Ret:  never + 1,
		}, model.OK)
	}
	slices.SortStableFunc(ops, func(a, b porcupine.Operation) int {
		return cmp.Compare(a.Call, b.Call)
	})
	return ops
}

const (
	// carryMargin is how much later a lease may end at a new leader or owner, which converts its
	// end between two clocks and must not make it early.
	carryMargin = 500 * time.Millisecond
	// restartMargin is the same for a single node, which only rounds its clock readings.
	restartMargin = 5 * time.Millisecond
	// offerLength is how long an unconfirmed lease lasts at most (RTY-16).
	offerLength = 10 * time.Second
)

// carried allows for the stops, moves and handovers that a tracked lease outlasts (RTY-17).
func (c *checker) carried(l *lease, in model.CopyInput) model.CopyInput {
	during := func(f Fault) bool { return int64(f.To) >= in.Call }
	if l.delivery.count > 0 && slices.ContainsFunc(
		c.history.evidence.leaseEnds([]*lease{l}, time.Duration(in.ExpiryHigh)), during) {
		in.ExpiryHigh += int64(carryMargin)
	}
	if c.isSaved(l) {
		in.ExpiryHigh += int64(restartMargin)
	}
	return in
}

// offered allows for a fault that strikes a real cluster just as it delivers d. A tracked lease
// gets its full length when its owner learns of the delivery (RTY-16). The owner's graceful stop
// can delay that, and a fault between the nodes can also prevent it.
func (c *checker) offered(d *delivery, in model.CopyInput) model.CopyInput {
	e := c.evidence
	if d.count == 0 || e == nil || !e.realTime {
		return in
	}
	from, to := d.call, d.ret+time.Second
	ownerStops := func(f *Fault) bool { return f.saves && f.hits(d.copy) }
	mayBeLost := e.first(HidesCommits, from, to, anywhere) != nil
	if mayBeLost || e.first(EndsLeases, from, to, ownerStops) != nil {
		confirmedBy := min(in.ExpiryHigh, int64(d.ret+offerLength))
		in.ExpiryHigh = max(in.ExpiryHigh, confirmedBy+int64(c.visibility))
	}
	if mayBeLost && in.Op == model.OpReserve {
		in.ExpiryLow = min(in.ExpiryLow, int64(d.call+offerLength))
	}
	return in
}

// resumed counts the leases that were granted before a fault that saves them, and acked after it.
func (h *history) resumed() (n int) {
	for _, l := range h.newChecker().leases {
		for _, s := range l.settles {
			between := func(f Fault) bool {
				return f.saves && f.hits(s.copy) && l.delivery.ret < f.From && f.To < s.call
			}
			if s.verb == ack && s.outcome == ok && slices.ContainsFunc(h.evidence.Faults, between) {
				n++
			}
		}
	}
	return n
}

// repeatsUnknown reports whether s is a retry of previous, and neither got a response. The first
// can then take effect whenever the retry can, and each pending operation doubles the search.
func (s *settleOp) repeatsUnknown(previous *settleOp) bool {
	return s.outcome == unknown && previous.outcome == unknown &&
		s.verb == previous.verb && s.handle == previous.handle && s.process == previous.process
}

func (h *history) input(op model.CopyOp, handle string, call, ret time.Duration) model.CopyInput {
	return model.CopyInput{
		Op: op, Nonce: nonceOf(handle), Call: int64(call), Ret: int64(ret),
		ExpiryLow: int64(call + h.visibility), ExpiryHigh: int64(ret + h.visibility),
	}
}

// nonceOf returns the nonce in a receipt handle (partition:offset:nonce), or 0 if it is invalid.
func nonceOf(handle string) int64 {
	n, err := strconv.ParseInt(handle[strings.LastIndexByte(handle, ':')+1:], 10, 64)
	if err != nil {
		return 0
	}
	return n
}

func sortedProcesses(set map[int]bool) (processes []int) {
	for l := range set {
		processes = append(processes, l)
	}
	slices.Sort(processes)
	return processes
}

// latest returns the time of the last call or return.
func latest(ops []porcupine.Operation) (at int64) {
	for _, op := range ops {
		at = max(at, op.Call)
		if op.Return < never {
			at = max(at, op.Return)
		}
	}
	return at
}
