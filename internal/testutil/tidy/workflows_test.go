package tidy

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// go.mod names the oldest Go that builds Narad, which lacks every security fix since. The action
// setup-go installs exactly that one for go-version-file, and without check-latest it takes any
// patch that the runner has cached.
func TestBuildsUseTheLatestPatchOfGo(t *testing.T) {
	const root = "../../../"
	read := func(path string) string {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		return string(text)
	}
	release := regexp.MustCompile(`(?m)^go (\d+\.\d+)`).FindStringSubmatch(read(root + "go.mod"))[1]
	require.Contains(t, read(root+"deploy/Dockerfile"), "FROM golang:"+release+" ")

	workflows, err := filepath.Glob(root + ".github/workflows/*.yml")
	require.NoError(t, err)
	require.NotEmpty(t, workflows)
	for _, path := range workflows {
		for _, step := range strings.Split(read(path), "actions/setup-go@")[1:] {
			step, _, _ = strings.Cut(step, " - ")
			require.Contains(t, step, "go-version: "+release+".x\n", path)
			require.Contains(t, step, "check-latest: true\n", path)
		}
	}
}
