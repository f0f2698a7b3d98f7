package tidy

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// rows orders the top-level folders, from the top. docs/internals/code.md draws them. The lattice
// is finer, but a new line in it could point up.
var rows = [][]string{
	{"cmd", "docs", "deploy"},
	{"bench", "fuzz"},
	{"sim"},
	{"server"},
	{"cluster"},
	{"engine"},
	{"wal", "segment", "inflight", "committer", "client"},
	{"internal"},
	{"env"},
}

// rowOf returns a package's top-level folder and the index of its row, or -1.
func rowOf(pkg string) (folder string, row int) {
	folder, _, _ = strings.Cut(pkg, "/")
	return folder, slices.IndexFunc(rows, func(r []string) bool { return slices.Contains(r, folder) })
}

// pointsDown lets a folder import only from itself and from lower rows. Tests are exempt, because
// most run in the simulator.
func pointsDown(m *module) (broken []string) {
	for _, f := range m.production() {
		from, row := rowOf(f.pkg())
		if row < 0 {
			broken = append(broken, fmt.Sprintf("%s: the folder %s is in no row", f.path, from))
		}
		for _, p := range imports(f) {
			dep, ours := strings.CutPrefix(p, modulePath+"/")
			if to, depRow := rowOf(dep); ours && to != from && depRow <= row {
				broken = append(broken, fmt.Sprintf("%s imports %s, which is not below %s", f.path, dep, from))
			}
		}
	}
	return broken
}

func TestRows(t *testing.T) { hold(t, pointsDown) }

func TestRowsAreSeenBroken(t *testing.T) {
	importing := func(pkg string) string { return "package a\nimport _ \"narad/" + pkg + "\"\n" }
	rule(pointsDown).check(t, []planted{
		{"up", inFile("internal/a/a.go", importing("engine/event")), []string{"not below internal"}},
		{"sideways", inFile("wal/a.go", importing("segment")), []string{"not below wal"}},
		{"a new folder", inFile("new/a.go", importing("env")), []string{"in no row"}},
		{"down", inFile("server/a.go", importing("env")), nil},
		{"within", inFile("server/a.go", importing("server/broker")), nil},
		{"a test", inFile("wal/a_test.go", importing("sim")), nil},
	})
}
