package statefile

import (
	"encoding/binary"
	"io/fs"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/sim/disk"
)

// A mark that can never be read means an unclean shutdown. A disk error is returned.
func TestUnusableCleanMark(t *testing.T) {
	valid := func(d vfs.Dir) error { return WriteCleanMark(d, CleanMark{WALNext: 1}) }
	malformed := func(d vfs.Dir) error {
		b, _ := EncodeCleanMark(CleanMark{})
		b = b[:len(b)-1]
		binary.LittleEndian.PutUint32(b[cleanCRCAt:], cleanChecksum(b))
		return vfs.ReplaceFile(d, CleanMarkName, b)
	}
	otherHeader := func(at int) func(vfs.Dir) error {
		return func(d vfs.Dir) error {
			b, _ := EncodeCleanMark(CleanMark{})
			b[at]++
			binary.LittleEndian.PutUint32(b[cleanCRCAt:], cleanChecksum(b))
			return vfs.ReplaceFile(d, CleanMarkName, b)
		}
	}
	for name, c := range map[string]struct {
		place         func(vfs.Dir) error
		openErr, want error
	}{
		"malformed JSON": {place: malformed},
		"other magic":    {place: otherHeader(0)},
		"later version":  {place: otherHeader(8)},
		"reserved field": {place: otherHeader(10)},
		"directory":      {place: func(d vfs.Dir) error { return d.Mkdir(CleanMarkName) }},
		"another user's": {place: valid, openErr: fs.ErrPermission},
		"disk error":     {place: valid, openErr: syscall.EIO, want: syscall.EIO},
	} {
		root, err := disk.FS(disk.New(disk.Ordered), func(op disk.Op) error {
			if op.Kind == disk.OpOpen {
				return c.openErr
			}
			return nil
		}).OpenRoot("data", true)
		require.NoError(t, err)
		require.NoError(t, c.place(root))

		damaged := false
		m, err := ReadCleanMark(root, func(error) { damaged = true })
		require.Nil(t, m, name)
		require.ErrorIs(t, err, c.want, name)
		require.Equal(t, c.want == nil, damaged, name)
	}
}
