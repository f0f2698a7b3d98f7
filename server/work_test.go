package server

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/server/internal/admit"
	"narad/sim/simcluster"
)

// The tests in this file cover the parameters that the Go client's Work relies on.

func TestReleaseCanKeepItsPlace(t *testing.T) {
	for query, next := range map[string]string{"": "second", "&keep_place=true": "first"} {
		simcluster.Run(t, simcluster.Config{Nodes: 3}, func(c *simcluster.Cluster) {
			sendTo(t, c.Leader(), "POST ", `{"name":"t","tracked":true}`, 201)
			c.Leader().Produce("t", 0, "first")
			c.Leader().Produce("t", 0, "second")
			c.Sleep(time.Second)
			at := c.Others(c.Owner("t", 0))[0]
			_, rest, _ := strings.Cut(sendTo(t, at, "GET /t/consume", "", 200), `"receipt_handle":"`)
			handle, _, _ := strings.Cut(rest, `"`)
			sendTo(t, at, "POST /t/ack?keep_place=true&receipt_handle="+handle, "", 400)
			sendTo(t, at, "POST /t/ack?extend=release&receipt_handle="+handle+query, "", 204)
			again := sendTo(t, at, "GET /t/consume", "", 200)
			require.Contains(t, again, next)
			require.Contains(t, again, `"delivery_count":1`)
		})
	}
}

// CFG-06: a batch counts as its max, unless it is flexible. It then shrinks instead.
func TestFlexibleBatchShrinks(t *testing.T) {
	s := newServed(t, settings{MaxConsumesPerIdentity: 8})
	s.topic(`"name":"orders"`)
	limits := s.server.broker.Limits()
	for _, pool := range []*admit.Pool{limits.Consumes, limits.Extras} {
		other := admit.Claim{Pool: pool, Tenant: admit.Tenant{Name: "127.0.0.1"}}
		require.True(t, other.Try(6))
		defer other.Release()
	}
	batch := `{"messages":[{"payload":1}` + strings.Repeat(`,{"payload":1}`, 9) + `]}`
	require.Equal(t, 202, s.do("POST", "/v1/topics/orders/produce/batch", []byte(batch), asClient).status)
	require.Equal(t, 200, s.do("GET", "/v1/topics/orders/consume?wait=10s", nil, asClient).status)

	require.Equal(t, 429, s.do("GET", "/v1/topics/orders/consume?max=5", nil, asClient).status)
	r := s.do("GET", "/v1/topics/orders/consume?max=5&flexible=true", nil, asClient)
	require.Equal(t, 3, strings.Count(string(r.body), "receipt_handle"))
}

// RTY-09: a crash uses up a last delivery only if that was isolated, whichever node is told of it.
func TestCrashOfALastDeliveryIsForgivenOnce(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 3}, func(c *simcluster.Cluster) {
		sendTo(t, c.Leader(), "POST ", `{"name":"dead"}`, 201)
		sendTo(t, c.Leader(), "POST ", `{"name":"t","max_deliveries":2,"dead_letter_topic":"dead"}`, 201)
		c.Leader().Produce("t", 0, "job")
		c.Sleep(time.Second)
		at := c.Others(c.Owner("t", 0))[0]
		for i, count := range []string{"1", "2", "2"} {
			body := sendTo(t, at, "GET /t/consume?wait=1s", "", 200)
			require.Contains(t, body, `"delivery_count":`+count)
			require.Equal(t, i == 2, strings.Contains(body, `"isolated":true`))
			_, rest, _ := strings.Cut(body, `"receipt_handle":"`)
			handle, _, _ := strings.Cut(rest, `"`)
			ack := "POST /t/ack?crashed=true&receipt_handle=" + handle
			for _, invalid := range []string{"", "&extend=release", "&extend=0&dead=true"} {
				sendTo(t, at, ack+invalid, "", 400)
			}
			sendTo(t, at, ack+"&extend=0&error=broken", "", 204)
		}
		require.Contains(t, sendTo(t, at, "GET /dead/consume?wait=5s", "", 200), "broken")
	})
}
