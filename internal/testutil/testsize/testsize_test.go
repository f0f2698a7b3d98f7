package testsize

import (
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestParse(t *testing.T) {
	for setting, want := range map[string]Size{
		"":                           Short,
		"soak":                       Soak,
		"medium narad/sim=long":      Long,
		"medium\nnarad/sim=short":    Short,
		"medium narad/sim/disk=long": Medium,
	} {
		got, err := parse(setting, "narad/sim")
		require.NoError(t, err)
		require.Equal(t, want, got, setting)
	}
}

func TestParseRejectsUnknownSizes(t *testing.T) {
	for _, setting := range []string{"lnog", "medium narad/wal=lnog", "medium narad/sim"} {
		_, err := parse(setting, "narad/sim")
		require.Error(t, err, setting)
	}
}

// If Go named test binaries differently, CI would silently skip its long tests.
func TestBinaryKnowsItsPackage(t *testing.T) {
	require.Equal(t, reflect.TypeFor[Size]().PkgPath(), testedPackage())
}
