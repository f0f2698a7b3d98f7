package terms

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"narad/internal/metastore"
)

// Words that stand for a value of 0.
const (
	None    = "none"    // removes a limit, a list or a link
	Forever = "forever" // as a retention
)

// IsNoLimit reports whether text is [None], or one of the other ways in which help texts and pages
// say that.
func IsNoLimit(text string) bool { return text == None || text == "unlimited" || text == "no limit" }

var leadingZeros = regexp.MustCompile(`^([+-]?)0[0_]*(\d)`)

// Decimal removes the leading zeros of a number, for parsers that would take it for octal.
func Decimal(number string) string { return leadingZeros.ReplaceAllString(number, "$1$2") }

// The API removes a limit that is set to 0, but someone who writes 0 may mean the opposite.
var errZero = errors.New(`cannot be 0: "none" removes the limit, and "narad topic pause" stops deliveries`)

// ParseConcurrency reads a number of leases, or [None] as 0. Like those of the other parsers here,
// its error continues a sentence that begins with the name of the setting.
func ParseConcurrency(text string) (int, error) {
	switch n, err := strconv.Atoi(text); {
	case IsNoLimit(text):
		return 0, nil
	case err == nil && n == 0:
		return 0, errZero
	case err == nil && n > 0 && n <= metastore.MaxConcurrency:
		return n, nil
	}
	return 0, fmt.Errorf("must be 1 to %d, such as 10, or none", metastore.MaxConcurrency)
}

// Concurrency is the inverse of [ParseConcurrency].
func Concurrency(n int) string {
	if n == 0 {
		return None
	}
	return strconv.Itoa(n)
}

// ParseRate reads a rate such as "10/s", or [None].
func ParseRate(text string) (metastore.Rate, error) {
	if count, _, _ := strings.Cut(text, "/"); count == "0" {
		return metastore.Rate{}, errZero
	}
	if IsNoLimit(text) {
		return metastore.Rate{}, nil
	}
	if text == "" { // an unset variable must not remove a limit
		text = "?"
	}
	return metastore.ParseRate(text)
}

// ParseWeights reads a list such as "critical=20,bulk=2", or [None] as an empty map.
func ParseWeights(text string) (map[string]int, error) {
	byKey := map[string]int{}
	if text == None {
		return byKey, nil
	}
	for pair := range strings.SplitSeq(text, ",") {
		at := strings.LastIndexByte(pair, '=')
		key := strings.TrimSpace(pair[:max(at, 0)])
		weight, err := strconv.Atoi(strings.TrimSpace(pair[at+1:]))
		if err != nil || key == "" || !utf8.ValidString(key) || byKey[key] != 0 {
			return nil, metastore.ErrWeights
		}
		byKey[key] = weight
	}
	return byKey, nil
}

// Weights is the inverse of [ParseWeights], with the keys sorted.
func Weights(byKey map[string]int) string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		pairs = append(pairs, fmt.Sprintf("%s=%d", key, byKey[key]))
	}
	return cmp.Or(strings.Join(pairs, ","), None)
}
