package check

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/env"
	"narad/sim/model"
)

// violates asserts that err is a violation of rule, or nil if rule is "".
func violates(t *testing.T, rule string, err error) {
	t.Helper()
	if rule == "" {
		require.NoError(t, err)
		return
	}
	var v *model.Violation
	require.ErrorAs(t, err, &v)
	require.Equal(t, rule, v.Invariant, v.Detail)
}

type clock struct{ passed time.Duration }

func (c *clock) now() env.Instant { return env.Instant(time.Hour + c.passed) }

// nthDelivery returns a delivery of the message "a" with a durable lease.
func nthDelivery(n int) *engine.Delivery {
	d := &engine.Delivery{Payload: []byte("a"), DeliveryCount: n}
	d.Handle.Nonce = spread(int64(n))
	d.Durable = &engine.DurableLease{FirstReceived: time.Unix(1, 0)}
	d.Durable.Receipt.Nonce = d.Handle.Nonce
	return d
}

func TestDeliveryMustBeAsSent(t *testing.T) {
	m := engine.Message{
		Payload: []byte("a"), Key: []byte("k"), ID: "id", Delay: time.Minute,
		Headers: map[string]string{"h": "v"}, Attributes: []engine.Attribute{{Name: "n"}},
	}
	var c Deliveries
	var d engine.Delivery
	var at clock
	for name, tc := range map[string]struct {
		rule   string
		change func()
	}{
		"intact":     {"", func() {}},
		"payload":    {"INV-01", func() { d.Payload, d.Key = []byte("b"), nil }},
		"key":        {"INV-01", func() { d.Key = nil }},
		"ID":         {"RTY-04", func() { d.ID = "other" }},
		"headers":    {"RTY-04", func() { d.Headers = nil }},
		"attributes": {"SQS-20", func() { d.Attributes = nil }},
		"early":      {"RTY-05", func() { at.passed -= 3 * time.Second }},
		"shifted":    {"", func() { at.passed -= time.Second }},
		"unshifted":  {"RTY-05", func() { at.passed -= time.Second / 10; c.SteadyClocks = true }},
	} {
		t.Run(name, func(t *testing.T) {
			c = Deliveries{Now: at.now, Undisturbed: func(env.Instant) bool { return true }}
			c.Producing([]engine.Message{m})
			at.passed += m.Delay
			c.Producing([]engine.Message{m}) // a retry does not restart the delay
			d = engine.Delivery{
				Payload: m.Payload, Key: m.Key, ID: m.ID, Headers: m.Headers, Attributes: m.Attributes,
			}
			tc.change()
			violates(t, tc.rule, c.Received(&d, at.now(), time.Minute))
		})
	}
}

func TestRedeliveryNeedsACause(t *testing.T) {
	const lease, pause = time.Minute, 10 * time.Second
	var c Deliveries
	var crashes Receipts
	var next *engine.Delivery
	stale, held := nthDelivery(1), nthDelivery(2)
	for name, tc := range map[string]struct {
		rule    string
		after   time.Duration
		between func()
	}{
		"expired":      {"", lease, func() {}},
		"leased":       {"INV-05", lease - time.Second, func() {}},
		"nacked":       {"", pause, func() { c.Nacking(held, pause) }},
		"paused":       {"INV-05", pause - time.Second, func() { c.Nacking(held, pause) }},
		"stale nack":   {"INV-05", pause, func() { c.Nacking(stale, 0) }},
		"acked":        {"INV-07", lease, func() { c.Acked(held) }},
		"same handle":  {"INV-05", lease, func() { next.Handle = held.Handle }},
		"count falls":  {"RTY-08", lease, func() { next.DeliveryCount = 1 }},
		"crashed":      {"", pause, func() { c.Acked(held); crashes.Crashed() }},
		"another copy": {"", pause, func() { next.Offset++ }},
		"purged":       {"", pause, func() { next.Durable.Receipt.Incarnation = "next" }},
	} {
		t.Run(name, func(t *testing.T) {
			var at clock
			crashes, next = Receipts{Now: at.now}, nthDelivery(3)
			crashes.Crashed() // too early to excuse anything
			at.passed += time.Second
			c = Deliveries{Now: at.now, Undisturbed: crashes.Undisturbed}
			c.Producing([]engine.Message{{Payload: held.Payload}})
			require.NoError(t, c.Received(held, at.now(), lease))
			tc.between()
			at.passed += tc.after
			violates(t, tc.rule, c.Received(next, at.now(), lease))
		})
	}
}

func TestExcusesOfReceipts(t *testing.T) {
	var c Receipts
	var next *engine.Delivery
	stale, held := nthDelivery(1), nthDelivery(2)
	for name, tc := range map[string]struct {
		rule    string
		between func()
	}{
		"nacked":       {"", func() { c.GivingBack(held.Durable.Receipt, time.Second) }},
		"paused":       {"SQS-10", func() { c.GivingBack(held.Durable.Receipt, 2*time.Second) }},
		"stale nack":   {"SQS-10", func() { c.GivingBack(stale.Durable.Receipt, 0) }},
		"stored twice": {"INV-15", func() { next.Durable.Receipt.Offset++ }},
		"rerouted":     {"", func() { next.Durable.Receipt.Partition++ }},
		"sent twice":   {"", func() { c.Repeats, next.Durable.Receipt.Offset = true, 1 }},
		"leased twice": {"SQS-10", func() { c.Repeats = true }},
	} {
		t.Run(name, func(t *testing.T) {
			var at clock
			c, next = Receipts{Now: at.now}, nthDelivery(3)
			require.NoError(t, c.Received(held, at.now(), time.Minute))
			tc.between()
			at.passed += time.Second
			violates(t, tc.rule, c.Received(next, at.now(), time.Minute))
		})
	}
}

func TestSteadyRepeatNeedsACause(t *testing.T) {
	var at clock
	c := Progress{Now: at.now}
	deliver := func() error {
		_, err := c.Delivered("t", 1)
		return err
	}
	c.Expect(&Owed{Topic: "t", Message: 1, Due: at.now(), Within: time.Second})
	require.NoError(t, deliver())
	violates(t, "INV-15", deliver())
	c.Suspend()
	require.NoError(t, deliver())
}
