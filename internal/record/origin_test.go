package record

import (
	"encoding/binary"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestOriginsGolden(t *testing.T) {
	log, other := uint64(0x0102030405060708), uint64(0x1112131415161718)
	golden(t, "origins.hex", AppendOrigins(nil,
		[]Origin{{log, 1000}, {log, 1001}, {log, 1002}, {}, {other, 7}, {other, 300}}, []Ceiling{{0x21222324, 99}, {0x01020304, 2000}, {0x11121314, 301}}))
}

// Origins and ceilings survive a round trip for any mix of records.
func TestOriginsRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		logs := []uint64{0, 1<<32 | 1, 1<<32 | 2, 2<<32 | 1}
		span := rapid.SampledFrom([]uint64{2, 200, 60_000, 1 << 30, 1 << 60}).Draw(t, "span")
		origins := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) Origin {
			o := Origin{Log: rapid.SampledFrom(logs).Draw(t, "log")}
			if o.Log != 0 {
				o.Seq = 1000 + rapid.Uint64Range(0, span).Draw(t, "seq")
			}
			return o
		}), 1, 30).Draw(t, "origins")
		ceilings := []Ceiling{{3, 5}}
		for _, o := range origins {
			if !o.IsZero() {
				ceilings = RaiseCeiling(ceilings, o.Source(), o.Seq+1)
			}
		}
		b := AppendOrigins(nil, origins, ceilings)
		got, err := ParseOrigins(b, len(origins))
		require.NoError(t, err)
		for i, o := range origins {
			require.Equal(t, o, got.At(i))
			require.Equal(t, o, OriginAt(b, i))
		}
		require.ElementsMatch(t, ceilings, got.Ceilings)
		require.Zero(t, got.At(len(origins)))
		_, err = ParseOrigins(b, len(origins)+1)
		require.ErrorIs(t, err, ErrCount)
	})
}

// Origins cost nothing per record for dense sequence numbers, and two bytes for sparse ones.
func TestOriginsAreSmall(t *testing.T) {
	dense, sparse := make([]Origin, 1000), make([]Origin, 1000)
	for i := range dense {
		dense[i], sparse[i] = Origin{1 << 40, 1_000_000 + uint64(i)}, Origin{1 << 40, 1_000_000 + 60*uint64(i)}
	}
	require.Less(t, len(AppendOrigins(nil, dense, nil)), 20)
	require.Less(t, len(AppendOrigins(nil, sparse, nil)), 2020)
}

func FuzzParseOrigins(f *testing.F) {
	f.Add(AppendOrigins(nil, []Origin{{1 << 33, 4}, {}, {1 << 33, 2}}, []Ceiling{{7, 8}}), 3)
	f.Fuzz(func(t *testing.T, b []byte, records int) {
		o, err := ParseOrigins(b, min(max(records, 0), 1000))
		if err != nil {
			requireOneOf(t, err, []error{ErrShort, ErrFormat, ErrCount}, "")
			return
		}
		for i := range min(max(records, 0), 1000) {
			if o.At(i) != OriginAt(b, i) {
				t.Fatal("two readers disagree")
			}
		}
	})
}

func TestWALNames(t *testing.T) {
	testWALNames(t, "wal-names.hex", []WALName{{0, 5, 0}, {17, 1<<63 | 3, 0}})
	testWALNames(t, "wal-names-stamped.hex", []WALName{{0, 5, 0}, {17, 1<<63 | 3, 0x0102}})
}

func testWALNames(t *testing.T, file string, names []WALName) {
	b := AppendWALNames([]byte("before"), names)[len("before"):]
	golden(t, file, b)
	got, err := ParseWALNames(b)
	require.NoError(t, err)
	require.Equal(t, names, got)
	for i := range b {
		for bit := range 8 {
			b[i] ^= 1 << bit
			_, err := ParseWALNames(b)
			require.Error(t, err, "byte %d, bit %d", i, bit)
			b[i] ^= 1 << bit
		}
		_, err := ParseWALNames(b[:i])
		require.Error(t, err)
	}
	for _, bad := range [][]WALName{{{0, 0, 0}}, {{5, 1, 0}, {5, 2, 0}}, {}} {
		_, err := ParseWALNames(AppendWALNames(nil, bad))
		require.Error(t, err)
	}
	binary.BigEndian.PutUint32(b[8:], 1<<31)
	_, err = ParseWALNames(b)
	require.ErrorIs(t, err, ErrLength)
}
