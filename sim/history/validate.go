package history

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Validate returns an error if h is not a well-formed history. That is a mistake of its recorder,
// whereas [Check] finds those of the deployment. [Read] has validated what it returns.
func (h *History) Validate() error {
	bad := h.firstInvalid()
	switch {
	case bad == nil:
		return nil
	case bad.section == headerSection:
		return fmt.Errorf("history: %s: %w", bad.section, bad.err)
	}
	return fmt.Errorf("history: %s[%d]: %w", bad.section, bad.index, bad.err)
}

// section names a field of History.
type section string

const (
	headerSection section = "Header"
	topicSection  section = "Topics"
	faultSection  section = "Faults"
	callSection   section = "Calls"
)

// invalidElement says which element of a history is malformed.
type invalidElement struct {
	section section
	index   int
	err     error
}

func (h *History) firstInvalid() *invalidElement {
	if err := validateHeader(h.Header); err != nil {
		return &invalidElement{headerSection, 0, err}
	}
	v := newValidator(h)
	for i := range h.Topics {
		if err := v.topic(&h.Topics[i]); err != nil {
			return &invalidElement{topicSection, i, err}
		}
	}
	for i := range h.Faults {
		if err := v.fault(&h.Faults[i]); err != nil {
			return &invalidElement{faultSection, i, err}
		}
	}
	for i := range h.Calls {
		if err := v.call(&h.Calls[i]); err != nil {
			return &invalidElement{callSection, i, err}
		}
	}
	return nil
}

// firstHastyDrain returns the first drain that has ended within a lease of its topic's last
// delivery, or nil. It cannot have seen a lease expire. The likely cause is a recorder that writes
// its times in another unit than its durations, which would shrink every interval into an ack
// window. A Complete history's recorder knows without waiting that a topic is empty.
func (h *History) firstHastyDrain() *invalidElement {
	if h.Complete {
		return nil
	}
	topics, _ := topicsOf(h)
	delivered := map[string][]time.Duration{}
	for i := range h.Calls {
		if c := &h.Calls[i]; c.Op == Deliver {
			delivered[c.Topic] = append(delivered[c.Topic], c.End)
		}
	}
	for _, times := range delivered { // order-free: each on its own
		slices.Sort(times)
	}
	for i := range h.Calls {
		c := &h.Calls[i]
		if c.Op != Drained {
			continue
		}
		n, _ := slices.BinarySearch(delivered[c.Topic], c.End+1)
		if n == 0 {
			continue
		}
		quiet, lease := c.End-delivered[c.Topic][n-1], topics[c.Topic].termsDuring(c.End, c.End).shortest
		if quiet < lease {
			return &invalidElement{callSection, i, fmt.Errorf("the drain ends %v after the last delivery from "+
				"%.80q, but must outlast its lease of %v; are all times in nanoseconds?", quiet, c.Topic, lease)}
		}
	}
	return nil
}

var (
	// The operations that name a lease by its handle, and those that name a message.
	opsWithHandle  = []Op{Ack, Nack, Release, Reject, Extend, Delete, ChangeVisibility}
	opsWithMessage = []Op{Produce, Deliver, Run, Remove, DeadLetter, Find}
	allOps         = slices.Concat(opsWithMessage, opsWithHandle,
		[]Op{Consume, Redrive, Purge, SetSchedule, Drained})
)

func (op Op) isKnown() bool { return slices.Contains(allOps, op) }

// possibleOutcomes returns the outcomes that a call with this operation can have.
func (op Op) possibleOutcomes() []Outcome {
	switch op {
	case Deliver, Drained, Find:
		return []Outcome{OK}
	case Consume:
		return []Outcome{OK, Unknown}
	case Produce, Purge, SetSchedule:
		return []Outcome{OK, Refused, Unknown}
	}
	return []Outcome{OK, Gone, Refused, Unknown}
}

// validator knows what the elements of a history may refer to.
type validator struct {
	nodes    int
	hasEpoch bool
	// partitions has the most that any version of each topic has.
	partitions map[string]int
	handles    map[[2]string]bool // by topic and handle
}

func newValidator(h *History) *validator {
	v := &validator{nodes: h.Nodes, partitions: map[string]int{}, handles: map[[2]string]bool{}}
	v.hasEpoch = !h.Epoch.IsZero()
	for _, t := range h.Topics {
		v.partitions[t.Name] = max(v.partitions[t.Name], t.Partitions)
	}
	for i := range h.Calls {
		if c := &h.Calls[i]; c.Op == Deliver {
			v.handles[[2]string{c.Topic, c.Handle}] = true
		}
	}
	return v
}

func validateHeader(h Header) error {
	return cmp.Or(
		requirePositive("nodes", h.Nodes),
		requireDuration("crash_window", h.CrashWindow),
		requireDuration("power_loss_window", h.PowerLossWindow),
		requireDuration("slack", h.Slack),
	)
}

func (v *validator) topic(t *Topic) error {
	err := cmp.Or(
		requireInterval(t.Start, t.End),
		requireText("topic", t.Name),
		requireOneOf("kind", t.Kind, []Kind{Plain, Tracked, DurableLeases, Ordered}),
		requirePositive("partitions", t.Partitions),
		requirePositive("visibility", t.Visibility),
		requireDuration("visibility", t.Visibility),
		requireDuration("retention", t.Retention),
		requireDuration("dedup_window", t.DedupWindow),
		requireDuration("parent_delay", t.ParentDelay),
		requireDuration("burst", t.Burst),
		requireNotNegative("ack_span", t.AckSpan),
		requireNotNegative("max_in_flight", t.MaxInFlight),
		requireNotNegative("max_acked_ahead", t.MaxAckedAhead),
		requireNotNegative("max_size", t.MaxSize),
		requireNotNegative("max_deliveries", t.MaxDeliveries),
		requireNotNegative("concurrency", t.Concurrency),
		requireNotNegative("key_concurrency", t.KeyConcurrency),
		requireNotNegative("rate", t.Rate),
		requireNotNegative("key_rate", t.KeyRate),
	)
	for _, delay := range t.Backoff {
		err = cmp.Or(err, requireDuration("backoff", delay))
	}
	if t.Replicas != 1 && t.Replicas != 3 {
		err = cmp.Or(err, errors.New(`"replicas" must be 1 or 3`))
	}
	if t.Replicas > 1 && v.nodes == 1 { // it would be judged by the promises of a cluster
		err = cmp.Or(err, errors.New(`"replicas" must be 1, because the header has one node`))
	}
	for _, other := range []string{t.DeadLetterTopic, t.Parent} {
		if other == t.Name {
			err = cmp.Or(err, errors.New("a topic cannot be its own parent or dead-letter topic"))
		} else if other != "" {
			err = cmp.Or(err, v.requireTopic(other))
		}
	}
	return err
}

func (v *validator) fault(f *Fault) error {
	err := cmp.Or(requireInterval(f.Start, f.End), requireOneOf("kind", f.Kind, FaultKinds()))
	if f.By < -Never || f.By > Never {
		err = cmp.Or(err, errors.New(`"by" is out of range`))
	}
	if f.Down && f.Kind != Outage {
		err = cmp.Or(err, errors.New(`"down" needs the kind outage`))
	}
	if f.LedgerOnly && f.Kind != CorruptState {
		err = cmp.Or(err, errors.New(`"ledger_only" needs the kind corrupt-state`))
	}
	if len(f.Unreadable) > 0 && f.Kind != Stall {
		err = cmp.Or(err, errors.New(`"unreadable" needs the kind stall`))
	}
	for _, p := range slices.Concat(f.Partitions, f.Unreadable) {
		err = cmp.Or(err, v.requireTopic(p.Topic), v.requirePartition(p.Topic, p.Index))
	}
	for _, topic := range slices.Sorted(maps.Keys(f.Messages)) {
		err = cmp.Or(err, v.requireTopic(topic))
	}
	return err
}

func (v *validator) call(c *Call) error {
	err := cmp.Or(
		requireOneOf("type", c.Op, allOps),
		requireInterval(c.Start, c.End),
		requireOneOf("outcome", c.Outcome, c.Op.possibleOutcomes()),
		requireText("topic", c.Topic),
		v.requireTopic(c.Topic),
		v.requirePartition(c.Topic, c.Partition),
		requireNotNegative("offset", c.Offset),
		requireNotNegative("count", c.Count),
		requireNotNegative("bytes", c.Bytes),
		requireDuration("delay", c.Delay),
		requireDuration("visibility", c.Visibility),
	)
	if slices.Contains(opsWithMessage, c.Op) {
		err = cmp.Or(err, requireText("message", c.Message))
	}
	if c.TopicFull && (c.Op != Produce || c.Outcome != Refused) {
		err = cmp.Or(err, errors.New(`"topic_full" needs a produce with the outcome refused`))
	}
	if c.Schedule != nil {
		if err = cmp.Or(err, c.Schedule.validate()); !v.hasEpoch {
			err = cmp.Or(err, errors.New(`a schedule needs the header's "epoch"`))
		}
	}
	if c.Op == Find {
		err = cmp.Or(err, requireOneOf("state", c.State, []State{Open, Finished, Dead, Deleted, Untold, Absent}))
	}
	if c.Op == Deliver {
		err = cmp.Or(err, requireText("handle", c.Handle))
	}
	if slices.Contains(opsWithHandle, c.Op) {
		err = cmp.Or(err, requireText("handle", c.Handle), v.requireDelivery(c))
	}
	return err
}

func (v *validator) requireTopic(name string) error {
	if _, declared := v.partitions[name]; !declared {
		return fmt.Errorf("the topic %.80q is not declared", name)
	}
	return nil
}

func (v *validator) requirePartition(topic string, index int) error {
	if n := v.partitions[topic]; index >= n {
		return fmt.Errorf(`"partition" is %d, but those of %.80q end at %d`, index, topic, n-1)
	}
	return requireNotNegative("partition", index)
}

func (v *validator) requireDelivery(c *Call) error {
	if !v.handles[[2]string{c.Topic, c.Handle}] {
		return fmt.Errorf("no delivery from %.80q has the handle %.80q", c.Topic, c.Handle)
	}
	return nil
}

func errMissing(field string) error { return fmt.Errorf("%q is missing", field) }

func requireText(field, value string) error {
	if value == "" {
		return errMissing(field)
	}
	return nil
}

func requireOneOf[T ~string](field string, value T, allowed []T) error {
	switch {
	case value == "":
		return errMissing(field)
	case !slices.Contains(allowed, value):
		return fmt.Errorf("%q cannot be %.40q; choose from %s", field, value, choices(allowed))
	}
	return nil
}

func choices[T ~string](all []T) string {
	names := make([]string, len(all))
	for i, one := range all {
		names[i] = string(one)
	}
	return strings.Join(names, ", ")
}

func requirePositive[T ~int | ~int64](field string, value T) error {
	if value <= 0 {
		return fmt.Errorf("%q is missing or not positive", field)
	}
	return nil
}

func requireNotNegative[T ~int | ~int64 | ~float64](field string, value T) error {
	if value < 0 {
		return fmt.Errorf("%q is negative", field)
	}
	return nil
}

// Times and durations are limited to Never, so that the checker can add a few without an overflow.

func requireDuration(field string, d time.Duration) error {
	if d > Never {
		return fmt.Errorf("%q is out of range", field)
	}
	return requireNotNegative(field, d)
}

func requireInterval(start, end time.Duration) error {
	switch {
	case end < start:
		return fmt.Errorf(`"end" (%d) is before "start" (%d)`, end, start)
	case start < -Never || end > Never:
		return fmt.Errorf(`"start" and "end" must lie within ±%d`, Never)
	}
	return nil
}
