package check

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/docgen"
)

var update = flag.Bool("update", false, "rewrite docs/internals/invariants.md")

// judges are the directories under sim whose code raises violations.
var judges = []string{"check", "history", "model", "workload"}

// ruleID matches a string literal that is nothing but the ID of a requirement. The IDs S-nn are
// situations to be reached, which nothing can violate.
var ruleID = regexp.MustCompile(`^"([A-Z]{2,}|Q)-\d+"$`)

// sites lists, by ID and then by file, the declarations that have the ID as a string.
type sites map[string]map[string][]string

func (s sites) scan(t *testing.T, path string) {
	file, err := parser.ParseFile(token.NewFileSet(), "../"+path, nil, parser.SkipObjectResolution)
	require.NoError(t, err)
	for _, decl := range file.Decls {
		var name string
		f, isFunc := decl.(*ast.FuncDecl)
		if isFunc {
			name = f.Name.Name
		}
		ast.Inspect(decl, func(node ast.Node) bool {
			switch node := node.(type) {
			case *ast.ValueSpec:
				if !isFunc {
					name = node.Names[0].Name
				}
			case *ast.CallExpr:
				return lastName(node.Fun) != "Goal" // some goals are named after an invariant
			case *ast.BasicLit:
				if ruleID.MatchString(node.Value) && !slices.Contains(notRaising, name) {
					s.add(strings.Trim(node.Value, `"`), path, name)
				}
			}
			return true
		})
	}
}

// notRaising are the variables that list IDs for another purpose.
var notRaising = []string{"goals", "anyDiskInvariants"}

func (s sites) add(id, path, name string) {
	if s[id] == nil {
		s[id] = map[string][]string{}
	}
	if !slices.Contains(s[id][path], name) {
		s[id][path] = append(s[id][path], name)
	}
}

func TestReferencePage(t *testing.T) {
	found := sites{}
	for _, dir := range judges {
		paths, err := filepath.Glob(filepath.Join("..", dir, "*.go"))
		require.NoError(t, err)
		require.NotEmpty(t, paths, dir)
		for _, path := range paths {
			if !strings.HasSuffix(path, "_test.go") {
				found.scan(t, dir+"/"+filepath.Base(path))
			}
		}
	}

	var page strings.Builder
	page.WriteString(docgen.Header("ID", "file", "functions"))
	for _, id := range slices.Sorted(maps.Keys(found)) {
		for _, path := range slices.Sorted(maps.Keys(found[id])) {
			link := fmt.Sprintf("[%s](../../sim/%s)", path, path)
			page.WriteString(docgen.Row(id, link, docgen.Code(found[id][path]...)))
		}
	}
	const path = "../../docs/internals/invariants.md"
	docgen.Check(t, path, "the checks in sim", page.String(), *update)
}
