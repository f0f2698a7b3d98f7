package record

import (
	"encoding/hex"
	"testing"

	"github.com/stretchr/testify/require"
)

var sampleAttributes = Attributes{
	ID: "order-17", SentMs: 1_700_000_000_000, Headers: map[string]string{"trace": "abc", "a": ""},
	DelayMs: 30_000, Hash: HashID("bob", "order-17"), Redriven: true,
	DeadLetter: &DeadLetter{Topic: "jobs", Reason: Rejected, Failures: 3},
}

func TestAttributesFormatIsFrozen(t *testing.T) {
	f := sampleAttributes.Append(nil)
	require.Equal(t, "02086f726465722d3137030680a0abfef9620503e0d40306107c0ffd8c46b9b7978c724469b21a1b22070602036a6f627308000403016100040a05747261636500616263", hex.EncodeToString(f))
	require.Equal(t, sampleAttributes, f.Attributes())
	require.Empty(t, new(Attributes).Append(nil))
	require.NotEqual(t, HashID("a", "bc"), HashID("ab", "c"))
	require.Equal(t, "01234567-89ab-cdef-0000-000000000001", UUID(0x0123456789abcdef, 1))
}

var sampleTyped = Attributes{Typed: []Attribute{{"A", "Binary", "\x00\xff"}, {"a", "String", ""}}}

func TestTypedAttributesFormatIsFrozen(t *testing.T) {
	f := sampleTyped.Append(nil)
	require.Equal(t, "0d0b01410642696e61727900ff0d09016106537472696e67", hex.EncodeToString(f))
	require.Equal(t, sampleTyped, f.Attributes())
	require.Zero(t, Fields(AppendField(nil, fieldAttribute, []byte("\x01a\x07String"))).Attributes())
}

func TestDedupFields(t *testing.T) {
	a := Attributes{ID: "a", Dedup: Dedup{WindowMs: 2000, Records: 3, Partition: -1}}
	f := a.Append(nil).WithVerdict(7).WithVerdict(300)
	require.Equal(t, "0201610904a01f06010a02ac02", hex.EncodeToString(f), "the format is frozen")
	require.Equal(t, a, f.Attributes())
	distance, judged := f.Verdict()
	require.True(t, judged)
	require.EqualValues(t, 300, distance)

	a.Hash, a.Dedup.Records = HashID("", "a"), 4
	require.Equal(t, a.Append(nil), f.WithDedup(a.Hash, a.Dedup))
	require.Equal(t, (&Attributes{ID: "a"}).Append(nil), f.WithoutDedup())
}

func TestProduceWithFields(t *testing.T) {
	p := Produce{Topic: "t", Incarnation: "i", Key: []byte("k"), Payload: []byte("p"), Fields: sampleAttributes.Append(nil)}
	for _, p.Provisional = range []bool{false, true} {
		b := AppendProduce(nil, p)
		require.Len(t, b, ProduceSize(p))
		got, err := ParseProduce(b)
		require.NoError(t, err)
		require.Equal(t, p, got)
		for n := range len(b) {
			_, err := ParseProduce(b[:n])
			require.ErrorIs(t, err, ErrShort)
		}
	}
	p.Fields = AppendField(p.Fields, FieldOrigins, []byte{0})
	_, err := ParseProduce(AppendProduce(nil, p))
	require.ErrorIs(t, err, ErrFormat, "a message must not bring its own origins")
}

// Whatever decodes from any bytes encodes again, and survives the WAL.
func FuzzAttributes(f *testing.F) {
	f.Add([]byte(sampleAttributes.Append(nil)))
	f.Add([]byte(sampleTyped.Append(nil)))
	f.Fuzz(func(t *testing.T, b []byte) {
		a := Fields(b).Attributes()
		fields := a.Append(nil)
		require.NoError(t, fields.CheckMessage())
		require.Equal(t, a, fields.Attributes())
		hash, _ := fields.Hash()
		require.Equal(t, []any{a.SentMs, a.DelayMs, a.Hash, a.Redriven}, []any{fields.SentMs(), fields.DelayMs(), hash, fields.Redriven()})
		p, err := ParseProduce(AppendProduce(nil, Produce{Topic: "t", Fields: b}))
		if require.Equal(t, Fields(b).CheckMessage() == nil, err == nil); err == nil {
			require.Equal(t, a, p.Fields.Attributes())
		}
	})
}
