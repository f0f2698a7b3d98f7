// Package terms has the words that people use for settings, on the command line and in a file of
// declared topics: "retention" of "7d" where the API has "retention_ms" of 604800000.
//
// This package is not a stable API.
package terms

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// irregular lists the API's fields whose names do not follow the rule in [Name].
var irregular = map[string]string{
	"visibility_timeout_ms": "visibility",
	"dead_letter_topic":     "dead-letter",
	"fanout_delay_ms":       "delay",
	"ca_pem":                "ca-file",
}

// Name returns the name of the flag or key that sets a field of the API.
func Name(field string) string {
	if name, found := irregular[field]; found {
		return name
	}
	field = strings.TrimSuffix(field, "_ms")
	field = strings.TrimSuffix(field, "_per_partition")
	return strings.ReplaceAll(field, "_", "-")
}

var (
	// token matches quoted text, or a word with any characters that a topic's name may have.
	token = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|[\w.-]+`)

	// A field whose name is one ordinary word can be told from prose only by what surrounds it.
	beforeField = regexp.MustCompile(`\b(?:requires?|also set|use) $`)
	afterField  = regexp.MustCompile(`^(?: is -?\d| must be |: )`)
	// fieldList matches "a_b, c and d_e", in which every word is a field.
	fieldList = regexp.MustCompile(`(?:\w+, )+\w+ (?:and|or) \w+_\w+`)

	afterList = regexp.MustCompile(`^ has \d`) // the numbers that follow are lengths
)

// Reword replaces the API's fields in an error text, and writes their milliseconds as durations.
// spell returns how the user writes a [Name], or "" if the user cannot set it; such a field stays.
// So do the names in topics, which may look like fields.
func Reword(text string, topics []string, spell func(name string) string) string {
	list := fieldList.FindStringIndex(text)
	inMillis := false // the text has named a field that is in milliseconds

	var b strings.Builder
	end := 0
	for _, at := range token.FindAllStringIndex(text, -1) {
		before, word, after := text[:at[0]], text[at[0]:at[1]], text[at[1]:]
		b.WriteString(before[end:])
		end = at[1]

		inList := list != nil && list[0] <= at[0] && at[1] <= list[1]
		isField := strings.Contains(word, "_") || inList ||
			beforeField.MatchString(before) || afterField.MatchString(after)
		if isField && !slices.Contains(topics, word) && spell(Name(word)) != "" {
			inMillis = strings.HasSuffix(word, "_ms") && !afterList.MatchString(after)
			word = spell(Name(word))
		} else if inMillis {
			word = millisAsDuration(word)
		}
		b.WriteString(word)
	}
	return b.String() + text[end:]
}

// millisAsDuration returns word as a duration if it is a number of milliseconds other than 0.
func millisAsDuration(word string) string {
	const longest = math.MaxInt64 / int64(time.Millisecond)
	ms, err := strconv.ParseInt(word, 10, 64)
	if err != nil || ms == 0 || ms > longest || ms < -longest {
		return word
	}
	return Duration(time.Duration(ms) * time.Millisecond)
}
