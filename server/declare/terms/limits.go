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

// ParseRate reads a rate such as "10/s", or [None]. Its error continues a sentence that begins with
// the name of the setting.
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

// parseWeights reads a list such as "critical=20,bulk=2", or [None] as an empty map.
func parseWeights(text string) (map[string]int, error) {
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

// Weights formats weights as a list such as "bulk=2,critical=20", or [None].
func Weights(byKey map[string]int) string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		pairs = append(pairs, fmt.Sprintf("%s=%d", key, byKey[key]))
	}
	return cmp.Or(strings.Join(pairs, ","), None)
}
