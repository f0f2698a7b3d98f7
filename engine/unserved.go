package engine

import (
	"errors"
	"fmt"
	"time"

	"narad/engine/event"
	"narad/internal/metastore"
	"narad/internal/topicdir"
)

// The engine refuses a whole topic when nothing proves that the directory with its name is its own:
// the directory is missing, or its file incarnation is missing, damaged, or names another
// incarnation. All other topics are served.
//
//   - Accepted messages wait in parked logs, as they do for a single partition that takes none.
//   - Consumes, produces to a named partition, alterations and purges fail with the reason.
//   - The engine makes, moves and removes nothing there. An empty new directory would hide the
//     loss.
//   - A deletion gives the messages up. The directory is kept if it may belong to another
//     incarnation, and so are the messages for that one.
//
// The engine examines the directory again every lookAgain, and before each change of the topic. So
// the topic is served soon after a repair, or after the disk works again.

// ErrTopicRefused reports a topic that cannot be served. The cause names the file. It is an
// ErrRefused as well. (500)
var ErrTopicRefused = errors.New("the topic cannot be served, as its directory is missing, damaged or that of another topic: " +
	"whoever runs the node can restore it, or delete the topic")

// lookAgain is the pause between two looks at the directories of refused topics.
const lookAgain = 5 * time.Second

// topicError wraps a cause. It is an ErrTopicRefused and an ErrRefused, too.
type topicError struct {
	topic string
	cause error
}

func (e *topicError) Error() string {
	return fmt.Sprintf("topic %s cannot be served: %v", e.topic, e.cause)
}

func (e *topicError) Unwrap() []error { return []error{ErrTopicRefused, ErrRefused, e.cause} }

// whyRefused returns why the topic is refused, nil when it is not.
func (t *topic) whyRefused() error {
	if r := t.refusal.Load(); r != nil {
		return r.err
	}
	return nil
}

// notReady returns the error of a partition whose directory is awaited.
func (t *topic) notReady() error {
	if err := t.whyRefused(); err != nil {
		return err
	}
	if err := t.hindrance.Load(); err != nil {
		return *err
	}
	if t.engine.opts.Cluster != nil {
		return ErrFrozen
	}
	return ErrNotPlaced
}

// refuse takes a topic and its partitions out of service. It reports each reason once.
func (t *topic) refuse(cause error) {
	err := &topicError{t.info.Name, cause}
	if last := t.whyRefused(); last != nil && last.Error() == err.Error() {
		return
	}
	if t.engine.opts.Cluster == nil {
		t.engine.dirs.Unidentified(t.info.Name)
	}
	r := &refusal{err: err}
	t.refusal.Store(r)
	for _, p := range t.partitions() {
		if p.here() {
			p.refusal.Store(r)
		}
	}
	t.engine.emit(event.TopicRefused{Topic: t.info, Err: err})
}

// readmit takes a refused topic into service if its directory is there now. Otherwise it returns
// the reason. The caller holds e.changing.
func (e *Engine) readmit(t *topic) error {
	if t.whyRefused() == nil {
		return nil
	}
	if err := e.dirs.Locate(*t.settings.Load()); err != nil {
		t.refuse(err)
		return t.whyRefused()
	}
	t.inPlace()
	return nil
}

// inPlace notes that the name of a topic leads to its directory. On a lone node that directory has
// all partitions. The caller holds e.changing.
func (t *topic) inPlace() {
	t.placed.Store(true)
	t.engine.dirs.Identified(t.info.Name)
	for _, p := range t.partitions() {
		if t.engine.opts.Cluster == nil {
			p.hold(metastore.Assignment{}, topicdir.Holding{})
		}
	}
	if t.refusal.Swap(nil) != nil {
		t.engine.emit(event.TopicServed{Topic: t.info})
	}
}

// RefusedTopics returns how many topics are refused as a whole.
func (e Internals) RefusedTopics() (n int) {
	for _, t := range e.allTopics() {
		if t.whyRefused() != nil {
			n++
		}
	}
	return n
}

// KeptDirectories describes the directories of topics that stay for the operator.
func (e Internals) KeptDirectories() []topicdir.KeptDirectory {
	if !e.gate.Enter() {
		return nil
	}
	defer e.gate.Leave()
	return e.dirs.KeptDirectories()
}

// leaveName frees the name of a deleted topic. The caller holds e.changing.
func (e *Engine) leaveName(t *topic) error {
	if e.opts.Cluster != nil && !t.placed.Load() {
		return nil // the directory may be newer than the replica; the follower looks later
	}
	if t.whyRefused() != nil { // the directory may belong to another topic
		e.dirs.Ended(t.info.ID)
		return e.dirs.Tidy(t.info.Name, topicdir.Nobody)
	}
	id := t.info.ID
	if !t.placed.Load() {
		// A purge is not complete. The directory is still that of the incarnation before, which is
		// gone as well. Under the wrong id the next start would keep it.
		if before, err := e.dirs.IncarnationAt(t.info.Name); err == nil {
			id = before
		}
	}
	return e.dirs.SetAside(t.info.Name, id)
}
