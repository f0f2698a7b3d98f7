package schema

import (
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// edge leads from a subschema to another one that it applies.
type edge struct {
	keyword string
	name    string // index, property or pattern within the keyword; empty if there is only one
	to      *jsonschema.Schema
}

// sameLabel reports whether two edges leave their subschemas by the same keyword and name.
func (e edge) sameLabel(other edge) bool {
	return e.keyword == other.keyword && e.name == other.name
}

// inPlace contains the keywords that apply a subschema to the same value. All others apply it to a
// member of the value.
var inPlace = map[string]bool{
	"$ref": true, "$recursiveRef": true, "$dynamicRef": true, "allOf": true, "anyOf": true,
	"oneOf": true, "not": true, "if": true, "then": true, "else": true, "dependencies": true,
	"dependentSchemas": true,
}

// edges returns all subschemas that s applies, in a fixed order.
func edges(s *jsonschema.Schema) (all []edge) {
	one := func(keyword string, to *jsonschema.Schema) {
		if to != nil {
			all = append(all, edge{keyword, "", to})
		}
	}
	list := func(keyword string, to []*jsonschema.Schema) {
		for i, sub := range to {
			all = append(all, edge{keyword, strconv.Itoa(i), sub})
		}
	}
	named := func(keyword string, to map[string]*jsonschema.Schema) {
		for _, name := range slices.Sorted(maps.Keys(to)) {
			all = append(all, edge{keyword, name, to[name]})
		}
	}

	// Subschemas for the same value.
	one("$ref", s.Ref)
	one("$recursiveRef", s.RecursiveRef)
	if s.DynamicRef != nil {
		one("$dynamicRef", s.DynamicRef.Ref)
	}
	list("allOf", s.AllOf)
	list("anyOf", s.AnyOf)
	list("oneOf", s.OneOf)
	one("not", s.Not)
	one("if", s.If)
	one("then", s.Then)
	one("else", s.Else)
	for _, name := range slices.Sorted(maps.Keys(s.Dependencies)) {
		if sub, ok := s.Dependencies[name].(*jsonschema.Schema); ok {
			all = append(all, edge{"dependencies", name, sub})
		}
	}
	named("dependentSchemas", s.DependentSchemas)

	// Subschemas for an object's members.
	named("properties", s.Properties)
	for _, p := range patternMembers(s) {
		all = append(all, edge{"patternProperties", p.pattern, p.schema})
	}
	if sub, ok := s.AdditionalProperties.(*jsonschema.Schema); ok {
		one("additionalProperties", sub)
	}
	one("propertyNames", s.PropertyNames)
	one("unevaluatedProperties", s.UnevaluatedProperties)

	// Subschemas for an array's items.
	prefix, rest := itemsOf(s)
	list("prefixItems", prefix)
	if sub, ok := rest.(*jsonschema.Schema); ok {
		one("items", sub)
	}
	one("contains", s.Contains)
	one("unevaluatedItems", s.UnevaluatedItems)
	return all
}

// graph contains all subschemas that can be reached from the root, which is the first node.
type graph struct {
	nodes   []*jsonschema.Schema
	edges   [][]edge // edges[i] leave nodes[i]
	indexOf map[*jsonschema.Schema]int
}

func newGraph(root *jsonschema.Schema) *graph {
	g := &graph{indexOf: map[*jsonschema.Schema]int{root: 0}, nodes: []*jsonschema.Schema{root}}
	for i := 0; i < len(g.nodes); i++ {
		out := edges(g.nodes[i])
		g.edges = append(g.edges, out)
		for _, e := range out {
			if _, known := g.indexOf[e.to]; !known {
				g.indexOf[e.to] = len(g.nodes)
				g.nodes = append(g.nodes, e.to)
			}
		}
	}
	return g
}

// rawOf returns the decoded JSON that a subschema was compiled from.
func rawOf(document any, s *jsonschema.Schema) any {
	_, fragment, _ := strings.Cut(s.Location, "#")
	path, err := url.PathUnescape(fragment)
	if err != nil {
		panic("schema: cannot decode the location " + s.Location) // the validator has encoded it
	}

	v := document
	for _, token := range strings.Split(path, "/")[1:] { // a pointer starts with a slash
		token = unescapeToken(token)
		switch container := v.(type) {
		case map[string]any:
			v = container[token]
		case []any:
			n, err := strconv.Atoi(token)
			if err != nil || n < 0 || n >= len(container) {
				panic("schema: no such location: " + s.Location)
			}
			v = container[n]
		}
	}
	return v
}

// locationOf returns a subschema's JSON pointer, for error messages.
func locationOf(s *jsonschema.Schema) string {
	_, fragment, _ := strings.Cut(s.Location, "#")
	return "#" + fragment
}

// inPlaceOrder returns each subschema's position in a topological order, where a subschema precedes
// those it applies to the same value. It rejects a cycle, because validation would never terminate.
func inPlaceOrder(g *graph) (order []int, err *Error) {
	const unseen, open, done = 0, 1, 2
	state := make([]uint8, len(g.nodes))
	height := make([]int, len(g.nodes)) // longest chain that starts at each subschema
	var finished []int                  // in post-order

	var visit func(int) *Error
	visit = func(n int) *Error {
		state[n] = open
		for _, e := range g.edges[n] {
			if !inPlace[e.keyword] {
				continue
			}
			to := g.indexOf[e.to]
			if state[to] == open {
				return reject(ReasonPaths,
					"the subschema at %s leads back to itself for the same value", locationOf(e.to))
			}
			if state[to] == unseen {
				if err := visit(to); err != nil {
					return err
				}
			}
			height[n] = max(height[n], height[to]+1)
		}
		if height[n] > maxChain {
			return reject(ReasonPaths,
				"a chain of more than %d subschemas applies to the same value, starting at %s",
				maxChain, locationOf(g.nodes[n]))
		}
		state[n] = done
		finished = append(finished, n)
		return nil
	}
	for n := range g.nodes {
		if state[n] == unseen {
			if err := visit(n); err != nil {
				return nil, err
			}
		}
	}

	order = make([]int, len(g.nodes))
	for i, n := range finished {
		order[n] = len(finished) - i
	}
	return order, nil
}

// checkNegated rejects recursion through "not", which has no well-defined meaning.
func checkNegated(g *graph) *Error {
	component := components(g)
	for n := range g.nodes {
		for _, e := range g.edges[n] {
			if e.keyword == "not" && component[n] == component[g.indexOf[e.to]] {
				return reject(ReasonPaths, "the subschema at %s leads back to itself through not",
					locationOf(e.to))
			}
		}
	}
	return nil
}

// components labels each subschema with its strongly connected component, using Tarjan's algorithm.
func components(g *graph) []int {
	component := make([]int, len(g.nodes)) // 0: not assigned, so on the stack if visited
	index := make([]int, len(g.nodes))     // 0: not visited
	low := make([]int, len(g.nodes))
	var stack []int
	next, count := 1, 0
	var visit func(int)
	visit = func(n int) {
		index[n], low[n] = next, next
		next++
		stack = append(stack, n)
		for _, e := range g.edges[n] {
			to := g.indexOf[e.to]
			if index[to] == 0 {
				visit(to)
				low[n] = min(low[n], low[to])
			} else if component[to] == 0 {
				low[n] = min(low[n], index[to])
			}
		}
		if low[n] != index[n] {
			return
		}

		// n is the root of a component, which consists of n and everything above it on the stack.
		count++
		for {
			top := stack[len(stack)-1]
			stack = stack[:len(stack)-1]
			component[top] = count
			if top == n {
				return
			}
		}
	}
	for n := range g.nodes {
		if index[n] == 0 {
			visit(n)
		}
	}
	return component
}
