package inflight

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// Handle is the receipt that a consumer gets for one message. It does not name a topic, and is
// meaningful only together with one. Its text form is
//
//	partition ":" offset ":" nonce
//
// in decimal. The partition is at most 2^31-1, the offset and nonce are at most 2^63-1, and the
// nonce is nonzero. Signs, spaces and leading zeros are rejected, so each lease has exactly one
// handle.
type Handle struct {
	Partition int32
	Offset    int64
	Nonce     Nonce
}

// String returns the handle's text.
func (h Handle) String() string { return string(h.Append(nil)) }

// Append appends the handle's text to dst.
func (h Handle) Append(dst []byte) []byte {
	dst = strconv.AppendInt(dst, int64(h.Partition), 10)
	dst = append(dst, ':')
	dst = strconv.AppendInt(dst, h.Offset, 10)
	dst = append(dst, ':')
	return strconv.AppendInt(dst, int64(h.Nonce), 10)
}

// HandleError reports a malformed receipt handle.
type HandleError struct {
	Part string // the malformed part: "handle", "partition", "offset" or "nonce"
	Why  string
}

func (e *HandleError) Error() string { return fmt.Sprintf("receipt handle: %s %s", e.Part, e.Why) }

// ParseHandle parses the text form of a [Handle]. Any error is a *[HandleError].
func ParseHandle(text string) (Handle, error) {
	partition, rest, hasOffset := strings.Cut(text, ":")
	offset, nonce, hasNonce := strings.Cut(rest, ":")
	if !hasOffset || !hasNonce {
		return Handle{}, &HandleError{"handle", "is not partition:offset:nonce"}
	}

	p, err := parseNumber("partition", partition, math.MaxInt32)
	if err != nil {
		return Handle{}, err
	}
	o, err := parseNumber("offset", offset, math.MaxInt64)
	if err != nil {
		return Handle{}, err
	}
	n, err := parseNumber("nonce", nonce, math.MaxInt64)
	if err != nil {
		return Handle{}, err
	}
	if n == 0 {
		return Handle{}, &HandleError{"nonce", "is zero"}
	}
	return Handle{Partition: int32(p), Offset: o, Nonce: Nonce(n)}, nil
}

// parseNumber parses a canonical decimal number no greater than limit.
//
// It does not use strconv, which accepts signs and leading zeros.
func parseNumber(part, text string, limit int64) (int64, error) {
	if text == "" {
		return 0, &HandleError{part, "is missing"}
	}
	if len(text) > 1 && text[0] == '0' {
		return 0, &HandleError{part, "has a leading zero"}
	}
	var n int64
	for i := range len(text) {
		digit := int64(text[i]) - '0'
		if digit < 0 || digit > 9 {
			return 0, &HandleError{part, "is not made of decimal digits"}
		}
		if n > (limit-digit)/10 {
			return 0, &HandleError{part, "is too large"}
		}
		n = n*10 + digit
	}
	return n, nil
}
