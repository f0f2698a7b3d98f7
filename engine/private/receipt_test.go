package private

import (
	"encoding/binary"
	"hash/crc32"
	"testing"

	"github.com/stretchr/testify/require"
)

var receipt = Receipt{Incarnation: "0123456789abcdef", Partition: 2, Offset: 70_000, Sum: 1<<64 - 2, Nonce: 1 << 62}

// SQS-12
func TestAlteredReceiptIsRefused(t *testing.T) {
	text := receipt.String()
	require.Equal(t, "AQAAAAIAAAAAAAERcP_________-QAAAAAAAAAAwMTIzNDU2Nzg5YWJjZGVmXlI08g", text, "clients hold receipts across upgrades")
	got, err := ParseReceipt(text)
	require.NoError(t, err)
	require.Equal(t, receipt, got)

	for i := range len(text) {
		for _, altered := range []string{text[:i], text[:i] + "x" + text[i+1:], text[:i] + "\n" + text[i+1:]} {
			if altered != text {
				_, err := ParseReceipt(altered)
				require.ErrorIs(t, err, ErrBadReceipt, "%q", altered)
			}
		}
	}
}

// SQS-12: each receipt has one text. The input is also tried as a body with a correct checksum.
func FuzzParseReceipt(f *testing.F) {
	b, _ := receiptEncoding.DecodeString(receipt.String())
	f.Add(b[:receiptBody])
	f.Add([]byte(receipt.String()))
	f.Fuzz(func(t *testing.T, b []byte) {
		summed := binary.BigEndian.AppendUint32(b[:len(b):len(b)], crc32.ChecksumIEEE(b))
		for _, text := range []string{string(b), receiptEncoding.EncodeToString(summed)} {
			r, err := ParseReceipt(text)
			if err != nil {
				require.ErrorIs(t, err, ErrBadReceipt)
				continue
			}
			require.Equal(t, text, r.String())
			require.True(t, r.Partition >= 0 && r.Offset >= 0 && r.Nonce > 0)
		}
	})
}
