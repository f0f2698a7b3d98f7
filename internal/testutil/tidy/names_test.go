package tidy

import (
	"go/ast"
	"go/token"
	"slices"
	"strings"
	"testing"
)

// visible marks a text whose readers may all see the linked topic that it names. It must be
// followed by a reason.
const visible = "visible:"

// linkFields hold the name of a topic that another one is linked to.
var linkFields = []string{"Parent", "Child", "DeadLetterTopic"}

// wordsResponses reports whether a user without grants may get to read a package's texts.
func wordsResponses(pkg string) bool {
	within := func(folder string) bool { return strings.HasPrefix(pkg+"/", folder+"/") }
	forOperators := []string{"server/offline", "server/observe/eventlog", "server/observe/metrics"}
	return slices.ContainsFunc([]string{"internal/metastore", "engine", "cluster", "server"}, within) &&
		!slices.ContainsFunc(forOperators, within)
}

// marksNames finds the names of linked topics that are formatted or concatenated into a text as
// they are. Without types it knows only the usual fields, so it is a reminder and no proof.
func marksNames(m *module) (broken []string) {
	names, files := m.packages()
	for _, pkg := range names {
		for _, f := range files[pkg] {
			if wordsResponses(pkg) && !f.test() {
				broken = append(broken, bareNames(m, f)...)
			}
		}
	}
	return broken
}

func bareNames(m *module, f *file) (broken []string) {
	marked := markedLines(m, f, visible)
	ast.Inspect(f.ast, func(n ast.Node) bool {
		var pieces []ast.Expr
		switch n := n.(type) {
		case *ast.FuncDecl:
			return !marked[m.fset.Position(n.Pos()).Line-1]
		case *ast.CallExpr:
			if name := lastName(n.Fun); name == "About" {
				return false
			} else if strings.HasSuffix(name, "f") && !strings.HasSuffix(name, "Of") {
				pieces = n.Args
			}
		case *ast.BinaryExpr:
			if n.Op == token.ADD {
				pieces = []ast.Expr{n.X, n.Y}
			}
		}
		isLink := func(e ast.Expr) bool { return slices.Contains(linkFields, lastName(e)) }
		if slices.ContainsFunc(pieces, isLink) && !marked[m.fset.Position(n.Pos()).Line-1] {
			broken = append(broken, m.at(n)+": the user may not see a linked topic; pass its name as a "+
				"phrase.Topic, or say above the line or the function why all may: // "+visible+" why")
		}
		return true
	})
	return broken
}

// lastName returns c for the expressions c, a.b.c and a.b.c(d).
func lastName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	case *ast.CallExpr:
		return lastName(e.Fun)
	}
	return ""
}

func TestLinkedNamesAreMarked(t *testing.T) { hold(t, marksNames) }

func TestLinkedNamesAreSeenBare(t *testing.T) {
	with := func(body string) string { return "package cluster\nfunc f() {\n" + body + "\n}\n" }
	bare := []string{"may not see a linked topic"}
	rule(marksNames).check(t, []planted{
		{"formatted", inFile("cluster/a.go", with(`fmt.Errorf("%s", link.Child)`)), bare},
		{"concatenated", inFile("cluster/a.go", with(`_ = "see " + s.Parent(name)`)), bare},
		{"a part", inFile("cluster/a.go", with(`phrase.Errorf("%v", phrase.Topic(link.Child))`)), nil},
		{"excused", inFile("cluster/a.go", with("// visible: for admins\n_ = `a` + l.Child")), nil},
	})
}
