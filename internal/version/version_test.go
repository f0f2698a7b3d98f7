package version

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStringPrefersRelease(t *testing.T) {
	defer func(old string) { release = old }(release)
	release = "v1.2.3"
	require.Regexp(t, `^v1\.2\.3 .*go1\.`, String())
}
