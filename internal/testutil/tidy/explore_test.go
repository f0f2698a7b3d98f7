//go:build linux

package tidy

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// fakeExplore stands in for .ci/explore. Each step notes its name and its day in bin/ran, and then
// runs bin/NAME if that exists.
const fakeExplore = `set -euo pipefail
source .ci/common
everything=go.mod
steps() {
	$1 logs 'wal/' '' note logs
	$1 pages 'docs/' '' note pages
	! $release || $1 exotic 'wal/' no-such-program note exotic
}
note() { echo "$1@$DAY" >>bin/ran; [[ ! -f bin/$1 ]] || source "bin/$1"; }
source .ci/explore-runner
`

// explorer is a Git repository with the real runner of .ci/explore, and the steps of fakeExplore.
type explorer struct {
	t   *testing.T
	dir string
}

func newExplorer(t *testing.T) explorer {
	testsize.Require(t, testsize.Medium)
	e := explorer{t, t.TempDir()}
	require.NoError(t, os.CopyFS(filepath.Join(e.dir, ".ci"), os.DirFS("../../../.ci")))
	require.NoError(t, os.WriteFile(filepath.Join(e.dir, ".ci/explore"), []byte(fakeExplore), 0o755))
	e.sh(0, `mkdir bin docs wal; echo /bin/ >.gitignore; git init -q; git add .
		git -c user.name=test -c user.email=test@example.com commit -qm first`)
	return e
}

// sh runs a script that must exit with the given status, and returns its output.
func (e explorer) sh(status int, script string) string {
	e.t.Helper()
	cmd := exec.Command("bash", "-ec", script)
	cmd.Dir, cmd.Env = e.dir, append(os.Environ(), "DAY=", "GIT_CONFIG_GLOBAL=/dev/null")
	out, _ := cmd.CombinedOutput()
	require.Equal(e.t, status, cmd.ProcessState.ExitCode(), "%s\n%s", script, out)
	return string(out)
}

// ran returns the steps that have run since the last call.
func (e explorer) ran() string {
	return strings.Join(strings.Fields(e.sh(0, "touch bin/ran; cat bin/ran; rm bin/ran")), " ")
}

func TestExploreRepeatsOnlyWhatHasNotPassed(t *testing.T) {
	e := newExplorer(t)
	out := e.sh(1, "echo false >bin/logs; DAY=7 bash .ci/explore")
	require.Contains(t, out, "to repeat it: DAY=7 .ci/explore logs")
	require.Regexp(t, `\| logs +\| FAILED .*\n\| pages +\| passed`, out)
	require.Equal(t, "logs@7 pages@7", e.ran())

	require.Contains(t, e.sh(0, "rm bin/logs; bash .ci/explore"), "after a failure")
	require.Equal(t, "logs@7", e.ran(), "it keeps its seeds")

	e.sh(0, "touch wal/new.go; DAY=7 bash .ci/explore")
	require.Equal(t, "logs@7 pages@7", e.ran(), "the results were those of other files")
}

func TestExploreResumesAfterAnInterruption(t *testing.T) {
	e := newExplorer(t)
	out := e.sh(130, `echo 'kill $$; sleep 1000' >bin/pages; DAY=7 bash .ci/explore`)
	require.Regexp(t, `\| logs +\| passed .*\n\| pages +\| not run .*\n\| all`, out)
	e.sh(0, "rm bin/pages bin/ran; bash .ci/explore")
	require.Equal(t, "pages@7", e.ran())
}

func TestExploreSelectsByPath(t *testing.T) {
	e := newExplorer(t)
	const list = "bash .ci/explore --list --since HEAD"
	require.Contains(t, e.sh(0, list), "no step concerns")
	require.Equal(t, "pages\n", e.sh(0, "touch docs/é.md; "+list))
	require.Equal(t, "logs\npages\n", e.sh(0, "touch go.mod; "+list))
}

func TestExploreDoesNotPassWhatHasNotRun(t *testing.T) {
	e := newExplorer(t)
	require.Regexp(t, `skipped .* needs no-such-program`, e.sh(1, "bash .ci/explore --release"))
	require.Contains(t, e.sh(2, "bash .ci/explore pages lgos"), "no step matches")
	out := e.sh(2, "echo 'touch wal/new.go' >bin/logs; bash .ci/explore")
	require.Contains(t, out, "the files have changed")
}
