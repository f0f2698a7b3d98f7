package entry

import (
	"encoding/binary"
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine/dispatch"
	"narad/inflight"
	"narad/segment"
)

// Entries come from peers, so each field is checked before it is used.
func TestMalformedEntries(t *testing.T) {
	good := Entry{Kind: Oldest, At: dispatch.Address{Topic: "t", Incarnation: "ab"}}
	with := func(change func(*Entry)) []byte {
		x := good
		change(&x)
		return x.Encode(0)
	}
	whole := good.Encode(0)
	_, err := Parse(whole)
	require.NoError(t, err)
	keyless := Entry{Kind: Records, At: good.At}.EncodeRecords(make([]segment.Record, 1))
	x, err := Parse(keyless)
	require.NoError(t, err)
	records, err := x.AppendRecords(nil)
	require.NoError(t, err)
	require.Nil(t, records[0].Key, "as from the log")
	for name, b := range map[string][]byte{
		"cut in the head":      whole[:entryHead-1],
		"cut after the head":   whole[:entryHead],
		"cut in a name":        whole[:len(whole)-1],
		"no kind":              with(func(x *Entry) { x.Kind = 0 }),
		"unknown kind":         with(func(x *Entry) { x.Kind = LastKind + 1 }),
		"negative offset":      with(func(x *Entry) { x.Offset = -1 }),
		"huge offset":          with(func(x *Entry) { x.Offset = MaxOffset + 1 }),
		"negative partition":   with(func(x *Entry) { x.At.Partition = -1 }),
		"records but no bytes": with(func(x *Entry) { x.Kind, x.ID = Records, 1 }),
	} {
		_, err := Parse(b)
		require.ErrorIs(t, err, ErrMalformed, name)
	}

	_, err = ParseAll(nil)
	require.ErrorIs(t, err, ErrMalformed, "an empty reply")
	for _, size := range []int{MinRecordBytes - 1, MinRecordBytes + 1} {
		_, err = Entry{ID: 1, Body: make([]byte, size)}.AppendRecords(nil)
		require.ErrorIs(t, err, ErrMalformed, "a record in %d bytes", size)
	}
	for _, gap := range [][]byte{{0x80}, binary.AppendUvarint(nil, math.MaxInt64)} {
		_, _, err = Entry{Body: gap}.Acks()
		require.ErrorIs(t, err, ErrMalformed, "the gap %x", gap)
	}
}

// FuzzEntry checks that no bytes crash the decoders, and that what they accept survives encoding.
func FuzzEntry(f *testing.F) {
	x := Entry{Offset: 5, StampMs: 1000, Version: 9, At: dispatch.Address{Topic: "t", Incarnation: "ab"}}
	records := x.EncodeRecords([]segment.Record{
		{Key: []byte("k"), Payload: []byte("p"), CommittedMs: 1001, Origin: segment.Origin{Log: 1, Seq: 2}}, {},
	})
	f.Add(records)
	f.Add(AppendSized(nil, records))
	f.Add(x.WithAcks(inflight.State{Committed: -1, Ahead: []int64{1, 2, 90}}).Encode(0))
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = ParseAll(b)
		x, err := Parse(b)
		if err != nil {
			return
		}
		again, err := Parse(x.Encode(0))
		require.NoError(t, err)
		require.Equal(t, x, again)
		if s, _, err := x.Acks(); err == nil {
			same, _, err := x.WithAcks(s).Acks()
			require.NoError(t, err)
			require.Equal(t, s, same)
		}
		if x.Kind != Records {
			return
		}
		if records, err := x.AppendRecords(nil); err == nil {
			x.Body = nil
			again, err := Parse(x.EncodeRecords(records))
			require.NoError(t, err)
			same, err := again.AppendRecords(nil)
			require.NoError(t, err)
			require.Equal(t, records, same)
		}
	})
}

func FuzzWitness(f *testing.F) {
	f.Add(Witness{3, map[uint64]Extent{1: {300, 2, 0}, 1 << 63: {1, 0, 1 << 41}}}.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		w := ParseWitness(b)
		require.Equal(t, w.Extents, ParseWitness(w.Encode()).Extents)
	})
}
