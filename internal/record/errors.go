package record

import "errors"

// The errors for bytes that cannot be decoded. The package wraps them with the name of the
// structure; test them with errors.Is. Each means that the bytes are not as they were written. Only
// ErrShort may also mean that some bytes are still missing.
var (
	// ErrShort reports bytes that end before their structure does.
	ErrShort = errors.New("record: bytes end inside the structure")
	// ErrMagic reports that the bytes do not begin with the structure's magic.
	ErrMagic = errors.New("record: wrong magic")
	// ErrLength reports a length that the format does not allow or that contradicts another one.
	ErrLength = errors.New("record: impossible length")
	// ErrSequence reports a whole frame that does not belong in its place.
	ErrSequence = errors.New("record: wrong sequence number")
	// ErrChecksum reports bytes that do not match their checksum.
	ErrChecksum = errors.New("record: checksum mismatch")
	// ErrCodec reports an unknown codec or flag, or a compressed body that does not decompress.
	ErrCodec = errors.New("record: unknown codec or undecodable body")
	// ErrCount reports a number of records that the format does not allow, or that the body does
	// not hold.
	ErrCount = errors.New("record: impossible record count")
	// ErrFormat reports an encoding version or layout that this build does not read.
	ErrFormat = errors.New("record: unknown format")
)
