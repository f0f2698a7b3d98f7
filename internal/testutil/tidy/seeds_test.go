package tidy

import (
	"go/ast"
	"slices"
	"strconv"
	"testing"
)

// fixesSeeds requires the tests that use rapid to import package testsize, which fixes its seed.
// Otherwise a commit that has passed the gate may fail it later.
func fixesSeeds(m *module) (broken []string) {
	names, files := m.packages()
	for _, pkg := range names {
		imports := func(path string) bool {
			isPath := func(spec *ast.ImportSpec) bool { return spec.Path.Value == strconv.Quote(path) }
			return slices.ContainsFunc(files[pkg], func(f *file) bool {
				return f.test() && slices.ContainsFunc(f.ast.Imports, isPath)
			})
		}
		if imports("pgregory.net/rapid") && !imports(modulePath+"/internal/testutil/testsize") {
			broken = append(broken, pkg+": tests that use rapid must import testsize, to fix the seed")
		}
	}
	return broken
}

func TestSeedsAreFixed(t *testing.T) { hold(t, fixesSeeds) }

func TestSeedsAreSeenUnfixed(t *testing.T) {
	const random = "package wal\nimport _ \"pgregory.net/rapid\"\n"
	const fixed = random + "import _ \"narad/internal/testutil/testsize\"\n"
	rule(fixesSeeds).check(t, []planted{
		{"random", inFile("wal/a_test.go", random), []string{"must import testsize"}},
		{"fixed", inFile("wal/a_test.go", fixed), nil},
	})
}
