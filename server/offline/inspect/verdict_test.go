package inspect

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/internal/testutil/testsize"
	"narad/wal"
)

// walVerdict is what becomes of a WAL when the server starts.
type walVerdict struct {
	refused bool
	next    uint64
	lost    []string // where each corrupt range with undispatched messages starts
	torn    int64    // bytes that are truncated
}

// Whatever happens to the files of a WAL, the report says what the server then does.
func TestVerdictOnRandomDamageToTheWAL(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	rng := rand.New(rand.NewPCG(testsize.Seed(), 0))
	base := fixture(t)
	var refused, lost, torn int
	for round := range testsize.Pick(60, 400, 5000) {
		m := base
		if rng.IntN(3) > 0 {
			m = m.without("clean")
		}
		m = m.with(pointFile, point(rng.Uint64N(11)))
		for range 1 + rng.IntN(3) {
			m = damageWAL(rng, m)
		}

		r := m.verify()
		want := serverVerdict(t, m)
		require.Equal(t, want, reportedVerdict(r), "round %d: %+v", round, r.Findings)
		refused += count(want.refused)
		lost += count(len(want.lost) > 0)
		torn += count(want.torn > 0)
	}
	require.Positive(t, min(refused, lost, torn), "%d refused, %d lost, %d torn", refused, lost, torn)
}

// damageWAL returns a tree in which one file of the fixture's WAL has changed.
func damageWAL(rng *rand.Rand, m *memory) *memory {
	name := []string{wal1, wal2, wal2, wal2, pointFile}[rng.IntN(5)]
	if _, exists := m.files[name]; !exists {
		return m
	}
	b := m.bytes(name)
	switch rng.IntN(10) {
	case 0:
		return m.without(name)
	case 1:
		return cut(m, name, min(len(b), walFrame*rng.IntN(4)))
	case 2:
		return m.with(name, preparedWAL(b, len(b)+rng.IntN(1000)))
	case 3:
		return m.with(name, slices.Concat(b, walBytes(9, 1)[:rng.IntN(walFrame)]))
	case 4:
		return m.with(fmt.Sprintf("ingress/produce/%020d.wal", 1+rng.IntN(11)), nil)
	}
	return m.with(name, damageLog(rng, b))
}

func reportedVerdict(r *Report) (v walVerdict) {
	for _, f := range r.Findings {
		if strings.Contains(f.Effect, "refuses to start") {
			return walVerdict{refused: true}
		}
		if strings.Contains(f.Effect, "may be lost") {
			v.lost = append(v.lost, fmt.Sprint(filepath.Base(f.File), ":", f.Offset))
		}
	}
	visit(r.Root, 0, func(n *Node, _ int) {
		if n.Ingress != nil {
			v.next = n.Ingress.Next
		}
		if n.WAL != nil {
			v.torn += n.WAL.Torn
		}
	})
	return v
}

// serverVerdict starts a server on a copy of the tree.
func serverVerdict(t *testing.T, m *memory) (v walVerdict) {
	dir := t.TempDir()
	defer os.RemoveAll(dir)
	for _, name := range m.names() {
		if strings.HasSuffix(name, "/") {
			require.NoError(t, os.MkdirAll(filepath.Join(dir, name), 0o700))
		} else {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), m.bytes(name), 0o600))
		}
	}
	listener := func(e event.Event) {
		w, _ := e.(event.WAL)
		switch e := w.Event.(type) {
		case wal.Recovered:
			v.next = e.Next
		case wal.TailCut:
			v.torn = e.Bytes
		case wal.Damaged:
			if e.Lost > 0 {
				v.lost = append(v.lost, fmt.Sprint(e.File, ":", e.Offset))
			}
		}
	}
	e, err := engine.OpenCore(dir, engine.Options{Listener: listener})
	if err != nil {
		return walVerdict{refused: true}
	}
	require.NoError(t, e.Close())
	return v
}
