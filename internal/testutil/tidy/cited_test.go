package tidy

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// This file lists the requirements that a test, a checker or a mutant cites. Run it with -v for the
// table:
//
//	NARAD_TEST_SIZE=medium go test ./internal/testutil/tidy -run TestCited -v

// requirement is one line of docs/requirements.md.
type requirement struct {
	id   string
	area string
	n    int
}

var (
	defined = regexp.MustCompile(`(?m)^- \*\*([A-Z]+)-(\d+)\*\* `)
	// cites matches an ID or a range of IDs: COM-01..COM-03, COM-01…03.
	cites = regexp.MustCompile(`\b([A-Z]{1,4})-(\d+)(?:(?:\.\.|…|–)(?:[A-Z]{1,4}-)?(\d+))?`)
)

// requirements parses every line that defines an ID.
func requirements(text string) (all []requirement) {
	for _, m := range defined.FindAllStringSubmatch(text, -1) {
		n, _ := strconv.Atoi(m[2])
		all = append(all, requirement{m[1] + "-" + m[2], m[1], n})
	}
	return all
}

// proves reports whether citations in path count: it must be a test, or simulator, fuzz or
// benchmark code, or a mutant.
func proves(path string) bool {
	switch {
	case strings.HasSuffix(path, "_test.go"):
		return true
	case strings.HasPrefix(path, "sim/"), strings.HasPrefix(path, "fuzz/"), strings.HasPrefix(path, "bench/"):
		return strings.HasSuffix(path, ".go") || strings.HasSuffix(path, ".patch")
	}
	return false
}

// cited calls note with the area and number of every ID in text, expanding ranges.
func cited(text string, note func(area string, n int)) {
	for _, m := range cites.FindAllStringSubmatch(text, -1) {
		first, _ := strconv.Atoi(m[2])
		last := first
		if m[3] != "" {
			last, _ = strconv.Atoi(m[3])
		}
		for n := first; n <= last && n < first+200; n++ {
			note(m[1], n)
		}
	}
}

// citations collects the module's citations. An ID cited only by mutants maps to false, because a
// mutant may inject the single-node form of a cluster bug.
func citations(t *testing.T, root string) map[string]map[int]bool {
	found := map[string]map[int]bool{}
	err := filepath.WalkDir(root, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			if d != nil && strings.HasPrefix(d.Name(), ".git") {
				return filepath.SkipDir
			}
			return err
		}
		rel, err := filepath.Rel(root, path)
		if err != nil || !proves(filepath.ToSlash(rel)) || filepath.Base(rel) == "cited_test.go" {
			return err
		}
		text, err := os.ReadFile(path)
		cited(string(text), func(area string, n int) {
			if found[area] == nil {
				found[area] = map[int]bool{}
			}
			found[area][n] = found[area][n] || filepath.Ext(path) != ".patch"
		})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// notTested heads the section that lists untested requirements. Tests must not cite them.
const notTested = "\n## Not tested\n"

// excused returns the IDs in the first column of the notTested table.
func excused(text string) map[string]map[int]bool {
	_, section, _ := strings.Cut(text, notTested)
	all := map[string]map[int]bool{}
	for line := range strings.Lines(section) {
		if cells := strings.Split(line, "|"); len(cells) == 4 {
			cited(cells[1], func(area string, n int) {
				if all[area] == nil {
					all[area] = map[int]bool{}
				}
				all[area][n] = true
			})
		}
	}
	return all
}

// TestCited checks that every requirement is cited by a test, checker or mutant, unless it is
// listed as untested, in which case only mutants may cite it.
func TestCited(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	const root = "../../.."
	text, err := os.ReadFile(filepath.Join(root, "docs", "requirements.md"))
	if err != nil {
		t.Fatal(err)
	}
	require.Greater(t, len(requirements(string(text))), 500, "the page's format has changed")
	found, later := citations(t, root), excused(string(text))
	have, total := map[string]int{}, map[string]int{}
	var areas []string
	for _, r := range requirements(string(text)) {
		if total[r.area]++; total[r.area] == 1 {
			areas = append(areas, r.area)
		}
		listed := later[r.area][r.n]
		delete(later[r.area], r.n)
		switch tested, is := found[r.area][r.n]; {
		case tested && listed:
			t.Errorf("%s is cited, and listed as not tested", r.id)
		case is:
			have[r.area]++
		case !listed:
			t.Errorf("no test, checker or mutant cites %s", r.id)
		}
	}
	for _, area := range areas {
		t.Logf("%-5s %3d/%3d", area, have[area], total[area])
	}
	for area, left := range later {
		for n := range left {
			t.Errorf("%s-%d is listed as not tested, there is no such line", area, n)
		}
	}
}

// TestInvariantsNameTheirChecker checks that some code raises every invariant that is not listed as
// untested.
func TestInvariantsNameTheirChecker(t *testing.T) {
	text, err := os.ReadFile("../../../docs/requirements.md")
	if err != nil {
		t.Fatal(err)
	}
	var source strings.Builder
	for _, dir := range []string{"check", "history", "model", "workload"} {
		paths, _ := filepath.Glob("../../../sim/" + dir + "/*.go") // the pattern is valid
		for _, path := range paths {
			if strings.HasSuffix(path, "_test.go") || filepath.Base(path) == "goals.go" {
				continue
			}
			code, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			source.Write(code)
		}
	}
	later := excused(string(text))
	for _, r := range requirements(string(text)) {
		if r.id == "INV-34" { // it says that no order is promised, which nothing can violate
			continue
		}
		if r.area == "INV" && !later["INV"][r.n] && !strings.Contains(source.String(), strconv.Quote(r.id)) {
			t.Errorf("no check in the simulator raises %s", r.id)
		}
	}
}

func TestCitedFindsCitations(t *testing.T) {
	got := requirements("- **COM-02** x\n- **INV-01** x INV-02\nCOM-09\n")
	want := []requirement{{"COM-02", "COM", 2}, {"INV-01", "INV", 1}}
	if !slices.Equal(got, want) {
		t.Errorf("got %v", got)
	}
	var ids []string
	cited("// COM-03, INV-12; REC-01..REC-03, INF-08…10 and Q-99", func(area string, n int) { ids = append(ids, area+strconv.Itoa(n)) })
	if want := []string{"COM3", "INV12", "REC1", "REC2", "REC3", "INF8", "INF9", "INF10", "Q99"}; !slices.Equal(ids, want) {
		t.Errorf("got %v", ids)
	}
	late := excused("| ZZ-09 | x |\n" + notTested + "ZZ-08\n\n| lines | why |\n|---|---|\n| ZZ-01..ZZ-03, YY-7 | not ZZ-05 |\n")
	if len(late) != 2 || len(late["ZZ"]) != 3 || !late["YY"][7] {
		t.Errorf("got %v", late)
	}
	for path, want := range map[string]bool{"wal/wal_test.go": true, "wal/wal.go": false, "sim/check/node.go": true, "sim/mutants/x.patch": true, "sim/mutants/README.md": false} {
		if proves(path) != want {
			t.Errorf("%s counts: %v", path, !want)
		}
	}
}
