package mutants

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const combinedProgram = `package main

const step = 1

type counter[T any] struct{ n int }

func (c *counter[T]) add(amounts ...int) {
	c.n += amounts[1] * step
}

func double(n int) (doubled int) { return 2 * n }

func ignore(int) int { return 0 }

func main() {
	var c counter[bool]
	c.add(3, 5)
	print(double(c.n) + ignore(0))
}
`

// Each mutant behaves as if its patch were the only one, whether or not it shares the build.
func TestCombine(t *testing.T) {
	root := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(root, "go.mod"), []byte("module m\ngo 1.24\n"), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(root, "main.go"), []byte(combinedProgram), 0o600))
	cases := []struct {
		old, new, prints string
		shared           bool
	}{
		{"amounts[1]", "amounts[0]", "6", true},
		{"c.n +=", "c.n -=", "-10", true},
		{"2 * n", "3 * n", "15", true},
		{"step = 1", "step = 2", "20", false},
		{"return 0", "return 1", "11", false},
	}
	var all []Mutant
	for i, c := range cases {
		patch := "mutant: m\nsymptom: s\nrule: r\nexpect: e\n\n" +
			"diff --git a/main.go b/main.go\n--- a/main.go\n+++ b/main.go\n@@ -1 +1 @@\n"
		for line := range strings.Lines(combinedProgram) {
			if strings.Contains(line, c.old) {
				patch += "-" + line + "+" + strings.Replace(line, c.old, c.new, 1)
			}
		}
		m, err := Parse(fmt.Sprint(i), []byte(patch))
		require.NoError(t, err)
		all = append(all, m)
	}

	all, err := Combine(root, t.TempDir(), all)
	require.NoError(t, err)
	for i, m := range all {
		require.Equal(t, cases[i].shared, m.sharedOverlay != "", cases[i].new)
		require.NoError(t, m.withOverlay(root, func(overlay string) error {
			binary := filepath.Join(filepath.Dir(overlay), "program")
			require.NoError(t, m.build(root, overlay, "-o", binary, "."))
			out, err := m.command(binary).CombinedOutput()
			require.Equal(t, cases[i].prints, string(out), cases[i].new)
			return err
		}))
	}
}
