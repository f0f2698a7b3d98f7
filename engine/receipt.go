package engine

import (
	"errors"
	"fmt"

	"narad/engine/internal/partition"
	"narad/engine/private"
	"narad/env"
	"narad/internal/phrase"
)

var errOtherIncarnation = fmt.Errorf("%w: %w", ErrMessageGone, ErrTopicChanged)

// notDurableError matches ErrNotTracked, so that it is handled like any other missing setting.
type notDurableError struct{}

func (notDurableError) Error() string        { return "the topic has no durable leases" }
func (notDurableError) Is(target error) bool { return target == ErrNotTracked }

func (t *topic) durable() bool { return t.settings.Load().DurableLeases }

// durableTopic returns a topic that has durable leases.
func (e *core) durableTopic(name string) (*topic, error) {
	t, err := e.topic(name)
	if err == nil && !t.durable() {
		return nil, fmt.Errorf("%w: %w", ErrNotDurable,
			phrase.Errorf("%v", phrase.TurnOn("durable_leases", name)))
	}
	return t, err
}

// CheckReceipt returns the error that ApplyReceipt returns for a without asking its partition. It
// matches ErrTopicChanged if the receipt is of another incarnation than this node knows.
func (e *core) CheckReceipt(topic string, a private.ReceiptAction) error {
	_, err := e.partitionOf(topic, a)
	return err
}

func (e *core) partitionOf(topic string, a private.ReceiptAction) (*partition.Partition, error) {
	t, err := e.durableTopic(topic)
	if err != nil {
		return nil, err
	}
	r, parts := a.Receipt, t.Partitions()
	switch {
	case a.Visibility < 0 || a.Visibility > MaxVisibility:
		return nil, outOfRange("visibility", a.Visibility, "0 to 12h")
	case r.Incarnation != t.info.ID || r.Partition < 0 || int(r.Partition) >= len(parts):
		return nil, errOtherIncarnation
	}
	return parts[r.Partition], nil
}

// ApplyReceipt implements [Engine.Delete] and [Engine.ChangeVisibility]. It returns ErrMessageGone
// for both.
func (e *core) ApplyReceipt(topic string, a private.ReceiptAction) error {
	return e.BeginReceipt(topic, a).Wait()
}

// BeginReceipt is ApplyReceipt without the wait for a save. It may still read the disk.
func (e *core) BeginReceipt(topic string, a private.ReceiptAction) private.Result {
	if !e.gate.Enter() {
		return private.Result{Err: ErrClosed}
	}
	defer e.gate.Leave()
	for attempt := 1; ; attempt++ {
		p, err := e.partitionOf(topic, a)
		if err != nil {
			return private.Result{Err: err}
		}
		result := p.ApplyReceipt(a)
		if !partition.IsTransient(result.Err) && !errors.Is(result.Err, partition.ErrRetired) {
			return result
		}
		if attempt == partition.MaxAttempts {
			return private.Result{Err: partition.ErrOutOfReach}
		}
	}
}

// Undispatched reports whether this node may have accepted messages for a tracked topic that
// have not reached their partitions, or is [core.Forwarding] some. It does not block.
func (e *core) Undispatched(topic string) bool {
	t, err := e.topic(topic)
	if err != nil {
		return false
	}
	return !e.dispatcher.Passed(t.acceptedEnd.Load()) || e.Forwarding(topic)
}

// FlushDispatch waits briefly for the messages that Undispatched reports.
func (e *core) FlushDispatch(topic string) {
	t, err := e.topic(topic)
	if err != nil {
		return
	}
	deadline := e.env.Now().Add(partition.FlushWait)
	if !e.dispatcher.Passed(t.acceptedEnd.Load()) {
		t.want()
		e.dispatcher.FlushTo(t.acceptedEnd.Load(), deadline)
	}
	t.flushLetters(deadline)
}

// noteAccepted raises t.acceptedEnd to a WAL sequence number.
func (t *topic) noteAccepted(end uint64, now env.Instant) {
	t.acceptedAt.Store(int64(now))
	for old := t.acceptedEnd.Load(); old < end; old = t.acceptedEnd.Load() {
		t.acceptedEnd.CompareAndSwap(old, end)
	}
}

// CountHere is [Engine.Count] for this node's partitions, without the wait.
func (e *core) CountHere(topic string) (total Counts, err error) {
	if !e.gate.Enter() {
		return Counts{}, ErrClosed
	}
	defer e.gate.Leave()
	t, err := e.durableTopic(topic)
	if err != nil {
		return Counts{}, err
	}
	for _, p := range t.Partitions() {
		if err := t.whyRefused(); err != nil && p.Here() {
			return Counts{}, err
		}
		if !p.Phase().HasFiles() {
			continue
		}
		c, err := p.Count()
		if partition.IsRefusal(err) {
			return Counts{}, err
		}
		total.Add(c) // zero if the partition has just left or ended
	}
	return total, nil
}
