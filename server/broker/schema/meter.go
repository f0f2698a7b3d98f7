package schema

import (
	"context"
	"math"
	"runtime"
)

// Work is counted in steps, not in time, so that a verdict does not depend on the machine or its
// load. The weights make a step take 1 to 2 ns; BenchmarkSteps measures them.
const (
	// A request may take requestSteps, plus stepsPerByte for each byte of its messages.
	requestSteps = 100e6
	stepsPerByte = 1000
	// messageMemory limits the bytes that a validation holds in addition to the decoded message.
	messageMemory = 64 << 20

	// A request is heavy once it exceeds what ordinary messages of its size take.
	ordinarySteps        = 200e3
	ordinaryStepsPerByte = 150
	// A message is also heavy once it holds more memory than an ordinary one of its size. Any
	// number of ordinary checks run at a time.
	ordinaryMemory        = 256 << 10
	ordinaryMemoryPerByte = 8

	// shallowFrames is how many nested subschemas a check may apply on its caller's stack.
	shallowFrames = 32

	// Limits for compiling a new document and comparing it with the previous version.
	documentSteps  = 2e9
	documentMemory = 32 << 20

	// pollSteps is the work between two checks for a disconnect.
	pollSteps = 2e6
)

// meter enforces the budget of one validation or compilation. The validator has no way to stop
// early, so a meter panics with an [*Error], which [meter.run] returns. It is not safe for
// concurrent use.
type meter struct {
	tag byte // must be the first field; see [meter.token]

	ctx     context.Context
	subject string // what is being done, for errors

	steps, maxSteps int64
	held, maxHeld   int64 // bytes
	next            int64 // steps at which checkpoint runs

	frames  int64 // nested subschemas that are being applied
	shallow bool  // stop with errDeep beyond shallowFrames

	// onHeavy, if set, is called once when steps exceeds heavy or held exceeds heavyHeld. An error
	// stops the work.
	onHeavy          func() *Error
	heavy, heavyHeld int64
}

// Request is the account of one request, whose messages share a budget. Otherwise a batch of tiny
// messages could spend the fixed part of the budget once for each. It is not safe for concurrent
// use.
type Request struct {
	// User is who the request's slots are charged to.
	User string

	bytes, steps int64 // of the messages so far
}

// messageOverhead is added to the size of each message, in bytes.
const messageOverhead = 32

// meter returns the meter for the request's next message. The caller must store its steps in r.
func (r *Request) meter(ctx context.Context, size int) *meter {
	r.bytes += int64(size) + messageOverhead
	heavy := ordinarySteps + ordinaryStepsPerByte*r.bytes
	nextPoll := r.steps - r.steps%pollSteps + pollSteps // polls continue across the messages
	return &meter{
		ctx:       ctx,
		subject:   "validation",
		steps:     r.steps,
		maxSteps:  requestSteps + stepsPerByte*r.bytes,
		maxHeld:   messageMemory,
		next:      min(heavy, nextPoll),
		heavy:     heavy,
		heavyHeld: ordinaryMemory + ordinaryMemoryPerByte*int64(size),
	}
}

// documentMeter returns the meter for checking a new document, or for one comparison.
func documentMeter(ctx context.Context) *meter {
	return &meter{
		ctx: ctx, subject: "checking the document", maxSteps: documentSteps, maxHeld: documentMemory,
	}
}

// unlimited returns a meter for stored documents, which were accepted earlier and must compile.
func unlimited() *meter {
	const never = math.MaxInt64
	return &meter{next: never, maxSteps: never, maxHeld: never}
}

// stop is the value that a meter panics with.
type stop struct{ err *Error }

// run calls f and returns the error that stopped it, or nil.
func (m *meter) run(f func()) (err *Error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case stop:
			err = p.err
		default:
			panic(p)
		}
	}()
	f()
	return nil
}

// spend charges for work that is about to be done.
func (m *meter) spend(steps int64) {
	m.steps += steps
	if m.steps > m.next {
		m.checkpoint()
	}
}

// chargeMemory charges for memory that is about to be allocated. Callers release it by lowering
// m.held.
func (m *meter) chargeMemory(bytes int64) {
	m.held += bytes
	if m.held > m.maxHeld {
		panic(stop{reject(ReasonBudget, "%s exceeds its memory budget of %d MiB",
			m.subject, m.maxHeld>>20)})
	}
	if m.onHeavy != nil && m.held > m.heavyHeld {
		m.turnHeavy()
	}
}

// errDeep stops a check that needs a stack of its own. It never leaves this package.
var errDeep = reject(ReasonBudget, "validation is nested too deeply for its caller's stack")

// enter counts subschemas that are about to be applied. The caller subtracts them afterwards.
func (m *meter) enter(frames int64) {
	m.frames += frames
	if m.shallow && m.frames > shallowFrames {
		panic(stop{errDeep})
	}
}

// turnHeavy calls onHeavy for the only time, and stops the work if that fails.
func (m *meter) turnHeavy() {
	err := m.onHeavy()
	m.onHeavy = nil
	if err != nil {
		panic(stop{err})
	}
}

// checkpoint is the slow path of spend. It enforces the CPU budget, notices a cancellation, and
// sets m.next to the step at which something must be checked again.
func (m *meter) checkpoint() {
	if m.steps > m.maxSteps {
		panic(
			stop{reject(ReasonBudget, "%s exceeds its CPU budget of %d steps", m.subject, m.maxSteps)})
	}
	if m.onHeavy != nil && m.steps > m.heavy {
		m.turnHeavy()
	}
	select {
	case <-m.ctx.Done(): // not Err: the server only watches a connection once Done is called
		panic(stop{errCanceled})
	default:
	}

	m.next = min(m.steps+pollSteps, m.maxSteps)
	if m.onHeavy != nil {
		m.next = min(m.next, m.heavy)
	}
	runtime.Gosched() // the runtime would let other requests wait for 10 ms
}
