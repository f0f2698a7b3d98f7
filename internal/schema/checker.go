package schema

import (
	"container/list"
	"context"
	"errors"
	"runtime"
	"sync"
	"time"
)

// Key identifies one version of a topic's schema. It contains the ID of the topic's incarnation and
// not the name of the topic, because a topic can be deleted and created again with another schema.
type Key struct {
	ID      string // of the incarnation
	Version int
}

// Observer receives the events of checks, for metrics. Several goroutines may call its methods at
// the same time. The methods must return quickly.
type Observer interface {
	// SchemaStarted reports that the check of a message or a document has started.
	SchemaStarted()
	// SchemaFinished reports that a check has ended. The time does not include the wait for a slot.
	// The reason is a [Reason] if the check refused its input, and empty otherwise.
	SchemaFinished(took time.Duration, reason string)
}

// CheckerOptions configure a checker. The zero value of a field means its default.
type CheckerOptions struct {
	// Slots is the largest number of expensive checks at the same time. Default: one for each CPU.
	Slots int
	// Wait is how long an expensive check waits for a slot. Default 5 s.
	Wait time.Duration
	// CacheBytes limits the cache of compiled schemas, measured as the size of their documents.
	// Default 32 MiB.
	CacheBytes int
	// Observer may be nil.
	Observer Observer
}

// Checker validates messages. It caches compiled schemas. It limits the number of expensive checks
// that run at the same time, so that they cannot occupy all CPUs for long. It is safe for
// concurrent use.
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

// Check validates a message with the document that belongs to key. It compiles the document at the
// first use. The errors have the type [*Error]. The error is [ErrBusy] if no slot became free.
// ctx should end when the client disconnects.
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

// Document runs check, which checks a new document. It counts as expensive and waits for a slot.
func (c *Checker) Document(ctx context.Context, check func() error) error {
	return c.inSlot(ctx, func() error { return c.observed(check) })
}

// inSlot is InSlot for a check that informs the observer. If no slot becomes free, inSlot informs
// the observer instead.
func (c *Checker) inSlot(ctx context.Context, run func() error) error {
	err := c.InSlot(ctx, run)
	if err == error(ErrBusy) || err == error(errLeft) {
		return c.notRun(err)
	}
	return err
}

// observed runs a check and informs the observer.
func (c *Checker) observed(check func() error) error {
	c.opts.Observer.SchemaStarted()
	began := time.Now()
	err := check()
	c.opts.Observer.SchemaFinished(time.Since(began), reasonFor(err))
	return err
}

// notRun informs the observer of a check that could not run.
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
// becomes free in time, and another [*Error] if ctx ends first.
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
			return errLeft
		}
	}
	defer func() { <-c.slots }()
	return run()
}

var errLeft = refuse(ReasonCanceled, "the client disconnected while its check was waiting")

// compiled returns the compiled schema for a document. If several callers need it at the same time,
// a single goroutine compiles it for all of them. It continues even if one of them leaves.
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
		return nil, errLeft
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

// fill compiles the document of a cache entry. If that fails, it removes the entry, so that the
// next caller tries again.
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
