package dispatch

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAddressNames(t *testing.T) {
	for _, a := range []Address{
		{},
		{"t", "0123456789abcdef", 3},
		{"a.b.p00001", "0123456789abcdef", 107},
		{"-._", "x", 123456},
	} {
		back, ok := parseAddress(a.dirName())
		require.True(t, ok, a)
		require.Equal(t, a, back)
	}
	for _, name := range []string{"", "t", "t.p1", "t.0.p1", "t.0.p-0001", ".0.p00001", "lost+found"} {
		_, ok := parseAddress(name)
		require.False(t, ok, name)
	}
}
