package wire

import (
	"encoding/hex"
	"flag"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

var update = flag.Bool("update", false, "write the golden files")

// samples holds at least one value of each message type, keyed by golden file name.
var samples = map[string]Message{}

// sample adds a message to the golden test and to the fuzz target.
func sample(name string, m Message) bool {
	samples[name] = m
	return true
}

var _ = sample("raw", &Raw{1, 2, 3})

func blank(m Message) Message { return reflect.New(reflect.TypeOf(m).Elem()).Interface().(Message) }

func requireGolden(t *testing.T, name string, b []byte) {
	path := filepath.Join("testdata", name+".golden")
	if *update {
		require.NoError(t, os.WriteFile(path, []byte(hex.Dump(b)), 0o644))
	}
	want, err := os.ReadFile(path)
	require.NoError(t, err, "a new message needs one run with -update")
	require.Equal(t, string(want), hex.Dump(b), "older nodes expect these bytes")
}

func TestMessageEncodingIsStable(t *testing.T) {
	for name, m := range samples {
		t.Run(name, func(t *testing.T) {
			b, got := Append(nil, m), blank(m)
			requireGolden(t, name, b)
			require.NoError(t, Decode(b, got))
			require.Equal(t, m, got)
		})
	}
}

// Any input is either rejected or decodes to a message that round-trips.
func FuzzMessages(f *testing.F) {
	names := slices.Sorted(maps.Keys(samples))
	for i, name := range names {
		f.Add(uint8(i), Append(nil, samples[name]))
	}
	f.Fuzz(func(t *testing.T, which uint8, b []byte) {
		m := blank(samples[names[int(which)%len(names)]])
		if err := Decode(b, m); err != nil {
			require.Equal(t, Refused, StatusOf(err))
			return
		}
		b, again := Append(nil, m), blank(m)
		require.NoError(t, Decode(b, again))
		require.Equal(t, b, Append(nil, again))
	})
}
