package schema

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// Limits on the validation work a document can cause.
const (
	maxPaths = 64 // times one subschema may apply to the same value
	// maxChain is the longest chain of subschemas applied to the same value, such as references to
	// references.
	maxChain  = 256
	maxSubset = 5 // patterns for which every combination is analysed
)

// checkBounds rejects a document whose subschemas could apply to the same value too many times.
//
// The analysis starts from the root and a hypothetical value, and works out which subschemas apply
// to it and how many times. It then derives the subschemas for each kind of member and repeats. If
// a recursion reaches a member along two paths, the count doubles at each level and soon exceeds
// maxPaths.
func checkBounds(m *meter, g *graph) *Error {
	order, err := inPlaceOrder(g)
	if err != nil {
		return err
	}
	if err := checkNegated(g); err != nil {
		return err
	}

	w := &pathWalker{meter: m, graph: g, order: order, seen: map[string]bool{}}
	w.visit(map[int]int{0: 1}) // the root applies once
	for len(w.queue) > 0 && w.err == nil {
		next := w.queue[len(w.queue)-1]
		w.queue = w.queue[:len(w.queue)-1]
		w.members(next)
	}
	return w.err
}

// pathWalker explores the sets of subschemas that can apply to one value. Each set maps a
// subschema's index to the number of times it applies.
type pathWalker struct {
	graph *graph
	order []int           // see inPlaceOrder
	seen  map[string]bool // sets already explored, by countsKey
	queue []map[int]int   // sets to explore
	meter *meter
	err   *Error // the first rejection, which ends the walk
}

// visit queues a set unless it has been seen. seeds are the subschemas that the enclosing array or
// object applies to the value.
func (w *pathWalker) visit(seeds map[int]int) {
	if w.err != nil || len(seeds) == 0 {
		return
	}
	w.meter.spend(500 * int64(len(seeds)))
	k := countsKey(seeds)
	if w.seen[k] {
		return
	}
	w.seen[k] = true

	all := w.closure(seeds)
	if w.err == nil {
		w.meter.chargeMemory(int64(len(k) + 48*len(all) + 200))
		w.queue = append(w.queue, all)
	}
}

// closure returns the seeds together with all subschemas that they apply to the same value. It
// follows the topological order, so that a subschema's count is final before it is passed on.
func (w *pathWalker) closure(seeds map[int]int) map[int]int {
	all := maps.Clone(seeds)
	pending := byOrder{order: w.order}
	for n := range seeds {
		pending.add(n)
	}

	for len(pending.nodes) > 0 && w.err == nil {
		n := pending.next()
		if all[n] > maxPaths {
			w.err = reject(ReasonPaths,
				"more than %d validation paths apply the subschema at %s to one value",
				maxPaths, locationOf(w.graph.nodes[n]))
		}
		for _, e := range w.graph.edges[n] {
			if inPlace[e.keyword] {
				to := w.graph.indexOf[e.to]
				if _, known := all[to]; !known {
					pending.add(to)
				}
				all[to] += all[n]
			}
			w.spend()
		}
	}
	return all
}

// spend charges for one step of the analysis.
func (w *pathWalker) spend() { w.meter.spend(300) }

// members visits each kind of member that a value can have.
func (w *pathWalker) members(applied map[int]int) {
	names := map[string]bool{}
	patterns := map[string]jsonschema.Regexp{}
	prefix := 0 // length of the longest prefixItems
	for n := range applied {
		s := w.graph.nodes[n]
		w.spend()
		for name := range s.Properties {
			names[name] = true
		}
		for re := range s.PatternProperties {
			patterns[re.String()] = re
		}
		first, _ := itemsOf(s)
		prefix = max(prefix, len(first))
	}

	// The properties that some subschema lists, and then all other properties.
	named, wild := w.propertyEdges(applied)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		matching := map[string]bool{}
		for text, re := range patterns {
			matching[text] = re.MatchString(name)
			w.spend()
		}
		w.visit(w.property(named[name], wild, name, matching))
	}
	for _, matching := range combinations(slices.Sorted(maps.Keys(patterns))) {
		w.visit(w.unknownProperty(wild, matching))
	}

	// The index after the longest prefix stands for all further items.
	for i := 0; i <= prefix && w.err == nil; i++ {
		w.visit(w.item(applied, i))
	}

	// A property's name is a value too.
	w.visit(w.gather(applied, func(_ *jsonschema.Schema, e edge) bool {
		return e.keyword == "propertyNames"
	}))
}

// combinations returns the sets of patterns that an unknown property name may match: every subset
// for up to maxSubset patterns, and otherwise only the empty and the full set.
func combinations(patterns []string) (all []map[string]bool) {
	if len(patterns) > maxSubset {
		every := map[string]bool{}
		for _, p := range patterns {
			every[p] = true
		}
		return []map[string]bool{{}, every}
	}
	for bits := range 1 << len(patterns) {
		subset := map[string]bool{}
		for i, p := range patterns {
			subset[p] = bits&(1<<i) != 0
		}
		all = append(all, subset)
	}
	return all
}

// wildEdge leads to a subschema for properties that are not listed by name.
type wildEdge struct {
	from *jsonschema.Schema
	edge
	ways int // number of times from applies
}

// propertyEdges returns the subschemas that apply to each property by its name, and the edges for
// all other properties.
func (w *pathWalker) propertyEdges(
	applied map[int]int,
) (named map[string]map[int]int, wild []wildEdge) {
	named = map[string]map[int]int{}
	for n, ways := range applied {
		for _, e := range w.graph.edges[n] {
			switch e.keyword {
			case "properties":
				if named[e.name] == nil {
					named[e.name] = map[int]int{}
				}
				named[e.name][w.graph.indexOf[e.to]] += ways
			case "patternProperties", "additionalProperties", "unevaluatedProperties":
				wild = append(wild, wildEdge{w.graph.nodes[n], e, ways})
			}
			w.spend()
		}
	}
	return named, wild
}

// property returns all subschemas that apply to a named property. seeds are those that list it by
// name, and matching holds the patterns that match the name.
func (w *pathWalker) property(
	seeds map[int]int, wild []wildEdge, name string, matching map[string]bool,
) map[int]int {
	for _, e := range wild {
		_, named := e.from.Properties[name]
		applies := !named
		switch e.keyword {
		case "patternProperties":
			applies = matching[e.name]
		case "additionalProperties":
			applies = !named && !w.matchesAny(e.from, matching)
		}
		if applies {
			seeds[w.graph.indexOf[e.to]] += e.ways
		}
		w.spend()
	}
	return seeds
}

// unknownProperty returns the subschemas that apply to a property whose name no subschema lists.
func (w *pathWalker) unknownProperty(wild []wildEdge, matching map[string]bool) map[int]int {
	seeds := map[int]int{}
	for _, e := range wild {
		applies := true
		switch e.keyword {
		case "patternProperties":
			applies = matching[e.name]
		case "additionalProperties":
			applies = !w.matchesAny(e.from, matching)
		}
		if applies {
			seeds[w.graph.indexOf[e.to]] += e.ways
		}
		w.spend()
	}
	return seeds
}

// matchesAny reports whether one of the patternProperties of s is among the matching patterns.
func (w *pathWalker) matchesAny(s *jsonschema.Schema, matching map[string]bool) bool {
	for re := range s.PatternProperties {
		w.spend()
		if matching[re.String()] {
			return true
		}
	}
	return false
}

// item returns the subschemas that apply to the array item at an index.
func (w *pathWalker) item(applied map[int]int, index int) map[int]int {
	return w.gather(applied, func(s *jsonschema.Schema, e edge) bool {
		switch e.keyword {
		case "prefixItems":
			return e.name == strconv.Itoa(index)
		case "items":
			prefix, _ := itemsOf(s)
			return index >= len(prefix)
		case "contains", "unevaluatedItems":
			return true
		}
		return false
	})
}

// gather returns the subschemas for one kind of member, whose edges are selected by applies.
func (w *pathWalker) gather(
	applied map[int]int, applies func(*jsonschema.Schema, edge) bool,
) map[int]int {
	seeds := map[int]int{}
	for n, ways := range applied {
		w.spend()
		for _, e := range w.graph.edges[n] {
			if !inPlace[e.keyword] && applies(w.graph.nodes[n], e) {
				seeds[w.graph.indexOf[e.to]] += ways
			}
			w.spend()
		}
		if w.err != nil {
			return nil
		}
	}
	return seeds
}

// byOrder is a small priority queue of subschemas, sorted by their position in order.
type byOrder struct {
	order []int
	nodes []int // in reverse order, so that next takes the last element
}

func (q *byOrder) add(n int) {
	reverse := func(a, b int) int { return q.order[b] - q.order[a] }
	at, _ := slices.BinarySearchFunc(q.nodes, n, reverse)
	q.nodes = slices.Insert(q.nodes, at, n)
}

func (q *byOrder) next() int {
	n := q.nodes[len(q.nodes)-1]
	q.nodes = q.nodes[:len(q.nodes)-1]
	return n
}

// countsKey encodes a set of subschemas as a map key.
func countsKey(counts map[int]int) string {
	var b strings.Builder
	for _, n := range slices.Sorted(maps.Keys(counts)) {
		fmt.Fprintf(&b, "%d:%d,", n, counts[n])
	}
	return b.String()
}
