//go:build unix

package docs

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// offlineProject makes a git repository of the checkout, has git take it for the guide's URL, and
// enters a module that imports Narad. Other modules come from the checkout's cache. The module has
// a cache of its own, so that the made-up commit does not stay in the user's.
const offlineProject = `
export GOPROXY=file://$(go env GOMODCACHE)/cache/download GOSUMDB=off GOWORK=off
export GOMODCACHE=$PWD/cache GOFLAGS="$GOFLAGS -modcacherw" GIT_ALLOW_PROTOCOL=file:https
export GIT_CONFIG_NOSYSTEM=1 GIT_CONFIG_GLOBAL=$PWD/gitconfig
git config --global user.name test
git config --global user.email test@example.com
git config --global "url.file://$PWD/.insteadOf" https://git.example.com/shop/
git init -q --bare -b main narad.git
rm narad # the wrapper, which git would take for the repository
git --git-dir=narad.git --work-tree="$CHECKOUT" add -A
git --git-dir=narad.git --work-tree="$CHECKOUT" commit -qm snapshot
mkdir app; cd app
command go mod init example.com/app 2>/dev/null
echo 'package main; import "narad/client"; func main() { println(client.MaxPage) }' >main.go
`

func TestDependOnAGitURL(t *testing.T) {
	testsize.Require(t, testsize.Long) // it compiles the client again, as a dependency
	needs(t, "bash", "git")
	_, section, _ := strings.Cut(read(t, "guides/library.md"), "\n## Use it in your module\n")
	commands := fenced.FindStringSubmatch(section)[3]

	// What "go mod tidy" reads of other modules must be in the cache. Building does not fetch it all.
	for _, args := range [][]string{{"mod", "graph"}, {"list", "-deps", "-test", "narad/client"}} {
		if out, err := exec.Command("go", args...).CombinedOutput(); err != nil {
			t.Skipf("needs Narad's dependencies: go %v: %s", args, out)
		}
	}

	sh := newShell(t, t.TempDir())
	require.NoError(t, sh.paste(block{commands: offlineProject}))
	require.NoError(t, sh.paste(block{commands: commands, output: "…\n"}))
	require.NoError(t, sh.paste(block{
		commands: "go run .; grep replace go.mod",
		output:   "1000\nreplace narad => git.example.com/shop/narad.git v0.0.0-…\n",
	}))
}
