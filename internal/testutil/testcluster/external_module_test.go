package testcluster

import (
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// An external module can use the engine, client and simulator as docs/guides/library.md describes.
func TestExternalModule(t *testing.T) {
	testsize.Require(t, testsize.Long) // it compiles the engine again, as a dependency
	for _, args := range [][]string{{"vet", "./..."}, {"test", "-count=1", "./..."}, {"run", "."}} {
		c := exec.Command("go", args...)
		c.Dir = "../../../docs/examples/embedded"
		c.Env = append(os.Environ(), "GOFLAGS="+os.Getenv("GOFLAGS")+" -mod=readonly")
		out, err := c.CombinedOutput()
		require.NoError(t, err, "go %v:\n%s", args, out)
	}
}
