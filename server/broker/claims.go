package broker

import (
	"context"
	"time"

	"narad/server/internal/admit"
)

// claims is what one call holds in the pools of [Limits].
type claims struct {
	inFlight admit.Claim // in Produces, Consumes or Changes
	memory   admit.Claim
	decoding admit.Claim
	batch    admit.Claim
	read     admit.Claim
	cpu      admit.Claim
	forward  admit.Claim

	batchCharged int64       // the bytes that batch covers
	readReserved bool        // see ReserveRead
	cpuRefusal   error       // why the wait for a CPU slot failed
	delayedBy    *admit.Pool // the last pool that the call waited for; see renewLeases

	// Other calls read these when they look for a claim to evict.
	stalled   stamp // since when the call has been waiting for its client
	forwarded stamp // when it got its forwarding slots
}

// tenant returns who the call is charged to.
func (c *claims) tenant() admit.Tenant { return c.inFlight.Tenant }

// setTenant charges the call to t. A signed request holds the memory for its body by then.
func (c *claims) setTenant(t admit.Tenant) {
	c.inFlight.Transfer(t)
	c.memory.Transfer(t)
	c.batch.Transfer(t)
	c.read.Transfer(t)
	c.cpu.Transfer(t)
}

// enter counts the call as n requests in flight. It does not wait for room.
func (c *Call) enter(p *admit.Pool, n int) error {
	c.inFlight.Pool = p
	err := c.inFlight.Take(int64(n))
	if err != nil {
		c.paceFailure(refusalCost)
	}
	return err
}

// await raises a claim to n units, waiting for its turn if necessary.
func (c *Call) await(claim *admit.Claim, n int64) error {
	if n <= 0 || claim.Try(n) {
		return nil
	}
	c.client.Detach()
	c.delayedBy = claim.Pool

	// The client is not to blame for this wait, so its stall clock is paused.
	stalled := c.stalled.uptime.Swap(0)
	began := c.b.Env().Now()
	if err := claim.Wait(c.connContext(), n, c.b.limits.Timeout); err != nil {
		if evicted := c.Eviction(); evicted != nil {
			return evicted
		}
		return err
	}
	waited := c.b.Env().Now().Sub(began)
	if stalled != 0 {
		c.stalled.uptime.Store(stalled + int64(waited))
	}
	c.client.Delayed(waited)
	return nil
}

// ReserveMemory grows the call's reservation for bodies to bytes, capped at the node's limit.
func (c *Call) ReserveMemory(bytes int64) error { return c.await(&c.memory, bytes) }

// ShrinkMemory lowers the call's reservation for bodies to at most bytes.
func (c *Call) ShrinkMemory(bytes int64) { c.memory.Shrink(bytes) }

// ReleaseMemory undoes ReserveMemory and ChargeBatch.
func (c *Call) ReleaseMemory() {
	c.memory.Release()
	c.batch.Release()
	c.batchCharged = 0
}

// ReserveDecoding waits for the memory to decode a document, whose tree can be a hundred times as
// large as its text. The reservation lasts until the next one, or until the call waits for its
// client. One that exceeds the node's limit is granted when no other call has any.
//
// Calls that held a part of what they wait for could block each other. That is why this memory is
// apart from that of bodies, and why a reservation is replaced instead of grown.
func (c *Call) ReserveDecoding(bytes int64) error {
	c.ReleaseDecoding()
	if bytes <= freeDecoding {
		return nil
	}
	c.decoding = admit.Claim{Pool: c.b.limits.Decoding, Tenant: c.tenant()}
	return c.await(&c.decoding, bytes)
}

// ReleaseDecoding ends the reservation of ReserveDecoding early.
func (c *Call) ReleaseDecoding() { c.decoding.Release() }

// ChargeBatch takes enough of the budget for batches to cover a body of the given size; see
// [BatchUnit]. A batch waits only if another tenant holds more, and is otherwise refused at once.
func (c *Call) ChargeBatch(size int64) error {
	need := (size - 1) / BatchUnit * BatchUnit
	pool := c.batch.Pool
	if pool == nil || need <= c.batchCharged {
		return nil
	}
	if need > pool.Capacity {
		return pool.Refuse()
	}
	if !c.batch.Try(need) && !c.batch.Entitled(need) {
		return pool.Refuse()
	}
	c.batchCharged = need
	return c.await(&c.batch, need)
}

// ReserveRead reserves the memory for gathering and encoding a metadata response. Call it before
// querying other nodes or building a list, because any number of requests may be waiting here. Only
// the first reservation counts: requests that waited for more could block each other.
func (c *Call) ReserveRead(bytes int64) error {
	if c.readReserved {
		return nil
	}
	if err := c.await(&c.read, bytes); err != nil {
		return err
	}
	c.readReserved = true
	return nil
}

// ShrinkRead lowers the reservation of ReserveRead to at most bytes.
func (c *Call) ShrinkRead(bytes int64) { c.read.Shrink(bytes) }

// TakeCPU waits for a slot to process size bytes, if that is a lot and other tenants are active.
// The Go runtime polls the network only every 10 ms while all processors are busy, so each step of
// another tenant's request would take that long. Release the slot before waiting for a write, a
// client or another node. After a refusal, TakeCPU fails without waiting again.
func (c *Call) TakeCPU(size int) error {
	if size < LargeWork {
		return nil
	}
	c.client.Detach()
	if c.cpuRefusal == nil && !c.b.limits.Activity.Alone(c.tenant()) {
		c.cpuRefusal = c.await(&c.cpu, 1)
	}
	return c.cpuRefusal
}

// ReleaseCPU releases the slot from TakeCPU, if the call has one.
func (c *Call) ReleaseCPU() { c.cpu.Release() }

// TakeDecoder waits for a slot to decompress a body. The caller releases it.
func (c *Call) TakeDecoder() *admit.Claim {
	slot := &admit.Claim{Pool: c.b.limits.Decoders, Tenant: c.tenant()}
	_ = slot.Wait(context.Background(), 1, 0) // it cannot fail without a timeout
	return slot
}

// takeForwardSlots waits for the call's turn to send n consumes or acks to other nodes.
func (c *Call) takeForwardSlots(n int) error {
	pool := c.b.limits.Forwarding
	if pool == nil {
		return nil
	}
	c.forward = admit.Claim{Pool: pool, Tenant: c.tenant(), Holder: (*forwarder)(c), Replace: true}
	err := c.await(&c.forward, int64((n+acksPerSlot-1)/acksPerSlot))
	c.b.mark(&c.forwarded)
	return err
}

// forwarder is a call as the holder of forwarding slots.
type forwarder Call

// Evict implements [admit.Holder]. The call continues without its slots.
func (f *forwarder) Evict(string) bool {
	held, marked := f.b.since(&f.forwarded)
	return marked && held >= forwardHold
}

// AwaitClient records that the call is waiting for its client to send or to read. If that takes
// long, the call can lose its memory and its connection to another tenant.
func (c *Call) AwaitClient() {
	c.ReleaseDecoding()
	if c.stalled.uptime.Load() == 0 {
		c.b.mark(&c.stalled)
	}
}

// ClientDone ends the wait that AwaitClient began.
func (c *Call) ClientDone() { c.stalled.uptime.Store(0) }

// stalledClient is a call as the holder of memory.
type stalledClient Call

// Evict implements [admit.Holder]. It disconnects a client that is slow to send or to read.
func (c *stalledClient) Evict(limit string) bool {
	waited, stalled := c.b.since(&c.stalled)
	if c.conn == nil || !stalled || waited < stallGrace {
		return false
	}
	c.conn.cutOff(limit, 0)
	return true
}

// Eviction returns the refusal that cut the call's connection off, or nil.
func (c *Call) Eviction() error {
	if c.conn == nil {
		return nil
	}
	if limit := c.conn.evicted.Load(); limit != nil {
		return &admit.Refusal{Limit: *limit}
	}
	return nil
}

// paceFailure holds a failed call back if its tenant has had many failures. It first gives up the
// call's slots.
func (c *Call) paceFailure(cost time.Duration) {
	c.inFlight.Release()
	c.cpu.Release()
	c.forward.Release()
	c.holdBack(c.b.limits.Failures.Delay(c.tenant(), cost))
}

// paceChange holds a metadata change back if its tenant has made many while others need the disk.
// Admins are exempt.
func (c *Call) paceChange(cost time.Duration) {
	limits := &c.b.limits
	if !limits.Activity.Alone(c.tenant()) && !c.isAdminIn(c.b.state()) {
		c.holdBack(limits.ChangeRate.Delay(c.tenant(), cost))
	}
}

// holdBack delays the call, unless its connection is evicted or the broker stops. It ignores a
// disconnect, because a client could otherwise escape the delay by half-closing its connection.
func (c *Call) holdBack(delay time.Duration) {
	if delay == 0 {
		return
	}
	c.ReleaseDecoding()
	c.client.Detach()
	c.b.Env().SleepUnless(delay, c.connContext(), c.b.stopping)
}

// connContext returns a context that ends with the call's connection. The client's context would
// make an event loop start watching the connection.
func (c *Call) connContext() context.Context {
	if c.conn == nil {
		return context.Background()
	}
	return c.conn.open
}
