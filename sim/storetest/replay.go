package storetest

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"

	"narad/sim/shrink"
)

// A run is named by its seed or, once it has been shrunk, by shrunkPrefix and then its two bounds
// and its choices, as varints in base64.
const shrunkPrefix = "s"

var errRun = errors.New("expected a seed from 1 on, or the whole value that a failure has printed")

func formatRun(in shrink.Input) string {
	if in.Tail != 0 {
		return strconv.FormatUint(in.Tail, 10)
	}
	var b []byte
	for _, bound := range in.Bounds {
		b = binary.AppendUvarint(b, uint64(bound))
	}
	for _, choice := range in.Choices {
		b = binary.AppendUvarint(b, uint64(choice))
	}
	return shrunkPrefix + base64.RawURLEncoding.EncodeToString(b)
}

func parseRun(name string) (in shrink.Input, err error) {
	encoded, shrunk := strings.CutPrefix(name, shrunkPrefix)
	if !shrunk {
		if in.Tail, err = strconv.ParseUint(name, 10, 64); err != nil || in.Tail == 0 {
			return in, errRun
		}
		return in, nil
	}
	b, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil {
		return in, errRun
	}
	var numbers []uint32
	for len(b) > 0 {
		v, n := binary.Uvarint(b)
		if n <= 0 || v > math.MaxUint32 {
			return in, errRun
		}
		numbers, b = append(numbers, uint32(v)), b[n:]
	}
	if len(numbers) < 2 {
		return in, errRun
	}
	return shrink.Input{Bounds: []int64{int64(numbers[0]), int64(numbers[1])}, Choices: numbers[2:]}, nil
}

// runPattern returns the value of -run that selects one test, for use within single quotes.
func runPattern(test string) string {
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(test), "/", "$/^") + "$"
	return strings.ReplaceAll(pattern, "'", `\x27`)
}
