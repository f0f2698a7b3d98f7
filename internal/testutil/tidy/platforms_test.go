package tidy

import (
	"bytes"
	"cmp"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// The programs compile for every platform of "make dist", and all tests for macOS. Checking the
// types from source takes seconds, where compiling takes minutes for each platform.
func TestOtherPlatformsCompile(t *testing.T) {
	testsize.Require(t, testsize.Long)
	makefile, err := os.ReadFile("../../../Makefile")
	require.NoError(t, err)
	_, platforms, _ := strings.Cut(regexp.MustCompile(`\nPLATFORMS .*`).FindString(string(makefile)), "=")
	require.Contains(t, platforms, "darwin/arm64")

	defer debug.SetGCPercent(debug.SetGCPercent(300)) // most of the heap stays live
	c := crossChecker{token.NewFileSet(), map[string]*ast.File{}}
	for platform := range strings.FieldsSeq(platforms) {
		if platform == runtime.GOOS+"/"+runtime.GOARCH {
			continue
		}
		args := []string{"narad/cmd/..."}
		if platform == "darwin/arm64" {
			args = []string{"-test", "-tags=integration", "narad/..."}
		}
		t.Run(platform, func(t *testing.T) { c.check(t, listFor(t, platform, args)) })
	}
}

// listedPackage is a package as "go list" describes it.
type listedPackage struct {
	ImportPath string // "a [b.test]" if it is compiled again for the tests of b
	ForTest    string
	Dir        string
	GoFiles    []string
	ImportMap  map[string]string
}

// listFor returns packages and their dependencies, each after those that it imports.
func listFor(t *testing.T, platform string, args []string) (all []listedPackage) {
	system, arch, _ := strings.Cut(platform, "/")
	cmd := exec.Command("go", "list", "-deps", "-json=ImportPath,ForTest,Dir,GoFiles,ImportMap")
	cmd.Args = append(cmd.Args, args...)
	cmd.Env = append(os.Environ(), "GOOS="+system, "GOARCH="+arch, "CGO_ENABLED=0")
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	require.NoError(t, err)
	for in := json.NewDecoder(bytes.NewReader(out)); in.More(); {
		var p listedPackage
		require.NoError(t, in.Decode(&p))
		if !strings.HasSuffix(p.ImportPath, ".test") { // a generated main package
			all = append(all, p)
		}
	}
	require.NotEmpty(t, all)
	return all
}

// crossChecker parses each file once, for all platforms.
type crossChecker struct {
	fset   *token.FileSet
	parsed map[string]*ast.File
}

func (c crossChecker) check(t *testing.T, packages []listedPackage) {
	checked := map[string]*types.Package{"unsafe": types.Unsafe}
	for _, p := range packages {
		if p.ImportPath == "unsafe" {
			continue
		}
		path, _, _ := strings.Cut(p.ImportPath, " ")
		ours := strings.HasPrefix(path, modulePath+"/")
		repeated := p.ForTest != "" && p.ForTest != strings.TrimSuffix(path, "_test")
		config := types.Config{
			IgnoreFuncBodies: !ours || repeated,
			Importer:         listedImporter{checked, p.ImportMap},
			Error:            func(err error) { t.Error(err) },
		}
		checked[p.ImportPath], _ = config.Check(path, c.fset, c.files(t, p), nil)
	}
}

func (c crossChecker) files(t *testing.T, p listedPackage) (files []*ast.File) {
	for _, name := range p.GoFiles {
		name = filepath.Join(p.Dir, name)
		if c.parsed[name] == nil {
			f, err := parser.ParseFile(c.fset, name, nil, parser.SkipObjectResolution)
			require.NoError(t, err)
			c.parsed[name] = f
		}
		files = append(files, c.parsed[name])
	}
	return files
}

type listedImporter struct {
	checked map[string]*types.Package
	renamed map[string]string
}

func (i listedImporter) Import(path string) (*types.Package, error) {
	return i.checked[cmp.Or(i.renamed[path], path)], nil
}
