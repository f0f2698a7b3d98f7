package record

import "errors"

// Decoding errors. They are returned wrapped, so test for them with errors.Is. All of them indicate
// corruption, except that ErrShort may just mean that more input is needed.
var (
	// ErrShort means that the input ends in the middle of a structure.
	ErrShort = errors.New("record: truncated input")
	// ErrMagic means that the input does not start with the expected magic number.
	ErrMagic = errors.New("record: wrong magic")
	// ErrLength means that a length is out of range or inconsistent with another.
	ErrLength = errors.New("record: invalid length")
	// ErrSequence means that a frame has an unexpected sequence number or offset.
	ErrSequence = errors.New("record: wrong sequence number")
	// ErrChecksum means that the data does not match its checksum.
	ErrChecksum = errors.New("record: checksum mismatch")
	// ErrCodec means that a codec or flag is unknown, or that a body fails to decompress.
	ErrCodec = errors.New("record: unknown codec or undecodable body")
	// ErrCount means that a record count is out of range or does not match the body.
	ErrCount = errors.New("record: invalid record count")
	// ErrFormat means that this build cannot read the version or layout.
	ErrFormat = errors.New("record: unknown format")
)
