//go:build unix

package docs

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

var distDir = flag.String("dist", "", `test the archives of "make dist" in this directory`)

// Someone who has only a release archive can follow the getting-started page that is in it.
func TestArchive(t *testing.T) {
	if *distDir == "" {
		testsize.Require(t, testsize.Long) // it builds an archive
	}
	needs(t, "bash", "curl", "git", "tar")
	run := func(name string, args ...string) string {
		out, err := exec.Command(name, args...).CombinedOutput()
		require.NoError(t, err, "%s", out)
		return string(out)
	}
	dist := *distDir
	if dist == "" {
		if exec.Command("git", "ls-files", "--error-unmatch", "README.md").Run() != nil {
			t.Skip("needs a Git checkout")
		}
		dist = t.TempDir()
		run("../.ci/dist", "--cached", dist, "0.0.0-test", runtime.GOOS+"/"+runtime.GOARCH)
	}

	suffix := "-" + runtime.GOOS + "-" + runtime.GOARCH
	archives, err := filepath.Glob(filepath.Join(dist, "narad-*"+suffix+".tar.gz"))
	require.NoError(t, err)
	require.Len(t, archives, 1)
	name := strings.TrimSuffix(filepath.Base(archives[0]), ".tar.gz")
	sum := fmt.Sprintf("%x  %s.tar.gz\n", sha256.Sum256([]byte(read(t, archives[0]))), name)
	require.Contains(t, read(t, filepath.Join(dist, "SHA256SUMS")), sum)

	parent := t.TempDir()
	run("tar", "-C", parent, "-xzf", archives[0])
	dir := filepath.Join(parent, name)
	for _, file := range []string{"LICENSE", "README.md", "CHANGELOG.md", "deploy/narad.service"} {
		require.FileExists(t, filepath.Join(dir, file))
	}
	version := strings.TrimSuffix(strings.TrimPrefix(name, "narad-"), suffix)
	require.Equal(t, []string{"narad", version}, strings.Fields(run(dir+"/narad", "version"))[:2])
	run(dir+"/narad-sim", "run", dir+"/docs/examples/scenarios/crash.txt")
	run(dir+"/narad-bench", "--help")
	require.NotContains(t, read(t, dir+"/deploy/Dockerfile"), "go build")

	// The page tells such a reader to skip the step before this one, which builds the binary.
	_, steps, _ := strings.Cut(read(t, dir+"/docs/getting-started.md"), "\n## Start a server\n")
	blocks, err := parse(steps)
	require.NoError(t, err)
	require.NotEmpty(t, blocks)
	sh := newShell(t, dir)
	require.NoError(t, sh.paste(block{commands: "go() { echo 'this reader has no Go'; false; }\n"}))
	for _, b := range blocks {
		require.NoError(t, sh.paste(b))
	}
}
