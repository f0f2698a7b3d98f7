package schema

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// If this test fails after an upgrade, review cost.go, members.go and count.go against the new
// source, and run BenchmarkSteps, before changing validatorVersion.
func TestValidatorVersion(t *testing.T) {
	// Test binaries carry no dependency versions, so ask the go command. It honours replace lines.
	const format = "{{.Version}}{{with .Replace}} => {{.}}{{end}}"
	const module = "github.com/santhosh-tekuri/jsonschema/v6"
	out, err := exec.Command("go", "list", "-m", "-f", format, module).Output()
	require.NoError(t, err)
	require.Equal(t, validatorVersion, strings.TrimSpace(string(out)))
}
