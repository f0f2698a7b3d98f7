package schema

import (
	"encoding/json"
	"maps"
	"math/big"
	"slices"
	"strconv"
)

// duplicates returns the indexes of the first two equal items, or -1, -1 if all are distinct.
func duplicates(arr []any) (int, int) {
	seen := make(map[string]int, len(arr))
	for j, item := range arr {
		text := canonical(item)
		if i, ok := seen[text]; ok {
			return i, j
		}
		seen[text] = j
	}
	return -1, -1
}

// canonical encodes a JSON value such that two encodings are equal if and only if the values are.
// Keys are sorted and numbers become reduced fractions, so 1, 1.0 and 10e-1 encode identically.
func canonical(v any) string { return string(appendCanonical(nil, v)) }

func appendCanonical(b []byte, v any) []byte {
	switch v := v.(type) {
	case nil:
		return append(b, "null"...)
	case bool:
		return strconv.AppendBool(b, v)
	case json.Number:
		return append(b, canonicalNumber(v)...)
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

func canonicalNumber(n json.Number) string {
	if i, err := strconv.ParseInt(string(n), 10, 64); err == nil {
		return strconv.FormatInt(i, 10)
	}
	return numberOf(n).RatString()
}

// numberOf returns the exact value of a number. decode has limited its size.
func numberOf(n json.Number) *big.Rat {
	r, ok := new(big.Rat).SetString(string(n))
	if !ok {
		panic("schema: not a number") // the decoder has checked the syntax
	}
	return r
}
