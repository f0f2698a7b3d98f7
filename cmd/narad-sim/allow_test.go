package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/sim/model"
)

func TestAllowRefusesUnknownNames(t *testing.T) {
	for _, list := range []string{"design", "COM-05,INV-12", "check/", "check/cadence", "history/acks"} {
		require.NoError(t, new(allowFlag).Set(list), list)
	}
	for _, list := range []string{"", "Design", "COM-99", "design,", "check", "check/cad", "sim/", "history/check"} {
		require.Error(t, new(allowFlag).Set(list), list)
	}
}

func TestVerdictHasALineForEachClass(t *testing.T) {
	lines := func(allowed model.Tally, err error) string {
		var c classes
		var b strings.Builder
		c.add(allowed, err)
		c.write(&b)
		return b.String()
	}
	require.Equal(t, "promise     kept\ndurability  kept\ndesign      broken, and allowed: COM-05 ×1,200\n",
		lines(model.Tally{"COM-05": 1200}, nil))

	unsafe := lines(model.Tally{"INV-12": 1}, model.Violate("INV-11", ""))
	require.Contains(t, unsafe, "durability  BROKEN: INV-11, which endangers acks\n")
	require.NotContains(t, unsafe, "kept")
	require.NotContains(t, unsafe, "--allow")
	require.Contains(t, lines(nil, model.Violate("INV-12", "")), "--allow design")
}
