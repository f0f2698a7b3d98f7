package admit

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func claim(p *Pool, user string) *Claim { return &Claim{Pool: p, Tenant: Tenant{Name: user}} }

type holder struct{ willing, evicted bool }

func (h *holder) Evict(string) bool {
	h.evicted = h.willing
	return h.willing
}

// fill takes n units for a tenant, one per claim.
func fill(t *testing.T, p *Pool, tenant Tenant, n int, willing bool) (all []*holder) {
	for range n {
		h := &holder{willing: willing}
		require.NoError(t, (&Claim{Pool: p, Tenant: tenant, Holder: h}).Take(1))
		all = append(all, h)
	}
	return all
}

func TestHeadroomIsForSmallTenants(t *testing.T) {
	refused := 0
	p := NewPool(Limit{Name: "x", Capacity: 100, Headroom: 8, Refused: func(string) { refused++ }})
	require.NoError(t, claim(p, "eve").Take(1000), "clamped to the capacity")
	require.Equal(t, &Refusal{"x"}, claim(p, "eve").Take(1))
	require.Error(t, claim(p, "ann").Take(3))
	for i := range 4 {
		require.NoError(t, claim(p, fmt.Sprint(i)).Take(2))
	}
	require.Error(t, claim(p, "ann").Take(1))
	require.Equal(t, 3, refused)
}

func TestWaitersAreServedSmallestTenantFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(Limit{Capacity: 1})
		held := claim(p, "eve")
		require.NoError(t, held.Take(1))
		var order []string
		for _, name := range []string{"eve1", "eve2", "eve3", "ann1", "bob1", "ann2"} {
			go func() {
				c := claim(p, name[:3])
				if c.Wait(t.Context(), 1, 0) == nil {
					order = append(order, name)
					c.Release()
				}
			}()
			synctest.Wait()
		}
		require.True(t, p.Contended())
		held.Release()
		synctest.Wait()
		require.Equal(t, []string{"eve1", "ann1", "bob1", "eve2", "ann2", "eve3"}, order)
		require.Empty(t, p.shares)
		require.False(t, p.Contended())
	})
}

func TestLargeClaimIsNotOvertaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(Limit{Capacity: 10})
		held := claim(p, "eve")
		require.NoError(t, held.Take(8))
		done := make(chan error)
		go func() { done <- claim(p, "ann").Wait(t.Context(), 9, 0) }()
		synctest.Wait()
		require.False(t, claim(p, "eve").Try(1))
		require.False(t, claim(p, "ann").Try(1))
		held.Release()
		require.NoError(t, <-done)
	})
}

func TestEvictionStopsAtEqualShares(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(Limit{Capacity: 10})
		eves := fill(t, p, Tenant{Name: "eve"}, 10, true)
		eves[0].willing = false
		require.Error(t, claim(p, "eve").Wait(t.Context(), 1, time.Second))
		for range 5 {
			require.NoError(t, claim(p, "ann").Wait(t.Context(), 1, time.Second))
		}
		require.Error(t, claim(p, "ann").Wait(t.Context(), 1, time.Second))
		for i, h := range eves {
			require.Equal(t, i >= 1 && i <= 5, h.evicted, i)
		}
	})
}

func TestManyAddressesCountAsOneTenant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(Limit{Capacity: 20})
		anns := fill(t, p, Tenant{Name: "ann"}, 10, true)
		for i := range 100 {
			c := &Claim{Pool: p, Tenant: Tenant{fmt.Sprint(i), true}, Holder: &holder{willing: true}, Replace: true}
			require.NoError(t, c.Wait(t.Context(), 1, time.Second))
		}
		for _, h := range anns {
			require.False(t, h.evicted)
		}
	})
}

type always struct{}

func (always) Evict(string) bool { return true }

func TestNothingLeaks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(Limit{Capacity: 20, Headroom: 8, PerTenant: 15})
		var all sync.WaitGroup
		for i := range 30 {
			all.Go(func() {
				r := rand.New(rand.NewPCG(1, uint64(i)))
				pause := func() time.Duration { return time.Duration(r.IntN(50)) * time.Millisecond }
				for range 100 {
					c := &Claim{Pool: p, Tenant: Tenant{fmt.Sprint(r.IntN(4)), r.IntN(3) == 0}, Replace: r.IntN(9) == 0}
					if r.IntN(2) == 0 {
						c.Holder = always{}
					}
					ctx, cancel := context.WithTimeout(t.Context(), pause())
					for range 2 {
						c.Wait(ctx, r.Int64N(9), pause())
						if held := p.Held(); held > 28 {
							t.Errorf("%d units are held", held)
						}
						time.Sleep(pause())
						c.Shrink(r.Int64N(9))
					}
					cancel()
					c.Transfer(Tenant{Name: "other"})
					c.Release()
				}
			})
		}
		all.Wait()
		require.Zero(t, p.total)
		require.Zero(t, p.anonymous)
		require.Empty(t, p.shares)
		require.Empty(t, p.queued)
	})
}
