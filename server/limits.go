package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"narad/internal/admit"
	"narad/internal/auth"
	"narad/internal/metastore"
)

// Names of the limits, as they appear in responses, in metrics and in docs/operations/security.md.
const (
	limitConnections = "connections"
	limitConsumes    = "consumes"
	limitProduces    = "produces"
	limitMemory      = "body_memory"
	limitBatchBodies = "batch_bodies"
	limitReads       = "metadata_responses"
	limitDecoders    = "decompression"
	limitCPU         = "cpu"
	limitForwarding  = "forwarding"
	limitChanges     = "metadata_changes"
	limitPartitions  = "partitions"
	limitChildren    = "children"
	limitSchemas     = "schema_bytes"
)

// refusals holds the response for each limit that can refuse a request.
var refusals = map[string]Error{
	limitConsumes: {Status: http.StatusTooManyRequests, RetryAfter: 1,
		Text: "too many consumes in flight for this client"},
	limitProduces: {Status: http.StatusTooManyRequests, RetryAfter: 1,
		Text: "too many produces in flight for this client"},
	auth.LimitFailures: {Status: http.StatusTooManyRequests, RetryAfter: 12, Text: auth.ErrTooMany.Error()},
	limitMemory: {Status: http.StatusServiceUnavailable,
		Text: "the server is out of memory for request and response bodies; retry"},
	limitBatchBodies: {Status: http.StatusServiceUnavailable,
		Text: "batch produce bodies in flight on this node are at their limit; retry"},
	limitPartitions: {Status: http.StatusConflict, Text: "the limit on partitions has been reached: " +
		"delete topics, or ask an operator to raise the limit on open files (ulimit -n)"},
	limitChildren: {Status: http.StatusConflict,
		Text: "the limit on children has been reached: detach some, or ask an admin to attach this one"},
	limitSchemas: {Status: http.StatusConflict, Text: "schema budget exceeded: the rest is reserved " +
		"for other users; delete topics with large schemas"},
}

// refusalError maps an [admit.Refusal] to its response and passes other errors through.
func refusalError(err error) error {
	r, ok := errors.AsType[*admit.Refusal](err)
	if _, mapped := errors.AsType[*Error](err); !ok || mapped {
		return err
	}
	e, known := refusals[r.Limit]
	if !known {
		e = Error{Status: http.StatusServiceUnavailable, Text: fmt.Sprintf("%s; retry", r)}
	}
	e.Fields, e.Cause = map[string]any{"limit": r.Limit}, r
	return &e
}

const (
	// admitTimeout is the longest wait for a share. It is shorter than the default read timeout.
	admitTimeout = 3 * time.Second
	// stallGrace is how long a client may take over a body or a response before it can lose its
	// memory to a tenant that holds less.
	stallGrace = time.Second

	maxReadBytes = 64 << 20 // for all metadata responses in transit
	largestRead  = 4 << 20  // reserved while one is encoded; a full schema history is this large
	// What gathering and encoding a response takes: for each partition of a topic, for each cursor
	// of a parent, and for the reports of all nodes.
	partitionReadBytes = 2 << 10
	cursorReadBytes    = 384
	clusterReadBytes   = 1 << 20

	// forwardSlots limits the consumes and acks that a cluster node works on at once, which keeps
	// the owners' first-come queues short. A request stops counting once it parks or after
	// forwardHold, so that an unresponsive owner cannot hold the slots.
	forwardSlots = 256
	acksPerSlot  = 8 // in a batch
	forwardHold  = 100 * time.Millisecond

	// maxChanges limits one user's concurrent metadata changes, because they are applied one at a
	// time, in order of arrival.
	maxChanges = 8

	// maxCursors limits fan-out cursors per node. It exceeds what one parent can have.
	maxCursors = 16384

	// largeWork is the size from which parsing, validating or encoding a body needs a CPU slot.
	largeWork = 16 << 10

	// What a metadata change costs a tenant that is not alone. It may sustain 200 new partitions a
	// second, each of which takes several syncs on first use, or 1 MB of request bodies.
	partitionCost  = 5 * time.Millisecond
	changeByteCost = time.Microsecond

	// What failures cost a tenant: it may sustain 4, 20 and 1000 of them a second. A failure is
	// answered quickly, so a client that retries at once would otherwise keep a CPU busy.
	loginCost    = time.Second / 4
	refusalCost  = time.Second / 20
	staleAckCost = time.Millisecond
)

// limits holds a server's pools. A nil pool is unlimited.
type limits struct {
	connections, consumes, produces, changes, decoders, cpu, forwarding *admit.Pool
	// memory covers request bodies and messages, so that clients cannot push a node past its
	// machine or container limit. While a request waits, its body stays in the socket buffers.
	memory, batchBodies, reads *admit.Pool

	timeout time.Duration // admitTimeout, except in tests
	cursors int64         // maxCursors, likewise
	refused func(limit string)

	failures, changeRate *admit.Pacer
	activity             *admit.Activity // on the data plane
}

func newLimits(o *Options, clustered bool) limits {
	l := limits{
		timeout: admitTimeout, cursors: maxCursors, refused: func(string) {},
		failures:   &admit.Pacer{Burst: 8 * time.Second, MaxDelay: time.Second},
		changeRate: &admit.Pacer{Burst: time.Second, MaxDelay: maxChanges * time.Second},
		activity:   new(admit.Activity),
	}
	if o.Observer != nil {
		l.refused = o.Observer.Refused
	}
	pool := func(limit admit.Limit) *admit.Pool {
		if limit.Capacity <= 0 && limit.PerTenant <= 0 {
			return nil
		}
		limit.Refused = l.refused
		return admit.NewPool(limit)
	}
	l.connections = pool(admit.Limit{Name: limitConnections, Capacity: int64(o.MaxConnections)})
	l.consumes = pool(admit.Limit{Name: limitConsumes, PerTenant: int64(o.MaxConsumesPerIdentity)})
	l.produces = pool(admit.Limit{Name: limitProduces, PerTenant: int64(o.MaxProducesPerIdentity)})
	l.memory = pool(admit.Limit{Name: limitMemory, Capacity: o.MemoryBytes, Headroom: o.MemoryBytes / 4})
	l.batchBodies = pool(admit.Limit{Name: limitBatchBodies, Capacity: o.MaxBatchBodyBytes})
	reads := int64(maxReadBytes)
	if o.MemoryBytes > 0 {
		reads = max(min(reads, o.MemoryBytes/2), 2*largestRead)
	}
	l.reads = pool(admit.Limit{Name: limitReads, Capacity: reads, Headroom: 4 * largestRead})
	l.changes = pool(admit.Limit{Name: limitChanges, PerTenant: maxChanges})
	// Decoding is CPU-bound and each decoder needs memory for its window, so more would not help.
	// One tenant leaves a processor to the others, whose requests would otherwise await preemption.
	cpus := int64(admit.CPUs())
	l.decoders = pool(admit.Limit{Name: limitDecoders, Capacity: cpus, PerTenant: max(cpus-1, 1)})
	l.cpu = pool(admit.Limit{Name: limitCPU, PerTenant: max(cpus/2, 1)})
	if clustered {
		l.forwarding = pool(admit.Limit{Name: limitForwarding, Capacity: forwardSlots, Headroom: forwardSlots / 2})
	}
	return l
}

// claims is what one exchange holds. All of it is released when the exchange ends.
type claims struct{ inFlight, memory, batch, read, cpu, forward admit.Claim }

// identify charges the exchange's claims to its user, or to its address if there is none.
func (x *exchange) identify() {
	t, l := admit.Tenant{Name: x.user}, &x.s.limits
	if x.user == "" {
		t = admit.Tenant{Name: x.s.address(x.conn, x.r), Anonymous: x.s.opts.Auth != nil}
	} else if x.conn != nil {
		x.conn.chargeTo(t)
	}
	x.inFlight.Tenant = t
	x.cpu = admit.Claim{Pool: l.cpu, Tenant: t}
	x.memory = admit.Claim{Pool: l.memory, Tenant: t, Holder: x}
	x.batch = admit.Claim{Pool: l.batchBodies, Tenant: t, Holder: x}
	x.read = admit.Claim{Pool: l.reads, Tenant: t, Holder: x}
}

// enter counts the exchange as n requests in flight.
func (x *exchange) enter(p *admit.Pool, n int) error {
	x.inFlight.Pool = p
	err := x.inFlight.Take(int64(n))
	if err != nil {
		x.pace(refusalCost)
	}
	return err
}

// pace holds a failed request back if its tenant has had many.
func (s *Server) pace(r *http.Request, t admit.Tenant, cost time.Duration) {
	s.holdBack(r, s.limits.failures.Delay(t, cost))
}

// holdBack delays a request, unless its connection is evicted or the server stops.
func (s *Server) holdBack(r *http.Request, delay time.Duration) {
	if delay == 0 {
		return
	}
	// This takes the request off the event loop. A client that half-closes its connection must not
	// escape the delay, so the result is ignored.
	r.Context().Done()
	var evicted <-chan struct{}
	if c := connOf(r); c != nil {
		evicted = c.open.Done()
	}
	select {
	case <-time.After(delay):
	case <-evicted:
	case <-s.stopping.Done():
	}
}

// pace is [Server.pace] for the exchange's tenant. It first gives up the exchange's slots.
func (x *exchange) pace(cost time.Duration) {
	x.inFlight.Release()
	x.cpu.Release()
	x.forward.Release()
	x.s.pace(x.r, x.inFlight.Tenant, cost)
}

// paceChange delays a metadata change if its tenant has made many while others need the disk.
// Admins are exempt.
func (x *exchange) paceChange(cost time.Duration) {
	l, t := &x.s.limits, x.inFlight.Tenant
	if !l.activity.Alone(t) && !x.mayIn(x.s.users().State(), ActionAdmin, "") {
		x.s.holdBack(x.r, l.changeRate.Delay(t, cost))
	}
}

// takeCPU waits for a slot to process size bytes, if that is a lot and the tenant is not alone. The
// Go runtime polls the network only every 10 ms while all processors are busy, so each step of
// another tenant's request would take that long. Release x.cpu before waiting for a write, a
// client or another node. After a refusal it fails without waiting again.
func (x *exchange) takeCPU(size int) error {
	if size < largeWork {
		return nil
	}
	x.detach()
	if x.noCPU == nil && !x.s.limits.activity.Alone(x.cpu.Tenant) {
		x.noCPU = x.await(&x.cpu, 1)
	}
	return x.noCPU
}

// await raises a claim to n units, waiting for its turn if necessary.
func (x *exchange) await(c *admit.Claim, n int64) error {
	if n <= 0 || c.Try(n) {
		return nil
	}
	x.detach()
	x.delayedBy = c.Pool
	began, stalled := time.Now(), x.stalled.Swap(0) // the client is not to blame for this wait
	ctx := context.Background()                     // the request's would make plainhttp start watching the connection
	if x.conn != nil {
		ctx = x.conn.open
	}
	if err := c.Wait(ctx, n, x.s.limits.timeout); err != nil {
		return cmp.Or(x.eviction(), err)
	}
	if stalled != 0 {
		x.stalled.Store(stalled + int64(time.Since(began)))
	}
	x.waited(time.Since(began))
	return nil
}

// reserve grows the exchange's memory reservation to bytes, capped at the node's limit.
func (x *exchange) reserve(bytes int64) error { return x.await(&x.memory, bytes) }

// chargeBatch takes enough of the batch budget to cover a body of the given size. The first MiB is
// free and the rest is charged in whole MiBs. A batch waits only for another tenant's excess.
func (x *exchange) chargeBatch(size int64) error {
	need := (size - 1) / bodyPart * bodyPart
	switch p := x.batch.Pool; {
	case need <= x.charged || p == nil:
		return nil
	case need > p.Capacity, !x.batch.Try(need) && !x.batch.Entitled(need):
		return p.Refuse()
	}
	x.charged = need
	return x.await(&x.batch, need)
}

// awaitClient records that the exchange is waiting for its client to send or to read.
func (x *exchange) awaitClient() {
	if x.stalled.Load() == 0 {
		x.stalled.Store(int64(max(x.s.uptime(), 1)))
	}
}

// Evict implements [admit.Holder]. It disconnects a client that is slow to send or to read.
func (x *exchange) Evict(limit string) bool {
	since := time.Duration(x.stalled.Load())
	if x.conn == nil || since == 0 || x.s.uptime()-since < stallGrace {
		return false
	}
	x.conn.cutOff(limit, 0)
	return true
}

// takeForwardSlots waits for the exchange's turn to send n consumes or acks to other nodes.
func (x *exchange) takeForwardSlots(n int) error {
	p := x.s.limits.forwarding
	if p == nil {
		return nil
	}
	x.forward = admit.Claim{Pool: p, Tenant: x.inFlight.Tenant, Holder: (*forwarder)(x), Replace: true}
	err := x.await(&x.forward, int64((n+acksPerSlot-1)/acksPerSlot))
	x.forwarded.Store(int64(max(x.s.uptime(), 1)))
	return err
}

// forwarder is an exchange as the holder of a forwarding slot.
type forwarder exchange

// Evict implements [admit.Holder]. The request continues without its slot.
func (f *forwarder) Evict(string) bool {
	since := time.Duration(f.forwarded.Load())
	return since != 0 && f.s.uptime()-since >= forwardHold
}

// footprint is what a set of topics needs of the nodes.
type footprint struct {
	partitions int64 // each keeps a file open while it is in use
	cursors    int64 // one per child and parent partition
}

// requireRoom refuses a change that would give the user's topics more than their share, and paces
// any other. more returns what the change would add to a state. Admins are exempt.
func (x *exchange) requireRoom(more func(*metastore.State) footprint) error {
	err := x.require(func(s *metastore.State) error {
		if x.mayIn(s, ActionAdmin, "") {
			return nil
		}
		var all, own footprint
		for t, children := range s.AllTopics() {
			f := footprint{int64(t.Partitions), int64(t.Partitions) * int64(len(children))}
			all = footprint{all.partitions + f.partitions, all.cursors + f.cursors}
			if t.Owner == x.user {
				own = footprint{own.partitions + f.partitions, own.cursors + f.cursors}
			}
		}
		nodes, need := int64(max(len(s.Members()), 1)), more(s)
		quota := func(name string, perNode int64) *admit.Limit {
			n := nodes * perNode
			return &admit.Limit{Name: name, Capacity: n, Headroom: n / 4, Refused: x.s.limits.refused}
		}
		err := quota(limitPartitions, int64(x.s.opts.OpenFiles()/4)).Check(all.partitions, own.partitions, need.partitions)
		if err == nil {
			err = quota(limitChildren, x.s.limits.cursors).Check(all.cursors, own.cursors, need.cursors)
		}
		return refusalError(err)
	})
	if err != nil {
		x.pace(refusalCost)
		return err
	}
	added := more(x.s.users().State())
	x.paceChange(time.Duration(max(added.partitions, added.cursors, 0)) * partitionCost)
	return nil
}
