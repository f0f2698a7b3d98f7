package invariant

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheck(t *testing.T) {
	Check(true, "a: b")
	require.PanicsWithError(t, "invariant violated: a: b", func() { Check(false, "a: b") })
}

func TestAuditIsAmortized(t *testing.T) {
	audits := func(size int) (n int) {
		var a Audit
		for range 1000 {
			if a.Due(size) {
				n++
			}
		}
		return n
	}
	require.Zero(t, audits(0), "production verifies nothing")

	Enable()
	defer func() { enabled = false }()
	require.Equal(t, 1000, audits(itemsPerCall))
	require.Equal(t, 10, audits(100*itemsPerCall))
}
