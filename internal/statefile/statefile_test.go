package statefile

import (
	"bytes"
	"io/fs"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/sim/disk"
)

const testFile Kind = "NARADTST"

func TestValueOfAnotherTypeIsDamage(t *testing.T) {
	b, err := testFile.Encode("text")
	require.NoError(t, err)
	require.NoError(t, testFile.Decode(b, new(string)))
	require.ErrorIs(t, testFile.Decode(b, new(uint64)), ErrDamaged)
}

func TestEveryCutAndFlipIsDamage(t *testing.T) {
	version, err := testFile.Encode(1234)
	require.NoError(t, err)
	mark, err := EncodeCleanMark(CleanMark{WALNext: 1234})
	require.NoError(t, err)
	for _, b := range damaged(version) {
		require.ErrorIs(t, testFile.Decode(b, new(int)), ErrDamaged, "%q", b)
	}
	for _, b := range damaged(mark) {
		_, err := DecodeCleanMark(b)
		require.ErrorIs(t, err, ErrInvalidCleanMark, "%q", b)
	}
}

// damaged returns each proper prefix of b, and b with one bit of each byte flipped.
func damaged(b []byte) (all [][]byte) {
	for i := range b {
		flipped := bytes.Clone(b)
		flipped[i] ^= 1
		all = append(all, b[:i:i], flipped)
	}
	return all
}

func TestUnencodableValueIsNotWritten(t *testing.T) {
	root, err := disk.FS(disk.New(disk.Ordered)).OpenRoot("data", true)
	require.NoError(t, err)
	require.Error(t, testFile.Write(root, "file", func() {}))
	require.ErrorIs(t, testFile.Read(root, "file", new(int)), fs.ErrNotExist)
}

// Whichever file call fails, the error is returned. If none does, the files hold what was written.
func TestEachCallFails(t *testing.T) {
	for n := 2; ; n++ { // the first call opens the root
		failed := false
		d := disk.New(disk.Adversarial)
		root, err := disk.FS(d, func(op disk.Op) error {
			if op.N != n {
				return nil
			}
			failed = true
			return syscall.EIO
		}).OpenRoot("data", true)
		require.NoError(t, err)

		var got SlowAppends
		for _, step := range []func(vfs.Dir) error{
			SlowAppends{LongestMs: 1000}.Write,
			SlowAppends{LongestMs: 1}.Write,
			func(dir vfs.Dir) error { return SlowAppendsFile.Read(dir, SlowAppendsName, &got) },
			func(dir vfs.Dir) error { return WriteCleanMark(dir, CleanMark{}) },
			RemoveCleanMark,
		} {
			if err = step(root); err != nil {
				break
			}
		}
		if failed {
			require.ErrorIs(t, err, syscall.EIO, "call %d", n)
			continue
		}
		require.NoError(t, err)
		require.Equal(t, SlowAppends{LongestMs: 1}, got)
		for image := range d.Crashes(0) {
			_, _, err := image.Lookup(image.Root(), "data/"+CleanMarkName)
			require.ErrorIs(t, err, fs.ErrNotExist)
		}
		return
	}
}
