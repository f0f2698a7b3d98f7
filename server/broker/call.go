package broker

import (
	"context"
	"time"

	"narad/env"
	"narad/server/broker/auth"
	"narad/server/broker/schema"
	"narad/server/internal/admit"
)

// Client is the front's side of a [Call].
type Client interface {
	// Context returns a context that is cancelled when the client disconnects.
	Context() context.Context
	// HungUp reports whether the client has closed its side of the connection by now, which Context
	// may learn only later. It may make a system call.
	HungUp() bool
	// Address returns the client's address in the form of [AddressOf].
	Address() string
	// Detach reports that the call is about to wait or to compute for long. A front that serves
	// many calls on one goroutine must move this call off it.
	Detach()
	// Parking reports that a receive has found no message and is about to wait for one.
	Parking()
	// Delayed reports that the call has waited d for a limit. The front should not count that time
	// against the client's deadline for sending its request.
	Delayed(d time.Duration)
}

// Call is one request of a client, from [Call.Begin] to [Call.End]. It performs one operation. A
// front may embed it in a pooled value, so that a request allocates nothing, but must not copy it.
// Its methods must not be called concurrently.
type Call struct {
	b      *Broker
	client Client
	conn   *Conn       // nil unless the request came through [Broker.Limit]
	began  env.Instant // zero without an observer

	principal Principal
	password  string // as verified by Login; see bindCredential

	// What Authorize has allowed. These fields and principal are fixed before a receive parks, so
	// other goroutines may read them while it is parked.
	authorized bool
	action     auth.Action
	topic      string

	// acting is set once a step has begun that can take effect even if it fails for a reason on the
	// node's side. partlyDone is set once a step has succeeded, so that any later failure leaves an
	// effect behind. See Explain.
	acting, partlyDone bool

	claims
	validation schema.Request // the CPU budget that the request's messages share
	produce    produceState
	receive    receiveState
	change     changeState
}

// Begin starts a call on b. c must be zero or have ended. conn may be nil.
func (c *Call) Begin(b *Broker, client Client, conn *Conn) {
	c.b = b
	c.client = client
	c.conn = conn

	holder := (*stalledClient)(c)
	c.cpu = admit.Claim{Pool: b.limits.CPU}
	c.memory = admit.Claim{Pool: b.limits.Memory, Holder: holder}
	c.batch = admit.Claim{Pool: b.limits.BatchBodies, Holder: holder}
	c.read = admit.Claim{Pool: b.limits.Reads, Holder: holder}

	if b.opts.Observer != nil {
		c.began = b.Env().Now()
		b.opts.Observer.Started()
	}
}

// BeginProbe starts a call for a health check. It is exempt from the limits, is not reported to the
// observer, and needs no End.
func (c *Call) BeginProbe(b *Broker, client Client) {
	c.b = b
	c.client = client
}

// End reports the request to the observer, releases everything that the call holds, and zeroes it.
func (c *Call) End(r Request) {
	if observer := c.b.opts.Observer; observer != nil {
		r.Took = c.b.Env().Now().Sub(c.began)
		observer.Finished(r)
	}
	if c.produce.counted {
		c.b.producing.Add(-1)
	}
	c.ReleaseMemory()
	c.ReleaseDecoding()
	c.inFlight.Release()
	c.cpu.Release()
	c.read.Release()
	c.forward.Release()
	*c = Call{}
}

// disconnected reports whether the client has disconnected.
func (c *Call) disconnected() bool { return c.client.Context().Err() != nil }

// RunAs runs a task of the node's own as a call of a user, who is "" if security is off. The task's
// name is its route in metrics.
func (b *Broker) RunAs(user, task string, run func(*Call) error) error {
	var c Call
	c.Begin(b, taskClient(task), nil)
	var p Principal
	if user != "" {
		p = NewPrincipal(b.state(), user, passwordCredential{})
	}
	c.Identify(p)
	err := run(&c)

	report := Request{Protocol: "internal", Route: task, Method: "OTHER", Status: 200}
	if err != nil {
		report.Status = 500
	}
	c.End(report)
	return err
}

// taskClient is the [Client] of a call that the node makes itself. It holds the task's name.
type taskClient string

func (taskClient) Context() context.Context { return context.Background() }
func (t taskClient) Address() string        { return string(t) }
func (taskClient) HungUp() bool             { return false }
func (taskClient) Detach()                  {}
func (taskClient) Parking()                 {}
func (taskClient) Delayed(time.Duration)    {}
