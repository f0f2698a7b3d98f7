package topicdir

import (
	"io/fs"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/internal/metastore"
)

// A cursors file that passes its checksum is still damaged if no version could have written it.
func TestNegativeCursors(t *testing.T) {
	dir, err := vfs.OS{}.OpenRoot(t.TempDir(), false)
	require.NoError(t, err)
	defer dir.Close()
	read := func(c Cursor) error {
		require.NoError(t, Cursors{Cursors: []Cursor{c}}.Write(dir))
		_, err := ReadCursors(dir)
		return err
	}

	_, err = ReadCursors(dir)
	require.ErrorIs(t, err, fs.ErrNotExist)
	require.NoError(t, read(Cursor{}))
	negative := metastore.Layout{Partitions: -1}
	for _, c := range []Cursor{
		{Next: -1}, {Dropped: -1}, {GrownFrom: -1}, {Layout: negative}, {Grown: negative},
	} {
		require.ErrorIs(t, read(c), ErrDamaged, "%+v", c)
	}
}
