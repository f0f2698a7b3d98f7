package statefile

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
)

func TestCheckFormat(t *testing.T) {
	for names, want := range map[string]error{
		"":                               nil,
		"format-1":                       nil,
		"format-2000":                    ErrNewerFormat,
		"format-1 format-2000":           ErrNewerFormat,
		"2000 format-2000.txt format-09": nil,
	} {
		dir := t.TempDir()
		for name := range strings.FieldsSeq(names) {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("not read"), 0o600))
		}
		root, err := vfs.OS{}.OpenRoot(dir, false)
		require.NoError(t, err)
		require.ErrorIs(t, CheckFormat(root), want, names)
		require.ErrorIs(t, MarkFormat(root), want, names)
		if want == nil {
			require.FileExists(t, filepath.Join(dir, FormatName(Format)))
		}
		require.NoError(t, root.Close())
	}
}

// The marker protects a file only if Format rises when that file's format does. This test asks the
// question whenever a golden file of an on-disk format changes.
func TestFormatFollowsTheGoldenFiles(t *testing.T) {
	sum := sha256.New()
	for _, pattern := range []string{
		"cluster/group/testdata/records.golden", "committer/testdata/*.golden",
		"internal/metastore/testdata/*.golden", "internal/record/testdata/*.hex", "segment/testdata/*.hex",
	} {
		files, err := filepath.Glob(filepath.Join("../..", pattern))
		require.NoError(t, err)
		require.NotEmpty(t, files, pattern)
		for _, file := range files {
			b, err := os.ReadFile(file)
			require.NoError(t, err)
			sum.Write(b)
		}
	}
	require.Equal(t, "format 1: 7505456b546ea973", fmt.Sprintf("format %d: %.8x", Format, sum.Sum(nil)),
		"an on-disk format has changed: raise Format unless the last release can still read it, "+
			"and then update this test")
}
