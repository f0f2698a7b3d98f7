package mutants

import (
	"bytes"
	"fmt"
	"go/scanner"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/bluekeyes/go-gitdiff/gitdiff"
)

const (
	// minSimilarity is the share of a hunk's tokens that must be unchanged at its new location.
	// Below half, unrelated code of the same shape starts to match.
	minSimilarity = 0.5
	contextLines  = 3 // as in git diff
)

// Tree is a snapshot of a module's source, for refreshing patches.
type Tree struct {
	root    string
	sources map[string]source   // production files by path
	tests   map[string][]string // test name -> packages that define it, as "./wal"
}

// source is Go code and its tokens, without comments.
type source struct {
	text   []byte
	tokens []sourceToken
}

type sourceToken struct {
	kind       token.Token
	text       string
	start, end int // byte offsets
}

func tokenize(text []byte) source {
	src := source{text: text}
	file := token.NewFileSet().AddFile("", -1, len(text))
	var s scanner.Scanner
	s.Init(file, text, nil, 0)
	for {
		pos, kind, lit := s.Scan()
		switch {
		case kind == token.EOF:
			return src
		case kind == token.SEMICOLON && lit == "\n":
			continue // inserted by the scanner, so it depends on line breaks
		case lit == "":
			lit = kind.String()
		}
		start := file.Offset(pos)
		src.tokens = append(src.tokens, sourceToken{kind, lit, start, start + len(lit)})
	}
}

var testFunc = regexp.MustCompile(`(?m)^func (Test\w+)\(`)

// ReadTree reads the Go files of the module at root.
func ReadTree(root string) (*Tree, error) {
	t := &Tree{root: root, sources: map[string]source{}, tests: map[string][]string{}}
	return t, fs.WalkDir(os.DirFS(root), ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(name) != ".go" {
			return err
		}
		text, err := os.ReadFile(filepath.Join(root, name))
		if !strings.HasSuffix(name, "_test.go") {
			t.sources[name] = tokenize(text)
			return err
		}
		for _, m := range testFunc.FindAllSubmatch(text, -1) {
			t.tests[string(m[1])] = append(t.tests[string(m[1])], "./"+path.Dir(name))
		}
		return err
	})
}

// Refresh returns m adapted to the tree, or m itself if it is current. It follows moved files and
// tests, reworded comments and strings, and identifiers that were renamed within a hunk. It fails
// if the code has changed shape; such a patch must be rewritten manually.
//
// An identifier that occurs only in added lines is not renamed, so check the result with
// [Mutant.Compile].
func (t *Tree) Refresh(m Mutant) (Mutant, error) {
	header, body := m.header, m.text[len(m.header):]
	if len(m.Tests) > 0 && !slices.Contains(t.tests[m.Tests[0]], m.Package) {
		packages := t.tests[m.Tests[0]]
		sameName := func(pkg string) bool { return path.Base(pkg) == path.Base(m.Package) }
		if i := slices.IndexFunc(packages, sameName); i >= 0 {
			packages = packages[i : i+1]
		}
		if len(packages) != 1 {
			return m, fmt.Errorf("mutants: %s: %d packages define %s", m.Name, len(packages), m.Tests[0])
		}
		header = strings.Replace(header, "test: "+m.Package+" ", "test: "+packages[0]+" ", 1)
	}

	if _, err := m.Mutated(t.root); err != nil {
		body = ""
		for _, f := range m.files {
			diff, ok := t.relocate(f)
			if !ok {
				return m, fmt.Errorf("mutants: %s: no unique match for its changes to %s", m.Name, f.OldName)
			}
			body += diff
		}
	}
	return Parse(m.Name, []byte(header+body))
}

// relocate finds the one file that best matches all hunks of f, and returns a diff against it.
func (t *Tree) relocate(f *gitdiff.File) (diff string, ok bool) {
	var hunks []hunk
	for _, fragment := range f.TextFragments {
		hunks = append(hunks, newHunk(fragment))
	}
	names := slices.Sorted(maps.Keys(t.sources))
	// Unless its package has moved, look only there: a short hunk resembles code in many places.
	elsewhere := func(name string) bool { return path.Dir(name) != path.Dir(f.OldName) }
	if local := slices.DeleteFunc(slices.Clone(names), elsewhere); len(local) > 0 {
		names = local
	}
	best, ok := bestOf(len(names), func(i int) (total int) {
		for _, h := range hunks {
			at, ok := h.find(t.sources[names[i]])
			if !ok {
				return 0
			}
			total += 2 * h.score(t.sources[names[i]], at) // doubled, to outweigh the tie-break
		}
		if path.Base(names[i]) == path.Base(f.OldName) {
			total++ // breaks ties
		}
		return total
	})
	if !ok {
		return "", false
	}
	diff = fmt.Sprintf("diff --git a/%[1]s b/%[1]s\n--- a/%[1]s\n+++ b/%[1]s\n", names[best])
	src := t.sources[names[best]]
	for _, h := range hunks {
		at, ok := h.find(src)
		if !ok {
			return "", false
		}
		mutated := h.apply(src, at)
		diff += formatHunk(src.text, mutated)
		src = tokenize(mutated)
	}
	return diff, true
}

// bestOf returns the index below n with the highest score, if that is positive and unique.
func bestOf(n int, score func(int) int) (best int, unique bool) {
	high := 0
	for i := range n {
		if s := score(i); s > high {
			best, high, unique = i, s, true
		} else if s == high {
			unique = false
		}
	}
	return best, unique
}

// hunk replaces old.tokens[from:to] by replacement. The other tokens of old are context.
type hunk struct {
	old         source
	from, to    int
	replacement source
}

func newHunk(f *gitdiff.TextFragment) hunk {
	lead, trail := int(f.LeadingContext), len(f.Lines)-int(f.TrailingContext)
	prefix, _ := sides(f.Lines[:lead])
	removed, added := sides(f.Lines[lead:trail])
	old, _ := sides(f.Lines)
	from := len(tokenize(prefix).tokens)
	return hunk{tokenize(old), from, from + len(tokenize(removed).tokens), tokenize(added)}
}

// find returns the index of the token of src that corresponds to h.old.tokens[h.from].
func (h hunk) find(src source) (at int, ok bool) {
	return bestOf(len(src.tokens)+1, func(at int) int { return h.score(src, at) })
}

// align returns the longest range of h.old.tokens around the replaced ones that has the same shape
// as src at the given position.
func (h hunk) align(src source, at int) (lo, hi int) {
	same := func(i int) bool {
		j := at + i - h.from
		return i >= 0 && i < len(h.old.tokens) && j >= 0 && j < len(src.tokens) &&
			h.old.tokens[i].kind == src.tokens[j].kind
	}
	lo, hi = h.from, h.from
	for same(lo - 1) {
		lo--
	}
	for same(hi) {
		hi++
	}
	return lo, hi
}

// score counts the unchanged tokens at a position, or returns 0 if the position is implausible.
func (h hunk) score(src source, at int) (equal int) {
	lo, hi := h.align(src, at)
	for i := lo; i < hi; i++ {
		if h.old.tokens[i].text == src.tokens[at+i-h.from].text {
			equal++
		}
	}
	if hi < h.to || float64(equal) < minSimilarity*float64(len(h.old.tokens)) {
		return 0
	}
	return equal
}

// apply returns src with the hunk applied at a position.
func (h hunk) apply(src source, at int) []byte {
	// The aligned tokens show how identifiers were renamed. Rename them in the added lines too,
	// from the end, so that the offsets of earlier tokens stay valid.
	renamed := map[string]string{}
	lo, hi := h.align(src, at)
	for i := lo; i < hi; i++ {
		renamed[h.old.tokens[i].text] = src.tokens[at+i-h.from].text
	}
	added := slices.Clone(h.replacement.text)
	for _, t := range slices.Backward(h.replacement.tokens) {
		if to, ok := renamed[t.text]; ok {
			added = slices.Concat(added[:t.start], []byte(to), added[t.end:])
		}
	}
	// Like the original hunk, replace whole lines.
	lineEnd := func(t sourceToken) int { return t.end + bytes.IndexByte(src.text[t.end:], '\n') + 1 }
	var start, end int
	switch {
	case h.to > h.from:
		start = bytes.LastIndexByte(src.text[:src.tokens[at].start], '\n') + 1
		end = lineEnd(src.tokens[at+h.to-h.from-1])
	case at > 0:
		start = lineEnd(src.tokens[at-1])
		end = start
	}
	return slices.Concat(src.text[:start], added, src.text[end:])
}

// formatHunk returns the difference between two texts as one hunk, with enough context to be
// unique.
func formatHunk(before, after []byte) string {
	a, b := slices.Collect(strings.Lines(string(before))), slices.Collect(strings.Lines(string(after)))
	var head, tail int // common lines
	for head < min(len(a), len(b)) && a[head] == b[head] {
		head++
	}
	for tail < min(len(a), len(b))-head && a[len(a)-1-tail] == b[len(b)-1-tail] {
		tail++
	}
	for n := contextLines; ; n++ {
		lo, hi := max(head-n, 0), min(len(a)-tail+n, len(a))
		if strings.Count(string(before), strings.Join(a[lo:hi], "")) != 1 {
			continue
		}
		mark := func(op string, lines []string) string {
			return strings.Join(append([]string{""}, lines...), op) // op before each line
		}
		return fmt.Sprintf("@@ -%d,%d +%[1]d,%[3]d @@\n", lo+1, hi-lo, hi-lo+len(b)-len(a)) +
			mark(" ", a[lo:head]) + mark("-", a[head:len(a)-tail]) + mark("+", b[head:len(b)-tail]) +
			mark(" ", a[len(a)-tail:hi])
	}
}
