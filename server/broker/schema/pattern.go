package schema

import (
	"encoding/binary"
	"fmt"
	"io"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// maxSteps is the maximum number of instructions a pattern may execute per input byte.
const maxSteps = 32

// maxStates limits the analysis of a pattern, in states times character classes.
const maxStates = 1 << 16

// errPattern reports an expensive pattern.
type errPattern struct{ pattern string }

func (e *errPattern) Error() string {
	return fmt.Sprintf("the pattern %q takes more than %d steps per byte or is too complex to "+
		"analyse: anchor it, or shorten its repetitions and alternatives",
		truncate(e.pattern, 128), maxSteps)
}

// Steps and bytes for patterns.
const (
	matchSteps   = 100 // starting a match
	instSteps    = 12  // executing one instruction
	foldSteps    = 60  // the same, if it looks up the other cases of a character beyond ASCII
	compileSteps = 600 // compiling one instruction
	instBytes    = 128 // one instruction, with its one-pass form
	// maxOnePass limits the tables of the one-pass matcher, in bytes.
	maxOnePass = 128 << 10
	// Matches that may take more than longMatch steps are interruptible, at some cost in speed.
	longMatch = 100e6
)

// pattern is a compiled regular expression in RE2 syntax, which needs no backtracking.
type pattern struct {
	text   string
	re     *regexp.Regexp
	prefix string // every matching string begins with it
	steps  int64  // most steps per byte
	size   int64  // instructions
}

// match reports whether s contains a match.
func (p *pattern) match(m *meter, s string) bool {
	if !strings.HasPrefix(s, p.prefix) {
		m.spend(10 + int64(len(p.prefix))/16)
		return false
	}
	// The matcher may have to clear a bit for each instruction and byte, up to 32 KiB.
	m.spend(matchSteps + min(p.size*int64(len(s)+1)/256, 1000))
	steps := int64(len(s)+1) * p.steps
	if steps > longMatch {
		return p.re.MatchReader(&meteredReader{strings.NewReader(s), m, p.steps})
	}
	m.spend(steps)
	return p.re.MatchString(s)
}

// meteredReader charges for each character that is read.
type meteredReader struct {
	from  io.RuneReader
	meter *meter
	steps int64
}

func (r *meteredReader) ReadRune() (rune, int, error) {
	r.meter.spend(r.steps)
	return r.from.ReadRune()
}

// documentPattern is a pattern that charges the meter of its document, while that is analysed and
// compared. It implements jsonschema.Regexp.
type documentPattern struct {
	*pattern
	of *patterns
}

func (p documentPattern) String() string            { return p.text }
func (p documentPattern) MatchString(s string) bool { return p.match(p.of.meter, s) }

// patterns compiles the patterns of one document, each of them once.
type patterns struct {
	meter   *meter
	bounded bool // reject expensive patterns
	known   map[string]*pattern
}

// compile implements jsonschema.RegexpEngine.
func (all *patterns) compile(text string) (jsonschema.Regexp, error) {
	if p, ok := all.known[text]; ok {
		return documentPattern{p, all}, nil
	}

	// Each stage is paid for before it runs, because none can be interrupted.
	m := all.meter
	steps, bytes := parseCost(text)
	m.spend(2 * steps) // package regexp parses it again
	m.chargeMemory(bytes)
	tree, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return nil, err
	}
	size := instructions(tree)
	m.spend(size * compileSteps)
	m.chargeMemory(512 + size*instBytes)
	prog, err := syntax.Compile(tree.Simplify())
	if err != nil {
		return nil, err
	}

	width := int64(widthOf(m, prog))
	if width > maxSteps && all.bounded {
		return nil, &errPattern{text}
	}
	p := &pattern{text: text, size: int64(len(prog.Inst)), steps: width * instSteps}
	for _, in := range prog.Inst {
		if foldsCase(&in) && in.Rune[0] >= utf8.RuneSelf {
			p.steps = min(p.steps+foldSteps-instSteps, width*foldSteps)
		}
	}

	// For an anchored pattern, package regexp builds a one-pass matcher with a table of characters
	// for each instruction: 7 MB for ^\pL{900}$. A leading empty group prevents that.
	source := text
	anchored := isAnchored(prog)
	tables := p.size * rangesOf(tree) * 24
	if anchored && tables > maxOnePass {
		source = "()" + text
	} else if anchored {
		m.spend(tables * 4)
		m.chargeMemory(tables)
	}
	if p.re, err = regexp.Compile(source); err != nil {
		return nil, err
	}
	if anchored {
		p.prefix, _ = p.re.LiteralPrefix()
	}
	all.known[text] = p
	return documentPattern{p, all}, nil
}

// isAnchored reports whether a match can only begin at the start of the input.
func isAnchored(prog *syntax.Prog) bool { return prog.StartCond()&syntax.EmptyBeginText != 0 }

// foldsCase reports whether an instruction matches a single character in any of its cases.
func foldsCase(in *syntax.Inst) bool {
	return len(in.Rune) == 1 && syntax.Flags(in.Arg)&syntax.FoldCase != 0
}

// parseCost returns the steps and bytes for parsing a regular expression, which cannot be
// interrupted. Most of it is linear, but a Unicode class copies a table, and ignoring case visits
// every character in a range.
func parseCost(text string) (steps, bytes int64) {
	size := int64(len(text))
	classes := int64(strings.Count(text, `\p`) + strings.Count(text, `\P`))
	steps = 1000 + 500*size + 200e3*classes + int64(strings.Count(text, "[:"))*size
	// The parser copies the contents of a non-capturing group into the enclosing one.
	steps += int64(strings.Count(text, "(?")) * (40*size + 20e3*min(classes, 4))
	if strings.Contains(text, "|") {
		// It factors out a common prefix of alternatives one class at a time, and moves the rest.
		for _, class := range []string{".", "[", `\`, "{", "("} {
			steps += int64(strings.Count(text, class)) * 12 * size
		}
	}
	return steps + foldingSteps(text), 128*size + (16<<10)*classes
}

// foldingSteps returns the parser's extra steps for ignoring case. It errs on the high side: after
// the first flag "i", it takes every hyphen for a range and every backslash or colon for a class.
func foldingSteps(text string) (steps int64) {
	folds := false
	for i := range len(text) - 1 {
		c, rest := text[i], text[i+1:]
		if c == '(' && rest[0] == '?' {
			flags := strings.TrimLeft(rest[1:], "msU")
			folds = folds || strings.HasPrefix(flags, "i")
		}
		if !folds {
			continue
		}

		beyondASCII := rest[0] >= utf8.RuneSelf || strings.HasPrefix(rest, `\x{`)
		switch {
		case c == '-' && beyondASCII:
			steps += 5e6
		case c == '-' || c == '\\' || c == ':':
			steps += 10e3
		}
	}
	return steps
}

// instructions returns an upper bound on the size of a pattern's program.
func instructions(re *syntax.Regexp) int64 {
	n := int64(2)
	if re.Op == syntax.OpLiteral {
		n = int64(len(re.Rune))
	}
	for _, sub := range re.Sub {
		n += instructions(sub)
	}
	if re.Op == syntax.OpAlternate {
		n += int64(len(re.Sub))
	}
	if re.Op == syntax.OpCharClass {
		return 1
	}
	if re.Op == syntax.OpRepeat {
		return n * int64(max(re.Min, re.Max, 1))
	}
	return n
}

// rangesOf returns an upper bound on the character ranges that one instruction chooses from.
func rangesOf(re *syntax.Regexp) int64 {
	if re.Op == syntax.OpLiteral {
		return 2 // a character in both cases
	}
	n := int64(len(re.Rune)/2 + 1)
	for _, sub := range re.Sub {
		n += rangesOf(sub)
	}
	return n
}

// widthOf returns the most instructions that matching executes per byte. The matcher follows all
// alternatives at once, so its state is a set of instructions. widthOf explores every reachable
// state. If one exceeds maxSteps or there are too many, it returns the size of the program.
func widthOf(m *meter, prog *syntax.Prog) int {
	kinds := kindsOf(m, prog)
	if kinds == nil {
		return len(prog.Inst)
	}

	w := &walker{prog: prog, anchored: isAnchored(prog)}
	start := w.closure(nil, true)
	width := w.visited
	seen := map[string]bool{stateKey(start): true}
	for queue := [][]uint32{start}; len(queue) > 0; queue = queue[1:] {
		for _, r := range kinds {
			next := w.step(queue[0], r)
			m.spend(200 + 100*int64(w.visited))
			width = max(width, w.visited)
			if width > maxSteps {
				return len(prog.Inst)
			}
			k := stateKey(next)
			if seen[k] {
				continue
			}

			// A small program is accepted anyway, so a better bound is not worth much work.
			explored := len(seen) * len(kinds)
			small := len(prog.Inst) <= maxSteps
			if explored > maxStates || (small && explored > 512) {
				return len(prog.Inst)
			}
			seen[k] = true
			queue = append(queue, next)
		}
	}
	return width
}

// walker simulates the matcher.
type walker struct {
	prog     *syntax.Prog
	anchored bool // a match can only begin at the start of the input
	visited  int  // instructions visited in the last closure or step
}

// step returns the state after reading r.
func (w *walker) step(state []uint32, r rune) []uint32 {
	var next []uint32
	for _, pc := range state {
		if in := &w.prog.Inst[pc]; in.MatchRune(r) {
			next = append(next, in.Out)
		}
	}
	return w.closure(next, false)
}

// closure returns the instructions that consume a character and can be reached from the given ones
// without consuming one. It assumes that assertions such as word boundaries always hold, which can
// only make the result larger. The start of the input is an exception: it cannot occur later.
func (w *walker) closure(from []uint32, atStart bool) []uint32 {
	stack := slices.Clone(from)
	if atStart || !w.anchored {
		stack = append(stack, uint32(w.prog.Start))
	}
	seen := make(map[uint32]bool, len(stack))
	var waiting []uint32
	for len(stack) > 0 {
		pc := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		if seen[pc] {
			continue
		}
		seen[pc] = true
		switch in := &w.prog.Inst[pc]; in.Op {
		case syntax.InstAlt, syntax.InstAltMatch:
			stack = append(stack, in.Out, in.Arg)
		case syntax.InstCapture, syntax.InstNop:
			stack = append(stack, in.Out)
		case syntax.InstEmptyWidth:
			if atStart || syntax.EmptyOp(in.Arg)&syntax.EmptyBeginText == 0 {
				stack = append(stack, in.Out)
			}
		case syntax.InstRune, syntax.InstRune1, syntax.InstRuneAny, syntax.InstRuneAnyNotNL:
			waiting = append(waiting, pc)
		}
	}
	w.visited = len(seen)
	slices.Sort(waiting)
	return waiting
}

// kindsOf returns one character from each class of characters that every instruction treats alike.
// It returns nil if there are too many classes.
func kindsOf(m *meter, prog *syntax.Prog) []rune {
	// A class can only begin where a range begins or has just ended. "." excludes the newline.
	bounds := map[rune]bool{0: true, '\n': true, '\n' + 1: true}
	var consuming []*syntax.Inst
	for i := range prog.Inst {
		in := &prog.Inst[i]
		switch in.Op {
		case syntax.InstRune, syntax.InstRune1:
			consuming = append(consuming, in)
			m.spend(30 * int64(len(in.Rune)))
			for j, r := range in.Rune {
				endsRange := len(in.Rune) == 1 || j%2 == 1 // Rune is one character, or pairs
				addBounds(bounds, r, endsRange)
				if foldsCase(in) {
					for f := unicode.SimpleFold(r); f != r; f = unicode.SimpleFold(f) {
						addBounds(bounds, f, true)
					}
				}
			}
		case syntax.InstRuneAny, syntax.InstRuneAnyNotNL:
			consuming = append(consuming, in)
		}
	}
	if len(bounds)*len(consuming) > 64*maxStates {
		return nil
	}
	m.spend(int64(len(bounds)) * int64(100+20*len(consuming)))

	// Two characters are in one class if the same instructions match them.
	var kinds []rune
	known := map[string]bool{}
	signature := make([]byte, len(consuming))
	for r := range bounds {
		for i, in := range consuming {
			signature[i] = 0
			if in.MatchRune(r) {
				signature[i] = 1
			}
		}
		if s := string(signature); !known[s] {
			known[s] = true
			kinds = append(kinds, r)
		}
	}
	return kinds
}

// addBounds adds the first character of a range, or the last one and its successor.
func addBounds(bounds map[rune]bool, r rune, last bool) {
	bounds[r] = true
	if last && r < unicode.MaxRune {
		bounds[r+1] = true
	}
}

// stateKey encodes a state as a map key.
func stateKey(state []uint32) string {
	b := make([]byte, 0, 4*len(state))
	for _, pc := range state {
		b = binary.LittleEndian.AppendUint32(b, pc)
	}
	return string(b)
}
