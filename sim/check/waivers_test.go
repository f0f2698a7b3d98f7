package check

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Go converts a string literal to a Deviation or a Cause without a word. Such a waiver would be
// missing from waivers.go, where a reader looks for all that the checks tolerate.
func TestWaiversUseConstants(t *testing.T) {
	waives := regexp.MustCompile(`^[wW]aive`)
	for _, pattern := range []string{"*.go", "../workload/*.go"} {
		paths, err := filepath.Glob(pattern)
		require.NoError(t, err)
		for _, path := range paths {
			if strings.HasSuffix(path, "_test.go") {
				continue
			}
			fset := token.NewFileSet()
			file, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
			require.NoError(t, err)
			forbidLiterals := func(values []ast.Expr) {
				for _, v := range values {
					if l, ok := v.(*ast.BasicLit); ok && l.Kind == token.STRING && l.Value != `""` {
						t.Errorf("%v: %s needs a constant", fset.Position(l.Pos()), l.Value)
					}
				}
			}
			returnsCause := false
			ast.Inspect(file, func(node ast.Node) bool {
				switch node := node.(type) {
				case *ast.FuncDecl:
					results := node.Type.Results
					returnsCause = results.NumFields() == 1 &&
						lastName(results.List[0].Type) == "Cause"
				case *ast.ReturnStmt:
					if returnsCause {
						forbidLiterals(node.Results)
					}
				case *ast.AssignStmt:
					if lastName(node.Lhs[0]) == "cause" {
						forbidLiterals(node.Rhs)
					}
				case *ast.CallExpr:
					if waives.MatchString(lastName(node.Fun)) {
						forbidLiterals(node.Args)
					}
				}
				return true
			})
		}
	}
}

// lastName returns the name of an identifier without its qualifier, or "" for other expressions.
func lastName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}
