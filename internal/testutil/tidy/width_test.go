package tidy

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

// maxColumns is the maximum width of a line of prose.
const maxColumns = 100

var (
	comment   = regexp.MustCompile(`^\s*//`)
	directive = regexp.MustCompile(`^\s*//(go:|lint:)`)
	// notProse matches tables, code, headings and lines with links, which are exempt.
	notProse = regexp.MustCompile(`^(\||\s{4}|#)|\]\(`)
)

// proseWraps finds over-long comments and Markdown lines.
func proseWraps(m *module) (broken []string) {
	for _, f := range m.files {
		if f.test() || f.path == "docs/requirements.md" { // one line per requirement
			continue
		}
		fenced := false
		for i, line := range strings.Split(string(f.src), "\n") {
			if strings.HasPrefix(line, "```") {
				fenced = !fenced
			}
			prose := comment.MatchString(line) && !directive.MatchString(line)
			if f.ast == nil {
				prose = !fenced && !notProse.MatchString(line)
			}
			if n := columns(line); prose && n > maxColumns {
				broken = append(broken, fmt.Sprintf("%s:%d: %d columns: wrap prose at %d", f.path, i+1, n, maxColumns))
			}
		}
	}
	return broken
}

// columns returns the width of a line with a tab stop at every fourth column.
func columns(line string) (n int) {
	for _, piece := range strings.SplitAfter(line, "\t") {
		text := strings.TrimSuffix(piece, "\t")
		if n += utf8.RuneCountInString(text); text != piece {
			n += 4 - n%4
		}
	}
	return n
}

func TestProseWraps(t *testing.T) { hold(t, proseWraps) }

func TestProseWrapsIsSeenBroken(t *testing.T) {
	wide := strings.Repeat("word ", 21)
	rule(proseWraps).check(t, []planted{
		{"a comment", inFile("wal/a.go", "package wal\n\n// "+wide+"\nvar x int\n"), []string{"wal/a.go:3"}},
		{"behind tabs", inFile("wal/a.go", "package wal\n\n//\t\t"+wide[:95]+"\n"), []string{"103 columns"}},
		{"a page", inFile("docs/a.md", wide+"\n| "+wide+"\n```\n"+wide+"\n```\n    "+wide), []string{"docs/a.md:1"}},
		{"code", inFile("wal/a.go", "package wal\n\nvar x = `"+wide+"`\n"), nil},
		{"a test", inFile("wal/a_test.go", "package wal\n\n// "+wide+"\n"), nil},
	})
}
