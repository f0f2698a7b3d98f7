package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/internal/metastore/metastoretest"
)

// collector is an [Encoder] that keeps the deliveries.
type collector struct{ ds []*engine.Delivery }

func (c *collector) Begin()                          { c.ds = nil }
func (c *collector) Estimate(*engine.Delivery) int64 { return 1 }
func (c *collector) Size() int                       { return len(c.ds) }
func (c *collector) Send(bool) SendResult            { return Sent }
func (c *collector) Append(d *engine.Delivery) bool {
	c.ds = append(c.ds, d)
	return true
}

func (r *rig) do(operation func(*Call) error) {
	r.t.Helper()
	c := r.begin()
	defer c.End(Request{})
	require.NoError(r.t, operation(c))
}

// receiveOne waits for a message.
func (r *rig) receiveOne(request ReceiveRequest) *engine.Delivery {
	r.t.Helper()
	request.Max, request.Wait = 1, time.Hour
	var got collector
	r.do(func(c *Call) error { return c.Receive(request, &got) })
	return got.ds[0]
}

// SQS-11, SQS-13
func TestReceiptsThroughTheBroker(t *testing.T) {
	r := newRig(t, Options{})
	_, err := r.engine.CreateTopic(engine.TopicSpec{Name: "q", DurableLeases: true, Visibility: 2 * time.Hour})
	require.NoError(t, err)
	require.NoError(t, r.engine.Produce(engine.Message{Topic: "q", Payload: []byte("job")}))
	counts := func() (got Counts) {
		r.do(func(c *Call) (err error) {
			got, err = c.CountMessages("q")
			return err
		})
		return got
	}

	first := r.receiveOne(ReceiveRequest{Topic: "q", ZeroVisibility: true})
	require.Equal(t, Counts{Visible: 1}, counts())
	second := r.receiveOne(ReceiveRequest{Topic: "q"})
	require.Equal(t, Counts{NotVisible: 1}, counts())
	require.Equal(t, 2, second.ReceiveCount())

	old := first.Durable.Receipt
	items := []ReceiptItem{{Err: engine.ErrBadReceipt}, {Receipt: old, Visibility: 13 * time.Hour}, {Receipt: old}}
	r.do(func(c *Call) error { return c.ChangeVisibility("q", items) })
	require.ErrorIs(t, items[0].Err, engine.ErrBadReceipt)
	require.ErrorIs(t, items[1].Err, engine.ErrInvalid)
	require.NoError(t, items[2].Err)
	require.Equal(t, Counts{Visible: 1}, counts())

	items = []ReceiptItem{{Receipt: old}, {Receipt: old}}
	r.do(func(c *Call) error { return c.DeleteMessages("q", items) })
	require.Equal(t, []ReceiptItem{{Receipt: old}, {Receipt: old}}, items)
	r.do(func(c *Call) error { return c.ChangeVisibility("q", items) })
	require.ErrorIs(t, items[0].Err, engine.ErrMessageGone)
	require.Equal(t, Counts{}, counts())
}

// deaf is a [Queue] that loses its nacks.
type deaf struct{ Queue }

func (deaf) AckDeliveries([]*engine.Delivery, private.AckOp) []error { return nil }

func TestZeroVisibilityHidesNothingForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Options{})
		spec := engine.TopicSpec{Name: "q", DurableLeases: true, Visibility: 2 * time.Hour}
		_, err := r.engine.CreateTopic(spec)
		require.NoError(t, err)
		require.NoError(t, r.engine.Produce(engine.Message{Topic: "q", Payload: []byte("job")}))
		r.queue = deaf{r.queue}

		began := time.Now()
		r.receiveOne(ReceiveRequest{Topic: "q", ZeroVisibility: true})
		r.receiveOne(ReceiveRequest{Topic: "q"})
		require.Less(t, time.Since(began), time.Minute)
	})
}

// lingering is a [Queue] whose dispatcher holds a message back until it is flushed.
type lingering struct {
	Queue
	flush func()
}

func (q lingering) Undispatched(string) bool { return true }
func (q lingering) FlushDispatch(string)     { q.flush() }

// SQS-14
func TestEmptyReceiveFlushesFirst(t *testing.T) {
	r := newRig(t, Options{})
	_, err := r.engine.CreateTopic(engine.TopicSpec{Name: "q", DurableLeases: true})
	require.NoError(t, err)
	r.queue = lingering{r.queue, func() {
		require.NoError(t, r.engine.Produce(engine.Message{Topic: "q", Payload: []byte("job")}))
		require.True(t, r.engine.AwaitDispatched(r.engine.Now().Add(time.Hour)))
	}}
	var got collector
	r.do(func(c *Call) error { return c.Receive(ReceiveRequest{Topic: "q", Max: 10, Flush: true}, &got) })
	require.Len(t, got.ds, 1)
}

// confirming is a [Queue] in another cluster, which counts confirmations.
type confirming struct {
	Queue
	store     metastore.Store
	confirmed int
}

func (q *confirming) Metastore() metastore.Store    { return q.store }
func (q *confirming) Confirm(ds []*engine.Delivery) { q.confirmed += len(ds) }

// RTY-09: a last delivery is left unconfirmed, so that its owner repeats it in isolation.
func TestLastDeliveryIsLeftUnconfirmed(t *testing.T) {
	for _, tc := range []struct{ count, limit, want int }{{1, 3, 1}, {3, 3, 0}, {2, 2, 0}} {
		r := newRig(t, Options{})
		q := &confirming{Queue: r.queue, store: metastoretest.NewStore()}
		r.queue = q
		topic := metastoretest.Topic("q", 2)
		topic.Retry = metastore.Retry{
			Tracked: true, DurableLeases: true, MaxDeliveries: int32(tc.limit), DeadLetterTopic: "dead",
		}.WithDefaults()
		require.NoError(t, q.store.Create(metastoretest.Topic("dead", 1)))
		require.NoError(t, q.store.Create(topic))

		r.do(func(c *Call) error {
			c.receive.tentative = true
			c.confirm([]*engine.Delivery{{Topic: "q", DeliveryCount: tc.count}})
			return nil
		})
		require.Equal(t, tc.want, q.confirmed, "%+v", tc)
	}
}
