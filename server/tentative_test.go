package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/simcluster"
)

// RTY-08, RTY-09: after nacks alone a last delivery is not isolated, so a neighbor may have caused
// its expiry. A tentative consumer gets it once more, in isolation, whichever node it asks.
func TestTentativeLastDeliveryAfterNacks(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	for name, tc := range map[string]struct {
		settings, query string
		nacks           int
		repeated        bool
	}{
		"tentative":      {`"max_deliveries":3`, "&tentative=true", 2, true},
		"in a batch":     {`"max_deliveries":4`, "&tentative=true&max=10", 3, true},
		"not tentative":  {`"max_deliveries":3`, "", 2, false},
		"two deliveries": {`"max_deliveries":2`, "&tentative=true", 1, true},
		"one delivery":   {`"max_deliveries":1`, "&tentative=true", 0, false},
		"durable leases": {`"max_deliveries":3,"durable_leases":true`, "&tentative=true", 2, true},
	} {
		t.Run(name, func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{Nodes: 3}, func(c *simcluster.Cluster) {
				leader := c.Leader()
				sendTo(t, leader, "POST ", `{"name":"dead","tracked":true}`, 201)
				sendTo(t, leader, "POST ", `{"name":"t","dead_letter_topic":"dead",`+tc.settings+`}`, 201)
				for _, at := range append(c.Others(leader), leader) {
					leader.Produce("t", 0, "job")
					consume := func() string {
						c.Sleep(time.Minute) // ends any lease
						return sendTo(t, at, "GET /t/consume?visibility=10s"+tc.query, "", 200)
					}
					settle := func(topic, delivery, query string) {
						_, rest, _ := strings.Cut(delivery, `"receipt_handle":"`)
						handle, _, _ := strings.Cut(rest, `"`)
						sendTo(t, at, "POST /"+topic+"/ack?receipt_handle="+handle+query, "", 204)
					}
					for range tc.nacks {
						settle("t", consume(), "&extend=0")
					}
					last := consume()
					require.NotContains(t, last, "isolated")
					settle("t", last, "&extend=true") // a renewal confirms nothing
					if tc.repeated {
						again := consume()
						require.Contains(t, again, `"isolated":true`)
						settle("t", again, "&extend=true&visibility=10s")
					}
					c.Sleep(time.Minute)
					letter := sendTo(t, at, "GET /dead/consume", "", 200)
					require.Contains(t, letter, fmt.Sprintf(`"failures":%d`, tc.nacks+1))
					settle("dead", letter, "")
				}
			})
		})
	}
}
