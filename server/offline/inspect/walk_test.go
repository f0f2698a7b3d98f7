package inspect

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
)

// endlessDir contains one subdirectory like itself, and counts the handles that are open.
type endlessDir struct {
	vfs.Dir
	open *int
}

func (d endlessDir) OpenDir(string) (vfs.Dir, error) {
	*d.open++
	return d, nil
}

func (d endlessDir) Close() error {
	*d.open--
	return nil
}

func (d endlessDir) List() ([]vfs.Info, error) {
	return []vfs.Info{{Name: "sub", Dir: true}, {Name: "file", Size: 1}}, nil
}

func TestSizeBelowClosesEveryDirectory(t *testing.T) {
	d := endlessDir{open: new(int)}
	require.EqualValues(t, maxDepth, sizeBelow(d, "sub", 0))
	require.Zero(t, *d.open)
}
