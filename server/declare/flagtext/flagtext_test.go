package flagtext

import (
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"
)

func TestAdapt(t *testing.T) {
	set := pflag.NewFlagSet("", pflag.ContinueOnError)
	set.Int("int", 0, "")
	set.Uint64("uint", 0, "")
	set.Float64("float", 0, "")
	set.Uint64("seed", 0, "")
	set.Bool("bool", false, "")
	set.Duration("duration", 0, "")
	ZeroIs(set, "duration", "forever")
	ZeroIs(set, "int", "none")
	Adapt(set)
	require.NotContains(t, set.FlagUsages(), "default")

	for _, tc := range []struct{ flag, text, want string }{
		{"int", "010", "10"}, {"int", "-09", "-9"}, {"int", "0_10", "10"}, {"int", "000", "0"},
		{"int", "100", "100"}, {"uint", "0010", "10"}, {"float", "010", "10"}, {"float", "NaN", ""},
		{"int", "0x10", ""}, {"int", "-0o10", ""}, {"int", "0B10", ""}, {"seed", "0x10", "16"},
		{"int", "none", "0"},
		{"bool", "yes", "true"}, {"bool", "no", "false"}, {"bool", "maybe", ""},
		{"duration", "1d1h", "25h0m0s"}, {"duration", "forever", "0s"}, {"duration", "10", ""},
	} {
		err := set.Set(tc.flag, tc.text)
		require.Equal(t, tc.want == "", err != nil, "%v: %v", tc, err)
		if err == nil {
			require.Equal(t, tc.want, set.Lookup(tc.flag).Value.String(), tc)
		}
	}
}
