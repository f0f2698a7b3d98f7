package report

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

// A recording drops what Logf writes. A fault that was logged that way would be in the event log,
// but missing from every report.
func TestFaultsAreLoggedWithTheirKind(t *testing.T) {
	untyped := regexp.MustCompile(`Logf\(\s*"(nemesis|scenario): .*`)
	paths, err := filepath.Glob("../workload/*.go")
	require.NoError(t, err)
	for _, path := range paths {
		source, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Empty(t, string(untyped.Find(source)), "%s must use Notef", path)
	}
}
