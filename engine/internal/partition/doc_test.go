package partition

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestEveryCallIsListedUnderItsCaller(t *testing.T) {
	call := regexp.MustCompile(`(?m)^func (?:\(\w+ \*(Partition|Shared)\) )?([A-Z]\w*)`)
	doc, err := os.ReadFile("doc.go")
	require.NoError(t, err)
	paths, err := filepath.Glob("*.go")
	require.NoError(t, err)
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		source, err := os.ReadFile(path)
		require.NoError(t, err)
		for _, m := range call.FindAllStringSubmatch(string(source), -1) {
			link := "[" + strings.TrimPrefix(m[1]+"."+m[2], ".") + "]"
			assert.True(t, strings.Contains(string(doc), link), "doc.go does not list %s", link)
		}
	}
}
