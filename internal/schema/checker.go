package schema

import (
	"container/list"
	"context"
	"errors"
	"runtime"
	"sync"
	"time"
)

// Key identifies one version of a topic's schema. It uses the incarnation ID rather than the topic
// name, because a topic can be recreated with a different schema.
type Key struct {
	ID      string // incarnation ID
	Version int
}

// Observer receives validation events for metrics. Its methods are called concurrently and must not
// block.
type Observer interface {
	// SchemaStarted reports that validation of a message or document has started.
	SchemaStarted()
	// SchemaFinished reports that validation has finished. took excludes the wait for a slot.
	// reason is a [Reason] if the input was rejected, and empty otherwise.
	SchemaFinished(took time.Duration, reason string)
}

// CheckerOptions configures a checker. Zero fields take their defaults.
type CheckerOptions struct {
	// Slots is the maximum number of concurrent expensive checks. Default: one per CPU.
	Slots int
	// Wait is how long an expensive check waits for a slot. Default 5 s.
	Wait time.Duration
	// CacheBytes limits the cache of compiled schemas, measured as the size of their documents.
	// Default 32 MiB.
	CacheBytes int
	// Observer may be nil.
	Observer Observer
}

// Checker validates messages. It caches compiled schemas and limits concurrent expensive checks so
// that they cannot monopolize the CPUs. It is safe for concurrent use.
type Checker struct {
	opts  CheckerOptions
	slots chan struct{}

	mu     sync.Mutex
	cached map[Key]*list.Element // elements of recent
	recent *list.List            // of *cachedSchema, most recently used first
	bytes  int                   // size of all documents in the cache
}

// cachedSchema is a compiled schema, or one that a goroutine is compiling.
type cachedSchema struct {
	key    Key
	size   int
	done   chan struct{} // closed after schema or err is set
	schema *Schema
	err    error
}

// NewChecker returns a checker.
func NewChecker(o CheckerOptions) *Checker {
	if o.Slots <= 0 {
		o.Slots = runtime.GOMAXPROCS(0)
	}
	if o.Wait <= 0 {
		o.Wait = 5 * time.Second
	}
	if o.CacheBytes <= 0 {
		o.CacheBytes = 32 << 20
	}
	if o.Observer == nil {
		o.Observer = noObserver{}
	}
	return &Checker{
		opts: o, slots: make(chan struct{}, o.Slots),
		cached: map[Key]*list.Element{}, recent: list.New(),
	}
}

// Check validates a message against the document identified by key, compiling it on first use.
// Errors have type [*Error]; [ErrBusy] means no slot became free. ctx should be cancelled when the
// client disconnects.
func (c *Checker) Check(
	ctx context.Context, key Key, topic string, document, message []byte,
) error {
	s, err := c.compiled(ctx, key, topic, document)
	if err != nil {
		return c.notRun(err)
	}
	run := func() error { return c.observed(func() error { return s.Validate(message) }) }
	if !s.Costly(len(message)) {
		return run()
	}
	return c.inSlot(ctx, run)
}

// Document runs check, which validates a new document. It counts as expensive and waits for a slot.
func (c *Checker) Document(ctx context.Context, check func() error) error {
	return c.inSlot(ctx, func() error { return c.observed(check) })
}

// inSlot is InSlot for a run function that notifies the observer. If run is never called, inSlot
// notifies the observer itself.
func (c *Checker) inSlot(ctx context.Context, run func() error) error {
	err := c.InSlot(ctx, run)
	if err == error(ErrBusy) || err == error(errCanceled) {
		return c.notRun(err)
	}
	return err
}

// observed runs a check and notifies the observer.
func (c *Checker) observed(check func() error) error {
	c.opts.Observer.SchemaStarted()
	began := time.Now()
	err := check()
	c.opts.Observer.SchemaFinished(time.Since(began), reasonFor(err))
	return err
}

// notRun notifies the observer of a check that could not run.
func (c *Checker) notRun(err error) error {
	c.opts.Observer.SchemaStarted()
	c.opts.Observer.SchemaFinished(0, reasonFor(err))
	return err
}

func reasonFor(err error) string {
	var refused *Error
	if errors.As(err, &refused) {
		return string(refused.Reason)
	}
	return ""
}

// InSlot waits for a slot and then runs an expensive function. It returns [ErrBusy] if no slot
// becomes free in time, and another [*Error] if ctx is cancelled first.
func (c *Checker) InSlot(ctx context.Context, run func() error) error {
	select {
	case c.slots <- struct{}{}:
	default:
		late := time.NewTimer(c.opts.Wait)
		defer late.Stop()
		select {
		case c.slots <- struct{}{}:
		case <-late.C:
			return ErrBusy
		case <-ctx.Done():
			return errCanceled
		}
	}
	defer func() { <-c.slots }()
	return run()
}

var errCanceled = reject(ReasonCanceled, "client disconnected while waiting for validation")

// compiled returns the compiled schema for a document. Concurrent callers share one compilation,
// which continues even if they give up.
func (c *Checker) compiled(
	ctx context.Context, key Key, topic string, document []byte,
) (*Schema, error) {
	entry, mine := c.lookUp(key, len(document))
	if mine {
		go c.fill(entry, topic, document)
	}
	select {
	case <-entry.done:
		return entry.schema, entry.err
	case <-ctx.Done():
		return nil, errCanceled
	}
}

// lookUp returns the cache entry for a key. If mine is true, the entry is new and the caller must
// fill it.
func (c *Checker) lookUp(key Key, size int) (entry *cachedSchema, mine bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.cached[key]; ok {
		c.recent.MoveToFront(e)
		return e.Value.(*cachedSchema), false
	}
	entry = &cachedSchema{key: key, size: size, done: make(chan struct{})}
	c.cached[key] = c.recent.PushFront(entry)
	c.bytes += size
	for c.bytes > c.opts.CacheBytes && c.recent.Len() > 1 {
		c.removeLocked(c.recent.Back())
	}
	return entry, true
}

func (c *Checker) removeLocked(e *list.Element) {
	old := c.recent.Remove(e).(*cachedSchema)
	delete(c.cached, old.key)
	c.bytes -= old.size
}

// fill compiles a cache entry's document. On failure it removes the entry so that the next caller
// retries.
func (c *Checker) fill(entry *cachedSchema, topic string, document []byte) {
	compile := func() (err error) {
		entry.schema, err = Restore(topic, entry.key.Version, document)
		return err
	}
	if len(document) > payloadCheap {
		entry.err = c.InSlot(context.Background(), compile)
	} else {
		entry.err = compile()
	}
	if entry.err != nil {
		c.mu.Lock()
		if e, ok := c.cached[entry.key]; ok && e.Value == entry {
			c.removeLocked(e)
		}
		c.mu.Unlock()
	}
	close(entry.done)
}

// noObserver ignores all events.
type noObserver struct{}

func (noObserver) SchemaStarted()                       {}
func (noObserver) SchemaFinished(time.Duration, string) {}
