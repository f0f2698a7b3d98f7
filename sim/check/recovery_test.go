package check

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// The guide "Change the engine" tests the check itself, on a safe and an unsafe design.
func TestUnknownFilesMayHoldAcks(t *testing.T) {
	const dir = "data/topics/t/p00000/"
	for file, holds := range map[string]bool{
		dir + "consumer.ahead": true, dir + "consumer.ahead.tmp": true, dir + "acks.log": true,
		dir + "00000000000000000000.log": false, dir + "bounds": false, dir + "ledger-1.run": false,
		"data/topics/t/incarnation": false, "data/ingress/produce/checkpoint": false,
	} {
		require.Equal(t, holds, HoldsAcks(file), file)
	}
}
