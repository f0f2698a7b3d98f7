package mutants

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// listedPackage is the part of the output of "go list" that type checking needs.
type listedPackage struct {
	ImportPath string
	Export     string // the file with its compiled declarations
	GoFiles    []string
}

// listPackages returns the module's packages and their dependencies, by import path.
func listPackages(t *testing.T) map[string]listedPackage {
	cmd := exec.Command("go", "list", "-deps", "-export", "-json=ImportPath,Export,GoFiles", "./...")
	cmd.Dir = root
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	require.NoError(t, err)

	packages := map[string]listedPackage{}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p listedPackage
		require.NoError(t, d.Decode(&p))
		packages[p.ImportPath] = p
	}
	return packages
}

// A hunk can still match after the code around it has changed, for example in a function with
// other results. Compiling every patch would take too long.
func TestPatchesTypeCheck(t *testing.T) {
	testsize.Require(t, testsize.Long)
	all, err := Load()
	require.NoError(t, err)
	absRoot, err := filepath.Abs(root)
	require.NoError(t, err)
	packages := listPackages(t)
	fset := token.NewFileSet()
	config := types.Config{
		Importer: importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) {
			return os.Open(packages[path].Export)
		}),
	}

	for _, m := range all {
		t.Run(m.Name, func(t *testing.T) {
			changed, err := m.Mutated(root)
			require.NoError(t, err)
			dir := path.Dir(m.Path())
			for name := range changed {
				if path.Dir(name) != dir {
					// One changed package may import the other, whose export data is then stale.
					require.NoError(t, m.Compile(absRoot))
					return
				}
			}

			p, ok := packages["narad/"+dir]
			require.True(t, ok, "%s is not a package", dir)
			var files []*ast.File
			for _, base := range p.GoFiles {
				name := path.Join(dir, base)
				text, ok := changed[name]
				if !ok {
					text, err = os.ReadFile(filepath.Join(root, name))
					require.NoError(t, err)
				}
				file, err := parser.ParseFile(fset, name, text, parser.SkipObjectResolution)
				require.NoError(t, err)
				files = append(files, file)
			}
			_, err = config.Check(p.ImportPath, fset, files, nil)
			require.NoError(t, err)
		})
	}
}
