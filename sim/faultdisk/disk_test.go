//go:build linux

package faultdisk

import (
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

func mounted(t *testing.T) (d *Disk, at string) {
	at = t.TempDir()
	d, err := Mount(t.TempDir(), at)
	if err != nil {
		t.Skip("this machine mounts no FUSE file system:", err)
	}
	t.Cleanup(func() { require.NoError(t, d.Close()) })
	return d, at
}

func TestFailOnce(t *testing.T) {
	d, at := mounted(t)
	f, err := os.Create(filepath.Join(at, "file"))
	require.NoError(t, err)
	defer f.Close()
	made := 0
	calls := map[Op]func() error{
		Write: func() error { _, err := f.WriteAt([]byte("abc"), 0); return err },
		Sync:  f.Sync,
		Create: func() error {
			made++
			return os.Mkdir(filepath.Join(at, strconv.Itoa(made)), 0o700)
		},
	}
	for op, call := range calls {
		d.FailOnce(op, 2, syscall.EIO)
		require.NoError(t, call(), op)
		require.ErrorIs(t, call(), syscall.EIO, op)
		require.NoError(t, call(), op)
		require.Equal(t, 1, d.Failed()[op])
	}
}

func TestFull(t *testing.T) {
	d, at := mounted(t)
	path := filepath.Join(at, "file")
	require.NoError(t, os.WriteFile(path, make([]byte, 4096), 0o600))
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	require.NoError(t, err)
	defer f.Close()
	d.Fill()
	var s unix.Statfs_t
	require.NoError(t, unix.Statfs(at, &s))
	require.Zero(t, s.Bavail)
	_, err = f.WriteAt([]byte("in place"), 100)
	require.NoError(t, err)
	_, err = f.WriteAt([]byte("behind"), 4096)
	require.ErrorIs(t, err, syscall.ENOSPC)
	require.ErrorIs(t, os.Mkdir(filepath.Join(at, "new"), 0o700), syscall.ENOSPC)
	d.Heal()
	_, err = f.WriteAt([]byte("behind"), 4096)
	require.NoError(t, err)
}
