package engine

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/statefile"
)

// A directory that a newer release has used is refused before anything is created, even the lock.
func TestNewerFormatIsRefused(t *testing.T) {
	dir := t.TempDir()
	e, err := Open(dir, Options{})
	require.NoError(t, err)
	require.NoError(t, e.Close())
	require.NoError(t, os.Remove(filepath.Join(dir, lockFileName)))
	require.NoError(t, os.Rename(
		filepath.Join(dir, statefile.FormatName(statefile.Format)),
		filepath.Join(dir, statefile.FormatName(statefile.Format+1))))

	list := func() (files []string) {
		require.NoError(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
			files = append(files, path+" "+info.ModTime().String())
			return err
		}))
		return files
	}
	before := list()
	_, err = Open(dir, Options{})
	require.ErrorIs(t, err, ErrNewerFormat)
	require.Equal(t, before, list())
}
