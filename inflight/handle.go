package inflight

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"narad/internal/base"
)

// Handle is the receipt that a consumer gets for one message. It has no topic, so it is only valid
// together with one. Its text is
//
//	partition ":" offset ":" nonce
//
// in decimal digits: partition at most 2^31-1, offset and nonce at most 2^63-1, nonce not zero.
// Signs, spaces and leading zeros are refused, so that a lease has exactly one handle.
type Handle struct {
	Partition int32
	Offset    base.Offset
	Nonce     base.Nonce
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

// HandleError reports a text that is not a receipt handle.
type HandleError struct {
	Part string // wrong part: "handle", "partition", "offset" or "nonce"
	Why  string
}

func (e *HandleError) Error() string { return fmt.Sprintf("receipt handle: %s %s", e.Part, e.Why) }

// ParseHandle parses the text of a handle. Errors are [*HandleError].
func ParseHandle(text string) (Handle, error) {
	partition, rest, ok := strings.Cut(text, ":")
	offset, nonce, ok2 := strings.Cut(rest, ":")
	if !ok || !ok2 {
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
	return Handle{Partition: int32(p), Offset: o, Nonce: base.Nonce(n)}, nil
}

// parseNumber parses a number up to limit in canonical decimal digits.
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
