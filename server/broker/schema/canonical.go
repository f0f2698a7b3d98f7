package schema

import (
	"encoding/json"
	"maps"
	"math/big"
	"math/bits"
	"slices"
	"strconv"
	"strings"
)

// duplicates returns the indexes of the first two equal items, or -1, -1 if all are distinct.
func duplicates(m *meter, arr []any) (int, int) {
	m.spend(int64(len(arr)) * lookupSteps)
	seen := make(map[string]int, len(arr))
	for j, item := range arr {
		text := m.canonical(item)
		if i, ok := seen[text]; ok {
			return i, j
		}
		seen[text] = j
	}
	return -1, -1
}

// canonical encodes a JSON value such that two encodings are equal if and only if the values are.
// Keys are sorted and numbers are normalized, so 1, 1.0 and 10e-1 encode identically.
func canonical(v any) string { return string(appendCanonical(nil, v)) }

// canonical returns the canonical encoding of v, and charges for the work. It charges afterwards,
// which is safe because encoding a value costs about as much as decoding it did.
func (m *meter) canonical(v any) string {
	text := canonical(v)
	m.spend(200 + 30*int64(len(text)) + sortSteps(v))
	return text
}

// sortSteps returns the steps for encoding v that the length of its encoding does not account for.
func sortSteps(v any) (steps int64) {
	switch v := v.(type) {
	case json.Number:
		return 4 * int64(len(v))
	case []any:
		for _, item := range v {
			steps += sortSteps(item)
		}
	case map[string]any:
		steps = 300 + nameSteps(v)
		for _, value := range v {
			steps += sortSteps(value)
		}
	}
	return steps
}

// nameSteps returns the steps for visiting the properties of obj in the order of their names.
func nameSteps(obj map[string]any) int64 {
	return int64(len(obj)) * int64(60+25*bits.Len(uint(len(obj))))
}

// appendCanonical appends the canonical encoding of v. The encoding is only compared and never
// parsed, so trailing commas do no harm.
func appendCanonical(b []byte, v any) []byte {
	switch v := v.(type) {
	case nil:
		return append(b, "null"...)
	case bool:
		return strconv.AppendBool(b, v)
	case json.Number:
		return appendNumber(b, v)
	case string:
		return strconv.AppendQuote(b, v)
	case []any:
		b = append(b, '[')
		for _, item := range v {
			b = append(appendCanonical(b, item), ',')
		}
		return append(b, ']')
	case map[string]any:
		b = append(b, '{')
		for _, name := range slices.Sorted(maps.Keys(v)) {
			b = append(strconv.AppendQuote(b, name), ':')
			b = append(appendCanonical(b, v[name]), ',')
		}
		return append(b, '}')
	default:
		panic("schema: not a JSON value") // decode returns only the types above
	}
}

// appendNumber appends the significant digits of n and its exponent. It does not write the exponent
// out, which would turn 1e999 into a thousand bytes.
func appendNumber(b []byte, n json.Number) []byte {
	mantissa, exponent := splitNumber(n)
	mantissa, negative := strings.CutPrefix(mantissa, "-")
	whole, fraction, _ := strings.Cut(mantissa, ".")
	digits := strings.TrimLeft(whole+fraction, "0")
	significant := strings.TrimRight(digits, "0")
	if significant == "" {
		return append(b, '0')
	}

	if negative {
		b = append(b, '-')
	}
	b = append(b, significant...)
	trailingZeros := len(digits) - len(significant)
	exponent += trailingZeros - len(fraction)
	if exponent != 0 {
		b = strconv.AppendInt(append(b, 'e'), int64(exponent), 10)
	}
	return b
}

// numberOf returns the exact value of a number. decode has limited its size.
func numberOf(n json.Number) *big.Rat {
	r, ok := new(big.Rat).SetString(string(n))
	if !ok {
		panic("schema: not a number") // the decoder has checked the syntax
	}
	return r
}
