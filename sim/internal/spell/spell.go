// Package spell suggests what a mistyped name was meant to be.
package spell

import (
	"fmt"
	"slices"
	"strings"
)

// Check returns nil if name is one of known. Otherwise its error suggests the closest of them, or
// lists them if none is close. kind says what they are.
func Check(kind, name string, known []string) error {
	if slices.Contains(known, name) {
		return nil
	}
	const maxListed = 30
	best, least := "", max(2, len(name)/2)+1
	for _, k := range known {
		d := distance(strings.ToLower(name), strings.ToLower(k))
		if len(name) > 2 && strings.Contains(k, name) {
			d = min(d, 2)
		}
		if d < least && d < len(name) {
			best, least = k, d
		}
	}
	switch {
	case best != "":
		return fmt.Errorf("unknown %s %q; did you mean %q?", kind, name, best)
	case len(known) == 0 || len(known) > maxListed:
		return fmt.Errorf("unknown %s %q", kind, name)
	}
	return fmt.Errorf("unknown %s %q; choose from %s", kind, name, strings.Join(known, ", "))
}

// distance returns the Levenshtein distance, in bytes.
func distance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0]++
		for j := range len(b) {
			if a[i] != b[j] {
				diagonal++
			}
			diagonal, row[j+1] = row[j+1], min(diagonal, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}
