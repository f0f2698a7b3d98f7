package model

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A rule without a class could not be allowed, and a listed one that no check raises would be
// accepted without any effect.
func TestEachRuleHasOneClass(t *testing.T) {
	id := regexp.MustCompile(`"([A-Z]+-\d+|budget)"`)
	raised := map[string]bool{}
	for _, dir := range []string{"check", "fronts", "history", "model", "workload"} {
		paths, err := filepath.Glob("../" + dir + "/*.go")
		require.NoError(t, err)
		for _, path := range paths {
			if strings.HasSuffix(path, "_test.go") || filepath.Base(path) == "rules.go" {
				continue
			}
			code, err := os.ReadFile(path)
			require.NoError(t, err)
			for _, m := range id.FindAllStringSubmatch(string(code), -1) {
				if isGoal := strings.HasPrefix(m[1], "S-"); !isGoal {
					raised[m[1]] = true
				}
			}
		}
	}
	listed := slices.Concat(promises, design, slices.Collect(maps.Keys(durability)))
	require.ElementsMatch(t, slices.Collect(maps.Keys(raised)), listed)
}

func TestAllowance(t *testing.T) {
	v := &Violation{Invariant: "COM-05", Check: "check/cadence"}
	for name, allows := range map[string]bool{
		"design": true, "COM-05": true, "check/cadence": true, "check/": true,
		"promise": false, "durability": false, "COM-0": false, "check/cad": false, "model/": false,
	} {
		require.Equal(t, allows, Allowance{name}.Allows(v), name)
	}
	require.False(t, Allowance{"design"}.Allows(&Violation{Invariant: "NEW-01"}))
}
