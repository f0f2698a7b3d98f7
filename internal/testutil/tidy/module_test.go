package tidy

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

const modulePath = "narad"

// module holds parsed sources, real or synthetic.
type module struct {
	fset  *token.FileSet
	files []*file // ordered by path
}

type file struct {
	path string // slash-separated, relative to the module root
	src  []byte
	ast  *ast.File // nil for non-Go files
}

// pkg returns the path of the file's package, relative to the module; "." for the root.
func (f *file) pkg() string { return path.Dir(f.path) }

func (f *file) test() bool { return strings.HasSuffix(f.path, "_test.go") }

// production returns the non-test Go files.
func (m *module) production() []*file {
	return slices.DeleteFunc(m.golang(), (*file).test)
}

func (m *module) golang() []*file {
	return slices.DeleteFunc(slices.Clone(m.files), func(f *file) bool { return f.ast == nil })
}

// packages returns the sorted package names and each package's files.
func (m *module) packages() (names []string, files map[string][]*file) {
	files = map[string][]*file{}
	for _, f := range m.golang() {
		files[f.pkg()] = append(files[f.pkg()], f)
	}
	return slices.Sorted(maps.Keys(files)), files
}

// at formats a node's position as file:line.
func (m *module) at(n ast.Node) string {
	p := m.fset.Position(n.Pos())
	return fmt.Sprintf("%s:%d", p.Filename, p.Line)
}

func (m *module) add(name string, src []byte) error {
	f := &file{path: name, src: src}
	if strings.HasSuffix(name, ".go") {
		tree, err := parser.ParseFile(m.fset, name, src, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		f.ast = tree
	}
	m.files = append(m.files, f)
	return nil
}

// parsed caches the result of read. The tests run sequentially and do not modify it.
var parsed *module

// read parses the module that contains this test.
func read(t *testing.T) *module {
	t.Helper()
	if parsed != nil {
		return parsed
	}
	root, err := filepath.Abs("../../..")
	require.NoError(t, err)
	require.FileExists(t, filepath.Join(root, "go.mod"))
	m := &module{fset: token.NewFileSet()}
	require.NoError(t, filepath.WalkDir(root, func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if hidden := strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata" || d.Name() == "vendor"; d.IsDir() {
			_, err := os.Stat(filepath.Join(p, "go.mod"))
			// Nested modules have their own rules.
			generated := filepath.Dir(p) == root && slices.Contains([]string{"bin", "dist", "figures"}, d.Name())
			if other := err == nil; p != root && (hidden || other || generated) {
				return filepath.SkipDir
			}
			return nil
		}
		if ext := filepath.Ext(p); ext != ".go" && ext != ".md" {
			return nil
		}
		src, err := os.ReadFile(p)
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, p)
		if err != nil {
			return err
		}
		return m.add(filepath.ToSlash(rel), src)
	}))
	slices.SortFunc(m.files, func(a, b *file) int { return strings.Compare(a.path, b.path) })
	require.NotEmpty(t, m.production())
	parsed = m
	return m
}

// plant builds a module from synthetic sources, keyed by path.
func plant(t *testing.T, sources map[string]string) *module {
	t.Helper()
	m := &module{fset: token.NewFileSet()}
	for _, name := range slices.Sorted(maps.Keys(sources)) {
		require.NoError(t, m.add(name, []byte(sources[name])))
	}
	return m
}

// rule returns one line per violation.
type rule func(m *module) []string

func hold(t *testing.T, r rule) {
	t.Helper()
	for _, broken := range r(read(t)) {
		t.Error(broken)
	}
}

// lint is like hold, for a slow rule. "make lint" runs those.
func lint(t *testing.T, r rule) {
	t.Helper()
	testsize.Require(t, testsize.Medium)
	hold(t, r)
}

// planted is a test case with known violations. The rule must report exactly one for each string in
// want.
type planted struct {
	name    string
	sources map[string]string
	want    []string
}

func (r rule) check(t *testing.T, cases []planted) {
	t.Helper()
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			found := r(plant(t, c.sources))
			require.Len(t, found, len(c.want), "%q", found)
			for i, want := range c.want {
				require.Contains(t, found[i], want)
			}
		})
	}
}

// inFile returns the sources of a one-file module.
func inFile(name, src string) map[string]string { return map[string]string{name: src} }
