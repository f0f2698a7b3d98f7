package scenario

import (
	"iter"
	"regexp"
	"slices"
	"strings"
)

// Shrink returns the shortest variant of a scenario's text that it finds, for which fails returns
// true. fails gets only variants that parse, and ends the search by returning false from then on.
//
// It edits the text, and not the choices that generated it as rapid would. A removed line then
// leaves the meaning of the others alone, and the result need not be one that Generate can draw.
func Shrink(text string, fails func(*Scenario) bool) string {
	lines := slices.Collect(strings.Lines(text))
	tried := map[string]bool{text: true}
	replace := func(from, to int, with ...string) bool {
		variant := slices.Concat(lines[:from], with, lines[to:])
		text := strings.Join(variant, "")
		if tried[text] {
			return false
		}
		tried[text] = true
		if s, err := Parse("", text); err != nil || !fails(s) {
			return false
		}
		lines = variant
		return true
	}

	for before := ""; text != before; before, text = text, strings.Join(lines, "") {
		// From the end, because a line that goes frees the earlier ones whose names it has used.
		for _, size := range []int{4, 1, 2} {
			for to := len(lines); to >= size; to-- {
				if replace(to-size, to) || size > 2 {
					to -= size - 1
				}
			}
		}
		for i := len(lines) - 1; i >= 0; i-- {
			for simpler := range simplifications(lines[i]) {
				if replace(i, i+1, simpler) {
					i++ // the same line again
					break
				}
			}
		}
	}
	return text
}

// simplifiers each remove a part of a line, or replace it with a simpler one.
var simplifiers = []struct {
	part *regexp.Regexp
	with string
}{
	{regexp.MustCompile(`( --within \S+)? (at|before) .*`), ""},
	{regexp.MustCompile(` --dead-letter \S+ --max-deliveries \d+`), ""},
	{regexp.MustCompile(` --\S+ [^-&\s]\S*`), ""}, // a flag and its value
	{regexp.MustCompile(` (--\S+|&|\d+(nd|rd|th))`), ""},
	{regexp.MustCompile(`\.\.m\d+`), ""},
	{regexp.MustCompile(` (m\d\S*|n\d|leader|o(wn|th)er:\S+)`), ""}, // one of several
	{regexp.MustCompile(`^(consume \S+) \d+`), "$1"},
	{regexp.MustCompile(`^nodes [4-7]`), "nodes 3"},
	{regexp.MustCompile(`^power-loss`), "crash"},
}

// simplifications yields the variants of a line that differ from it in one part.
func simplifications(line string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, s := range simplifiers {
			for _, at := range s.part.FindAllStringSubmatchIndex(line, -1) {
				with := s.part.ExpandString(nil, s.with, line, at)
				if !yield(line[:at[0]] + string(with) + line[at[1]:]) {
					return
				}
			}
		}
	}
}
