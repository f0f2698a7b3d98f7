package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
)

// slowEncoder is a large response that takes a while to send.
type slowEncoder struct {
	collector
	takes  time.Duration
	result SendResult
}

func (*slowEncoder) Size() int { return LargeWork }

func (e *slowEncoder) Send(bool) SendResult {
	time.Sleep(e.takes)
	return e.result
}

// RTY-16
func TestLeaseOutlastsItsOfferIfItMayHaveArrived(t *testing.T) {
	for name, test := range map[string]struct {
		response  slowEncoder
		tentative bool
		want      error
	}{
		"sent":          {},
		"sent slowly":   {response: slowEncoder{takes: 2 * private.DeliveryTimeout}},
		"last delivery": {tentative: true},
		"in doubt":      {response: slowEncoder{result: InDoubt}},
		"hung up":       {response: slowEncoder{result: HungUp}, want: engine.ErrLeaseGone},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, Options{})
			for _, spec := range []engine.TopicSpec{
				{Name: "dead", Partitions: 1, Tracked: true},
				{Name: "t", Partitions: 1, MaxDeliveries: 2, DeadLetterTopic: "dead"},
			} {
				_, err := r.engine.CreateTopic(spec)
				require.NoError(t, err)
			}
			require.NoError(t, r.engine.ProduceBatch("t", []engine.Message{{Payload: []byte("job")}}))
			first, err := r.engine.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Minute})
			require.NoError(t, err)
			require.NoError(t, r.engine.Nack("t", first.Handle))

			request := ReceiveRequest{Topic: "t", Visibility: time.Hour, Tentative: test.tentative}
			r.do(func(c *Call) error { return c.Receive(request, &test.response) })
			time.Sleep(private.DeliveryTimeout)
			require.ErrorIs(t, r.engine.Ack("t", test.response.ds[0].Handle), test.want, name)
		})
	}
}
