package schema

// inPlaceOrder returns the position of each subschema in a topological order: if a subschema
// applies another one to the same value, it comes first. If there is no such order, the validation
// would never end, so inPlaceOrder refuses the document.
func inPlaceOrder(g *graph) (order []int, err *Error) {
	const unseen, open, done = 0, 1, 2
	state := make([]uint8, len(g.nodes))
	height := make([]int, len(g.nodes))
	var finished []int
	var visit func(int) *Error
	visit = func(n int) *Error {
		state[n] = open
		for _, e := range g.edges[n] {
			if !inPlace[e.keyword] {
				continue
			}
			to := g.indexOf[e.to]
			if state[to] == open {
				return refuse(ReasonPaths, "the subschema at %s leads back to itself for the same value",
					placeOf(e.to))
			}
			if state[to] == unseen {
				if err := visit(to); err != nil {
					return err
				}
			}
			height[n] = max(height[n], height[to]+1)
		}
		if height[n] > chainMax {
			return refuse(ReasonPaths, "more than %d subschemas apply each other to the same "+
				"value, from %s on",
				chainMax, placeOf(g.nodes[n]))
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

// checkNegated refuses a recursion through the keyword not, which has no clear meaning.
func checkNegated(g *graph) *Error {
	component := components(g)
	for n := range g.nodes {
		for _, e := range g.edges[n] {
			if e.keyword == "not" && component[n] == component[g.indexOf[e.to]] {
				return refuse(ReasonPaths, "the subschema at %s leads back to itself through not",
					placeOf(e.to))
			}
		}
	}
	return nil
}

// components returns the number of each subschema's strongly connected component, with Tarjan's
// algorithm.
func components(g *graph) []int {
	component := make([]int, len(g.nodes))
	index := make([]int, len(g.nodes)) // 0: not visited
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
