package admit

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPacer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pacer
		const cost = paceBurst / 32
		eve := Tenant{Name: "eve"}
		for range 32 {
			require.Zero(t, p.Delay(eve, cost))
		}
		require.Equal(t, cost, p.Delay(eve, cost))
		require.Equal(t, maxDelay, p.Delay(eve, time.Hour))
		require.Zero(t, p.Delay(Tenant{Name: "ann"}, cost))
		time.Sleep(maxDelay + cost)
		require.Zero(t, p.Delay(eve, cost))

		for i := range 3 * minSweep {
			p.Delay(Tenant{Name: fmt.Sprint(i)}, cost)
			time.Sleep(cost)
		}
		require.LessOrEqual(t, len(p.paid), minSweep)
	})
}
