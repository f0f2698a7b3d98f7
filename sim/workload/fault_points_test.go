package workload

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/point"
)

// The list of points matches the source. Otherwise nobody would notice that a new point is never
// reached.
func TestPointsAreListed(t *testing.T) {
	call := regexp.MustCompile(`\.Point\("([^"]+)"\)`)
	found := map[string]bool{}
	root := filepath.Join("..", "..")
	require.NoError(t, filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && (entry.Name() == "env" || entry.Name() == "testdata" || strings.HasPrefix(entry.Name(), ".") && path != root) {
			return filepath.SkipDir
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for _, m := range call.FindAllStringSubmatch(string(text), -1) {
			found[m[1]] = true
		}
		return nil
	}))
	require.Equal(t, slices.Sorted(maps.Keys(found)), point.Names(), "update sim/point/points.txt")
	for _, p := range Points() {
		require.True(t, found[p], "no code has the point %q: remove it from fault_points.go", p)
	}
	for p := range found { // order-free: each on its own
		require.True(t, slices.Contains(slices.Concat(Points(), elsewhere), p), "the point %q is new: add it to fault_points.go", p)
	}
	for _, p := range slices.Concat(lingerAt, lifecyclePoints) {
		require.True(t, found[p], "runs linger at %q, which is not in the source", p)
	}
}

// Nearly every point is reached, and both preemptions and crashes happen at them.
func TestPointsAreReached(t *testing.T) {
	testsize.Require(t, testsize.Long)
	passed := map[string]int64{}
	cut := 0
	for _, sample := range []struct {
		profile Profile
		seeds   int
	}{
		{NodeProfile, 40}, {ChurnProfile, 20}, {DiskFaultProfile, 20}, {GapProfile, 10},
		{ClusterProfile, 20},
	} {
		total := map[string]sim.PlaceCount{}
		for _, r := range runSeeds(t, Options{Profile: sample.profile}, sample.seeds) {
			for p, n := range r.Stats.Points { // order-free: sums
				n.Add(total[p])
				total[p] = n
			}
		}
		for p, n := range total { // order-free: sums
			passed[p] += n.Passed
			if n.Switched > 0 && n.Crashed[0]+n.Crashed[1] > 0 {
				cut++
			}
		}
	}
	never := 0
	for _, p := range Points() {
		if passed[p] == 0 {
			never++
			t.Logf("never passed: %s", p)
		}
	}
	require.Less(t, never, 6, "of %d points", len(Points()))
	require.Greater(t, cut, len(Points()))
}
