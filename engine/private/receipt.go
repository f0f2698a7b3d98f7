package private

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"narad/internal/base"
)

// ErrBadReceipt is exported by the engine under the same name.
var ErrBadReceipt = errors.New("malformed receipt")

// ErrReceiptExpired is explained at [ReceiptAction.LiveOnly].
var ErrReceiptExpired = errors.New("the receipt's lease has ended")

// Receipt names a received message for as long as that is open, whatever becomes of its lease.
type Receipt struct {
	Incarnation base.Incarnation
	Partition   int32
	Offset      int64
	// Sum is a digest of the record and its place. It tells the record from another at the same
	// offset, after a log has lost its tail, but is no secret from those who can read the record.
	Sum   uint64
	Nonce base.Nonce // of the lease, so that each receive has a receipt of its own
	// Signatures prove to a server with security on that it has issued the receipt. The engine
	// neither sets nor checks them.
	Signatures [2]uint64
}

// The text of a receipt is the unpadded base64url of
//
//	offset size  big-endian
//	     0    1  version: 1, or 2 with signatures
//	     1    4  partition
//	     5    8  offset
//	    13    8  sum
//	    21    8  nonce
//	    29   16  incarnation
//	    45   16  signatures, only in version 2
//	  last    4  CRC-32 of the bytes before it
const (
	receiptVersion, signedVersion = 1, 2

	receiptBody = 45
	receiptSize = receiptBody + 4
	signedSize  = receiptSize + 16
)

var receiptEncoding = base64.RawURLEncoding.Strict()

// String returns the receipt's text, which consists of letters, digits, "-" and "_".
func (r Receipt) String() string {
	be := binary.BigEndian
	b := append(make([]byte, 0, signedSize), receiptVersion)
	b = be.AppendUint32(b, uint32(r.Partition))
	b = be.AppendUint64(b, uint64(r.Offset))
	b = be.AppendUint64(b, r.Sum)
	b = be.AppendUint64(b, uint64(r.Nonce))
	b = append(b, r.Incarnation...)
	if r.Signatures != [2]uint64{} {
		b[0] = signedVersion
		b = be.AppendUint64(be.AppendUint64(b, r.Signatures[0]), r.Signatures[1])
	}
	return receiptEncoding.EncodeToString(be.AppendUint32(b, crc32.ChecksumIEEE(b)))
}

// ParseReceipt is the inverse of [Receipt.String]. Any error wraps [ErrBadReceipt].
func ParseReceipt(text string) (Receipt, error) {
	size, version := receiptSize, byte(receiptVersion)
	if len(text) > receiptEncoding.EncodedLen(receiptSize) {
		size, version = signedSize, signedVersion
	}
	if want := receiptEncoding.EncodedLen(size); len(text) != want {
		return Receipt{}, fmt.Errorf("%w: it has %d characters, not %d", ErrBadReceipt, len(text), want)
	}
	be := binary.BigEndian
	b, err := receiptEncoding.DecodeString(text)
	intact := err == nil && len(b) == size && b[0] == version &&
		be.Uint32(b[size-4:]) == crc32.ChecksumIEEE(b[:size-4])
	if !intact {
		return Receipt{}, fmt.Errorf("%w: it does not match its checksum", ErrBadReceipt)
	}
	r := Receipt{
		Partition:   int32(be.Uint32(b[1:])),
		Offset:      int64(be.Uint64(b[5:])),
		Sum:         be.Uint64(b[13:]),
		Nonce:       base.Nonce(be.Uint64(b[21:])),
		Incarnation: base.Incarnation(b[29:receiptBody]),
	}
	if version == signedVersion {
		r.Signatures = [2]uint64{be.Uint64(b[receiptBody:]), be.Uint64(b[receiptBody+8:])}
	}
	if r.Partition < 0 || r.Offset < 0 || r.Nonce <= 0 {
		return Receipt{}, fmt.Errorf("%w: a number is out of range", ErrBadReceipt)
	}
	return r, nil
}

// ReceiptAction is an operation on the message that a receipt names.
type ReceiptAction struct {
	Receipt Receipt
	Delete  bool
	// Visibility is how long to hide the message from now, unless Delete is set.
	Visibility time.Duration
	// LiveOnly refuses the receipt of an open message with [ErrReceiptExpired], unless its own
	// lease still lasts.
	LiveOnly bool
}

// Counts divides the open messages of a topic with durable leases.
type Counts struct {
	Visible    int64 // a consume could get them now
	NotVisible int64 // received, and leased or hidden
	Delayed    int64 // waiting for their first delivery
}

// Add adds other to c.
func (c *Counts) Add(other Counts) {
	c.Visible += other.Visible
	c.NotVisible += other.NotVisible
	c.Delayed += other.Delayed
}
