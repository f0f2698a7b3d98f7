package schema

import (
	"bytes"
	"container/list"
	"context"
	"errors"
	"sync"
	"time"

	"narad/server/internal/admit"
)

// A message needs a slot before it is decoded if it has more than largeMessage bytes, or more than
// manyObjects objects. A decoded object takes [objectBytes], however short its text.
const (
	largeMessage = 16 << 10
	manyObjects  = ordinaryMemory / objectBytes
)

// spareSlots is the number of slots beyond the limit, for users who hold none. A pool lets each
// tenant use a quarter of its headroom, so this is the most that still means one slot per user.
const spareSlots = 7

// Key identifies one version of a topic's schema. It includes the incarnation ID, because a topic
// can be recreated with a different schema.
type Key struct {
	Topic   string
	ID      string // incarnation ID
	Version int
}

// Observer receives validation events for metrics. Its methods are called concurrently and must not
// block.
type Observer interface {
	// SchemaStarted reports that validation of a message or document has started.
	SchemaStarted()
	// SchemaFinished reports that validation has finished. took excludes waiting for a slot.
	// reason is a [Reason] if the input was rejected, and empty otherwise.
	SchemaFinished(took time.Duration, reason string)
}

// CheckerOptions configures a checker. Zero fields take their defaults.
type CheckerOptions struct {
	// Slots is the number of large messages that are validated at a time, and twice the number of
	// heavy checks. There are spare ones for users who hold none. Default: one per CPU.
	Slots int
	// Wait is how long a check waits for a slot. Default 5 s.
	Wait time.Duration
	// CacheBytes limits the memory that compiled schemas retain. Default 128 MiB.
	CacheBytes int64
	// Refused, if set, is called for each check that gets no slot; see [admit.Limit].
	Refused func(limit string)
	// Observer may be nil.
	Observer Observer
}

// Checker validates messages. It caches compiled schemas and limits concurrent expensive checks so
// that they cannot monopolize the CPUs. It is safe for concurrent use.
type Checker struct {
	opts CheckerOptions
	// large bounds the memory of decoded messages. heavy leaves CPUs for other requests while
	// documents are compiled and messages take unusually long. A check takes large before heavy.
	large, heavy *admit.Pool

	mu     sync.Mutex            // guards the fields below, and each entry's size
	cached map[Key]*list.Element // elements of recent
	recent *list.List            // of *cachedSchema, most recently used first
	bytes  int64                 // total size of the entries
}

// cachedSchema is a compiled schema, or one that a goroutine is compiling.
type cachedSchema struct {
	key    Key
	size   int64         // bytes; 0 while it is being compiled
	done   chan struct{} // closed after schema or err is set
	schema *Schema
	err    error
}

// NewChecker returns a checker.
func NewChecker(o CheckerOptions) *Checker {
	if o.Slots <= 0 {
		o.Slots = admit.CPUs()
	}
	if o.Wait <= 0 {
		o.Wait = 5 * time.Second
	}
	if o.CacheBytes <= 0 {
		o.CacheBytes = 128 << 20
	}
	if o.Observer == nil {
		o.Observer = noObserver{}
	}

	slots := func(name string, n int) *admit.Pool {
		return admit.NewPool(admit.Limit{
			Name: name, Capacity: int64(n), Headroom: spareSlots, Refused: o.Refused,
		})
	}
	return &Checker{
		opts:   o,
		large:  slots("large_validations", o.Slots),
		heavy:  slots("heavy_validations", max(o.Slots/2, 1)),
		cached: map[Key]*list.Element{},
		recent: list.New(),
	}
}

// Check validates a message against the document identified by key, compiling it on first use.
// Slots are shared fairly among users. Check stops when ctx is cancelled. Errors have type
// [*Error]; [ErrBusy] means no slot became free.
func (c *Checker) Check(
	ctx context.Context, r *Request, key Key, document, message []byte,
) error {
	s, err := c.compiled(ctx, r.User, key, document)
	if err != nil {
		return c.notRun(err)
	}
	if isLarge(message) {
		slot, err := c.acquire(ctx, c.large, r.User)
		if err != nil {
			return c.notRun(err)
		}
		defer slot.Release()
	}

	c.opts.Observer.SchemaStarted()
	began := time.Now()

	// Most checks are ordinary, so a check takes a heavy slot only once it proves to need one.
	var heavy *admit.Claim
	defer func() {
		if heavy != nil {
			heavy.Release()
		}
	}()
	m := r.meter(ctx, len(message))
	initial := *m
	m.onHeavy = func() *Error {
		if heavy == nil {
			heavy = &admit.Claim{Pool: c.heavy, Tenant: admit.Tenant{Name: r.User}}
		}
		if !heavy.Try(1) {
			return ErrBusy
		}
		return nil
	}

	err = s.validateShallow(m, message)
	if err == ErrBusy {
		// Start over after the wait. Nothing limits the number of waiting checks, so they must not
		// hold a stack or a decoded message.
		asked := time.Now()
		slot, refused := c.acquire(ctx, c.heavy, r.User)
		began = began.Add(time.Since(asked)) // the wait is not validation time
		if refused != nil {
			err = refused
		} else {
			heavy = slot
			*m = initial
			err = s.validateShallow(m, message)
		}
	}

	r.steps = m.steps
	c.opts.Observer.SchemaFinished(time.Since(began), reasonFor(err))
	return err
}

// isLarge reports whether decoding a message may take much memory. It also counts the braces in
// strings, which can only overestimate the number of objects.
func isLarge(message []byte) bool {
	return len(message) > largeMessage || bytes.Count(message, []byte("{")) > manyObjects
}

// validateShallow validates a message without growing the caller's stack much. A stack keeps its
// size long after the check and its slot are gone, and each connection has one. A deep check
// therefore starts over on a goroutine of its own, whose stack is freed when it ends.
func (s *Schema) validateShallow(m *meter, message []byte) error {
	initial := *m
	m.shallow = true
	err := s.validate(m, message)
	if err != errDeep {
		return err
	}

	*m = initial
	onNewStack(m.ctx, func() { err = s.validate(m, message) })
	return err
}

// onNewStack runs f on a new goroutine and waits for it. A panic continues in the caller.
func onNewStack(ctx context.Context, f func()) {
	// Calling Done tells the server that the request is about to wait. The server must learn that
	// on the request's own goroutine, not from a call in f.
	ctx.Done()

	panicked := make(chan any, 1)
	go func() {
		defer func() { panicked <- recover() }()
		f()
	}()
	if p := <-panicked; p != nil {
		panic(p)
	}
}

// Document runs check, which validates a new document, in one of the user's slots for heavy checks.
func (c *Checker) Document(ctx context.Context, user string, check func() error) error {
	slot, refused := c.acquire(ctx, c.heavy, user)
	if refused != nil {
		return c.notRun(refused)
	}
	defer slot.Release()

	c.opts.Observer.SchemaStarted()
	began := time.Now()
	var err error
	onNewStack(ctx, func() { err = check() }) // a comparison may need megabytes of stack
	c.opts.Observer.SchemaFinished(time.Since(began), reasonFor(err))
	return err
}

// acquire waits for a slot in a pool.
func (c *Checker) acquire(ctx context.Context, p *admit.Pool, user string) (*admit.Claim, *Error) {
	slot := &admit.Claim{Pool: p, Tenant: admit.Tenant{Name: user}}
	switch err := slot.Wait(ctx, 1, c.opts.Wait); {
	case err == nil:
		return slot, nil
	case ctx.Err() != nil:
		return nil, errCanceled
	default:
		return nil, ErrBusy
	}
}

// notRun notifies the observer of a check that could not run.
func (c *Checker) notRun(err error) error {
	c.opts.Observer.SchemaStarted()
	c.opts.Observer.SchemaFinished(0, reasonFor(err))
	return err
}

// reasonFor returns the metric label for the result of a check; see [Observer].
func reasonFor(err error) string {
	if refused, ok := errors.AsType[*Error](err); ok {
		return string(refused.Reason)
	}
	return ""
}

// compiled returns the compiled schema for a document. Concurrent callers share one compilation,
// which continues even if they give up.
func (c *Checker) compiled(
	ctx context.Context, user string, key Key, document []byte,
) (*Schema, error) {
	entry, _ := c.lookUp(key, false)
	if entry == nil {
		// Take the slot first, so that other users of the entry do not wait in this user's queue.
		slot, err := c.acquire(ctx, c.heavy, user)
		if err != nil {
			return nil, err
		}
		var created bool
		entry, created = c.lookUp(key, true)
		if created {
			go c.fill(entry, slot, document)
		} else {
			slot.Release() // another caller got there first
		}
	}

	// The schema is usually ready. Then avoid ctx.Done, which makes the server watch the
	// connection.
	select {
	case <-entry.done:
		return entry.schema, entry.err
	default:
	}
	select {
	case <-entry.done:
		return entry.schema, entry.err
	case <-ctx.Done():
		return nil, errCanceled
	}
}

// lookUp returns the cache entry for a key. If there is none, it returns nil or creates one, which
// the caller must fill.
func (c *Checker) lookUp(key Key, create bool) (entry *cachedSchema, created bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.cached[key]; ok {
		c.recent.MoveToFront(e)
		return e.Value.(*cachedSchema), false
	}
	if create {
		entry = &cachedSchema{key: key, done: make(chan struct{})}
		c.cached[key] = c.recent.PushFront(entry)
	}
	return entry, create
}

// Retain drops the compiled schemas for which keep returns false. Running checks are not affected.
// keep must not block or call the checker.
func (c *Checker) Retain(keep func(Key) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, e := range c.cached {
		if !keep(key) {
			c.removeLocked(e)
		}
	}
}

func (c *Checker) removeLocked(e *list.Element) {
	old := c.recent.Remove(e).(*cachedSchema)
	delete(c.cached, old.key)
	c.bytes -= old.size
}

// fill compiles a cache entry's document and releases the user's slot. On failure it removes the
// entry so that the next caller retries.
func (c *Checker) fill(entry *cachedSchema, slot *admit.Claim, document []byte) {
	defer close(entry.done)
	defer slot.Release()
	entry.schema, entry.err = Restore(entry.key.Topic, entry.key.Version, document)

	c.mu.Lock()
	defer c.mu.Unlock()
	switch e, ok := c.cached[entry.key]; {
	case !ok || e.Value != entry: // dropped in the meantime
	case entry.err != nil:
		c.removeLocked(e)
	default:
		entry.size = entry.schema.bytes
		c.bytes += entry.size
		c.recent.MoveToFront(e)
		// The new entry stays even if it exceeds the limit on its own.
		for c.bytes > c.opts.CacheBytes && c.recent.Len() > 1 {
			c.removeLocked(c.recent.Back())
		}
	}
}

// noObserver ignores all events.
type noObserver struct{}

func (noObserver) SchemaStarted()                       {}
func (noObserver) SchemaFinished(time.Duration, string) {}
