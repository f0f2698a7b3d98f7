package admit

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
)

func TestPacer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const burst, maxDelay = 8 * time.Second, time.Second
		p := Pacer{Env: env.OS(), Burst: burst, MaxDelay: maxDelay}
		const cost = burst / 32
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
		require.LessOrEqual(t, len(p.debts), minSweep)
	})
}

func TestActivity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := NewActivity(env.OS())
		ann, eve := Tenant{Name: "ann"}, Tenant{Name: "eve"}
		require.True(t, a.Alone(eve))
		a.Note(ann)
		require.True(t, a.Alone(ann))
		require.False(t, a.Alone(eve))
		for range 4 { // eve's own requests neither hide ann's nor prolong them
			a.Note(eve)
			require.False(t, a.Alone(eve))
			time.Sleep(activeFor / 4)
		}
		require.True(t, a.Alone(eve))
		require.False(t, a.Alone(ann))
	})
}
