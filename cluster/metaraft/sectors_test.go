package metaraft

import (
	"bytes"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/sim"
	simdisk "narad/sim/disk"
)

// A bad sector makes a file corrupt, so that it is rebuilt if it can be. An outage does not.
func TestBadSectorIsCorruption(t *testing.T) {
	raft, _ := runTwice(t, t.TempDir())
	content := copyFile(t, filepath.Join(raft, fsmFile))
	world := sim.New(sim.Options{Seed: 1})
	m := world.Machine("m", sim.MachineConfig{})
	var duringOutage, withBadSector error
	m.Boot(func(e *env.Env) {
		dir, err := e.FS().OpenRoot(raftDir, true)
		require.NoError(t, err)
		require.NoError(t, vfs.ReplaceFile(dir, logFile, content))
		require.NoError(t, vfs.ReplaceFile(dir, fsmFile, content))
		f, err := dir.Open(fsmFile)
		require.NoError(t, err)
		p := &pages{data: &patientFile{plain: f, path: raftDir + "/" + fsmFile, env: e}}
		require.NoError(t, p.readMeta())

		m.SetFaults(sim.FaultPlan{ReadEIO: 1_000_000})
		duringOutage = p.readMeta()
		m.ClearFaults()
		for page := range int64(2) {
			require.True(t, m.Spoil(fsmFile, simdisk.Ino(f.ID().Inode), page*p.size))
		}
		withBadSector = p.readMeta()
	})
	require.NoError(t, world.Run(time.Hour))
	require.ErrorIs(t, duringOutage, syscall.EIO)
	require.ErrorAs(t, withBadSector, new(*metastore.CorruptError))
}

// failsAt fails the reads at one offset.
type failsAt struct {
	io.ReaderAt
	offset int64
}

func (f failsAt) ReadAt(b []byte, off int64) (int, error) {
	if off == f.offset {
		return 0, syscall.EIO
	}
	return f.ReaderAt.ReadAt(b, off)
}

// The other meta page may lack the last transaction.
func TestReadErrorSkipsNoMetaPage(t *testing.T) {
	raft, _ := runTwice(t, t.TempDir())
	content := bytes.NewReader(copyFile(t, filepath.Join(raft, logFile)))
	for page := range int64(2) {
		p := &pages{data: failsAt{content, page * int64(os.Getpagesize())}}
		require.ErrorIs(t, p.readMeta(), syscall.EIO)
	}
}

func TestUnreadableFileNamesTheRemedy(t *testing.T) {
	err := &fs.PathError{Op: "read", Path: volumeFile, Err: syscall.EIO}
	member := Config{Listener: &net.TCPListener{}}
	require.ErrorContains(t, withAdvice(err, member), "narad cluster restored")
	require.ErrorContains(t, withAdvice(err, Config{}), "restore the whole directory")
}
