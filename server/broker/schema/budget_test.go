package schema

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"narad/internal/testutil/testsize"
	"narad/server/internal/admit"

	"github.com/stretchr/testify/require"
)

// join returns n copies of item, separated by commas. § in a copy becomes its index.
func join(n int, item string) string {
	all := make([]string, n)
	for i := range all {
		all[i] = strings.ReplaceAll(item, "§", fmt.Sprint(i))
	}
	return strings.Join(all, ",")
}

func array(n int, item string) string  { return "[" + join(n, item) + "]" }
func object(n int, item string) string { return "{" + join(n, item) + "}" }
func allOf(n int, item string) string  { return `{"allOf":` + array(n, item) + `}` }
func text(n int, s string) string      { return `"` + strings.Repeat(s, n) + `"` }
func items(s string) string            { return `{"items":` + s + `}` }

func within(depth int, s string) string {
	return strings.Repeat("[", depth) + s + strings.Repeat("]", depth)
}

type workload struct{ name, document, message string }

// attacks returns messages of at most about size bytes that take far too long to validate.
func attacks(size int) []workload {
	const n = 1000
	numbers, names, long := array(size/7, "§"), object(size/11, `"§":1`), text(size, "a")
	chain := `{"$ref":"#/$defs/0","$defs":{`
	for i := range 250 {
		chain += fmt.Sprintf(`"%d":{"$ref":"#/$defs/%d"},`, i, i+1)
	}
	chain += `"250":{"items":{"$ref":"#"}}}}`
	return []workload{
		{"uniqueItems", allOf(n, `{"uniqueItems":true}`), numbers},
		{"uniqueItems of objects", allOf(n, `{"uniqueItems":true}`), array(size/18, `{"a":§,"b":{}}`)},
		{"nested uniqueItems", `{"items":{"$ref":"#"},"uniqueItems":true}`, within(250, array(size/12, "1§e999"))},
		{"pattern", allOf(n, `{"pattern":"a.{0,8}b$"}`), long},
		{"folded pattern", allOf(8, `{"pattern":"(?i)`+strings.Repeat("Θ", 28)+`x"}`), text(size/2, "ϴ")},
		{"many short matches", items(allOf(n, `{"pattern":"[ab]+"}`)), array(size/4, `"a"`)},
		{"patternProperties", `{"patternProperties":` + object(n, `"[x-z]§.*x":true`) + `}`, names},
		{"propertyNames", allOf(n, `{"propertyNames":{"maxLength":9}}`), names},
		{"properties", allOf(n, `{"properties":{"a":true}}`), names},
		{"minProperties", items(allOf(n, `{"minProperties":1}`)), array(size/8, `{"a":1}`)},
		{"unevaluatedProperties", allOf(n, `{"unevaluatedProperties":true}`), names},
		{"unevaluatedItems", allOf(n, `{"unevaluatedItems":true}`), numbers},
		{"below unevaluatedItems", `{"unevaluatedItems":` + allOf(n, `{"minimum":0}`) + `}`, numbers},
		{"tracking", `{"unevaluatedItems":true,"allOf":` + array(n, "true") + `}`, numbers},
		{"contains", allOf(n, `{"contains":{"const":-1}}`), numbers},
		{"format", items(allOf(n, `{"format":"email"}`)), array(size/8, `"a@b.c"`)},
		{"long format", allOf(n, `{"format":"uri-template"}`), text(size/4, "/{a}")},
		{"regex classes", `{"format":"regex"}`, text(size/4, `\\pL`)},
		{"regex folding", `{"format":"regex"}`, `"(?i)` + text(size/16, `[B-\\x{1E942}]`)[1:]},
		{"regex nesting", `{"format":"regex"}`, `"` + strings.Repeat("(?:", size/5) + text(size/5, ".)")[1:]},
		{"regex prefixes", `{"format":"regex"}`, `"` + strings.Repeat(".", size/2) + "x|" + text(size/2, ".")[1:]},
		{"regex groups", allOf(n, `{"format":"regex"}`), text(size/50, `(a|b*)`)},
		{"minimum", items(allOf(n, `{"minimum":-§}`)), numbers},
		{"integer", items(allOf(n, `{"type":"integer"}`)), array(size/6, "1e999")},
		{"multipleOf", items(allOf(8, `{"multipleOf":7e-999}`)), array(size/6, "7e999")},
		{"long multipleOf", items(`{"multipleOf":0.` + strings.Repeat("37", 16000) + `}`), array(size/2, "0")},
		{"long number", allOf(n, `{"minimum":0}`), "0." + strings.Repeat("1234567", 2000)},
		{"enum", allOf(n, `{"not":{"enum":[1,2]}}`), numbers},
		{"const", items(allOf(n, `{"not":{"const":[§]}}`)), array(size/8, "[1e999]")},
		{"maxLength", items(allOf(4*n, `{"maxLength":9999999}`)), array(4, text(size/8, "ä"))},
		{"required", items(`{"anyOf":[{"required":` + array(20*n, `"§"`) + `},true]}`), array(size/3, "{}")},
		{"dependentRequired", items(`{"dependentRequired":` + object(10*n, `"§":["a"]`) + `}`), array(size/3, "{}")},
		{"dependentSchemas", items(`{"dependentSchemas":{"a":` + allOf(n, "true") + `}}`), array(size/8, `{"a":1}`)},
		{"not", items(`{"not":{"anyOf":` + array(n, `{"type":"null"}`) + `}}`), numbers},
		{"if", items(`{"if":true,"then":` + allOf(n, "true") + `}`), numbers},
		{"deep errors", `{"items":{"$ref":"#"},"anyOf":[` + join(4*n, `{"type":"null"}`) + `]}`, within(250, "")},
		{"deep stack", chain, within(250, "")},
		{"draft 7 reference", `{"$schema":"http://json-schema.org/draft-07/schema#","items":{"$ref":"#/definitions/a"},` +
			`"definitions":{"a":` + allOf(n, "true") + `}}`, numbers},
		{"dynamic reference", `{"items":{"$dynamicRef":"#a"},"$defs":{"a":{"$dynamicAnchor":"a","allOf":` +
			array(n, "true") + `}}}`, numbers},
	}
}

// ordinary returns messages of about size bytes that must be accepted.
func ordinary(size int) []workload {
	return []workload{
		{"digits", items(`{"type":"integer","minimum":0,"maximum":9}`), array(size/2, "1")},
		{"prices", items(`{"type":"number","minimum":0,"multipleOf":0.01}`), array(size/9, "§.25")},
		{"distinct", `{"uniqueItems":true,"items":{"type":"integer"}}`, array(size/7, "§")},
		{"codes", items(`{"enum":[0,1,2,3]}`), array(size/2, "3")},
		{"base64", `{"pattern":"^[A-Za-z0-9+/]*={0,2}$","maxLength":9999999}`, text(size, "a")},
		{"search", `{"pattern":"a.{0,8}b$"}`, `"` + strings.Repeat("a", size) + `b"`},
		{"names", items(`{"pattern":"^\\pL{1,255}$"}`), array(size/12, `"Zoë"`)},
		{"dates", items(`{"format":"date-time"}`), array(size/23, `"2026-10-07T12:00:00Z"`)},
		{"map", `{"patternProperties":{"^k[0-9]+$":{"type":"integer"}},"unevaluatedProperties":false}`,
			object(size/12, `"k§":1`)},
		{"untracked items", `{"unevaluatedProperties":false,"properties":{"a":` +
			allOf(1, allOf(1, allOf(2, `{"type":"array"}`))) + `}}`, `{"a":` + array(size/2, "1") + `}`},
		{"union", items(`{"oneOf":` + array(20, `{"properties":{"t":{"const":"t§"}},"required":["t"]}`) + `}`),
			array(size/40, `{"t":"t7","id":"0123456789abcdef","n":1}`)},
		{"wide union", `{"oneOf":` + array(2000, `{"properties":{"t":{"const":"t§"}}}`) + `}`, `{"t":"t1999"}`},
		{"tree", `{"$ref":"#/$defs/a","$defs":{"a":{"anyOf":[{"type":"string"},{"items":{"$ref":"#/$defs/a"}}]}}}`,
			"[" + within(254, `"leaf"`) + "," + join(size/30, within(10, `"leaf"`)) + "]"},
	}
}

func TestBudgetStopsAttacks(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for _, w := range attacks(32 << 10) {
		t.Run(w.name, func(t *testing.T) {
			s, m := mustCompile(t, w.document), new(Request).meter(t.Context(), len(w.message))
			m.maxSteps /= testsize.Pick[int64](20, 20, 1)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			err := s.validate(m, []byte(w.message))
			runtime.ReadMemStats(&after)
			require.Equal(t, ReasonBudget, reasonOf(t, err), "%v", err)
			// Allocation stands in for time: work that is not charged allocates too.
			if !testsize.Race() {
				require.Less(t, int64(after.TotalAlloc-before.TotalAlloc), 2*m.maxSteps+4<<20)
			}
		})
	}
}

func TestBudgetAdmitsOrdinaryMessages(t *testing.T) {
	for _, w := range ordinary(testsize.Pick(64<<10, 128<<10, 1<<20)) {
		t.Run(w.name, func(t *testing.T) {
			require.NoError(t, mustCompile(t, w.document).Validate([]byte(w.message)))
		})
	}
}

// BenchmarkSteps reports how long a step takes. A workload far above 2 ns/step is undercharged.
func BenchmarkSteps(b *testing.B) {
	for _, w := range append(attacks(1<<20), ordinary(1<<20)...) {
		b.Run(w.name, func(b *testing.B) {
			s, steps := mustCompile(b, w.document), int64(0)
			for b.Loop() {
				m := new(Request).meter(b.Context(), len(w.message))
				_ = s.validate(m, []byte(w.message))
				steps += min(m.steps, m.maxSteps)
			}
			b.ReportMetric(float64(b.Elapsed())/float64(steps), "ns/step")
		})
	}
}

// leaving is a context that is cancelled the nth time it is polled.
type leaving struct {
	context.Context
	cancel func()
	polls  int
}

func (l *leaving) Done() <-chan struct{} {
	if l.polls--; l.polls == 0 {
		l.cancel()
	}
	return l.Context.Done()
}

func leaveAt(n int) *leaving {
	ctx, cancel := context.WithCancel(context.Background())
	return &leaving{ctx, cancel, n}
}

func TestValidationStopsOnDisconnect(t *testing.T) {
	for _, w := range []workload{
		{"items", items(`{"minimum":0}`), array(100_000, "§")},
		{"one long match", `{"pattern":"a.{0,8}b$"}`, text(1<<20, "a")},
	} {
		m := new(Request).meter(leaveAt(3), len(w.message))
		err := mustCompile(t, w.document).validate(m, []byte(w.message))
		require.Equal(t, ReasonCanceled, reasonOf(t, err), w.name)
		require.Less(t, m.steps, int64(4*pollSteps), w.name)
	}
	_, err := Next(leaveAt(3), "t", nil, nil, []byte(allOf(500, `{"pattern":"^§[a-z]{1,99}$"}`)))
	require.Equal(t, ReasonCanceled, reasonOf(t, err))
}

func TestBatchSharesOneBudget(t *testing.T) {
	c, key := NewChecker(CheckerOptions{}), Key{"t", "aa", 1}
	document, message := []byte(allOf(10, `{"minimum":0}`)), []byte("0."+strings.Repeat("0", 15_000))
	r := &Request{}
	var err error
	for i := 0; i < 20 && err == nil; i++ {
		err = c.Check(t.Context(), r, key, document, message)
	}
	require.Equal(t, ReasonBudget, reasonOf(t, err))
	require.NoError(t, c.Check(t.Context(), &Request{}, key, document, message))
	require.Zero(t, c.heavy.Held())
}

// A stored document may have cycles and any number of paths.
func TestBudgetOfRestoredDocuments(t *testing.T) {
	for document, want := range map[string]Reason{
		`{"anyOf":[{"$ref":"#"},{"type":"array"}]}`:               "",
		`{"allOf":[{"$ref":"#"}]}`:                                ReasonInvalid,
		`{"items":{"$ref":"#"},"allOf":[{"items":{"$ref":"#"}}]}`: ReasonBudget,
	} {
		s, err := Restore("t", 1, []byte(document))
		require.NoError(t, err)
		require.Equal(t, want, reasonOf(t, s.Validate([]byte(nested(60)))), document)
	}
}

func TestDocumentBudget(t *testing.T) {
	var inwards []string
	for i := range 40 {
		inwards = append(inwards, `{"$ref":"#/$defs/a`+strings.Repeat("/not", 40-i)+`"}`)
	}
	for name, document := range map[string]string{
		"large programs":   allOf(100, `{"pattern":"^§(`+strings.Repeat("ab", 1000)+`){1000}"}`),
		"many classes":     `{"pattern":` + text(50_000, `\\pL`) + `}`,
		"folding":          `{"pattern":"(?i)` + text(10_000, `[B-\\x{1E942}]`)[1:] + `}`,
		"long location":    `{"properties":{` + text(100_000, "a") + `:` + allOf(8000, "true") + `}}`,
		"long base":        `{"$id":"http://a/` + text(100_000, "a")[1:] + `,"allOf":` + array(8000, "true") + `}`,
		"colliding names":  `{"required":` + array(8000, `[1e999,[[]],§]`) + `}`,
		"colliding values": `{"$schema":"http://json-schema.org/draft-04/schema#","enum":` + array(8000, `[1e999,§]`) + `}`,
		"nested targets": `{"allOf":` + `[{"$ref":"#/x/not/not"},{"$ref":"#/x/not"}],"x":` +
			strings.Repeat(`{"not":`, 40) + allOf(4000, "{}") + strings.Repeat("}", 40) + `}`,
		"nested groups":        `{"pattern":"^` + strings.Repeat("(?:", 6000) + text(6000, ".)")[1:] + `}`,
		"targets in resources": allOf(3000, `{"$id":"a§","$ref":"#/x","x":{}}`),
		"targets of a later draft": `{"$schema":"http://json-schema.org/draft-07/schema#","allOf":[` +
			strings.Join(inwards, ",") + `],"$defs":{"a":` +
			strings.Repeat(`{"not":`, 40) + allOf(4000, "{}") + strings.Repeat("}", 42),
		"hidden subschemas": `{"$ref":"#/x","x":` + allOf(50_000, "{}") + `}`,
	} {
		_, err := Compile("t", 1, []byte(document))
		require.Equal(t, ReasonBudget, reasonOf(t, err), name)
	}
	// Each new conjunct is compared with each old one.
	older, newer := allOf(3000, `{"minimum":§}`), allOf(3000, `{"minimum":2999}`)
	require.ErrorContains(t, Compatible([]byte(older), []byte(newer)), "too large to compare")
}

// Large documents of the usual shapes fit the budget.
func TestDocumentBudgetAdmitsOrdinaryDocuments(t *testing.T) {
	const draft7 = `{"$schema":"http://json-schema.org/draft-07/schema#",`
	defs := func(keyword string, n int) string {
		return `"properties":` + object(n, `"p§":{"$ref":"#/`+keyword+`/d§"}`) +
			`,"` + keyword + `":` + object(n, `"d§":{"type":"string"}`) + `}`
	}
	for name, document := range map[string]string{
		"definitions":      draft7 + defs("definitions", 4000),
		"$defs":            "{" + defs("$defs", 4000),
		"$defs in draft 7": draft7 + defs("$defs", 1500),
		"bundle":           allOf(100, `{"$id":"http://a/§",`+defs("$defs", 10)),
	} {
		v, refused := decode([]byte(document), maxDocumentDepth, "document")
		require.Nil(t, refused, name)
		m := documentMeter(t.Context())
		require.Nil(t, m.run(func() { refused = checkCounts(m, v, weigh(m, v, 20, 0)) }), name)
		require.Nil(t, refused, name)
	}
}

// The comparison of two cycles recurses once for each pair of subschemas.
func TestComparisonChargesForItsStack(t *testing.T) {
	cycle := func(n int) []byte {
		var all []string
		for i := range n {
			all = append(all, fmt.Sprintf(`"%d":{"type":"array","items":{"$ref":"#/$defs/%d"}}`, i, (i+1)%n))
		}
		return []byte(`{"$ref":"#/$defs/0","$defs":{` + strings.Join(all, ",") + `}}`)
	}
	require.NoError(t, Compatible(cycle(30), cycle(31)))
	require.ErrorContains(t, Compatible(cycle(150), cycle(151)), "too large to compare")
}

// An alternative that has failed holds its error, but not its stack or its tracking of members.
func TestFailedAlternativesReleaseMemory(t *testing.T) {
	document := `{"unevaluatedItems":true,"anyOf":[` + join(40, allOf(5, `{"type":"null"}`)) + `,true]}`
	message := []byte(array(1000, "1"))
	m := new(Request).meter(t.Context(), len(message))
	m.maxHeld = 1 << 20
	require.NoError(t, mustCompile(t, document).validate(m, message))
}

// Any number of checks can wait for a slot, so they must hold next to nothing.
func TestWaitingChecksHoldLittleMemory(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	inUse := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc + stats.StackInuse)
	}
	chain := `{"$ref":"#/$defs/0","$defs":{`
	for i := range 100 {
		chain += fmt.Sprintf(`"%d":{"$ref":"#/$defs/%d"},`, i, i+1)
	}
	for limit, w := range map[int64]workload{
		600 << 10: {"stack", chain + `"100":{"items":{"$ref":"#"}}}}`, within(50, "") + strings.Repeat(" ", 15_000)},
		100 << 10: {"decoded message", allOf(30, items(`{"minProperties":1}`)), array(manyObjects, `{"":[0,0,0,0,0,0,0,0]}`)},
	} {
		synctest.Test(t, func(t *testing.T) {
			const waiters = 16
			c := NewChecker(CheckerOptions{Slots: 2})
			check := func(r *Request, message string) error {
				return c.Check(t.Context(), r, Key{"t", "aa", 1}, []byte(w.document), []byte(message))
			}
			alone := &Request{User: "eve"}
			require.NoError(t, check(alone, w.message))
			synctest.Wait()
			slot, refused := c.acquire(t.Context(), c.heavy, "eve")
			require.Nil(t, refused)
			before, done := inUse(), make(chan error, waiters)
			requests := make([]Request, waiters)
			for i := range requests {
				requests[i].User = "eve"
				go func() { done <- check(&requests[i], w.message) }()
			}
			synctest.Wait()
			each, early := (inUse()-before)/waiters, len(done)
			slot.Release()
			for range waiters {
				require.NoError(t, <-done)
			}
			require.Zero(t, early, w.name)
			require.Less(t, each, limit, w.name)
			require.Equal(t, *alone, requests[0], "starting over must not count twice")
			require.Zero(t, c.heavy.Held())
		})
	}
}

// The size that the cache charges for a schema covers the memory that it retains.
func TestSchemaSize(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	mustCompile(t, `{"$schema":"http://json-schema.org/draft-07/schema#"}`)
	for name, document := range map[string]string{
		"properties": `{"properties":` + object(2000, `"p§":{"type":"string","minLength":§}`) + `}`,
		"members":    allOf(1000, `{"properties":{"a":true},"enum":[1],"patternProperties":{"a":{}}}`),
		"classes":    allOf(4, `{"pattern":"^§\\pL{900}$"}`),
		"one-pass":   allOf(100, `{"pattern":"^§[a-cx-z0-9_]{1,100}$"}`),
		"patterns":   allOf(1000, `{"pattern":"^a§$"}`),
		"enum":       `{"enum":` + array(15_000, `{"a":§}`) + `}`,
		"examples":   `{"examples":` + array(50_000, `[]`) + `}`,
		"numbers":    allOf(1000, `{"minimum":1e999,"maximum":1e1000,"multipleOf":1e-999}`),
	} {
		before := heap()
		s := mustCompile(t, document)
		retained := heap() - before
		t.Logf("%s: charged %d, retained %d", name, s.bytes, retained)
		require.GreaterOrEqual(t, s.bytes, retained, name)
		require.Less(t, retained, int64(16<<20), name)
		runtime.KeepAlive(s)
	}
}

func TestCanonicalNumbers(t *testing.T) {
	all := strings.Fields(`0 -0 0.0 0e5 1 -1 1.0 10e-1 0.1e1 1E+0 10 1e1 1e01 100 0.01 1e-2 1.01 101e-2 1e999 10e998`)
	for _, a := range all {
		for _, b := range all {
			x, y := json.Number(a), json.Number(b)
			require.Equal(t, numberOf(x).Cmp(numberOf(y)) == 0, canonical(x) == canonical(y), "%s %s", a, b)
		}
	}
}

// The shortcuts for patterns do not change what they match.
func TestPatternShortcuts(t *testing.T) {
	for _, text := range []string{
		`^ab`, `^ab$`, `^(?i)ab$`, `^ab|c`, `(?m)^ab`, `^a*b`, `^(ab|ac)$`, `^ab\pL{0,30}$`, `^\x{FFFD}$`, `ab`,
	} {
		all := &patterns{meter: unlimited(), known: map[string]*pattern{}}
		ours, err := all.compile(text)
		require.NoError(t, err)
		for _, s := range []string{"", "ab", "AB", "abc", "c", "b", "ac", "x\nab", "xab", "\uFFFD"} {
			require.Equal(t, regexp.MustCompile(text).MatchString(s), ours.MatchString(s), "%s %q", text, s)
		}
	}
}

func TestShortMessageWithManyObjectsNeedsASlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewChecker(CheckerOptions{Slots: 1})
		slot, refused := c.acquire(t.Context(), c.large, "eve")
		require.Nil(t, refused)
		defer slot.Release()
		check := func(objects int) error {
			message := []byte(array(objects, `{"":0}`))
			return c.Check(t.Context(), &Request{User: "eve"}, Key{"t", "aa", 1}, []byte("true"), message)
		}
		require.NoError(t, check(manyObjects))
		require.ErrorIs(t, check(manyObjects+1), ErrBusy)
	})
}

func TestCheckerDoesNotQueueBehindOtherUsers(t *testing.T) {
	document, message := []byte(items(`{"type":"integer"}`)), []byte(array(largeMessage, "1"))
	synctest.Test(t, func(t *testing.T) {
		c := NewChecker(CheckerOptions{Slots: 2})
		check := func(user string) error {
			return c.Check(t.Context(), &Request{User: user}, Key{"t", "aa", 1}, document, message)
		}
		for _, pool := range []*admit.Pool{c.large, c.large, c.heavy} {
			slot, err := c.acquire(t.Context(), pool, "eve")
			require.Nil(t, err)
			defer slot.Release()
		}
		waiting := make(chan error)
		go func() { waiting <- check("eve") }() // is the first to need the compiled schema
		synctest.Wait()
		began := time.Now()
		require.NoError(t, check("bob"))
		require.NoError(t, c.Document(t.Context(), "bob", func() error { return nil }))
		require.Zero(t, time.Since(began))
		require.ErrorIs(t, <-waiting, ErrBusy)
		require.Equal(t, []int64{2, 1}, []int64{c.large.Held(), c.heavy.Held()})
	})
}

// Validations that share a compiled schema each find their own meter, also while the garbage
// collector runs and others are being stopped.
func TestConcurrentValidationsKeepTheirMeters(t *testing.T) {
	s := mustCompile(t, `{"unevaluatedItems":false,"items":{"anyOf":[`+
		allOf(5, `{"type":"string","pattern":"^a"}`)+`,{"type":"array","$ref":"#"},{"enum":[1,2]}]}}`)
	type result struct {
		steps int64
		text  string
	}
	check := func(message string) result {
		m := new(Request).meter(t.Context(), len(message))
		m.next, m.maxSteps = 0, 300e3
		text := fmt.Sprint(s.validate(m, []byte(message)))
		return result{m.steps, text}
	}
	var wg sync.WaitGroup
	for _, message := range []string{
		`["a",1]`, `["b"]`, within(12, "2"), within(12, "3"), array(500, "1"), within(200, ""),
	} {
		want := check(message)
		wg.Go(func() {
			for range 50 {
				if got := check(message); got != want {
					t.Errorf("%.20s: got %v, want %v", message, got, want)
				}
			}
			runtime.GC()
		})
	}
	wg.Wait()
}

// A connection's goroutine outlives its checks, and no slot accounts for its stack.
func TestDeepCheckLeavesNoStackBehind(t *testing.T) {
	const callers = 8
	document := `{"$ref":"#/$defs/0","$defs":{`
	for i := range 10 {
		document += fmt.Sprintf(`"%d":{"$ref":"#/$defs/%d"},`, i, i+1)
	}
	document += `"10":{"items":{"$ref":"#"}}}}`
	stacks := func() int64 {
		var stats runtime.MemStats
		runtime.GC() // frees unused stacks, but only halves the others
		runtime.ReadMemStats(&stats)
		return int64(stats.StackInuse)
	}
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	c, before := NewChecker(CheckerOptions{}), stacks()
	for range callers {
		checked := make(chan error)
		go func() {
			checked <- c.Check(t.Context(), new(Request), Key{"t", "aa", 1}, []byte(document), []byte(within(250, "")))
			<-t.Context().Done()
		}()
		require.NoError(t, <-checked)
	}
	require.Less(t, (stacks()-before)/callers, int64(512<<10))
	require.Zero(t, c.heavy.Held())
}
