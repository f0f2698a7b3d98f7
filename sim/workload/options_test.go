package workload

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// The workload sets every engine option that the broker sets.
func TestWorkloadSetsBrokerOptions(t *testing.T) {
	drawn := engineOptions(t, ".")
	broker := engineOptions(t, "../../server/daemon")
	require.Contains(t, broker, "Coarse", "the broker's options were not found")
	// No effect in simulation, because the disk does not report free space.
	delete(broker, "MinFreeBytes")
	// Never true in simulation, because a call stalls for at most 3 s, which is below the timeout.
	delete(broker, "Stalled")
	// Never reached in simulation, where a partition has far fewer IDs; see engine.TestDedupBudget.
	delete(broker, "DedupEntries")
	for name := range broker { // order-free: each on its own
		require.Contains(t, drawn, name, "the broker sets engine.Options.%s, and the workload does not", name)
	}
}

// engineOptions returns the engine.Options fields that the source in dir sets, in literals or by
// assignment.
func engineOptions(t *testing.T, dir string) map[string]bool {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	require.NoError(t, err)
	set := map[string]bool{}
	for _, file := range files {
		parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
		require.NoError(t, err)
		ast.Inspect(parsed, func(n ast.Node) bool {
			if f, ok := n.(*ast.FuncDecl); ok && returnsOptions(f) {
				fieldsSet(f, set)
			}
			return true
		})
	}
	return set
}

// returnsOptions reports whether a function returns engine.Options.
func returnsOptions(f *ast.FuncDecl) bool {
	if f.Type.Results == nil || len(f.Type.Results.List) != 1 {
		return false
	}
	s, ok := f.Type.Results.List[0].Type.(*ast.SelectorExpr)
	return ok && s.Sel.Name == "Options" && isIdent(s.X, "engine")
}

func isIdent(x ast.Expr, name string) bool {
	id, ok := x.(*ast.Ident)
	return ok && id.Name == name
}

// fieldsSet adds to set the engine.Options fields that f sets, in literals or by assignment.
func fieldsSet(f *ast.FuncDecl, set map[string]bool) {
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CompositeLit:
			if s, ok := n.Type.(*ast.SelectorExpr); !ok || s.Sel.Name != "Options" {
				break
			}
			for _, e := range n.Elts {
				if kv, ok := e.(*ast.KeyValueExpr); ok {
					set[kv.Key.(*ast.Ident).Name] = true
				}
			}
		case *ast.AssignStmt:
			for _, to := range n.Lhs {
				if s, ok := to.(*ast.SelectorExpr); ok {
					set[s.Sel.Name] = true
				}
			}
		}
		return true
	})
}
