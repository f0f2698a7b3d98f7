package segment

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/sim"
)

// withThreeFiles runs test on an open log that has offsets [0, 12), in a frame each and in files of
// four.
func withThreeFiles(t *testing.T, test func(*Log, vfs.Dir)) {
	world := sim.New(sim.Options{Seed: 1})
	ended := false
	world.Machine("m", sim.MachineConfig{}).Boot(func(e *env.Env) {
		dir, err := e.FS().OpenRoot("log", true)
		require.NoError(t, err)
		l, err := Open(e, dir, Options{})
		require.NoError(t, err)
		for offset := range 12 {
			if offset == 4 || offset == 8 {
				require.NoError(t, l.Seal())
			}
			_, err := l.Commit([]Record{{Payload: []byte{'<', 'a' + byte(offset), '>'}}})
			require.NoError(t, err)
		}
		test(l, dir)
		ended = true
	})
	require.NoError(t, world.Run(time.Hour))
	require.True(t, ended)
}

// lostOffsets verifies a log, and calls between after each of its files.
func lostOffsets(t *testing.T, dir vfs.Dir, between func()) (offsets []int64) {
	require.NoError(t, Verify(dir, Verification{Segment: func(_ int64, lost []Loss) {
		for _, l := range lost {
			for offset := l.From; offset < l.To; offset++ {
				offsets = append(offsets, offset)
			}
		}
		between()
	}}))
	return offsets
}

func TestVerifyFindsEachCorruptFrame(t *testing.T) {
	for offset := range int64(12) {
		withThreeFiles(t, func(_ *Log, dir vfs.Dir) {
			require.Empty(t, lostOffsets(t, dir, func() {}))
			name := fileName(offset - offset%4)
			b, err := vfs.ReadFile(dir, name, 1<<20)
			require.NoError(t, err)
			f, err := dir.Open(name)
			require.NoError(t, err)
			_, err = f.WriteAt([]byte("x"), int64(bytes.Index(b, []byte{'<', 'a' + byte(offset), '>'})))
			require.NoError(t, err)
			require.Equal(t, []int64{offset}, lostOffsets(t, dir, func() {}))
		})
	}
}

func TestVerifyFindsEachMissingFile(t *testing.T) {
	for _, base := range []int64{0, 4, 8} {
		withThreeFiles(t, func(_ *Log, dir vfs.Dir) {
			require.NoError(t, dir.Remove(fileName(base)))
			require.Equal(t, []int64{base, base + 1, base + 2, base + 3}, lostOffsets(t, dir, func() {}))
		})
	}
}

func TestVerifyIgnoresAWriteInProgress(t *testing.T) {
	withThreeFiles(t, func(_ *Log, dir vfs.Dir) {
		b, err := vfs.ReadFile(dir, fileName(8), 1<<20)
		require.NoError(t, err)
		f, err := dir.Open(fileName(8))
		require.NoError(t, err)
		_, err = f.WriteAt(b[:30], int64(len(b)))
		require.NoError(t, err)
		require.Empty(t, lostOffsets(t, dir, func() {}))
	})
}

func TestVerifyIsOvertakenByRetention(t *testing.T) {
	withThreeFiles(t, func(l *Log, dir vfs.Dir) {
		require.Empty(t, lostOffsets(t, dir, func() {
			_, err := l.Retain(1 << 62)
			require.NoError(t, err)
		}))
		require.EqualValues(t, 12, l.Oldest())
	})
}

// countedReads is a file that counts its reads.
type countedReads struct {
	*bytes.Reader
	reads int
}

func (f *countedReads) ReadAt(b []byte, off int64) (int, error) {
	f.reads++
	return f.Reader.ReadAt(b, off)
}

// A log that is in use may give up its padding while it is verified.
func TestScanEndsWithAFileThatHasShrunk(t *testing.T) {
	file := &countedReads{Reader: bytes.NewReader(make([]byte, 100))}
	s := scanner{file: file, size: 1 << 20, limit: 1, sums: true}
	plan, err := s.scan(0, func(scanned) {})
	lost := plan.lost()
	require.NoError(t, err)
	require.Len(t, lost, 1)
	require.Less(t, file.reads, 10)
}
